// Shows the report in a file that `remuda report --html` has written.

/** @import { Report, TaskMap } from "./api.d.ts" */
import { taskMap } from "./charts.js";
import { h, show } from "./dom.js";
import { counted, date } from "./format.js";
import { badge, head, named, section, standing, stateOf, titleOf } from "./parts.js";
import { advice, failures, notices, usage } from "./report.js";

/** @type {{ report: Report, map: TaskMap, saved_unix_us: number }} */
const { report, map, saved_unix_us } = JSON.parse(document.getElementById("data")?.textContent ?? "");
const job = report.status;
const nowhere = () => undefined;

document.title = `${titleOf(job)} · Remuda`;
show(document.querySelector("main") ?? document.body, [
    head([named(titleOf(job)), badge(stateOf(job))], [
        h("code", report.description.command),
        named(job.owner),
        job.job,
        `as of ${date(saved_unix_us)}`,
    ]),
    standing(job),
    notices(report),
    failures(report, nowhere, nowhere),
    advice(report),
    section("Tasks", `${counted(map.cell_tasks, "task")} a square`, h("div.card", taskMap(map, [], nowhere))),
    usage(report, [], nowhere, null),
]);
