// Draws the jobs that are connected with one job, each to the right of those that it needs.

/** @import { FlowJob, JobStatus } from "./api.d.ts" */
/** @import { Polled } from "./server.js" */
import { element, h } from "./dom.js";
import { count } from "./format.js";
import { badge, named, progress, section, stateOf, titleOf } from "./parts.js";
import { use } from "./server.js";

/** The size of a job's box, and the distances of columns and of rows, in pixels. */
const [WIDTH, HEIGHT, COLUMN, ROW] = [208, 76, 256, 92];

/** Returns the corner of each job. Those that it needs come before it. @param {FlowJob[]} jobs */
function arrange(jobs) {
    /** @type {Map<string, { x: number, y: number }>} */
    const places = new Map();
    /** @type {Set<string>} */
    const taken = new Set();
    for (const { status, needs } of jobs) {
        const before = needs.flatMap((it) => places.get(it) ?? []);
        const x = Math.max(0, ...before.map((it) => it.x + COLUMN));
        let y = before.length ? Math.min(...before.map((it) => it.y)) : 0;
        while (taken.has(`${x} ${y}`)) y += ROW;
        taken.add(`${x} ${y}`);
        places.set(status.job, { x, y });
    }
    return places;
}

/** A line that passes other columns runs in the gap below its job. @param {{ x: number, y: number }} from @param {{ x: number, y: number }} to */
function line(from, to) {
    const [gap, half] = [COLUMN - WIDTH, (COLUMN - WIDTH) / 2];
    const [start, end, below] = [from.y + HEIGHT / 2, to.y + HEIGHT / 2, from.y + (HEIGHT + ROW) / 2];
    /** @param {number} drop */
    const curve = (drop) => `c${half} 0 ${half} ${drop} ${gap} ${drop}`;
    const way = to.x - from.x > COLUMN
        ? `${curve(below - start)}H${to.x - gap}${curve(end - below)}`
        : curve(end - start);
    return `M${from.x + WIDTH} ${start}${way}`;
}

/** The job to which each drawing was scrolled. After that, the reader scrolls. @type {WeakMap<Element, string>} */
const centred = new WeakMap();

/** Brings a job into sight on a narrow screen. @param {string} job @param {number} left */
function centre(job, left) {
    const drawing = document.querySelector(".flow");
    if (!drawing || centred.get(drawing) === job) return;
    centred.set(drawing, job);
    drawing.scrollLeft = left - (drawing.clientWidth - WIDTH) / 2;
}

/** @param {JobStatus} job */
export function flowSection(job) {
    /** @type {Polled<FlowJob[]>} */
    const { value: jobs = [] } = use(`jobs/${job.job}/flow`, 2);
    if (jobs.length < 2) return null;
    const places = arrange(jobs);
    /** @param {string} id */
    const at = (id) => places.get(id) ?? { x: 0, y: 0 };
    requestAnimationFrame(() => centre(job.job, at(job.job).x));
    const lines = jobs.flatMap(({ status, needs, follows }) =>
        needs.map((it) =>
            element("svg:path", {
                d: line(at(it), at(status.job)),
                class: follows.includes(it) ? "each" : "",
            })
        )
    );
    // The flow is asked for less often, and its own job must agree with the rest of the page.
    const boxes = jobs.map(({ status }) => status.job === job.job ? job : status).map((it) =>
        element(
            "a",
            {
                href: `#/jobs/${it.job}`,
                "aria-current": it.job === job.job && "page",
                style: `left:${at(it.job).x}px;top:${at(it.job).y}px;width:${WIDTH}px;height:${HEIGHT}px`,
            },
            h("div.heading", h("b", named(titleOf(it))), badge(stateOf(it))),
            progress(it),
            h(
                "small",
                `${count(it.done)} of ${count(it.tasks)} done`,
                it.failed > 0
                    ? `, ${count(it.failed)} failed`
                    : it.reused > 0 && `, ${count(it.reused)} reused`,
            ),
        )
    );
    const corners = [...places.values()];
    const [width, height] = [
        Math.max(...corners.map((it) => it.x)) + WIDTH,
        Math.max(...corners.map((it) => it.y)) + ROW - 4,
    ];
    return section(
        "Flow",
        jobs.some((it) => it.follows.length) && "a dashed line passes each task on by itself",
        h(
            "div.card.flow",
            element(
                "div",
                { style: `width:${width}px;height:${height}px` },
                element("svg:svg", { height, "aria-hidden": "true" }, lines),
                boxes,
            ),
        ),
    );
}
