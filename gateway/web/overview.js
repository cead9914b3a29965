// The first page: the cluster's health and load, and the jobs that need attention.

/** @import { Health, JobStatus, Node, Storage, Totals } from "./api.d.ts" */
/** @import { Polled } from "./server.js" */
import { lastHour } from "./charts.js";
import { complaints, healthSentence } from "./cluster.js";
import { bytes, count, counted, rough, sum } from "./format.js";
import { FIRST_JOB, jobTable } from "./jobs.js";
import { bar, empty, head, link, pace, section, tiles } from "./parts.js";
import { use } from "./server.js";

export function overviewPage() {
    /** @type {Polled<Health>} */
    const { value: health } = use("health", 3);
    /** @type {Polled<Node[]>} */
    const { value: nodes } = use("nodes", 2);
    /** @type {Polled<Storage>} */
    const { value: storage } = use("df", 5);
    /** @type {Polled<JobStatus[]>} */
    const { value: active, next } = use("jobs?unfinished=true&limit=200&commands=12");
    /** @type {Polled<JobStatus[]>} */
    const { value: ended } = use("jobs?unfinished=false&limit=8&commands=8", 2);
    /** @type {Polled<Totals>} */
    const { value: totals } = use("totals", 2);

    const workers = (nodes ?? []).filter((it) => it.tier === "worker" && it.answers);
    const [slots, busy] = [sum(workers.map((it) => it.slots)), sum(workers.map((it) => it.busy_slots ?? 0))];
    const [stored, free] = [
        sum(storage?.nodes.map((it) => it.used_bytes ?? 0) ?? []),
        storage?.free_bytes ?? 0,
    ];
    const rate = sum(active?.map((it) => pace(it)?.rate ?? 0) ?? []);
    const more = next ? "+" : "";
    return [
        head(health ? healthSentence(health) : "Checking the cluster…", [
            ...health?.tiers.map((it) =>
                counted(it.nodes, it.tier === "storage" ? "storage node" : it.tier)
            ) ?? [],
        ]),
        health && complaints(health),
        tiles([
            ["Slots in use", nodes ? count(busy) : "–", [
                `of ${count(slots)}`,
                bar([["running", busy]], slots),
            ]],
            [
                "Tasks to do",
                totals ? count(totals.unfinished_tasks) : "–",
                `in ${counted(totals?.unfinished_jobs ?? 0, "job")}`,
            ],
            ["Tasks a second", active ? rough(rate) + more : "–", "of the running jobs"],
            ["Stored", storage ? bytes(stored) : "–", `${bytes(free)} free`],
        ]),
        totals && lastHour(totals.done_by_minute, totals.failed_by_minute),
        !!active?.length && section(
            "Unfinished jobs",
            active.length > 12 && link("#/jobs?unfinished=true", "All"),
            jobTable(active.slice(0, 12)),
        ),
        !!ended?.length && section("Finished jobs", link("#/jobs", "All"), jobTable(ended)),
        active?.length === 0 && ended?.length === 0 &&
        section("Jobs", null, empty("There is no job yet.", FIRST_JOB)),
    ];
}
