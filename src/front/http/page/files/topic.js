// The view of one topic: its partitions, and its records by offset, time or key.

import { ask, button, bytes, count, counted, el, name, note, rate, section, table, withProperties } from "./parts.js";
import { recordsPart } from "./records.js";

/** Each look at the partitions asks their leaders. */
const PARTITIONS_EVERY_MS = 5000;

export function topicView(topic) {
  const summary = el("p.faint");
  const records = recordsPart(topic, () => partitions.total());
  const partitions = partitionsPart(topic, records.showNewest);
  const node = el("div",
    el("p", withProperties(el("a", "← Cluster"), { href: "#" })), el("h2", "Topic ", name(topic)), summary,
    partitions.node, records.node);
  const update = (status) => {
    const found = status.topics.find((known) => known.name === topic);
    summary.textContent = found ? [
      counted(found.partitions, "partition"), `replication factor ${found.replicas}`, `in ${rate(found.in_bytes_per_second)}`,
      `out ${rate(found.out_bytes_per_second)}`, `${bytes(found.size_bytes)} on disk`,
    ].join(" · ") : "";
    partitions.refresh();
  };
  return { node, update };
}

function partitionsPart(topic, choose) {
  const content = el("div");
  let [first, total, askedAt] = [0, 0, -Infinity];
  const offset = (text) => (text === null ? "–" : count(BigInt(text)));
  const replicas = (row) => row.replicas.map((node, index) =>
    [index > 0 && ", ", row.out_of_sync.includes(node) ? el("span.warn", `${node} (out of sync)`) : String(node)]);
  const link = (row) => withProperties(el("a", `partition ${row.partition}`), {
    href: location.hash,
    onclick: (event) => { event.preventDefault(); choose(row.partition); },
  });
  const load = async () => {
    askedAt = performance.now();
    try {
      const answer = await ask("partitions", { topic, first });
      total = answer.partition_count;
      const turn = (text, to) => to >= 0 && to < total && [button(text, () => { first = to; load(); }), " "];
      content.replaceChildren(table([
        ["partition", link],
        ["leader", (row) => (row.leader === null ? el("span.bad", "offline") : `node ${row.leader}`)],
        ["replicas", replicas],
        ["first offset", (row) => offset(row.start)],
        ["next offset", (row) => offset(row.end)],
      ], answer.partitions), el("p", turn("Previous partitions", first - answer.per_page), turn("Next partitions", first + answer.per_page)));
    } catch (error) {
      content.replaceChildren(note(true, "No partitions:", `${error.message}.`));
    }
  };
  const refresh = () => performance.now() - askedAt >= PARTITIONS_EVERY_MS && load();
  return { node: section("partitions", "Partitions", null, content), refresh, total: () => total };
}
