// The page of one task: its input, its attempts, its output and its files.

/** @import { Entry, Explanation, JobStatus, Tail, Task } from "./api.d.ts" */
/** @import { Polled } from "./server.js" */
import { download } from "./actions.js";
import { element, h } from "./dom.js";
import { bytes, count, counted, date, rough, sentence, span, time } from "./format.js";
import { badge, button, command, head, link, named, section, table, tiles, titleOf } from "./parts.js";
import { use } from "./server.js";

/** The stages through which the tasks of a running job pass all the time. */
const USUAL = ["not_granted", "next", "at_worker", "asked", "running", "reporting", "finished"];

const FILE_COLUMNS = ["Name.name", "Size.number", "Action.number"];

/** @param {string} id @param {string} number @param {URLSearchParams} query */
export function taskPage(id, number, query) {
    const path = `jobs/${id}/tasks/${number}`;
    /** @type {Polled<JobStatus>} */
    const { value: job } = use(`jobs/${id}`, 5);
    /** @type {Polled<Task>} */
    const { value: task } = use(path, 2);
    if (!job || !task) return null;
    document.title = `Task ${task.task} · ${titleOf(job)} · Remuda`;
    /** @type {Partial<Polled<Explanation>>} */
    const { value: explanation } = task.state === "queued" ? use(`jobs/${id}/explain?task=${number}`, 2) : {};
    const [hasOutput, hasErrors] = ["stdout", "stderr"].map((kind) =>
        task.outputs.some((it) => it.kind === kind)
    );
    const stream = query.get("stream") ?? ((task.failure || !hasOutput) && hasErrors ? "stderr" : "stdout");
    const attempt = query.get("attempt") ?? "";
    /** @param {string} label @param {string} toStream @param {string} toAttempt */
    const tab = (label, toStream, toAttempt) =>
        element("a", {
            href: `#/${path}?stream=${toStream}${toAttempt && `&attempt=${toAttempt}`}`,
            "aria-current": toStream === stream && toAttempt === attempt && "true",
        }, label);
    const attempts = task.attempts.map((it) =>
        tab(`Attempt ${it.number}${limit(" with", it)}: ${it.ending}`, stream, `${it.number}`)
    );
    /** @type {Polled<Tail>} */
    const { value: tail } = use(`${path}/log?stream=${stream}${attempt && `&attempt=${attempt}`}`);
    const { used } = task;
    return [
        head([
            link(`#/jobs/${id}`, named(titleOf(job))),
            h("span.muted", "/"),
            `Task ${task.task}`,
            badge(explanation?.state ?? task.state),
        ], [
            task.reused && "reused from an earlier job",
            task.line === null ? `index ${task.index}` : h("code", named(task.row ?? task.line)),
            (job.retries.length > 0 || task.version > 1) && `version ${task.version}`,
            task.failure && h("span.bad", task.failure.replace("_", " ")),
            task.earlier_attempts > 0 && counted(task.earlier_attempts, "earlier attempt"),
            task.checkpoint &&
            `checkpoint of ${bytes(task.checkpoint.size_bytes)}, ${span(task.checkpoint.age_us / 1e6)} ago`,
        ]),
        explanation && h("div.card.waiting", reasons(explanation)),
        used && tiles([
            ["Time", time(used.wall_us / 1e6), date(used.start_unix_us)],
            ["Memory", bytes(used.peak_memory_bytes), `at its peak${limit(", of", used)}`],
            ["CPUs", rough(used.cpu_us / (used.wall_us || 1)), `${time(used.cpu_us / 1e6)} of CPU time`],
            ["Worker", named(used.worker)],
        ]),
        section(
            "Output",
            [
                attempts.length > 0 &&
                element("nav.tabs", { "aria-label": "Attempts" }, attempts, tab("Last", stream, "")),
                element(
                    "nav.tabs",
                    { "aria-label": "Streams" },
                    tab("stdout", "stdout", attempt),
                    tab("stderr", "stderr", attempt),
                ),
            ],
            h("div.card.flush", output(tail)),
        ),
        tail?.running_on ? runningFiles(path, query.has("files")) : files(path, task),
        section(
            "Debug",
            null,
            h(
                "div.card.rows",
                h("div.heading", h("p", "Rebuild this task on your machine."), command(task.debug)),
            ),
        ),
    ];
}

/** @param {string} word @param {{ memory_limit_bytes: number | null }} attempt */
const limit = (word, { memory_limit_bytes }) =>
    memory_limit_bytes ? `${word} ${bytes(memory_limit_bytes)}` : "";

/** The reasons why a job or task waits. @param {Explanation} explanation */
export function reasons({ task, state, reasons, silent, share, pools }) {
    const shown = reasons.filter((it) => task !== null || state !== "running" || !USUAL.includes(it.reason));
    const rows = [
        ...shown.slice(0, 5).map((it) =>
            h(
                "li",
                sentence(it.words),
                it.advice && h("small", sentence(it.advice)),
            )
        ),
        ...silent.slice(0, 5).map((it) => h("li", `The ${it.tier} `, named(it.name), " does not answer.")),
        ...pools.map((it) =>
            h("li", "Pool ", named(it.name), `: ${it.text}`, it.error && h("small", it.error))
        ),
        ...share ? [h("li", sentence(share))] : [],
    ];
    return rows.length > 0 && h("ul.reasons", rows);
}

/**
 * The end of a stream. It follows new lines unless the reader has scrolled up.
 * @param {Tail | undefined} tail
 */
export function output(tail, title = "") {
    const remarks = [
        title,
        tail?.running_on && badge("running", ["live on ", named(tail.running_on)]),
        !!tail?.offset && `${bytes(tail.offset)} before this are not shown`,
        tail?.is_behind && "the rest arrives when the task ends",
    ].filter(Boolean);
    return h(
        "div.output",
        remarks.length > 0 && h("p.facts", remarks.map((it) => h("span", it))),
        element(
            "div.scroll",
            { tabindex: 0, role: "log", "aria-label": "Output", "aria-live": "off" },
            h("pre", tail && (tail.text || h("span.muted", "Nothing was printed."))),
        ),
    );
}

/** @param {string} path @param {Task} task */
function files(path, task) {
    const rows = task.outputs.map((it) => fileRow(`${path}/outputs`, it));
    const more = task.output_count > rows.length && `${count(rows.length)} of ${count(task.output_count)}`;
    return rows.length > 0 &&
        section(
            "Files",
            more,
            h("div.card.flush", table(FILE_COLUMNS, rows)),
        );
}

/**
 * The folder of a running task. It is listed only on request, because only the job's owner may see it.
 * @param {string} path
 * @param {boolean} isWanted
 */
function runningFiles(path, isWanted) {
    if (!isWanted) return section("Files", link(`#/${path}?files`, "Show them as they are now"));
    /** @type {Polled<Entry[]>} */
    const { value: entries = [] } = use(`${path}/running`, 5);
    const rows = entries.slice(0, 1000).map((it) => fileRow(`${path}/running`, it));
    const more = entries.length > rows.length && `${count(rows.length)} of ${count(entries.length)}`;
    return section("Files", more, h("div.card.flush", table(FILE_COLUMNS, rows)));
}

/**
 * @param {string} folder
 * @param {{ name: string, kind: string, bytes?: number | null, target?: string | null, is_cut?: boolean }} file
 */
function fileRow(folder, { name, kind, bytes: size, target, is_cut }) {
    const address = `${folder}/${name.split("/").map(encodeURIComponent).join("/")}`;
    const isFile = kind !== "folder" && kind !== "link";
    return [
        [
            named(name),
            target && [" → ", named(target)],
            is_cut && h("small", " too long; its middle is missing"),
        ],
        isFile ? bytes(size ?? 0) : kind,
        isFile && button("Download", () => download(address)),
    ];
}
