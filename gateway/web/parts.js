// The parts that several pages share.

/** @import { JobStatus, Problem, RunningTask } from "./api.d.ts" */
/** @import { Child } from "./dom.js" */
import { element, h } from "./dom.js";
import { count, counted, percent, plain, rough, sentence, span, sum, time } from "./format.js";

/** @param {string | undefined} href @param {Child[]} children */
export const link = (href, ...children) => href ? element("a", { href }, children) : h("span", children);

/** @param {string} label @param {(event: Event) => unknown} onclick @param {string} kind */
export const button = (label, onclick, kind = "") =>
    element("button", { type: "button", class: kind, onclick }, label);

/** Keeps a name in a right-to-left script from reordering its neighbours. @param {string} text */
export const named = (text) => h("bdi", plain(text));

/** A state as a shape and a word. @param {string} state @param {Child} label */
export const badge = (state, label = state) => element("span.badge", { "data-state": state }, label);

/** @param {string} title @param {Child} aside @param {Child[]} body */
export const section = (title, aside, ...body) =>
    h("section", h("div.heading", h("h2", title), h("div.aside", aside)), body);

/** @param {Child} title @param {Child[]} facts @param {Child} actions */
export const head = (title, facts, actions = null) =>
    h(
        "div.head",
        h("div", h("h1", title), h("p.facts", facts.filter(Boolean).map((it) => h("span", it)))),
        h("div.actions", actions),
    );

/** @param {[string, Child, Child?][]} figures The label, the value and a remark of each. */
export const tiles = (figures) =>
    h(
        "dl.tiles",
        figures.map(([label, value, more]) => h("div", h("dt", label), h("dd", value, h("small", more)))),
    );

/**
 * @param {string[]} columns Titles, each with optional classes: `.number`, or `.wide` to hide it on a phone.
 * @param {Child[][]} rows
 */
export function table(columns, rows) {
    const parts = columns.map((it) => it.split("."));
    /** @param {string} tag @param {Child} content @param {number} at */
    const cell = (tag, content, at) => element(tag, { class: parts[at].slice(1).join(" ") }, content);
    return h(
        "table",
        h("thead", h("tr", parts.map(([title], at) => cell(title ? "th" : "td", title, at)))),
        h("tbody", rows.map((row) => h("tr", row.map((it, at) => cell("td", it, at))))),
    );
}

/** A command or flag that a click copies. @param {string} text */
export function command(text) {
    /** @param {Event} event */
    const onclick = (event) => {
        getSelection()?.selectAllChildren(/** @type {Node} */ (event.currentTarget));
        navigator.clipboard?.writeText(text).catch(() => {});
    };
    return element("button.command", { type: "button", title: "Copy", onclick }, text);
}

/** @param {string} text @param {string} [remedy] The command that fills the page. */
export const empty = (text, remedy) => h("div.card.empty", h("p", text), remedy && command(remedy));

/** @param {Problem} problem */
export const trouble = (problem) =>
    element(
        "div.notice",
        { role: "alert" },
        h("strong", sentence(problem.error)),
        problem.hint &&
            h("p", sentence(problem.hint).split("`").map((it, at) => at % 2 ? h("code", it) : it)),
    );

/** @param {[string, number][]} parts The state and the amount of each. @param {number} whole */
export const bar = (parts, whole) =>
    h(
        "div.bar",
        parts.map(([state, part]) =>
            part > 0 && element("i", { "data-state": state, style: `width:${100 * part / whole}%` })
        ),
    );

/** @param {JobStatus} job */
export const hasEnded = (job) => job.state !== "queued" && job.state !== "running";

/** @param {JobStatus} job */
export function stateOf(job) {
    if (hasEnded(job)) return job.state;
    if (job.held) return "held";
    if (job.after?.length && job.running === 0) return "waiting";
    return job.running > 0 || (recentRate(job) ?? 0) > 0 ? "running" : "queued";
}

/** @param {JobStatus} job */
export const titleOf = (job) => plain(job.name) || job.job.slice(0, 8);

/** @param {JobStatus} job */
export const progress = (job) =>
    bar([["done", job.done], ["failed", job.failed], ["running", job.running]], job.tasks);

/** The run times and finished counts of each unfinished job in the last minute. @type {Map<string, number[][]>} */
const history = new Map();

/** Returns the tasks a second, if the page has seen enough of them end. @param {JobStatus} job */
function recentRate(job) {
    const [age, ended] = [job.run_seconds, job.done + job.failed];
    const seen = (history.get(job.job) ?? []).filter(([then]) => then > age - 60);
    if (seen.at(-1)?.[0] !== age) seen.push([age, ended]);
    history.set(job.job, seen);
    const [then, before] = seen[0];
    return age - then >= 3 && ended - before >= 20 ? (ended - before) / (age - then) : undefined;
}

/** Estimates the tasks a second and the seconds left of a running job. @param {JobStatus} job */
export function pace(job) {
    const ended = job.done + job.failed;
    if (stateOf(job) !== "running" || ended === job.reused) return undefined;
    const rate = recentRate(job) ?? (ended - job.reused) / job.run_seconds;
    return { rate, left: Number(((job.tasks - ended - job.cancelled) / rate).toPrecision(2)) };
}

/** Says in one sentence how a job stands. @param {JobStatus} job */
function verdict(job) {
    const [took, estimate] = [time(job.run_seconds), pace(job)];
    const ofAll = `of ${counted(job.tasks, "task")}`;
    if (job.state === "done" && job.reused > 0) {
        const ran = job.tasks - job.reused;
        return ran
            ? `All tasks are done. ${count(ran)} ${ofAll} had to run, which took ${took}.`
            : "All tasks are reused.";
    }
    if (job.state === "done") {
        return `${job.tasks > 1 ? `All ${count(job.tasks)} tasks` : "Its task"} succeeded in ${took}.`;
    }
    if (job.state === "failed" && job.failed > 0) {
        return `${count(job.failed)} ${ofAll} failed. The job ran for ${took}.`;
    }
    if (hasEnded(job)) {
        return `${sentence(job.state).slice(0, -1)} after ${took}, with ${count(job.done)} ${ofAll} done.`;
    }
    if (estimate) {
        const [amount, unit] = estimate.rate >= 1
            ? [1, "a second"]
            : estimate.rate >= 1 / 60
            ? [60, "a minute"]
            : [3600, "an hour"];
        const rate = rough(estimate.rate * amount);
        return `About ${span(Math.max(1, estimate.left))} left, at ${rate} task${
            rate === "1" ? "" : "s"
        } ${unit}.`;
    }
    if (job.held) return "On hold. No further task starts until the job is released.";
    if (job.after?.length && !job.running) return `Waiting for ${counted(job.after.length, "other job")}.`;
    return job.running
        ? `Running for ${span(job.run_seconds)}. No task has ended yet.`
        : "No task is running.";
}

/**
 * The card at the top of a job's page.
 * @param {JobStatus} job
 * @param {Child} more
 * @param {RunningTask[]} running
 */
export function standing(job, more = null, running = []) {
    const ended = job.done + job.failed;
    // The list may be older than the counts, and only an ended task counts in full.
    const begun = Math.min(sum(running.map((it) => it.progress ?? 0)), 0.99 * job.running);
    /** @type {[string, number][]} */
    const counts = [["done", job.done], ["failed", job.failed], ["running", job.running], [
        "cancelled",
        job.cancelled,
    ], ["queued", job.tasks - ended - job.running - job.cancelled]];
    const repeated = job.lost_attempts + job.crashed_attempts;
    return h(
        "div.card.standing",
        h("div.heading", h("p.verdict", verdict(job)), h("span.share", percent(ended + begun, job.tasks))),
        progress(job),
        h(
            "p.legend",
            counts.map(([state, it]) => it > 0 && badge(state, [h("b", count(it)), ` ${state}`])),
            job.reused > 0 && h("span.muted", `${count(job.reused)} of the done reused`),
            repeated > 0 && h("span.muted", `${counted(repeated, "attempt")} lost with a worker`),
        ),
        more,
    );
}
