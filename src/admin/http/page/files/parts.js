// What all views are made of. A string only ever becomes a text node or the value of a fixed attribute.

const SVG = "http://www.w3.org/2000/svg";
/** A node that takes longer is told to be silent. */
const ANSWER_MAX_MS = 15000;
/** Figures are marked as old after this time, in which three refreshes are due. */
export const FRESH_MAX_MS = 6000;
/** The HTTP status for a partition that can't be read at present. */
export const UNAVAILABLE = 503;
/** So many numbers are listed in a sentence. */
const NUMBERS_MAX = 10;

/** `spec` is "tag.class.class". Children that are null, undefined or false are left out. */
export function el(spec, ...children) {
  const [tag, ...classes] = spec.split(".");
  const node = document.createElement(tag);
  node.classList.add(...classes.filter(Boolean));
  node.append(...children.flat(Infinity).filter((child) => child != null && child !== false));
  return node;
}

export function withProperties(node, properties) {
  return Object.assign(node, properties);
}

/** Text that a client chose: what is invisible or turns the direction of a line is spelt out. */
export function plain(text) {
  const spell = (c) => "\\u" + c.codePointAt(0).toString(16).padStart(4, "0");
  return text.replace(/[\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200b\u200e\u200f\u2028-\u202e\u2060\u2066-\u2069\ufeff]/g, spell);
}

export function name(text) {
  const short = text.length > 250 ? text.slice(0, 250) + "…" : text;
  return el("bdi", text === "" ? el("span.faint", "no name") : plain(short));
}

export const link = (place, text) => withProperties(el("a", text), { href: "#" + new URLSearchParams(place) });
export const topicLink = (topic, text = topic) => link({ topic }, text);
export const groupLink = (group, text = name(group)) => link({ group }, text);

/** A figure that is not known never looks like zero. */
export function known(value, spell) {
  return value == null ? withProperties(el("span.faint", "–"), { title: "not known" }) : spell(value);
}

export function card(title, value, ...remark) {
  return el("div.card", el("div.faint", title), el("div.value", value), el("div.faint", remark));
}

/** A cell with a figure, and a bar that compares it with the largest of its column. */
export function portion(rows, key, spell) {
  const top = Math.max(...rows.map((row) => row[key] ?? 0), 1);
  return (row) => known(row[key], (value) => el("span.portion", spell(value), meter((100 * value) / top)));
}

let isPressed = false;
addEventListener("pointerdown", () => (isPressed = true));
for (const event of ["pointerup", "pointercancel", "contextmenu", "blur"]) addEventListener(event, () => (isPressed = false));

/** A redraw would swallow a click, or take away text that the viewer is about to copy. */
export function isViewerBusy() {
  const selection = getSelection();
  if (isPressed || selection.isCollapsed) return isPressed;
  const range = selection.getRangeAt(0);
  // A refresh leaves the records alone.
  return range.intersectsNode(document.getElementById("view")) && !document.getElementById("records")?.contains(range.commonAncestorContainer);
}

/** Replaces the children, and keeps the keyboard's focus. */
export function redraw(node, ...children) {
  keepingFocus(node, () => node.replaceChildren(...el("div", children).childNodes));
}

/**
 * Runs `change`. If that removes the focused element from `node`, the focus moves to the link or
 * button with the same text, or else to the nearest one, or else to `node`.
 */
export function keepingFocus(node, change) {
  const focused = document.activeElement;
  if (!node.contains(focused)) return change();
  const controls = () => [...node.querySelectorAll("a, button:enabled")];
  const twins = () => controls().filter((one) => one.textContent === focused.textContent);
  const [twin, position] = [twins().indexOf(focused), controls().indexOf(focused)];
  change();
  if (!focused.isConnected) focusOn(twins()[twin] ?? controls()[Math.min(position, controls().length - 1)] ?? node);
}

/** Focuses any element. The Tab key goes on from there. */
export function focusOn(node) {
  if (node.tabIndex < 0) node.tabIndex = -1;
  node.focus({ preventScroll: true });
}

export function warnIf(isDue, ...content) {
  return el(isDue ? "span.warn" : "span", content);
}

export function section(id, title, remark, ...content) {
  const heading = el("h2", title, remark && [" ", el("small", remark)]);
  return withProperties(el("section", heading, content), { id });
}

export function note(isGrave, lead, ...text) {
  return el(isGrave ? "p.note.grave" : "p.note", el("b", lead), " ", text);
}

export function button(text, onclick) {
  return withProperties(el("button", text), { type: "button", onclick });
}

/** Each column is [title, function from a row to its cell, "words" if it is text that may wrap]. */
export function table(columns, rows) {
  const head = columns.map(([title, , kind = ""]) => el(`th.${kind}`, title));
  const line = (row) => el("tr", columns.map(([title, cell, kind = ""]) => {
    const td = el(`td.${kind}`, cell(row));
    td.dataset.column = title;
    return td;
  }));
  return el("table", el("thead", el("tr", head)), el("tbody", rows.map(line)));
}

export function meter(percent, isDue = false) {
  const filled = el("span");
  filled.style.width = `${Math.min(percent, 100)}%`;
  return el(isDue ? "span.meter.warn" : "span.meter", filled);
}

function svg(tag, attributes, ...children) {
  const node = document.createElementNS(SVG, tag);
  Object.entries(attributes).forEach(([key, value]) => node.setAttribute(key, value));
  node.append(...children);
  return node;
}

/** A curve from zero up. `say(value, index)` is the tip for a point. */
export function chart(values, say) {
  const top = Math.max(...values, 1);
  const last = values.length - 1;
  const points = values.map((value, index) => `${index},${(100 - (96 * value) / top).toFixed(1)}`).join(" ");
  const tips = values.map((value, index) =>
    svg("rect", { x: index - 0.5, width: 1, height: 100 }, svg("title", {}, say(value, index))));
  return svg("svg", { class: "chart", viewBox: `0 0 ${last} 100`, preserveAspectRatio: "none", "aria-hidden": true },
    svg("polygon", { class: "area", points: `0,100 ${points} ${last},100` }),
    svg("polyline", { class: "curve", points }),
    ...tips);
}

// Numbers are spelt as in the hints.

const rounded = (value) => value.toFixed(value < 9.95 ? 1 : 0);

export const count = (number) => number.toLocaleString("en-US");
export const counted = (number, one) => `${count(number)} ${one}${number === 1 ? "" : "s"}`;
export const offset = (text) => known(text, () => count(BigInt(text)));
export const numbers = (one, all) =>
  `${one}${all.length === 1 ? "" : "s"} ${all.slice(0, NUMBERS_MAX).join(", ")}${all.length > NUMBERS_MAX ? ` and ${count(all.length - NUMBERS_MAX)} more` : ""}`;
export const rate = (number) => `${bytes(number)}/s`;

export function bytes(number) {
  let [value, unit] = [number, "B"];
  for (const larger of ["kB", "MB", "GB", "TB", "PB"]) {
    if (value >= 999.5) [value, unit] = [value / 1000, larger];
  }
  return unit === "B" ? `${number} B` : `${rounded(value)} ${unit}`;
}

export function micros(us) {
  if (us < 95) return `${(us / 1e3).toFixed(2)} ms`;
  return us < 999500 ? `${rounded(us / 1e3)} ms` : `${rounded(us / 1e6)} s`;
}

export function seconds(all) {
  if (all < 120) return `${Math.max(0, Math.floor(all))} s`;
  if (all < 7200) return `${Math.round(all / 60)} min`;
  return all < 172800 ? `${Math.round(all / 3600)} hours` : `${count(Math.round(all / 86400))} days`;
}

/** Asks this node. Throws an error with a sentence for the viewer, and any HTTP `status`. */
export async function ask(path, parameters = {}) {
  // The document's own address may have a password in it, which fetch refuses.
  const address = new URL(`api/${path}`, location.origin + location.pathname);
  address.search = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value != null));
  let response, text;
  try {
    response = await fetch(address, { signal: AbortSignal.timeout(ANSWER_MAX_MS) });
    text = await response.text();
  } catch {
    throw new Error("this node doesn't answer; every other node has this page too");
  }
  const body = response.headers.get("content-type") === "application/json" ? JSON.parse(text) : { error: text.trim() };
  if (!response.ok) throw withProperties(new Error(body.error), { status: response.status });
  return body;
}
