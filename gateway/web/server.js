// Talks to the server. A page names the paths that it needs, and they are polled while it is visible.

/** @import { Login, Problem } from "./api.d.ts" */

/**
 * The last answer to a path, with its time and its next page, and the problem of a later request.
 * @template T
 * @typedef {{ value?: T, at: number, next?: URLSearchParams, problem?: Problem }} Polled
 */

/** @typedef {{ asked: number, every: number, isOpen: boolean }} Schedule */

/** @type {Map<string, Polled<unknown> & Schedule>} */
const polled = new Map();

/** The paths that the current page has used. @type {Set<string>} */
const used = new Set();

/** Two dashboards below one host have different paths. */
const KEY = `remuda ${location.pathname}`;

export const updates = new EventTarget();

/** @returns {Login | null} */
export const currentLogin = () => JSON.parse(localStorage.getItem(KEY) ?? "null");

/** @param {string} secret */
export async function logIn(secret) {
    localStorage.setItem(KEY, await (await request("POST", "login", { secret })).text());
    polled.clear();
}

export async function logOut() {
    await request("POST", "logout").catch(() => {});
    localStorage.removeItem(KEY);
    updates.dispatchEvent(new Event("change"));
}

/**
 * Sends a request. Throws a `Problem`.
 * @param {string} method
 * @param {string} path
 * @param {object} [body]
 */
export async function request(method, path, body) {
    const options = {
        method,
        headers: { "Remuda-Login": currentLogin()?.login ?? "" },
        body: body && JSON.stringify(body),
        signal: AbortSignal.timeout(30_000),
    };
    const gone = {
        code: "unreachable",
        error: "the dashboard does not answer",
        hint: "check that `remuda dashboard` or the gateway runs",
    };
    const response = await fetch(`api/v1/${path}`, options).catch(() => Promise.reject(gone));
    if (!response.ok) throw await response.json().catch(() => gone);
    if (method !== "GET") polled.forEach((it) => it.asked = 0);
    return response;
}

/**
 * Returns the last answer to a path, and keeps it current.
 * @template T
 * @param {string} path
 * @param {number} seconds The pause between two requests.
 * @returns {Polled<T>}
 */
export function use(path, seconds = 1) {
    const entry = polled.get(path) ?? { at: 0, asked: 0, every: 0, isOpen: false };
    entry.every = seconds * 1e3;
    polled.set(path, entry);
    used.add(path);
    return /** @type {Polled<T>} */ (entry);
}

/**
 * Builds a page, and polls the paths that it uses. Returns it with the entries of those paths.
 * @template T
 * @param {() => T} build
 * @returns {[T, Polled<unknown>[]]}
 */
export function track(build) {
    used.clear();
    const page = build();
    [...polled.keys()].filter((it) => !used.has(it)).forEach((it) => polled.delete(it));
    poll();
    return [page, [...polled.values()]];
}

function poll() {
    for (const [path, entry] of document.hidden ? [] : polled) {
        if (!entry.isOpen && entry.asked + entry.every <= Date.now()) void refresh(path, entry);
    }
}

/** @param {string} path @param {Polled<unknown> & Schedule} entry */
async function refresh(path, entry) {
    entry.isOpen = true;
    try {
        const response = await request("GET", path);
        const next = response.headers.get("Link")?.match(/<\?(.*?)>/)?.[1];
        const value = await response.json();
        Object.assign(entry, {
            value,
            at: Date.now(),
            next: next && new URLSearchParams(next),
            problem: undefined,
        });
    } catch (problem) {
        entry.problem = problem instanceof Error
            ? { code: "failed", error: problem.message, hint: null }
            : /** @type {Problem} */ (problem);
    }
    Object.assign(entry, { asked: Date.now(), isOpen: false });
    updates.dispatchEvent(new Event("change"));
}

setInterval(poll, 250);
