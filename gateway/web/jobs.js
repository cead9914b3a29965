// The list of jobs. Its filters are in the address.

/** @import { FlowStatus, JobStatus } from "./api.d.ts" */
/** @import { Polled } from "./server.js" */
import { element, h } from "./dom.js";
import { ago, count, percent, span, time } from "./format.js";
import {
    badge,
    empty,
    head,
    link,
    named,
    pace,
    progress,
    section,
    stateOf,
    table,
    titleOf,
} from "./parts.js";
import { currentLogin, use } from "./server.js";

export const FIRST_JOB = "remuda submit --array 1-100 -- echo {index}";

const FILTERS = [["All", ""], ["Unfinished", "unfinished=true"], ["Failed", "state=failed"], [
    "Done",
    "state=done",
]];

/** @param {URLSearchParams} query */
export function jobsPage(query) {
    /** @type {Polled<JobStatus[]>} */
    const { value: jobs, next } = use(
        `jobs?${new URLSearchParams({ ...Object.fromEntries(query), commands: "100" })}`,
    );
    /** Returns the first page with other filters. @param {string[]} removed @param {string} added */
    const changed = (removed, added) => {
        const kept = [...query].filter(([name]) => ![...removed, "before"].includes(name));
        return `#/jobs?${new URLSearchParams([...kept, ...new URLSearchParams(added)])}`;
    };
    const chosen = FILTERS.findLast(([, filter]) => `${query}`.includes(filter));
    const tabs = FILTERS.map((it) =>
        element("a", {
            href: changed(["state", "unfinished"], it[1]),
            "aria-current": it === chosen && "true",
        }, it[0])
    );
    /** @param {Event} event */
    const oninput = (event) => {
        const name = /** @type {HTMLInputElement} */ (event.target).value;
        location.replace(changed(["name"], name && `name=${encodeURIComponent(name)}`));
    };
    const [owner, me] = [query.get("owner"), currentLogin()?.name];
    /** @type {Polled<JobStatus[]> | undefined} */
    const own = !query.size && me && jobs?.some((it) => it.owner !== me)
        ? use(`jobs?unfinished=true&limit=10&commands=10&owner=${encodeURIComponent(me)}`)
        : undefined;
    /** @type {Polled<FlowStatus[]> | undefined} */
    const flows = query.size ? undefined : use("flows");
    return [
        head("Jobs", [owner && ["of ", named(owner), " · ", link(changed(["owner"], ""), "show all")]]),
        !!flows?.value?.length && section("Flows", null, flowTable(flows.value)),
        !!own?.value?.length &&
        section(
            "Yours",
            link(changed([], `owner=${encodeURIComponent(me ?? "")}`), "All of yours"),
            jobTable(own.value),
        ),
        h(
            "div.heading.filters",
            element("nav.tabs", { "aria-label": "States" }, tabs),
            element("input", {
                type: "search",
                placeholder: "Name",
                "aria-label": "Name",
                value: query.get("name"),
                oninput,
            }),
        ),
        jobs &&
        (jobs.length
            ? jobTable(jobs)
            : query.size
            ? empty("No job matches.")
            : empty("There is no job yet.", FIRST_JOB)),
        next && h("p.more", link(`#/jobs?${next}`, "Older jobs")),
    ];
}

/** @param {FlowStatus[]} flows */
function flowTable(flows) {
    const rows = flows.map((flow) => {
        const steps = flow.steps.map((step, position) => [
            position > 0 && " · ",
            step.jobs.length ? link(`#/jobs/${step.jobs[0]}`, named(step.name)) : named(step.name),
            step.is_dropped
                ? h("small", " dropped")
                : step.tasks !== null && ` ${count(step.done)}/${count(step.tasks)}`,
            step.failed > 0 && h("span.bad", ` ${count(step.failed)} failed`),
            step.blocked > 0 && h("small", ` ${count(step.blocked)} blocked`),
        ]);
        return [
            [
                link(`#/flows/${flow.id}`, named(flow.flow)),
                h("small", ` run ${flow.run}`),
                element("code.started", { title: flow.project }, named(flow.project)),
            ],
            badge(flow.state),
            h("div.steps", steps),
        ];
    });
    return h("div.card.flush.jobs", table(["Flow.name", "State", "Steps"], rows));
}

/** @param {JobStatus[]} jobs */
export function jobTable(jobs) {
    const rows = jobs.map((job) => {
        const estimate = pace(job);
        return [
            [
                link(`#/jobs/${job.job}`, named(titleOf(job))),
                job.retry_of && h("small", " retry"),
                job.command && element("code.started", { title: job.command }, named(job.command)),
            ],
            badge(stateOf(job)),
            h("div.meter", progress(job), h("span", percent(job.done + job.failed, job.tasks))),
            count(job.tasks),
            job.failed > 0 ? h("span.bad", count(job.failed)) : h("span.muted", "–"),
            estimate
                ? `${span(Math.max(1, estimate.left))} left`
                : job.seconds !== null && time(job.run_seconds),
            element(
                "a.quiet",
                { href: `#/jobs?owner=${encodeURIComponent(job.owner)}` },
                named(job.owner || "–"),
            ),
            h("span.muted", ago(job.age_seconds)),
        ];
    });
    const columns = [
        "Job.name",
        "State",
        "Progress",
        "Tasks.number.wide",
        "Failed.number.wide",
        "Time.number.wide",
    ];
    return h("div.card.flush.jobs", table([...columns, "Owner.wide", "Submitted.number.wide"], rows));
}
