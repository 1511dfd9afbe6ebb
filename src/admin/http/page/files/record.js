// How a record looks: as a row of a table, and alone behind its link.

import { ask, button, bytes, el, note, plain, table, withProperties } from "./parts.js";

/** Of one answer of the node. */
export const RECORDS_MAX = 20;
/** Deeper JSON is indented no further, so that its spaces stay in proportion to its size. */
const DEPTH_MAX = 20;
const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/g;
/** A string of JSON, which the end of a field may cut. */
const JSON_STRING = /("[^"\\]*(?:\\.[^"\\]*)*"?)/;
const RIGHT_TO_LEFT = /[\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefc\u{10800}-\u{10fff}\u{1e800}-\u{1efff}]/u;
/** The end of a field may cut the last one. */
const COLOUR_CODE = /\x1b(?:\[[0-9;:]*(?:[mK]|$)|$)/g;
/** The style, label and explanation of each outcome of a record's transaction. */
const OUTCOMES = {
  committed: ["faint", "committed", "Its transaction was committed."],
  aborted: ["bad", "aborted", "Consumers with read_committed never get this record."],
  open: ["warn", "open when read", "Its transaction had not ended. Consumers with read_committed get it only after a commit."],
  unknown: ["warn", "outcome unknown", "Its transaction may be open or aborted: the leader has not reported which."],
};

/** The answer of the node, whose records know their topic and partition, and whether decoding was requested. */
export async function askRecords(parameters) {
  const answer = await ask("records", parameters);
  answer.records.forEach((record) => Object.assign(record, { topic: parameters.topic, decode: parameters.decode }));
  answer.skipped = answer.skipped.map((why) => `in partition ${answer.partition}, ${why}`);
  return answer;
}

export const skippedNotes = (sentences) => sentences.map((why) => note(false, "Skipped:", `${why}.`));

export function recordsTable(records) {
  return table([
    ["partition @ offset", (record) => [link(record), outcome(record)]],
    ["time", time],
    ["key", (record) => content(record, "key"), "words"],
    ["value", (record) => content(record, "value"), "words"],
    ["headers", headers, "words"],
  ], records);
}

/** Shows the record that the page's address names, if any, in front of the topic. */
export async function openLinkedRecord() {
  const hash = location.hash;
  const { topic, partition = 0, offset, timestamp, decode } = Object.fromEntries(new URLSearchParams(hash.slice(1)));
  if (offset === undefined) return document.querySelector("#records dialog")?.close();
  // One record is always decoded, and also shown as it was written.
  const shown = await askRecords({ topic, partition, record: offset, decode: true })
    .then((answer) => recordOrReason({ ...answer, records: answer.records.map((one) => ({ ...one, decode })) }, BigInt(offset), timestamp))
    .catch((error) => note(true, "No record:", `${error.message}.`));
  if (location.hash !== hash) return;
  const title = el("h2", plain(`Record ${partition} @ ${offset} of ${topic}`));
  const dialog = el("dialog", el("header", title, button("Close", () => dialog.close())), shown);
  dialog.onclose = () => {
    dialog.remove();
    if (location.hash !== hash) return;
    if (history.state?.isOverResults) history.back();
    else history.replaceState(history.state, "", "#" + new URLSearchParams({ topic }));
  };
  document.querySelector("#records dialog")?.remove();
  document.getElementById("records").append(dialog);
  dialog.showModal();
}

function recordOrReason({ records: [record], skipped, start, end }, offset, timestamp) {
  const gone = (why) => note(false, "This record is gone:", why);
  if (offset < 0 || offset >= BigInt(end)) return note(false, "No such record:", `the partition's next offset is ${end}.`);
  if (offset < BigInt(start)) return gone(`it was deleted. The partition now starts at offset ${start}.`);
  if (!record && skipped.length > 0) return skippedNotes(skipped);
  if (!record) return gone("compaction has removed it, or this offset only marks the end of a transaction.");
  if (timestamp !== undefined && timestamp !== String(record.timestamp_ms)) {
    return gone("another record has its offset now. The topic may have been deleted and created again.");
  }
  const both = (part, field = record[part]) => [content(record, part), field && shownText(field) !== undefined && readable(field) !== field.text &&
    el("details", el("summary.faint", "as written"), el("pre", field.hex ?? inOrder(field.text)))];
  const transaction = record.transaction && [outcome(record), OUTCOMES[record.transaction][2]];
  const parts = { time: time(record), transaction, key: both("key"), value: both("value"), headers: headers(record) };
  return [
    el("dl", Object.entries(parts).map(([title, part]) => part && [el("dt.faint", title), el("dd", part)])),
    el("p.faint", "The address of this page is a link to this record."),
  ];
}

/** The timestamp tells the record from one at the same offset of a later topic with this name. */
function link({ topic, partition, offset, timestamp_ms: timestamp, decode }) {
  const href = "#" + new URLSearchParams({ topic, partition, offset, timestamp, ...(decode && { decode }) });
  // Following the link would build the view again, without the results of the search.
  const onclick = (event) => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    // Back leads to the results.
    history[history.state?.isOverResults ? "replaceState" : "pushState"]({ ...history.state, isOverResults: true }, "", href);
    openLinkedRecord();
  };
  return withProperties(el("a", `${partition} @ ${offset}`), { href, onclick });
}

function outcome({ transaction }) {
  if (!transaction) return null;
  const [style, label, title] = OUTCOMES[transaction];
  return withProperties(el(`div.${style}.${transaction}`, label), { title });
}

/** Spells a time in the viewer's zone, with that zone's offset. */
function time({ timestamp_ms: ms }) {
  const date = new Date(ms);
  if (ms < 0 || isNaN(date)) return String(ms);
  const digits = (number, length) => String(Math.floor(number)).padStart(length, "0");
  const east = -date.getTimezoneOffset();
  const zone = east === 0 ? "" : `${east > 0 ? "+" : "-"}${digits(Math.abs(east) / 60, 2)}:${digits(Math.abs(east) % 60, 2)}`;
  return [`${date.toLocaleString("sv-SE")}.${digits(ms % 1000, 3)} `, el("span.faint", `UTC${zone}`)];
}

/** A word of the page that stands for a field, and must not look like its text. */
const placeholder = (word) => el("i.faint", word);

/** Keeps right-to-left strings of JSON apart. The browser would swap a key and its value. */
function inOrder(text) {
  if (!RIGHT_TO_LEFT.test(text) || !/^\s*[{[]/.test(text)) return plain(text);
  return text.split(JSON_STRING).map((piece) => (RIGHT_TO_LEFT.test(piece) ? isolated(plain(piece)) : plain(piece)));
}

const isolated = (text) => withProperties(el("bdi", text), { dir: "ltr" });

function headers(record) {
  const binary = ({ hex, characters }) => (characters ? `${hex} (${characters})` : hex);
  const brief = (field) => (field === null || field.bytes === 0 ? placeholder(field ? "empty" : "null")
    : isolated([inOrder(field.text ?? field.document ?? binary(field)), field.is_cut && "…"]));
  return record.header_count > 0 && [
    el("pre", record.headers.map((header, index) => [index > 0 && "\n", brief(header.key), ": ", brief(header.value)])),
    record.header_count > record.headers.length && el("span.faint", `and ${record.header_count - record.headers.length} more`),
  ];
}

/** Shows the record's `part`, which is "key" or "value". */
function content(record, part) {
  const field = record[part];
  if (field === null || field.bytes === 0) return placeholder(field ? "empty" : "null");
  if (field.decoded) return [el("pre", inOrder(readable(field))), el("span.faint", `${bytes(field.bytes)}, decoded by schema id ${field.decoded.schema_id}`)];
  // Topics with schemas often have plain text as keys.
  const expectsSchema = record.decode && (part === "value" || field.text === undefined);
  const failure = expectsSchema ? field.decode_error ?? "it names no schema" : (record.decode || field.schema_id) && field.decode_error;
  const isBlank = /^\s+$/.test(field.text ?? "");
  const remarks = [
    field.hex !== undefined && field.document === undefined && "binary",
    // Other binary data may happen to begin like a registry's header.
    field.schema_id && `${field.document ? "" : "probably "}schema id ${field.schema_id}`,
    field.text?.includes("\x1b") && "colour codes hidden",
    isBlank && "only white space",
    !isBlank && part === "key" && /^\s|\s$/.test(field.text ?? "") && "starts or ends with white space",
    field.is_cut && "cut short",
    failure && `not decoded: ${plain(failure)}`,
  ].filter(Boolean);
  return [
    field.characters && el("pre", plain(field.characters)),
    shownText(field) === undefined ? el(field.characters ? "pre.faint" : "pre", field.hex) : el("pre", inOrder(readable(field))),
    remarks.length > 0 && el("span.faint", `${bytes(field.bytes)}, ${remarks.join(", ")}`),
  ];
}

const shownText = (field) => field.decoded?.json ?? field.text ?? field.document;
const readable = (field) => indented(shownText(field).replace(COLOUR_CODE, ""));

/** Changes only the white space of a JSON object or array. Printing what was parsed would round numbers and reorder keys. */
function indented(text) {
  if (!/^\s*[{[]/.test(text)) return text;
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  let depth = 0;
  const newLine = (step) => "\n" + "  ".repeat(Math.min((depth += step), DEPTH_MAX));
  return text.match(JSON_TOKEN).map((token) => {
    if (token === "{" || token === "[") return token + newLine(1);
    if (token === "}" || token === "]") return newLine(-1) + token;
    if (token === ",") return token + newLine(0);
    return token === ":" ? ": " : token;
  }).join("");
}
