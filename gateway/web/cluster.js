// The page of the nodes, by tier.

/** @import { Health, Node, Pool, TierHealth } from "./api.d.ts" */
/** @import { Polled } from "./server.js" */
import { element, h } from "./dom.js";
import { bytes, count, rough, sentence } from "./format.js";
import { badge, bar, empty, head, link, named, section, table } from "./parts.js";
import { use } from "./server.js";

/** The most rows of a tier. */
const ROWS = 200;

/** @type {Record<string, string>} */
const TITLES = { master: "Masters", balancer: "Balancers", worker: "Workers", storage: "Storage nodes" };

/** @param {Health} health */
export const healthSentence = ({ state }) =>
    ({
        ok: "The cluster is healthy.",
        degraded: "The cluster needs attention.",
        down: "The cluster is down.",
    })[state];

/** @param {Health} health */
export function complaints({ tiers, warnings }) {
    const rows = tiers.filter((it) => it.state !== "ok").map((tier) =>
        h(
            "div",
            badge(tier.state, h("b", `${TITLES[tier.tier]}: ${tier.answering} of ${tier.nodes} answer`)),
            h("p", sentence(tier.text)),
            tier.silent_names.length > 0 &&
                h("p", "Unresponsive: ", named(tier.silent_names.slice(0, 10).join(", "))),
            tier.faults.slice(0, 10).map((it) => h("p", named(it.name), `: ${it.text}`)),
        )
    );
    rows.push(...warnings.map((it) => h("div", badge("degraded", sentence(it)))));
    return rows.length > 0 && h("div.card.rows.complaints", rows);
}

export function clusterPage() {
    /** @type {Polled<Health>} */
    const { value: health } = use("health", 3);
    /** @type {Polled<Node[]>} */
    const { value: nodes } = use("nodes", 2);
    /** @type {Polled<Pool[]>} */
    const { value: pools = [] } = use("pools", 3);
    return [
        head("Cluster", [health && healthSentence(health)]),
        health && complaints(health),
        pools.length > 0 &&
        section("Pools", "they start workers while tasks wait", h("div.card.rows", pools.map(pool))),
        nodes && health?.tiers.map((tier) => tierSection(tier, nodes.filter((it) => it.tier === tier.tier))),
    ];
}

/** @param {string} id */
export function nodePage(id) {
    /** @type {Polled<Node[]>} */
    const { value: nodes } = use("nodes", 5);
    /** @type {Polled<string>} */
    const { value: log } = use(`nodes/${id}/log`, 2);
    const node = nodes?.find((it) => it.node === id);
    const newestFirst = log?.trimEnd().split("\n").reverse().join("\n");
    return [
        head(named(node?.name || id), [node?.tier, node?.address, link(`#/events?subject=${id}`, "Events")]),
        log !== undefined && section(
            "Log",
            "the last 200 lines, newest first",
            element("div.card.flush.log", { tabindex: 0 }, h("pre", newestFirst || "Nothing was logged.")),
        ),
    ];
}

/** @param {Pool} it */
const pool = (it) =>
    h(
        "div",
        badge(it.error ? "degraded" : "ok", h("b", named(it.name), " of ", named(it.owner))),
        h("p", `${it.workers} of at most ${it.max} workers with ${it.size}. `, sentence(it.text)),
        it.error && h("p", h("code", it.error)),
    );

/** @param {TierHealth} tier @param {Node[]} nodes */
function tierSection(tier, nodes) {
    const sick = new Set(tier.faults.map((it) => it.node));
    /** @param {Node} node */
    const state = (node) => {
        if (!node.answers) return badge("down", "no answer");
        if (sick.has(node.node)) return badge("down", "sick");
        return node.drained === null ? badge("ok") : badge("held", "drained");
    };
    /** @param {Node} node */
    const rank = (node) => Number(node.answers && !sick.has(node.node) && node.drained === null);
    const sorted = nodes.toSorted((one, other) =>
        rank(one) - rank(other) || one.name.localeCompare(other.name, "en", { numeric: true })
    );
    const rows = sorted.slice(0, ROWS).map((node) => [
        link(`#/cluster/${node.node}`, named(node.name || node.node.slice(0, 8))),
        state(node),
        role(node),
        ...(tier.tier === "worker" ? machineUse(node) : []),
        h("code.muted", node.address),
    ]);
    return section(
        TITLES[tier.tier],
        nodes.length > ROWS
            ? `${ROWS} of ${count(nodes.length)}, those in trouble first`
            : `${tier.answering} of ${tier.nodes} answer`,
        nodes.length
            ? h(
                "div.card.flush.nodes",
                table(
                    [
                        "Name.name",
                        "State",
                        ...(tier.tier === "worker" ? ["Slots", "CPUs.machine", "Memory.machine"] : ["Role"]),
                        "Address.wide",
                    ],
                    rows,
                ),
            )
            : empty(`The cluster has no ${TITLES[tier.tier].toLowerCase()}.`, `remuda serve ${tier.tier}`),
    );
}

/** @param {Node} node */
function role(node) {
    const busy = node.busy_slots ?? 0;
    if (node.tier === "worker") {
        return [
            h("div.meter", bar([["running", busy]], node.slots), h("span", `${busy} / ${node.slots}`)),
            named(node.drained ?? ""),
        ];
    }
    if (node.tier === "master") return node.leads ? "leader" : "follower";
    if (node.tier === "balancer") {
        return node.group ? `${node.leads ? "primary" : "auxiliary"} of group ${node.group}` : "spare";
    }
    return [node.ring, node.zone && [" in zone ", named(node.zone)]];
}

/** The CPUs and the memory that all processes of a worker's machine use. @param {Node} node */
function machineUse({ cpus, busy_cpu_milli, memory_bytes, used_memory_bytes }) {
    if (cpus === null || memory_bytes === null) return [null, null];
    const [busy, used] = [(busy_cpu_milli ?? 0) / 1e3, used_memory_bytes ?? 0];
    return [
        h(
            "div.meter",
            bar([["running", busy]], cpus),
            h("span", `${rough(Math.round(10 * busy) / 10)} / ${cpus}`),
        ),
        h(
            "div.meter",
            bar([["running", used]], memory_bytes),
            h("span", bytes(used), h("span.wide", ` / ${bytes(memory_bytes)}`)),
        ),
    ];
}
