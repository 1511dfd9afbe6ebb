// The view of one topic: its figures, groups, settings, partitions and records.

import { MIRROR_COLUMNS, TIER_COLUMNS } from "./cluster.js";
import { figure, lagInTime } from "./lists.js";
import { gapNotes, pager, place, source } from "./live.js";
import { notes } from "./notes.js";
import {
  bytes, card, count, el, groupLink, known, name, offset, portion, rate, redraw, section, table, withProperties,
} from "./parts.js";
import { recordsPart } from "./records.js";
import { allSettings, changedSettings } from "./settings.js";

export function topicView(topic) {
  const [hints, summary, rows, settings, records] = [el("div"), el("div"), el("div"), el("div"), recordsPart(topic)];
  let health;
  const about = source("topic", () => ({ topic }), (answer) => {
    health = answer.topic.health;
    redraw(summary, gapNotes(answer), cards(answer.topic), el("div.pair", groups(answer), changedSettings(answer)));
    redraw(settings, allSettings(answer));
  });
  // A link to a record replaces the address, which must not turn the page.
  let { first } = place();
  const turn = () => { first = place().first; partitions.load(); };
  const partitions = source("partitions", () => ({ topic, first }), (answer) =>
    redraw(rows, partitionsTable(answer.partitions, records.showNewest), pager({ ...answer, matching: answer.partition_count }, turn)));
  const node = el("div", el("h2.title", el("span.faint", "Topic "), name(topic)), hints, el("div", about.failure, summary),
    records.node, section("partitions", "Partitions", "click one for its newest records", partitions.failure, rows), settings);
  const update = (status) => {
    const mirror = status.mirrors?.find((one) => one.topic === topic);
    const tiered = status.tiered_topics?.find((one) => one.topic === topic);
    redraw(hints, notes(status, topic, health),
      mirror && section("mirror", "Mirror", null, table(MIRROR_COLUMNS, [mirror])),
      tiered && section("tiered", "Tiered storage", null, table(TIER_COLUMNS, [tiered])));
    about.refresh();
    partitions.refresh();
  };
  return { node, update, follow: (to) => to.topic === topic && records.follow() };
}

function cards(topic) {
  return el("div.cards",
    card("in", known(topic.in_bytes_per_second, rate), known(topic.in_records_per_second, count), " records/s"),
    card("out", known(topic.out_bytes_per_second, rate), "to consumers"),
    card("on disk", known(topic.size_bytes, bytes), "all replicas that answer"),
    card("partitions", count(topic.partitions), `replication factor ${topic.replicas}`));
}

function groups({ groups: all, group_count: total }) {
  return section("readers", "Consumer groups", "and their lag in this topic", total === 0 ? el("p.faint", "No groups to show.") : table([
    ["group", (group) => groupLink(group.id), "words"],
    figure("lag", "lag_records", count),
    lagInTime(),
  ], all), total > all.length && el("p.faint", `and ${count(total - all.length)} more`));
}

function partitionsTable(rows, choose) {
  const replicas = (row) => row.replicas.map((node, index) =>
    [index > 0 && ", ", row.out_of_sync.includes(node) ? el("span.warn", `${node} (out of sync)`) : String(node)]);
  const link = (row) => withProperties(el("a", `partition ${row.partition}`), {
    href: location.hash,
    onclick: (event) => { event.preventDefault(); choose(row.partition); },
  });
  return table([
    ["partition", link],
    ["leader", (row) => (row.leader === null ? el("span.bad", "offline") : `node ${row.leader}`)],
    ["replicas", replicas, "words"],
    ["first offset", (row) => offset(row.start)],
    ["next offset", (row) => offset(row.end)],
    figure("records/s", "in_records_per_second", count),
    ["in", portion(rows, "in_bytes_per_second", rate)],
    figure("out", "out_bytes_per_second", rate),
    ["size", portion(rows, "size_bytes", bytes)],
  ], rows);
}
