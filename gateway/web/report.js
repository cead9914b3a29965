// The sections of a job's report, for its page and for a saved file.

/** @import { Extreme, FailureGroup, Report, RunningTask } from "./api.d.ts" */
/** @import { Address } from "./charts.js" */
/** @import { Child } from "./dom.js" */
import { histogram, timeline } from "./charts.js";
import { element, h } from "./dom.js";
import { bytes, count, counted, percent, rough, sentence, sum, time } from "./format.js";
import { badge, command, link, named, section } from "./parts.js";

/** @param {Report} report @param {Address} address @param {(group: FailureGroup) => Child} action */
export function failures({ failures }, address, action) {
    /** @param {FailureGroup} group */
    const row = (group) => {
        const isSample = group.sampled < group.tasks;
        const messages = group.messages.map(({ text, tasks, task, row }) =>
            h(
                "li",
                h("span.amount", isSample ? percent(tasks, group.sampled) : count(tasks)),
                text ? h("code", h("bdi", text)) : h("span.muted", "Nothing on standard error"),
                h("span.example", link(address(task, 1), `task ${task}`), row && [" · ", named(row)]),
            )
        );
        const remarks = [
            group.worker && ["mostly on ", named(group.worker)],
            isSample && `messages of ${count(group.sampled)} of them`,
        ];
        return h(
            "div.failure",
            h(
                "div.heading",
                h(
                    "p.facts",
                    badge(
                        "failed",
                        h("b", `${counted(group.tasks, "task")}: ${group.text.replace("_", " ")}`),
                    ),
                    remarks.filter(Boolean).map((it) => h("span", it)),
                ),
                action(group),
            ),
            h("ul", messages),
            group.debug && command(group.debug),
        );
    };
    const more = failures.length > 20 && `the largest 20 of ${count(failures.length)} groups`;
    return failures.length > 0 &&
        section("Failures", more, h("div.card.rows", failures.slice(0, 20).map(row)));
}

/** @param {Report} report */
export const notices = ({ notices }) =>
    notices.length > 0 &&
    section("Notices", null, h("div.card.rows", notices.map((it) => h("p", named(sentence(it))))));

/** @param {Report} report */
export function advice({ advice }) {
    const rows = advice.map((it) => h("div.heading", h("p", it.text), command(it.flag)));
    return advice.length > 0 && section("Advice", null, h("div.card.rows", rows));
}

/** @param {Report} report @param {RunningTask[]} running @param {Address} address @param {Child} readAll */
export function usage({ status, description, usage, rows }, running, address, readAll) {
    const ended = status.done - status.reused + status.failed;
    const isPartial = !usage.is_complete && usage.tasks < ended;
    const coverage = isPartial
        ? `from ${percent(usage.tasks, ended)} of the finished tasks`
        : `from ${usage.tasks < ended ? `${count(usage.tasks)} of ` : ""}${counted(ended, "finished task")}`;
    /** @param {number} us */
    const micros = (us) => time(us / 1e6);
    /** @param {Extreme[]} tasks @param {(value: number) => string} text */
    const highest = (tasks, text) =>
        tasks.map((
            it,
        ) => [
            link(address(it.task, 1), rows[it.task] ? named(`${rows[it.task]}`) : `Task ${it.task}`),
            text(it.value),
        ]);
    const { time_limit_seconds: timeLimit, cpus } = description;
    const memory = description.second_memory_bytes ?? description.memory_bytes;
    return [
        (usage.tasks > 0 || running.length > 0) && section(
            "Timeline",
            [usage.tasks > 0 && coverage, isPartial && readAll],
            element(
                "div",
                { class: `card ${isPartial ? "partial" : ""}` },
                timeline(usage.timeline, running, status.tasks <= 2000, address),
            ),
        ),
        usage.tasks > 0 && section(
            "Resources of a task",
            coverage,
            h(
                "div.columns",
                histogram(
                    "Time",
                    usage.wall_us,
                    micros,
                    timeLimit && `limit ${time(timeLimit)}`,
                    highest(usage.slowest, micros),
                ),
                histogram(
                    "Memory",
                    usage.peak_memory_bytes,
                    bytes,
                    memory && `limit ${bytes(memory)}`,
                    highest(usage.largest, bytes),
                ),
                sum(usage.cpu_milli.counts) > 0 &&
                    histogram("CPUs", usage.cpu_milli, (it) => rough(it / 1e3), `requested ${cpus ?? "all"}`),
            ),
        ),
    ];
}
