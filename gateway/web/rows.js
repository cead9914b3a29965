// The table of a job's tasks, which can be searched by their rows. The search is in the address.

/** @import { FoundTask, JobStatus } from "./api.d.ts" */
/** @import { Polled } from "./server.js" */
import { element, h } from "./dom.js";
import { bytes, time } from "./format.js";
import { badge, empty, hasEnded, link, named, section, table } from "./parts.js";
import { use } from "./server.js";

const ROWS = 20;

/** @param {JobStatus} job @param {URLSearchParams} query @param {Set<number>} running */
export function rowsSection(job, query, running) {
    const [search, from] = [query.get("search") ?? "", query.get("from") ?? ""];
    const asked = new URLSearchParams({ search, first: from || "0", limit: `${ROWS}` });
    /** @type {Polled<FoundTask[]>} */
    const { value: tasks, next } = use(`jobs/${job.job}/rows?${asked}`, hasEnded(job) ? 10 : 3);
    /** @param {Record<string, string>} changes */
    const changed = (changes) => {
        const all = Object.entries({ ...Object.fromEntries(query), ...changes });
        return `#/jobs/${job.job}?${new URLSearchParams(all.filter(([name, it]) => it || name === "all"))}`;
    };
    /** @param {Event} event */
    const oninput = (event) =>
        location.replace(changed({ search: /** @type {HTMLInputElement} */ (event.target).value, from: "" }));
    /** @param {FoundTask} it */
    const row = (it) => [
        link(`#/jobs/${job.job}/tasks/${it.task}`, named(it.row ?? `Task ${it.task}`)),
        it.reused ? badge("done", "reused") : badge(running.has(it.task) ? "running" : it.state),
        it.wall_us !== null && time(it.wall_us / 1e6),
        it.peak_memory_bytes !== null && bytes(it.peak_memory_bytes),
        h("code", named(it.error || it.result)),
    ];
    const columns = ["Task.name", "State", "Time.number", "Memory.number.wide", "Last line.wide.result"];
    return section(
        "Results",
        [
            from && link(changed({ from: "" }), "First"),
            next && link(changed({ from: next.get("first") ?? "" }), "Next"),
            element("input", {
                type: "search",
                placeholder: "Sample",
                "aria-label": "Search the tasks",
                value: search,
                oninput,
            }),
        ],
        tasks &&
            (tasks.length
                ? h("div.card.flush.results", table(columns, tasks.map(row)))
                : empty(next ? "None of this million matches. Next searches on." : "No task matches.")),
    );
}
