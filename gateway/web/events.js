// The page of the events. Its filters are in the address.

/** @import { Event as Happening } from "./api.d.ts" */
/** @import { Polled } from "./server.js" */
import { element, h } from "./dom.js";
import { ago, date } from "./format.js";
import { FIRST_JOB } from "./jobs.js";
import { badge, empty, head, link, named, table } from "./parts.js";
import { use } from "./server.js";

const FILTERS = [
    ["All", ""],
    ["Jobs", "job_submitted,job_ended,job_cancelled,job_held,job_released,priority_changed,job_forgotten"],
    [
        "Nodes",
        "node_joined,node_silent,node_returned,node_left,takeover,node_drained,node_resumed,node_removed,ring_changed,restored",
    ],
    ["Names", "name_set,name_removed"],
    ["Losses", "data_missing,data_whole,loss_given_up,registers_reset"],
    ["Access", "invited,key_added,key_revoked,person_changed,secret_changed,setting_changed,refused"],
];

/** The states whose shape and colour a kind takes. @type {Record<string, string>} */
const STATES = {
    job_submitted: "running",
    job_held: "held",
    node_drained: "held",
    takeover: "degraded",
    restored: "degraded",
    gap: "degraded",
    node_silent: "down",
    refused: "down",
    node_joined: "ok",
    node_returned: "ok",
};

/** @param {URLSearchParams} query */
export function eventsPage(query) {
    /** @type {Polled<Happening[]>} */
    const { value: events, next } = use(`events?${query}`);
    /** Returns the first page with another filter. @param {string} name @param {string} value */
    const changed = (name, value) => {
        const kept = [...query].filter(([it]) => it !== name && it !== "before");
        return `#/events?${new URLSearchParams(value ? [...kept, [name, value]] : kept)}`;
    };
    const tabs = FILTERS.map(([title, kinds]) =>
        element("a", {
            href: changed("kind", kinds),
            "aria-current": kinds === (query.get("kind") ?? "") && "true",
        }, title)
    );
    const [person, subject] = [query.get("person"), query.get("subject")];
    const rows = events?.map((it) => {
        const [id, who] = [it.job ?? it.node, it.actor ?? it.owner];
        const isListed = it.job || it.kind.startsWith("node_") || it.kind === "takeover";
        const address = id && isListed && `#/${it.job ? "jobs" : "cluster"}/${id}`;
        const label = it.state ? `job ${it.state}` : it.kind.replace("_", " ");
        return [
            badge(it.state ?? STATES[it.kind] ?? "queued", label),
            link(address || "", named(it.name ?? id?.slice(0, 8) ?? "")),
            h("span.muted", named(it.text)),
            who && element("a.quiet", { href: changed("person", who) }, named(who)),
            element("span.muted", { title: date(it.unix_us) }, ago(Date.now() / 1e3 - it.unix_us / 1e6)),
        ];
    });
    return [
        head("Events", [
            person && ["of ", named(person), " · ", link(changed("person", ""), "show all")],
            subject && ["of ", subject.slice(0, 8), " · ", link(changed("subject", ""), "show all")],
        ]),
        h("div.heading.filters", element("nav.tabs", { "aria-label": "Kinds" }, tabs)),
        rows &&
        (rows.length
            ? h(
                "div.card.flush.events",
                table(["Event", "Subject.name", "Details.wide.remark", "Person.wide", "When.number"], rows),
            )
            : empty("No event matches.", query.size ? undefined : FIRST_JOB)),
        next && h("p.more", link(`#/events?${next}`, "Older events")),
    ];
}
