// The records of one topic: the form, and what it finds by offset, time, key or text.

import { showNewestOfAll } from "./newest.js";
import { UNAVAILABLE, button, el, focusOn, note, redraw, section, withProperties } from "./parts.js";
import { RECORDS_MAX, askRecords, openLinkedRecord, recordsTable, skippedNotes } from "./record.js";
import { find } from "./search.js";
import { tailView } from "./tail.js";

/** The browser's history keeps what is shown, so that Back and a reload lead to it again. */
export function recordsPart(topic) {
  const field = (label, properties) => el("label", label, withProperties(el("input"), { autocomplete: "off", ...properties }));
  const onchange = ({ target }) => {
    // The choice outlasts a reset of the form.
    target.defaultChecked = target.checked;
    if (!shown) return;
    const fields = { ...shown.fields, decode: target.checked ? "true" : "" };
    // A search starts again, because decoding changes what matches.
    show({ ...shown, fields, position: fields.key || fields.text ? undefined : shown.position });
  };
  const form = el("form",
    field("partition", { name: "partition", type: "number", min: 0, placeholder: "all" }),
    field("from offset", { name: "offset", inputMode: "numeric", pattern: " *[0-9]+(,[0-9]{3})* *" }),
    field("or from time (your zone)", { name: "time", type: "datetime-local", step: 0.001 }),
    field("key is", { name: "key" }),
    field("key or value contains", { name: "text" }),
    field("decode by schema", { name: "decode", type: "checkbox", value: "true", onchange }),
    withProperties(el("button", "Show records"), { type: "submit" }),
    button("Live tail", () => form.reportValidity() && show({ fields: filledIn(), isTail: true })));
  const filledIn = () => Object.fromEntries(new FormData(form));
  const content = el("div");
  /** The request whose records are shown: the form's `fields`, `isTail`, and a `position`. */
  let shown;
  const show = (request) => {
    const [search, node] = [parsed(topic, request.fields), el("div")];
    shown = { id: Date.now(), ...request };
    const keep = (position) => history.replaceState({ ...history.state, request: Object.assign(shown, { position }) }, "");
    keep(request.position);
    // A search or a tail ends when its element leaves the document.
    content.replaceChildren(node);
    if (request.isTail) node.append(tailView(search));
    else if ((search.key ?? search.text) !== null) find(node, search, keep, request.position);
    else if ((search.partition ?? search.offset ?? search.time) !== null) browse(node, search, keep, request.position);
    else showNewestOfAll(node, search);
  };
  form.onsubmit = (event) => {
    event.preventDefault();
    show({ fields: filledIn() });
  };
  const showNewest = (partition) => {
    form.reset();
    form.elements.partition.value = partition;
    form.requestSubmit();
    form.scrollIntoView({ block: "center" });
    focusOn(content);
  };
  /** Follows a step between the results and one of their records. Returns false for any other. */
  const follow = () => {
    if (!shown || history.state?.request?.id !== shown.id) return false;
    openLinkedRecord();
    return true;
  };

  const kept = history.state?.request;
  if (kept) {
    const { decode, ...texts } = kept.fields;
    Object.entries(texts).forEach(([name, text]) => (form.elements[name].value = text));
    form.elements.decode.defaultChecked = Boolean(decode);
    // Reading needs the view in the document.
    queueMicrotask(() => show(kept));
  }
  openLinkedRecord();
  return { node: section("records", "Records", "leave the fields empty for the newest of all partitions", form, content), showNewest, follow };
}

/** Returns the parameters of a request for the texts of the form. */
function parsed(topic, texts) {
  const fields = Object.fromEntries(Object.entries(texts).map(([name, value]) => [name, value || null]));
  // The tables of partitions and groups show offsets with commas.
  const offset = fields.offset && fields.offset.replace(/[ ,]/g, "");
  return { ...fields, topic, offset, time: fields.time && new Date(fields.time).getTime() };
}

/** Shows consecutive records of one partition. `place` overrides where the form says that they start. */
async function browse(node, search, keep, place = {}) {
  const turn = (text, to) => [button(text, () => browse(node, search, keep, to)), " "];
  const page = ({ partition, partition_count: total, start, from, next, records, skipped }) => [
    search.partition === null && total > 1 && el("p", el("span.faint", `Only partition ${partition} is shown. `),
      turn("Next partition", { partition: (partition + 1) % total })),
    skippedNotes(skipped),
    records.length > 0 ? recordsTable(records) : el("p.faint", "No such records."),
    el("p",
      BigInt(from) > BigInt(start) && turn("Earlier", { partition, time: null, offset: BigInt(from) - BigInt(RECORDS_MAX) }),
      next !== null && turn("Later", { partition, time: null, offset: next })),
  ];
  const failed = (error) => [note(true, "No records:", `${error.message}.`), turn("Try again", place),
    search.partition === null && error.status === UNAVAILABLE && turn("Next partition", { partition: (place.partition ?? 0) + 1 })];
  keep(place);
  node.classList.add("stale");
  redraw(node, await askRecords({ ...search, ...place }).then(page, failed));
  node.classList.remove("stale");
}
