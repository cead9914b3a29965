// The page of the stored data: space, repair, owners and names.

/** @import { Health, Name, Ring, SpaceUse, SpaceUser, Storage } from "./api.d.ts" */
/** @import { Polled } from "./server.js" */
import { complaints } from "./cluster.js";
import { h } from "./dom.js";
import { bytes, count, counted, percent, sentence, sum } from "./format.js";
import { badge, bar, empty, head, link, named, section, table, tiles } from "./parts.js";
import { use } from "./server.js";

/** @param {URLSearchParams} query */
export function storagePage(query) {
    /** @type {Polled<Storage>} */
    const { value: storage } = use("df", 3);
    /** @type {Polled<Ring>} */
    const { value: ring } = use("ring", 3);
    /** @type {Polled<Name[]>} */
    const { value: names, next } = use(`names?${query}`, 5);
    /** @type {Polled<Health>} */
    const { value: health } = use("health", 3);
    if (!storage) return head("Storage", []);
    /** @param {"used_bytes" | "blocks" | "lacking"} field */
    const total = (field) => sum(storage.nodes.map((it) => it[field] ?? 0));
    const silent = storage.nodes.filter((it) => !it.answers).length;
    const nodes = storage.nodes.map((node) => {
        const [size, free] = [node.total_bytes ?? 0, node.free_bytes ?? 0];
        return [
            named(node.name || node.node.slice(0, 8)),
            node.answers
                ? badge(node.ring === "member" ? "ok" : "held", node.ring ?? "unknown")
                : badge("down", "no answer"),
            ...(node.answers
                ? [
                    h(
                        "div.meter",
                        bar([[free < size / 10 ? "failed" : "done", size - free]], size),
                        h("span", percent(size - free, size)),
                    ),
                    bytes(node.used_bytes ?? 0),
                    bytes(free),
                    count(node.damaged ?? 0),
                ]
                : ["", "", "", ""]),
        ];
    });
    const owners = storage.owners.map((it) => [
        link(`#/jobs?owner=${encodeURIComponent(it.name)}`, named(it.name || "–")),
        percent(it.share, 1),
        count(it.running),
        count(it.jobs),
        it.bytes === null ? "–" : bytes(it.bytes) + (it.max_bytes ? ` of ${bytes(it.max_bytes)}` : ""),
    ]);
    return [
        head("Storage", ring?.text.map(sentence) ?? []),
        health && complaints({ ...health, tiers: health.tiers.filter((it) => it.tier === "storage") }),
        tiles([
            ["Stored", bytes(total("used_bytes")), `in ${counted(total("blocks"), "block")}, with replicas`],
            ["Free", bytes(storage.free_bytes), `on ${counted(storage.nodes.length - silent, "node")}`],
            ["Replicas", storage.replicas, "of a file, by default"],
            [
                "To repair",
                count(total("lacking")),
                silent ? `known so far; ${count(silent)} without answer` : "blocks with too few replicas",
            ],
        ]),
        section(
            "Nodes",
            link("#/storage/usage", "What uses the space?"),
            h(
                "div.card.flush",
                table([
                    "Name.name",
                    "State",
                    "Disk",
                    "Stored.number.wide",
                    "Free.number.wide",
                    "Damaged blocks.number.wide",
                ], nodes),
            ),
        ),
        owners.length > 0 && section(
            "Owners",
            null,
            h(
                "div.card.flush",
                table([
                    "Owner.name",
                    "Share.number",
                    "Running.number",
                    "Unfinished jobs.number.wide",
                    "Stored.number.wide",
                ], owners),
            ),
        ),
        names && section(
            "Names",
            next && link(`#/storage?${next}`, "Next"),
            names.length
                ? h(
                    "div.card.flush",
                    table(
                        ["Name.name", "Kind", "Size.number"],
                        names.map((it) => [named(it.name), it.kind, bytes(it.bytes)]),
                    ),
                )
                : empty("No file or folder has a name yet.", "remuda put FILE NAME"),
        ),
    ];
}

/** Who and what uses the space. Measuring reads the lists of all folders, so it is seldom repeated. */
export function usagePage() {
    /** @type {Polled<SpaceUse>} */
    const { value: usage } = use("df/usage", 600);
    if (!usage) return head("Use of space", ["Measuring…"]);
    /** @param {SpaceUser} user */
    const sizes = (user) => [bytes(user.own_bytes), bytes(user.bytes)];
    const columns = ["Removal frees.number", "Needs.number.wide"];
    const owners = usage.owners.map((it) => [named(it.owner || "–"), ...sizes(it)]);
    const items = usage.items.map((it) => {
        const job = it.source.match(/^job:(.*)/)?.[1];
        const title = job ? link(`#/jobs/${job}`, named(it.name || job.slice(0, 8))) : named(it.source);
        return [title, named(it.owner || "–"), ...sizes(it)];
    });
    return [
        head("Use of space", [
            `${bytes(usage.bytes)}, without further replicas`,
            usage.is_incomplete && h("span.bad", "some data cannot be read, so these numbers are too low"),
        ]),
        section("Owners", null, h("div.card.flush", table(["Owner.name", ...columns], owners))),
        section(
            "Largest names and jobs",
            null,
            h("div.card.flush", table(["Name.name", "Owner", ...columns], items)),
        ),
    ];
}
