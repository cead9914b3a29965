// The page of a flow: a row for each step of its last run, beside the lines that lead to it from those that it needs.

/** @import { FlowRow, FlowStatus, Report, StepStatus } from "./api.d.ts" */
/** @import { Polled } from "./server.js" */
import { element, h } from "./dom.js";
import { bytes, count, counted, time } from "./format.js";
import { badge, bar, head, link, named, section, table } from "./parts.js";
import { use } from "./server.js";

/** The distance of two lanes, and that of a step's dot from the top of its row, in pixels. */
const [LANE, DOT] = [14, 20];

/** The most failed or skipped rows that are listed. */
const ROWS = 100;

/** Gives each step a lane, which is its own down to its last reader. @param {StepStatus[]} steps */
function lanesOf(steps) {
    /** @type {{ name: string, lane: number, first: number, last: number }[]} */
    const lines = [];
    steps.forEach(({ name }, first) => {
        const last = Math.max(first, steps.findLastIndex((it) => it.needs.includes(name)));
        let lane = 0;
        while (lines.some((it) => it.lane === lane && it.last > first)) lane += 1;
        lines.push({ name, lane, first, last });
    });
    return lines;
}

/** Draws the part of the graph beside one step. @param {ReturnType<typeof lanesOf>} lines @param {StepStatus} step @param {number} row */
function rails(lines, step, row) {
    /** @param {number} lane */
    const x = (lane) => (lane + 0.5) * LANE;
    const own = x(lines[row].lane);
    const down = lines.filter((it) => it.first <= row && row < it.last).map((it) =>
        element("svg:line", { x1: x(it.lane), x2: x(it.lane), y1: it.first === row ? DOT : 0, y2: "100%" })
    );
    const into = lines.filter((it) => step.needs.includes(it.name)).map((it) =>
        element("svg:path", {
            d: `M${x(it.lane)} 0C${x(it.lane)} ${DOT * 0.7} ${own} ${DOT * 0.3} ${own} ${DOT}`,
        })
    );
    const width = LANE * (1 + Math.max(...lines.map((it) => it.lane)));
    const dot = element("svg:circle", { cx: own, cy: DOT, r: 5, "data-state": stateOfStep(step) });
    return [
        element("div", { style: `width:${width}px` }),
        element("svg:svg", { width, "aria-hidden": "true" }, down, into, dot),
    ];
}

/** @param {StepStatus} step */
function stateOfStep(step) {
    if (!step.has_ended) return step.running > 0 ? "running" : "waiting";
    if (step.failed > 0) return "failed";
    if (step.blocked > 0) return "blocked";
    return step.cancelled > 0 ? "cancelled" : "done";
}

/** @param {StepStatus} step */
function counts(step) {
    if (step.is_dropped) return h("small", "its outputs are dropped");
    const others = /** @type {const} */ (["running", "failed", "blocked", "skipped", "cancelled"])
        .filter((it) => step[it] > 0)
        .map((it) => h(it === "failed" ? "span.bad" : "span", `, ${count(step[it])} ${it}`));
    const parts = /** @type {const} */ (["done", "failed", "running"]);
    return [
        step.tasks !== null && bar(parts.map((it) => [it, step[it]]), step.tasks),
        h("small", count(step.done), step.tasks !== null && ` of ${count(step.tasks)}`, " done", others),
    ];
}

/** The cells for the time and memory of the tasks that a step has run. @param {StepStatus} step */
function usage(step) {
    /** @type {Polled<Report> | undefined} */
    const polled = step.jobs.length ? use(`jobs/${step.jobs[0]}/report`, 5) : undefined;
    const used = polled?.value?.usage;
    // A blocked task starts no program.
    if (!used?.tasks || step.blocked === step.tasks) return [0, 1, 2].map(() => h("span.muted", "–"));
    const { p50, sum } = used.wall_us.statistics;
    return [time(p50 / 1e6), time(sum / 1e6), bytes(used.peak_memory_bytes.statistics.max)];
}

/** @param {string} title @param {FlowRow[]} rows */
function rowSection(title, rows) {
    const cells = rows.slice(0, ROWS).map(({ step, row, reason, task }) => [
        named(step),
        link(task ? `#/jobs/${task.replace("/", "/tasks/")}` : undefined, named(row || "its task")),
        named(reason),
    ]);
    return rows.length > 0 &&
        section(
            title,
            counted(rows.length, "row"),
            h("div.card.flush", table(["Step", "Row", "Reason"], cells)),
        );
}

/** @param {string} id */
export function flowPage(id) {
    /** @type {Polled<FlowStatus>} */
    const { value: flow } = use(`flows/${id}`, 2);
    if (!flow) return null;
    const lines = lanesOf(flow.steps);
    const rows = flow.steps.map((step, row) => [
        rails(lines, step, row),
        [
            link(step.jobs[0] && `#/jobs/${step.jobs[0]}`, named(step.name)),
            step.needs.length > 0 && h("small", ` after ${step.needs.join(", ")}`),
            h("code.written", step.command.trim()),
        ],
        badge(stateOfStep(step)),
        counts(step),
        ...usage(step),
    ]);
    const columns = [
        ".rails",
        "Step",
        "State",
        "Tasks.tasks",
        "Median time.number.wide",
        "All time.number.wide",
        "Most memory.number.wide",
    ];
    return [
        head([named(flow.flow), " ", badge(flow.state)], [`run ${flow.run}`, named(flow.project)]),
        rowSection("Failed", flow.failed),
        section("Steps", "the times leave out reused tasks", h("div.card.flush.graph", table(columns, rows))),
        rowSection("Skipped", flow.skipped),
    ];
}
