// Logs in, and shows the page that the address names.

/** @import { Problem } from "./api.d.ts" */
import { clusterPage, nodePage } from "./cluster.js";
import { element, h, show } from "./dom.js";
import { eventsPage } from "./events.js";
import { span } from "./format.js";
import { jobPage } from "./job.js";
import { jobsPage } from "./jobs.js";
import { overviewPage } from "./overview.js";
import { button, empty, head, trouble } from "./parts.js";
import { currentLogin, logIn, logOut, track, updates } from "./server.js";
import { flowPage } from "./steps.js";
import { storagePage, usagePage } from "./storage.js";
import { taskPage } from "./task.js";

const [header, main] = /** @type {HTMLElement[]} */ ([...document.querySelectorAll("header, main")]);

const PAGES = [["", "Overview"], ["jobs", "Jobs"], ["cluster", "Cluster"], ["storage", "Storage"], [
    "events",
    "Events",
]];

/** The reason why the last link did not work. @type {Problem | undefined} */
let refusal;
let [shownPath, isDue] = ["", false];

function address() {
    const [path, query] = location.hash.replace(/^#?\/?/, "").split(/\?(.*)/);
    return { path, parts: path.split("/"), query: new URLSearchParams(query) };
}

function page() {
    const { parts: [name, job, , task], query } = address();
    if (name === "jobs" && task) return taskPage(job, task, query);
    if (name === "jobs") return job ? jobPage(job, query) : jobsPage(query);
    if (name === "flows" && job) return flowPage(job);
    if (name === "cluster") return job ? nodePage(job) : clusterPage();
    if (name === "events") return eventsPage(query);
    if (name === "storage") return job ? usagePage() : storagePage(query);
    return name ? empty("There is no such page.") : overviewPage();
}

/** @param {Event} event */
async function onsubmit(event) {
    event.preventDefault();
    const form = /** @type {HTMLFormElement} */ (event.target);
    await tryLogIn(String(new FormData(form).get("token")));
    form.reset();
    schedule();
}

/** @param {string} secret */
const tryLogIn = async (secret) => refusal = await logIn(secret).then(() => undefined, (problem) => problem);

/** @param {Problem} [problem] */
const loginPage = (problem) => [
    head("Open a link to log in", [["Or paste a token from ", h("code", "remuda token new"), "."]]),
    element(
        "form.token",
        { onsubmit },
        element("input", {
            type: "password",
            name: "token",
            placeholder: "Token",
            "aria-label": "Token",
            required: true,
        }),
        h("button", "Log in"),
    ),
    problem && trouble(problem),
    empty(
        "This command prints a link that works once. While it runs, Enter prints another.",
        "remuda dashboard",
    ),
];

function render() {
    isDue = false;
    const { path, parts: [name] } = address();
    const login = currentLogin();
    document.title = `${PAGES.find((it) => it[0] === name)?.[1] ?? "Not found"} · Remuda`;
    const [content, entries] = track(() => login && page());
    const failed = entries.filter((it) => it.problem);
    const denied = failed.find((it) => it.problem?.code === "no_login")?.problem;
    const stale = failed.find((it) => it.value !== undefined);
    const problem = (stale ?? failed[0])?.problem;
    const isIn = login && !denied;
    show(
        header,
        h(
            "div",
            element(
                "a.brand",
                { href: "#/", "aria-label": "Remuda" },
                element("img", { src: "icon.svg", alt: "" }),
                h("span.wide", "Remuda"),
            ),
            isIn && element(
                "nav",
                { "aria-label": "Pages" },
                PAGES.map(([it, title]) =>
                    element("a", { href: `#/${it}`, "aria-current": it === name && "page" }, title)
                ),
            ),
            isIn && button(login.is_read_only ? "Read-only · Log out" : "Log out", logOut, "wide quiet"),
        ),
    );
    if (path !== shownPath) {
        main.replaceChildren();
        scrollTo(0, 0);
        shownPath = path;
    }
    const age = stale && ` The page shows the state of ${span((Date.now() - stale.at) / 1e3)} ago`;
    show(
        main,
        !isIn ? loginPage(refusal ?? denied) : [
            problem && trouble({ ...problem, error: problem.error + (age ? `.${age}` : "") }),
            element("div", { class: stale && "stale" }, content),
        ],
    );
}

function schedule() {
    if (!isDue) requestAnimationFrame(render);
    isDue = true;
}

async function enter() {
    const { path, query } = address();
    const secret = query.get("login");
    if (secret) {
        history.replaceState(null, "", `#/${path}`);
        await tryLogIn(secret);
    }
    schedule();
}

updates.addEventListener("change", schedule);
addEventListener("storage", schedule);
addEventListener("hashchange", enter);
await enter();
