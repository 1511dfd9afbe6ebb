// All topics and all groups: their first rows for the overview, and their own views.

import { topicHealth } from "./health.js";
import { gapNotes, list, place, source } from "./live.js";
import { blames } from "./notes.js";
import { bytes, count, el, groupLink, known, link, rate, redraw, seconds, section, table, topicLink, warnIf } from "./parts.js";

/** Rows of a list in the overview. */
export const ROWS = 8;
const LISTS = new Map([
  ["topics", { title: "Topics", remark: "the busiest first", columns: topicColumns }],
  ["groups", { title: "Consumer groups", remark: "the largest lag first", columns: groupColumns }],
]);

export const isList = (id) => LISTS.has(id);

export function listView(id) {
  const { title, columns } = LISTS.get(id);
  let status;
  const [gaps, rows] = [el("div"), list(`Search ${id}`, () => data.load())];
  const data = source(id, place, (page) => {
    redraw(gaps, gapNotes(page));
    rows.show(columns(status), page);
  });
  return { node: section(id, title, null, data.failure, gaps, rows.node), update: (latest) => { status = latest; data.refresh(); } };
}

export function firstRows(id) {
  const { title, remark, columns } = LISTS.get(id);
  let status;
  const content = el("div");
  const data = source(id, () => ({}), ({ rows, total, gaps }) => redraw(content,
    total > 0 ? table(columns(status).filter(([, , kind]) => kind !== "detail"), rows.slice(0, ROWS)) : el("p.faint", `No ${id} to show.`),
    gaps.length > 0 && el("p.faint", `May be incomplete: ${gaps.join("; ")}.`),
    total > ROWS && el("p", link({ view: id }, `All ${count(total)} ${id}`))));
  return { node: section(id, title, remark, data.failure, content), update: (latest) => { status = latest; data.refresh(); } };
}

/** A column that shows one figure, and sorts by it. */
export function figure(title, key, spell, { kind = "", isBlamed = () => false, isPartial = () => false } = {}) {
  return [title, (row) => warnIf(isBlamed(row), known(row[key], (value) => (isPartial(row) ? `at least ${spell(value)}` : spell(value)))), kind, key];
}

/** The age is a lower bound while a lag is unknown, or if a restart has cut it short. */
export const lagInTime = (options) =>
  figure("lag in time", "lag_seconds", seconds, { ...options, isPartial: (row) => row.is_lag_partial || row.is_age_partial });

function topicColumns(status) {
  const by = (kind) => ({ isBlamed: (topic) => blames(status, kind, "topic", topic.name) });
  return [
    ["topic", (topic) => topicLink(topic.name), "words", "name"],
    ["health", topicHealth, "", "health"],
    figure("partitions", "partitions", count),
    figure("replication factor", "replicas", count, { kind: "detail" }),
    figure("records/s", "in_records_per_second", count),
    figure("in", "in_bytes_per_second", rate, by("hot_core")),
    figure("out", "out_bytes_per_second", rate),
    figure("on disk", "size_bytes", bytes, by("disk_filling")),
  ];
}

function groupColumns(status) {
  const isBlamed = (group) => status?.hints.some((hint) => hint.group === group.id);
  const isPartial = (group) => group.is_lag_partial;
  return [
    ["group", (group) => groupLink(group.id), "words", "name"],
    figure("members", "members", count),
    figure("lag", "lag_records", count, { isBlamed, isPartial }),
    lagInTime({ isBlamed }),
    ["trend", (group) => warnIf(isBlamed(group), known(group.trend_records_per_minute, (change) => trend(group, change))), "", "trend_records_per_minute"],
  ];
}

function trend(group, change) {
  if (group.is_lag_partial) return known(null);
  if (change === 0) return group.members === 0 && group.lag_records > 0 ? "nobody reads" : "steady";
  const size = Math.abs(change);
  return `${change > 0 ? "grows" : "shrinks"} ${size < 120 ? `${size}/min` : `${count(Math.floor(size / 60))}/s`}`;
}
