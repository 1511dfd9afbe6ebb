// The records of one topic, by offset, time or key.

import { ask, button, bytes, el, note, plain, section, table, withProperties } from "./parts.js";

/** A search for a key pauses after so many requests, or once it has found so many records. */
const REQUESTS_MAX = 30;
const FOUND_MAX = 20;

export function recordsPart(topic, partitionCount) {
  const inputs = {};
  const field = (label, properties) => {
    inputs[properties.name] = withProperties(el("input"), properties);
    return el("label", label, inputs[properties.name]);
  };
  const form = el("form",
    field("partition", { name: "partition", type: "number", min: 0, placeholder: "0, or by key" }),
    field("from offset", { name: "offset", inputMode: "numeric", pattern: "[0-9]*", placeholder: "newest" }),
    field("or from time (your zone)", { name: "time", type: "datetime-local", step: 1 }),
    field("only with key", { name: "key", autocomplete: "off" }),
    withProperties(el("button", "Show records"), { type: "submit" }));
  const content = el("div");
  /** Counts searches, so that one which is replaced ends. */
  let current = 0;

  /**
   * `place` is where to go on: `partition` and `offset`. A search for a key in no given partition begins where Kafka's
   * default partitioner puts the key (`home`), and goes on through all others, because producers differ.
   */
  const run = async (search, place) => {
    const mine = ++current;
    const [found, skipped] = [[], []];
    let answer, failure;
    content.classList.add("stale");
    for (let asked = 0; place && asked < REQUESTS_MAX && found.length < FOUND_MAX; asked++) {
      const from = place.offset == null ? { offset: search.offset, time: search.time } : { offset: place.offset };
      try {
        answer = await ask("records", { topic, key: search.key, partition: place.partition, ...from });
      } catch (error) {
        failure = error;
      }
      if (mine !== current) return;
      if (failure) break;
      found.push(...answer.records.map((record) => ({ ...record, partition: answer.partition })));
      skipped.push(...answer.skipped);
      place = nextPlace(search, place, answer, partitionCount());
      if (search.key === null) break;
    }
    content.classList.remove("stale");
    const earlier = !failure && search.key === null && BigInt(answer.from) > BigInt(answer.start) && {
      partition: answer.partition,
      offset: String(BigInt(answer.from) - BigInt(FOUND_MAX)),
    };
    const none = place ? `Nothing so far, up to partition ${place.partition}${place.offset ? `, offset ${place.offset}` : ""}.` : "No such records.";
    content.replaceChildren(el("div",
      failure && note(true, "No records:", `${failure.message}.`),
      skipped.map((why) => note(false, "Skipped:", `${why}.`)),
      found.length > 0 ? recordsTable(found) : !failure && el("p.faint", none),
      el("p", earlier && [button("Earlier", () => run(search, earlier)), " "],
        place && !failure && button(search.key === null ? "Later" : "Search on", () => run(search, place)))));
  };

  form.onsubmit = (event) => {
    event.preventDefault();
    const [partition, offset, time, key] = ["partition", "offset", "time", "key"].map((id) => inputs[id].value || null);
    run({ partition, offset, time: time && new Date(time).getTime(), key }, { partition });
  };
  const showNewest = (partition) => {
    form.reset();
    inputs.partition.value = partition;
    form.requestSubmit();
    form.scrollIntoView({ block: "center" });
  };
  return { node: section("records", "Records", "also those of open and aborted transactions", form, content), showNewest };
}

/** Null if the search is over. */
function nextPlace(search, place, answer, partitionCount) {
  const home = place.home ?? answer.partition;
  if (answer.next !== null) return { home, partition: answer.partition, offset: answer.next };
  const partition = (answer.partition + 1) % Math.max(partitionCount, 1);
  return search.key !== null && search.partition === null && partition !== home ? { home, partition } : null;
}

function content(field) {
  if (field === null) return el("span.faint", "null");
  const remarks = [field.hex !== undefined && "binary", field.is_cut && "cut short"].filter(Boolean);
  return [el("pre", field.hex ?? plain(field.text)), remarks.length > 0 && el("span.faint", `${bytes(field.bytes)}, ${remarks.join(", ")}`)];
}

function recordsTable(records) {
  const time = (ms) => {
    const date = new Date(ms);
    return ms < 0 || isNaN(date) ? String(ms) : date.toLocaleString("sv-SE");
  };
  const brief = (field) => (field === null ? "null" : (field.hex ?? plain(field.text)) + (field.is_cut ? "…" : ""));
  const headers = (record) => record.header_count > 0 && [
    el("pre", record.headers.map((header) => `${brief(header.key)}: ${brief(header.value)}`).join("\n")),
    record.header_count > record.headers.length && el("span.faint", `and ${record.header_count - record.headers.length} more`),
  ];
  return table([
    ["partition @ offset", (record) => `${record.partition} @ ${record.offset}`],
    ["time", (record) => time(record.timestamp_ms)],
    ["key", (record) => content(record.key), "words"],
    ["value", (record) => content(record.value), "words"],
    ["headers", headers, "words"],
  ], records);
}
