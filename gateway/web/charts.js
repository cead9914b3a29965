// Draws the map of tasks, the timeline and the histograms. Each has its numbers as text too.

/** @import { Bar, Distribution, Lane, RunningTask, TaskMap, Timeline } from "./api.d.ts" */
/** @import { Child } from "./dom.js" */
import { element, h } from "./dom.js";
import { count, counted, rough, sum, time } from "./format.js";
import { named, section, table } from "./parts.js";

/** Returns the address of some tasks, if the page has a server. @typedef {(first: number, tasks: number) => string | undefined} Address */

/** The width of every drawing, in its own units. */
const WIDTH = 1000;

/** @param {number} height @param {Child} shapes */
const drawing = (height, shapes) =>
    element("svg:svg", {
        viewBox: `0 0 ${WIDTH} ${height}`,
        preserveAspectRatio: "none",
        "aria-hidden": "true",
    }, shapes);

/** @param {string[]} columns @param {Child[][]} rows */
const numbers = (columns, rows) => h("details", h("summary", "Numbers"), table(columns, rows));

/** @param {TaskMap} map @param {RunningTask[]} running @param {Address} address */
export function taskMap(map, running, address) {
    const active = new Set(running.map((it) => Math.floor((it.task - map.first_task) / map.cell_tasks)));
    const cells = map.done.map((done, at) => {
        const first = map.first_task + at * map.cell_tasks;
        const tasks = Math.min(map.cell_tasks, map.first_task + map.tasks - first);
        const name = tasks === 1
            ? `Task ${count(first)}`
            : `Tasks ${count(first)} to ${count(first + tasks - 1)}`;
        return {
            name,
            href: address(first, tasks),
            tasks,
            done,
            failed: map.failed[at],
            repeated: map.repeated[at],
        };
    });
    const squares = cells.map(({ name, href, tasks, done, failed, repeated }, at) =>
        element("a", {
            href,
            tabindex: -1,
            title: `${name}: ${count(done)} done, ${count(failed)} failed, ${count(repeated)} repeated`,
            class: [failed && "failed", repeated && "repeated", active.has(at) && "running"].filter(Boolean)
                .join(" "),
            style: `--done:${Math.ceil(100 * done / tasks)}%;--failed:${
                Math.round(40 + 60 * failed / tasks)
            }%`,
        })
    );
    const notable = cells.filter((it) => it.failed || it.repeated).slice(0, 50);
    return [
        element("div", { class: `map ${cells.length > 200 ? "fine" : ""}`, "aria-hidden": "true" }, squares),
        notable.length > 0 && numbers(
            ["First squares with failures or repeats", "Done.number", "Failed.number", "Repeated.number"],
            notable.map((
                it,
            ) => [element("a", { href: it.href }, it.name), ...[it.done, it.failed, it.repeated].map(count)]),
        ),
    ];
}

/** @param {Timeline} line @param {RunningTask[]} running @param {boolean} hasBars @param {Address} address */
export function timeline(line, running, hasBars, address) {
    const now = Date.now() * 1e3;
    const lanes = [...line.lanes];
    for (const worker of new Set(running.map((it) => it.worker_name))) {
        if (lanes.length < 64 && !lanes.some((it) => it.worker === worker)) {
            lanes.push({ worker, workers: 1, busy: [], bars: [] });
        }
    }
    const binCount = line.lanes[0]?.busy.length ?? 0;
    const start = running.reduce(
        (first, it) => Math.min(first, it.start_unix_us),
        binCount ? line.start_unix_us : now,
    );
    const end = Math.max(line.start_unix_us + binCount * line.bin_us, running.length ? now : 0, start + 1);
    /** @param {number} us */
    const x = (us) => Math.round(10 * WIDTH * (us - start) / (end - start)) / 10;
    const most = Math.max(...lanes.flatMap((it) => it.busy), 1e-9);

    /** @param {Lane} lane */
    const draw = (lane) => {
        const own = running.filter((it) => it.worker_name === lane.worker).slice(0, 64);
        const active = own.map(({ task, start_unix_us }) => ({
            task,
            start_unix_us,
            wall_us: now - start_unix_us,
            is_failed: false,
        }));
        if (hasBars) return taskBars([...lane.bars, ...active], new Set(active), x, address);
        const steps = lane.busy.map((busy, bin) =>
            `V${(10 - 10 * busy / most).toFixed(2)}H${x(line.start_unix_us + (bin + 1) * line.bin_us)}`
        );
        const since = x(Math.min(...own.map((it) => it.start_unix_us)));
        return drawing(10, [
            element("svg:path", {
                "data-state": "done",
                d: `M${x(line.start_unix_us)} 10${steps.join("")}V10Z`,
            }),
            own.length > 0 &&
            element("svg:rect", {
                "data-state": "running",
                x: Math.min(since, WIDTH - 3),
                width: WIDTH,
                height: 10,
            }),
        ]);
    };
    /** @param {Lane} lane */
    const label = (lane) => [named(lane.worker), lane.workers > 1 && ` +${lane.workers - 1}`];
    return [
        element(
            "div",
            { class: `lanes ${lanes.length > 12 ? "many" : ""}` },
            lanes.map((lane) => [h("span", label(lane)), h("div.lane", draw(lane))]),
            h("span"),
            axis((end - start) / 1e6),
        ),
        binCount > 0 && numbers(
            ["Worker", "Time in tasks.number", "Tasks at once.number"],
            line.lanes.map((
                it,
            ) => [label(it), time(sum(it.busy) * line.bin_us / 1e6), rough(sum(it.busy) / binCount)]),
        ),
    ];
}

/**
 * Packs the tasks of a worker into rows.
 * @param {Bar[]} bars @param {Set<Bar>} active @param {(us: number) => number} x @param {Address} address
 */
function taskBars(bars, active, x, address) {
    /** @type {number[]} */
    const ends = [];
    const shapes = bars.sort((one, other) => one.start_unix_us - other.start_unix_us).map((bar) => {
        const end = bar.start_unix_us + bar.wall_us;
        const free = ends.findIndex((it) => it <= bar.start_unix_us);
        const row = free < 0 ? ends.length : free;
        ends[row] = end;
        const state = bar.is_failed ? "failed" : active.has(bar) ? "running" : "done";
        const width = Math.max(0.8, x(end) - x(bar.start_unix_us) - 1);
        return element(
            "svg:a",
            { href: address(bar.task, 1), tabindex: -1 },
            h("svg:title", `Task ${bar.task}: ${state}, ${time(bar.wall_us / 1e6)}`),
            element("svg:rect", {
                "data-state": state,
                x: x(bar.start_unix_us),
                y: row + 0.08,
                width,
                height: 0.84,
            }),
        );
    });
    return drawing(Math.max(1, ends.length), shapes);
}

/** @param {number} seconds */
function axis(seconds) {
    const small = [1e-6, 1e-5, 1e-4, 1e-3, 0.01, 0.1, 1].flatMap((it) => [it, 2 * it, 5 * it]);
    const steps = [...small, 10, 15, 30, 60, 120, 300, 600, 1800, 3600, 7200, 21600, 43200, 86400];
    const step = steps.find((it) => it >= seconds / 6) ?? 86400 * Math.ceil(seconds / 86400 / 6);
    const ticks = Array.from({ length: Math.ceil(0.88 * seconds / step) }, (_, at) => at * step);
    return h(
        "div.axis",
        ticks.map((it) => element("span", { style: `left:${100 * it / seconds}%` }, time(it))),
    );
}

/**
 * @param {string} title
 * @param {Distribution} values
 * @param {(value: number) => string} text
 * @param {Child} request The job's request, in words.
 * @param {Child[][]} extremes The tasks with the highest values.
 */
export function histogram(title, { statistics, bounds, counts }, text, request, extremes = []) {
    const [most, width] = [Math.max(...counts), WIDTH / Math.max(counts.length, 8)];
    /** @param {number} bin */
    const range = (bin) => `${text(bounds[bin])} to ${text(bounds[bin + 1])}`;
    const columns = counts.map((tasks, bin) => {
        const height = tasks && Math.max(3, 100 * tasks / most);
        const place = { x: bin * width + 4, y: 100 - height, width: width - 8, height };
        return element("svg:rect", place, h("svg:title", `${range(bin)}: ${counted(tasks, "task")}`));
    });
    return h(
        "div.card.histogram",
        h("div.heading", h("h3", title), h("span.aside", request)),
        h("p.figure", text(statistics.p50), h("small", `median · 95% below ${text(statistics.p95)}`)),
        drawing(100, columns),
        h("div.ends", h("span", text(bounds[0])), h("span", text(bounds[counts.length]))),
        h(
            "details",
            h("summary", "Numbers"),
            table(
                [title, "Tasks.number"],
                counts.flatMap((tasks, bin) => tasks ? [[range(bin), count(tasks)]] : []),
            ),
            extremes.length > 0 && table(["Highest", `${title}.number`], extremes),
        ),
    );
}

/**
 * Draws the tasks that ended in each minute of the last hour, unless there are none.
 * @param {number[]} done
 * @param {number[]} failed
 */
export function lastHour(done, failed) {
    const [most, width] = [Math.max(...done.map((it, at) => it + failed[at])), WIDTH / done.length];
    /** @param {number} at */
    const age = (at) => at === done.length - 1 ? "this minute" : `${done.length - 1 - at} min ago`;
    const columns = done.map((_, at) => {
        const [good, bad] = [done[at], failed[at]].map((it) => it && Math.max(2, 78 * it / most));
        const place = { x: at * width + 2, width: width - 4 };
        return h(
            "svg:g",
            h("svg:title", `${age(at)}: ${count(done[at])} done, ${count(failed[at])} failed`),
            element("svg:rect", { ...place, y: 80 - good, height: good, "data-state": "done" }),
            element("svg:rect", { ...place, y: 80 - good - bad, height: bad, "data-state": "failed" }),
        );
    });
    const rows = done.flatMap((it, at) => it + failed[at] ? [[age(at), count(it), count(failed[at])]] : []);
    return most > 0 && section(
        "The last hour",
        `${counted(sum(done), "task")} done, ${count(sum(failed))} failed`,
        h(
            "div.card.histogram.hour",
            drawing(80, columns),
            h("div.ends", h("span", "an hour ago"), h("span", "now")),
            h(
                "details",
                h("summary", "Numbers"),
                table(["Minute", "Done.number", "Failed.number"], rows.reverse()),
            ),
        ),
    );
}
