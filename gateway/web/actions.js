// The changes that a page can make. Each asks first, and shows the command that does the same.

/** @import { Advice, FailureGroup, JobStatus, Problem } from "./api.d.ts" */
import { element, h, show } from "./dom.js";
import { counted } from "./format.js";
import { button, command, hasEnded, named, titleOf, trouble } from "./parts.js";
import { currentLogin, request } from "./server.js";

const dialog = /** @type {HTMLDialogElement} */ (document.querySelector("dialog"));

/**
 * @param {JobStatus} job
 * @param {{ label: string, verb: string, text: string, flags?: string, kind?: string }} action
 * @param {() => Promise<unknown>} perform
 */
function confirmed(job, { label, verb, text, flags = "", kind = "" }, perform) {
    const title = verb[0].toUpperCase() + verb.slice(1);
    /** @param {Problem} [problem] */
    const ask = (problem) => {
        show(dialog, [
            element("h2", { id: "question" }, `${title} `, named(titleOf(job)), "?"),
            h("p", text),
            command(`remuda ${verb} ${job.job} ${flags}`.trim()),
            problem && trouble(problem),
            h(
                "div.actions",
                element("button", { type: "button", autofocus: true, onclick: () => dialog.close() }, "Back"),
                button(`${title} job`, () => perform().then(() => dialog.close(), ask), kind || "primary"),
            ),
        ]);
        if (!dialog.open) dialog.showModal();
    };
    return !currentLogin()?.is_read_only && button(label, () => ask(), kind);
}

/** @param {JobStatus} job */
export function controls(job) {
    /** @param {string} verb */
    const post = (verb) => () => request("POST", `jobs/${job.job}/${verb}`);
    if (hasEnded(job)) {
        const rest = job.retries.length > 0 ? " Its retries stay, each with its own tasks." : "";
        const text = `The job and its results are deleted. This cannot be undone.${rest}`;
        const forget = () => request("DELETE", `jobs/${job.job}`).then(() => location.hash = "#/jobs");
        return [
            job.done < job.tasks && retry(job),
            confirmed(job, { label: "Forget", verb: "forget", text, kind: "danger" }, forget),
        ];
    }
    const hold = job.held ? { label: "Release", verb: "release", text: "Its tasks start again." } : {
        label: "Hold",
        verb: "hold",
        text: "Running tasks go on. No others start until you release the job.",
    };
    const text = "Running tasks are stopped, and no others start. The results so far stay.";
    return [
        confirmed(job, hold, post(hold.verb)),
        confirmed(job, { label: "Cancel", verb: "cancel", text, kind: "danger" }, post("cancel")),
    ];
}

/**
 * The button that retries one group of failures, with the flag of some advice, or all unsuccessful tasks.
 * @param {JobStatus} job @param {FailureGroup} [group] @param {Advice} [advice]
 */
export function retry(job, group, advice) {
    const [flag, value] = advice?.flag.split(" ") ?? [];
    /** @type {Record<string, unknown>} */
    const body = group ? { cause: group.cause, exit_code: group.exit_code } : { cancelled: true };
    if (flag) body[flag.slice(2).replace("-", "_")] = value;
    const which = group
        ? [group.cause && `--cause ${group.cause}`, `--exit-code ${group.exit_code}`]
        : ["--cancelled"];
    const flags = ["--failed", ...which, advice?.flag].filter(Boolean).join(" ");
    const text = `A new job runs ${
        counted(group?.tasks ?? job.tasks - job.done, "task")
    } again, with the stored program.`;
    const label = value ? `Retry with ${value}` : group ? "Retry" : "Retry all";
    return confirmed(job, { label, verb: "retry", text, flags }, async () => {
        // With its UUID, a second click or a repeated request starts no second job.
        body.job ??= [...crypto.getRandomValues(new Uint8Array(16))].map((it) =>
            it.toString(16).padStart(2, "0")
        ).join("");
        const retried = await (await request("POST", `jobs/${job.job}/retry`, body)).json();
        if (job.retry_of) location.hash = `#/jobs/${retried.job}`;
    });
}

/** Downloads with a ticket, because a link cannot send the login. @param {string} path */
export async function download(path) {
    try {
        const { ticket } = await (await request("POST", "tickets", { path: `/api/v1/${path}` })).json();
        element("a", { href: `api/v1/${path}?ticket=${ticket}`, download: true }).click();
    } catch (problem) {
        const title = element("h2", { id: "question" }, "The download has failed");
        show(dialog, [
            title,
            trouble(/** @type {Problem} */ (problem)),
            button("Close", () => dialog.close()),
        ]);
        dialog.showModal();
    }
}
