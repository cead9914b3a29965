// Writes numbers, sizes and times for people.

const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const ROUGH = new Intl.NumberFormat("en", { maximumSignificantDigits: 2 });
const FINE = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

/** @param {number} number */
export const count = (number) => WHOLE.format(number);

/** @param {number} number */
export const rough = (number) => ROUGH.format(number);

/** @param {number} number @param {string} noun */
export const counted = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

/** @param {number[]} numbers */
export const sum = (numbers) => numbers.reduce((total, it) => total + it, 0);

/**
 * Never rounds a part to 0% or to 100%.
 * @param {number} part
 * @param {number} whole
 */
export function percent(part, whole) {
    const share = Math.floor(100 * part / (whole || 1));
    return part > 0 && share === 0 ? "<1%" : `${share}%`;
}

/** @param {number} size */
export function bytes(size) {
    const power = Math.min(5, Math.max(0, Math.floor(Math.log2(size * 1.025) / 10)));
    return `${FINE.format(size / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
}

/** @param {number} seconds */
export function time(seconds) {
    if (seconds <= 0) return "0 s";
    if (seconds < 0.0009995) return `${FINE.format(seconds * 1e6)} µs`;
    if (seconds < 0.9995) return `${FINE.format(seconds * 1e3)} ms`;
    return seconds < 10 ? `${ROUGH.format(seconds)} s` : span(seconds);
}

/**
 * Writes a time in its two largest units.
 * @param {number} seconds
 */
export function span(seconds) {
    const whole = Math.max(0, Math.round(seconds));
    const parts = [whole / 86400, whole / 3600 % 24, whole / 60 % 60, whole % 60].map(Math.floor);
    const first = parts.findIndex((it) => it > 0);
    const words = parts.map((it, at) => it ? `${it} ${["d", "h", "min", "s"][at]}` : "");
    return first < 0 ? "0 s" : words.slice(first, first + 2).join(" ").trim();
}

/** @param {number} seconds */
export const ago = (seconds) => `${span(seconds).split(" ", 2).join(" ")} ago`;

/** @param {number} unixUs */
export const date = (unixUs) =>
    new Date(unixUs / 1e3).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "long" });

/**
 * Removes terminal escapes and control characters from a name.
 * @param {string} text
 */
export const plain = (text) =>
    text.replaceAll("\t", " ").replace(/\p{Cc}\[[\d;]*\w|[\p{Cc}\u202a-\u202e\u2066-\u2069]/gu, "");

/** @param {string} text */
export const sentence = (text) =>
    `${text.replace(/^(?!remuda )./, (first) => first.toUpperCase())}${text.endsWith(".") ? "" : "."}`;
