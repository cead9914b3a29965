// Builds elements, and updates a page in place. Text only ever becomes a text node.

/** @typedef {Node | string | number | null | undefined | false | { [at: number]: Child, length: number }} Child */
/** @typedef {Record<string, string | number | boolean | null | undefined | ((event: Event) => unknown)>} Attributes */

const SVG = "http://www.w3.org/2000/svg";
const HANDLERS = ["onclick", "onsubmit", "oninput"];

/**
 * Creates an element. The tag may have classes, as in `p.muted`, and the prefix `svg:`.
 * @param {string} tag
 * @param {Attributes} attributes
 * @param {Child[]} children
 * @returns {HTMLElement}
 */
export function element(tag, attributes, ...children) {
    const [name, ...classes] = tag.split(".");
    const made = /** @type {HTMLElement} */ (
        name.startsWith("svg:") ? document.createElementNS(SVG, name.slice(4)) : document.createElement(name)
    );
    if (classes.length) made.classList.add(...classes);
    for (const [key, value] of Object.entries(attributes)) {
        if (typeof value === "function") Reflect.set(made, key, value);
        // The content security policy refuses the attribute, and allows the property.
        else if (key === "style") made.style.cssText = String(value);
        else if (value !== false && value != null) {
            made.setAttribute(key, value === true ? "" : String(value));
        }
    }
    append(made, children);
    return made;
}

/**
 * Creates an element without attributes.
 * @param {string} tag
 * @param {Child[]} children
 */
export function h(tag, ...children) {
    return element(tag, {}, children);
}

/** @param {Element} parent @param {Child} child */
function append(parent, child) {
    if (Array.isArray(child)) child.forEach((it) => append(parent, it));
    else if (child instanceof Node) parent.append(child);
    // An empty node keeps the positions of its siblings.
    else parent.append(child === false || child == null ? "" : String(child));
}

/**
 * Gives an element new content. Equal nodes stay, and with them focus, selection and scrolling.
 * @param {Element} parent
 * @param {Child} content
 */
export function show(parent, content) {
    updateChildren(parent, h("div", content));
}

/** @param {Element} old @param {Element} fresh */
function updateChildren(old, fresh) {
    const [olds, wanted] = [[...old.childNodes], [...fresh.childNodes]];
    wanted.forEach((node, at) => olds[at] ? update(olds[at], node) : old.append(node));
    olds.slice(wanted.length).forEach((it) => it.remove());
}

/** @param {ChildNode} node @param {ChildNode} next */
function update(node, next) {
    if (node.nodeName !== next.nodeName) return node.replaceWith(next);
    if (node instanceof Text) {
        const text = next.nodeValue ?? "";
        if (text.startsWith(node.data)) node.appendData(text.slice(node.length));
        else node.data = text;
        return;
    }
    const [old, fresh] = /** @type {HTMLElement[]} */ ([node, next]);
    for (const name of new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()])) {
        const value = fresh.getAttribute(name);
        if (name === "open" || value === old.getAttribute(name)) continue;
        if (name === "style") old.style.cssText = fresh.style.cssText;
        else if (value === null) old.removeAttribute(name);
        else old.setAttribute(name, value);
        if (name === "value" && old !== document.activeElement) Reflect.set(old, name, value ?? "");
    }
    HANDLERS.forEach((name) => Reflect.set(old, name, Reflect.get(fresh, name)));
    updateChildren(old, fresh);
}
