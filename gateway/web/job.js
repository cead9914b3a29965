// The page of one job: its end, its delays, its failures and its use of resources.

/** @import { Description, Explanation, JobStatus, Report, RunningTask, Tail, TaskMap } from "./api.d.ts" */
/** @import { Address } from "./charts.js" */
/** @import { Polled } from "./server.js" */
import { controls, retry } from "./actions.js";
import { taskMap } from "./charts.js";
import { element, h } from "./dom.js";
import { flowSection } from "./flow.js";
import { ago, bytes, count, counted, span } from "./format.js";
import {
    badge,
    bar,
    hasEnded,
    head,
    link,
    named,
    section,
    standing,
    stateOf,
    table,
    titleOf,
} from "./parts.js";
import { advice, failures, notices, usage } from "./report.js";
import { rowsSection } from "./rows.js";
import { use } from "./server.js";
import { output, reasons } from "./task.js";

/** The last report, which stays while the page changes to reading all. @type {Report | undefined} */
let shown;

/** The running task whose output the page follows, and the output that stays until its own arrives. */
const followed = { job: "", task: -1, shown: output(undefined) };

/** @param {string} id @param {URLSearchParams} query */
export function jobPage(id, query) {
    /** @type {Polled<JobStatus>} */
    const { value: job } = use(`jobs/${id}`);
    if (!job) return null;
    const [path, isOver, readsAll] = [`jobs/${job.job}`, hasEnded(job), query.has("all")];
    document.title = `${titleOf(job)} · Remuda`;
    /** @type {Polled<Description>} */
    const { value: description, problem } = use(`${path}/description`, 30);
    if (description?.is_private) return privatePage(job);
    if (!description && !problem) return null;
    if (shown?.status.job !== job.job) shown = undefined;
    const isCurrent = shown?.status.state === job.state && shown.status.retries.length === job.retries.length;
    const isSettled = isOver && isCurrent && shown?.usage.is_complete &&
        shown.usage.tasks === job.done - job.reused + job.failed;
    /** @type {Polled<Report>} */
    const { value: report = shown } = use(`${path}/report${readsAll ? "?all=true" : ""}`, isSettled ? 30 : 1);
    shown = report;
    // The counts are those of the report, so that they agree with its sections.
    const counts = report ? { ...report.status, held: job.held } : job;
    /** @type {Partial<Polled<RunningTask[]>>} */
    const { value: running = [] } = isOver ? {} : use(`${path}/running`);
    /** @type {Partial<Polled<Explanation>>} */
    const { value: explanation } = isOver ? {} : use(`${path}/explain`, 2);
    /** @type {Address} */
    const address = (first, tasks) =>
        tasks === 1
            ? `#/${path}/tasks/${first}`
            : `#/${path}?first=${first}&tasks=${tasks}${readsAll ? "&all" : ""}`;
    return [
        head([named(titleOf(job)), badge(stateOf(job))], [
            report && h("code", report.description.command),
            named(job.owner),
            `submitted ${ago(job.age_seconds)}`,
            job.retry_of && link(`#/jobs/${job.retry_of}`, "a retry; see the whole job"),
            ...job.retries.map((it, at) => link(`#/jobs/${it}`, `retry ${at + 1}`)).slice(-5),
            job.priority !== 0 && `priority ${job.priority}`,
        ], controls(job)),
        standing(counts, explanation && reasons(explanation), running),
        report && notices(report),
        report &&
        failures(report, address, (group) =>
            retry(
                job,
                group,
                report.advice.find((it) => it.cause && it.cause === group.cause),
            )),
        report
            ? advice(report)
            : job.failed > 0 && section("Failures", null, h("div.card.muted", "Reading their output…")),
        flowSection(counts),
        mapSection(job, query, running, address),
        job.tasks > 1 && rowsSection(job, query, new Set(running.map((it) => it.task))),
        h(
            "div",
            report &&
                usage(
                    report,
                    running,
                    address,
                    readsAll ? "reading…" : link(`#/${path}?${query}&all`, "Read all"),
                ),
        ),
        running.length > 0 && runningSection(job, running, address),
    ];
}

/** The page of another person's job. @param {JobStatus} job */
function privatePage(job) {
    /** @type {Polled<TaskMap>} */
    const { value: map } = use(`jobs/${job.job}/map`);
    return [
        head([named(titleOf(job)), badge(stateOf(job))], [
            h("span", "private to ", named(job.owner)),
            `submitted ${ago(job.age_seconds)}`,
        ]),
        standing(job),
        section("Tasks", null, h("div.card.squares", map && taskMap(map, [], () => undefined))),
    ];
}

/** @param {JobStatus} job @param {URLSearchParams} query @param {RunningTask[]} running @param {Address} address */
function mapSection(job, query, running, address) {
    const range = new URLSearchParams([...query].filter(([name]) => ["first", "tasks"].includes(name)));
    /** @type {Polled<TaskMap>} */
    const polled = use(`jobs/${job.job}/map?${range}`);
    const map = polled.value;
    /** @param {Event} event */
    const onsubmit = (event) => {
        event.preventDefault();
        location.hash =
            address(Number(new FormData(/** @type {HTMLFormElement} */ (event.target)).get("task")), 1) ?? "";
    };
    const input = { name: "task", type: "number", min: 0, max: job.tasks - 1, required: true };
    return section(
        "Tasks",
        [
            map && range.size > 0 &&
            h(
                "span",
                `${count(map.first_task)} to ${count(map.first_task + map.tasks - 1)} · `,
                link(`#/jobs/${job.job}`, "all tasks"),
            ),
            map && map.cell_tasks > 1 &&
            h("span", `${counted(map.cell_tasks, "task")} a square; click to zoom`),
            element(
                "form",
                { onsubmit },
                element("input", { ...input, placeholder: "Go to task", "aria-label": "Go to task" }),
            ),
        ],
        h("div.card.squares", map && taskMap(map, running, address)),
    );
}

/** @param {JobStatus} job @param {RunningTask[]} running @param {Address} address */
function runningSection(job, running, address) {
    const byAge = running.toSorted((one, other) => one.start_unix_us - other.start_unix_us);
    if (followed.job !== job.job) {
        Object.assign(followed, { job: job.job, task: -1, shown: output(undefined) });
    }
    if (!running.some((it) => it.task === followed.task)) followed.task = byAge[byAge.length - 1].task;
    /** @type {Polled<Tail>} */
    const { value: tail } = use(`jobs/${job.job}/tasks/${followed.task}/log`);
    if (tail) followed.shown = output(tail, `Output of task ${followed.task}`);
    const oldest = byAge.slice(0, 5);
    const rows = oldest.map((it) => [
        [
            link(address(it.task, 1), `Task ${it.task}`),
            it.row && h("small", " ", named(it.row)),
            it.checkpoint && h("small", ` checkpoint ${span(it.checkpoint.age_us / 1e6)} ago`),
        ],
        [
            named(it.worker_name),
            it.memory_limit_bytes !== null && h("small", ` with ${bytes(it.memory_limit_bytes)}`),
        ],
        h("div.meter", it.progress !== null && bar([["running", it.progress]], 1), named(it.text)),
        span(Date.now() / 1e3 - it.start_unix_us / 1e6),
    ]);
    return section(
        "Running",
        running.length > oldest.length && `the oldest ${oldest.length}`,
        h(
            "div.card.flush",
            table([
                "Task",
                "Worker.name",
                `${oldest.some((it) => it.progress !== null || it.text) ? "Progress" : ""}.wide`,
                "Time.number",
            ], rows),
            followed.shown.cloneNode(true),
        ),
    );
}
