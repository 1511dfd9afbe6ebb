// The view of the whole cluster.

import { unhealthyPartitions } from "./health.js";
import { ROWS, firstRows } from "./lists.js";
import { blames, notes } from "./notes.js";
import {
  button, bytes, chart, count, counted, el, known, meter, micros, name, rate, redraw, seconds, section, table, topicLink,
  warnIf, withProperties,
} from "./parts.js";

/** Between two points of the history. */
const POINT_SECONDS = 10;
const PHASES = [
  ["queue", "waits behind earlier requests"],
  ["hop", "checked, and taken to its core"],
  ["flush", "written and flushed"],
  ["replication", "waits for a quorum"],
  ["send", "answer sent"],
];

export function clusterView() {
  const [upper, lower, lists] = [el("div"), el("div"), ["topics", "groups"].map(firstRows)];
  const node = el("div", upper, el("div.pair", lists.map((list) => list.node)), lower);
  const opened = new Set();
  const update = (status) => {
    /** The first rows of a list, or all that were told. */
    const listed = (id, columns, rows, all, none) => {
      if (rows.length === 0) return el("p.faint", none);
      const shown = opened.has(id) ? rows : rows.slice(0, ROWS);
      const open = () => { opened.add(id); update(status); };
      const rest = shown.length < rows.length
        ? button(`Show ${count(rows.length - shown.length)} more`, open)
        : all > rows.length && `and ${count(all - rows.length)} more`;
      return [table(columns, shown), rest && el("p.faint", rest)];
    };
    redraw(upper, notes(status), cards(status), phases(status), nodes(status));
    lists.forEach((list) => list.update(status));
    redraw(lower, mirrors(status, listed), tieredTopics(status, listed), clients(status, listed),
      throttledClients(status, listed), moves(status, listed));
  };
  return { node, update };
}

export function healthView() {
  const node = el("div");
  return { node, update: (status) => redraw(node, notes(status), unhealthyPartitions(status), nodes(status)) };
}

/** A request per second without a record per second comes from a version that counts no records. */
function recordRate(figures) {
  return figures.in_records_per_second || (figures.in_bytes_per_second > 0 && figures.produce.count >= 10 ? null : 0);
}

function cards(status) {
  const curve = (title, key, now, spell, value = spell(now)) => {
    const values = [...status.history.map((point) => point[key]), now];
    if (values.length === 1) values.push(now);
    const age = (index) => seconds((values.length - 1 - index) * POINT_SECONDS);
    return el("div.card", el("div.faint", title), el("div.value", status.nodes.some((node) => node.figures) ? value : known(null)),
      chart(values, (at, index) => `${spell(at)}, ${age(index)} ago`),
      el("div.axis", el("span", `last ${age(0)}`), el("span", `peak ${spell(Math.max(...values))}`)));
  };
  const isCounted = status.nodes.every(({ figures }) => !figures || recordRate(figures) !== null);
  const records = el("small", known(isCounted ? status.in_records_per_second : null, count), " records/s");
  const p99 = status.produce.p99_us;
  return el("div.cards",
    curve("in", "in", status.in_bytes_per_second, rate, [rate(status.in_bytes_per_second), " ", records]),
    curve("out", "out", status.out_bytes_per_second, rate),
    curve("produce, p99", "p99_us", p99, micros, status.produce.count ? micros(p99) : "–"),
    diskCard(status));
}

/** Of the space outside the reserve. */
function usedPercent(disk) {
  const used = disk.total_bytes - disk.free_bytes;
  return Math.floor((100 * used) / Math.max(used + usableBytes(disk), 1));
}

/** "0 %" would contradict a forecast of when the disk is full. */
const usedText = (disk) => `${usedPercent(disk) || "<1"} %`;

function usableBytes(disk) {
  return Math.max(disk.free_bytes - disk.reserve_bytes, 0);
}

function diskCard(status) {
  const measured = status.nodes.filter((node) => node.figures?.disk.total_bytes);
  const isFilling = (node) => blames(status, "disk_filling", "node", node.id);
  measured.sort((a, b) => isFilling(b) - isFilling(a) || usedPercent(b.figures.disk) - usedPercent(a.figures.disk));
  if (measured.length === 0) return el("div.card", el("div.faint", "disk"), el("div.value", "–"));
  const [worst] = measured;
  const { disk } = worst.figures;
  return el("div.card", el("div.faint", measured.length > 1 ? `fullest disk, node ${worst.id}` : "disk"),
    el("div.value", warnIf(isFilling(worst), usedText(disk)), " ", el("small", "used")), meter(usedPercent(disk), isFilling(worst)),
    el("div.axis", el("span", `${bytes(usableBytes(disk))} left`),
      el("span", disk.full_in_seconds === null ? "not filling" : `full in ${seconds(disk.full_in_seconds)} at this rate`)));
}

function phases(status) {
  const title = "Where a produce request spends its time";
  if (status.slowest_node === null) return section("phases", title, null, el("p.faint", "Nobody has produced in the last 10 s."));
  const time = (phase) => status.phases[`${phase}_us`];
  const longest = Math.max(...PHASES.map(([phase]) => time(phase)));
  const bars = PHASES.map(([phase]) => {
    const bar = el(`span.${phase}`);
    bar.style.flexGrow = time(phase);
    return bar;
  });
  const legend = PHASES.map(([phase, words]) =>
    el("span", el(`i.${phase}`), el(time(phase) === longest ? "b" : "span", `${phase} ${micros(time(phase))}`), el("span.faint", ` (${words})`)));
  const where = status.nodes.length > 1 ? ` on node ${status.slowest_node}, the slowest` : "";
  const slowest = status.slowest_produces.length > 0 && table([
    ["slowest requests", (one) => `node ${one.node}, ${seconds(Math.max(status.now_ms - one.at_ms, 0) / 1000)} ago`, "words"],
    ...["total", "queue", "hop", "flush", "replication"].map((phase) => [phase, (one) => micros(one[`${phase}_us`])]),
  ], status.slowest_produces);
  return section("phases", title, `p99 of each step in the last 10 s${where}`, el("div.phases", bars), el("p.legend", legend), slowest);
}

function nodes(status) {
  const state = (node) => {
    if (!node.is_reachable) {
      return el("span.bad", node.since_ms === null ? "down" : `down for ${seconds((status.now_ms - node.since_ms) / 1000)}`);
    }
    if (!node.figures) return el("span.faint", "no figures");
    const up = node.is_draining ? el("span.warn", "draining") : el("span.good", `up ${seconds(node.up_seconds)}`);
    return withProperties(up, { title: `corelog ${node.version}` });
  };
  const measured = (cell) => (node) => node.figures && cell(node.figures, (kind) => blames(status, kind, "node", node.id));
  const core = (figures, isBlamed) => {
    const [busiest] = [...figures.cores].sort((a, b) => b.busy_percent - a.busy_percent);
    if (!busiest) return null;
    const cause = busiest.busiest;
    const text = cause && (cause.partition === null ? cause.topic : `${cause.topic}-${cause.partition}`);
    return [warnIf(isBlamed("hot_core"), meter(busiest.busy_percent), `${busiest.busy_percent} % `), cause && topicLink(cause.topic, text)];
  };
  const disk = ({ disk }, isBlamed) => disk.total_bytes > 0 &&
    warnIf(isBlamed("disk_filling"), meter(usedPercent(disk)), `${usedText(disk)} of ${bytes(disk.total_bytes)}`);
  return section("nodes", "Nodes", null, table([
    ["node", (node) => [el("b", String(node.id)), " ", el("span.faint", name(node.address), node.rack && [", ", name(node.rack)])], "words"],
    ["state", state],
    ["leads", (node) => `${count(node.leads)} of ${count(node.replicas)}`],
    ["records/s", measured((figures) => known(recordRate(figures), count))],
    ["in", measured((figures) => rate(figures.in_bytes_per_second))],
    ["out", measured((figures) => rate(figures.out_bytes_per_second))],
    ["produce, p99", measured(({ produce }) => (produce.count ? micros(produce.p99_us) : "–"))],
    ["flush, median", measured(({ flush }, isBlamed) => warnIf(isBlamed("slow_disk"), flush.count ? micros(flush.p50_us) : "–"))],
    ["written per byte", measured(({ written_percent }, isBlamed) => warnIf(isBlamed("disk_saturated"), written_percent ? (written_percent / 100).toFixed(1) : "–"))],
    ["disk", measured(disk), "words"],
    ["busiest core", measured(core), "words"],
  ], status.nodes));
}

function clients(status, listed) {
  const marked = (cell) => (client) => warnIf(blames(status, "tiny_batches", "client", client.id), cell(client));
  const size = (client) => (client.produces_per_second ? bytes(Math.floor(client.in_bytes_per_second / client.produces_per_second)) : "–");
  const hasLogins = status.clients.some((client) => client.principal !== "User:ANONYMOUS");
  return section("clients", "Clients", "that cost most", listed("clients", [
    ["client", (client) => name(client.id), "words"],
    ...(hasLogins ? [["principal", (client) => name(client.principal), "words"]] : []),
    ["address", (client) => [name(client.address), client.connections > 1 && el("span.faint", `, ${counted(client.connections, "connection")}`)], "words"],
    ["requests/s", marked((client) => count(client.requests_per_second))],
    ["writes", (client) => rate(client.in_bytes_per_second)],
    ["reads", (client) => rate(client.out_bytes_per_second)],
    ["per produce", marked(size)],
    ["core time", (client) => `${(client.busy_per_mille / 10).toFixed(1)} %`],
  ], status.clients, 0, "No client has sent a request in the last 10 s."));
}

function throttledClients({ throttled_clients: all }, listed) {
  return all?.length > 0 && section("throttled", "Throttled clients", "see 'corelog quota list'", listed("throttled", [
    ["client", (client) => name(client.id), "words"],
    ["principal", (client) => name(client.principal), "words"],
    ["quota", (client) => el("span.warn", client.throttled_by.join(", ")), "words"],
  ], all, 0));
}

function moves(status, listed) {
  return section("moves", "Moves", "of partitions to other nodes", listed("moves", [
    ["partition", (move) => topicLink(move.topic, `${move.topic}-${move.partition}`), "words"],
    ["from nodes", (move) => move.from.join(", ")],
    ["to nodes", (move) => move.to.join(", ")],
    ["reason", (move) => move.reason],
  ], status.moves, status.move_count, "No partition moves."));
}

export const MIRROR_COLUMNS = [
  ["role", (mirror) => (mirror.reverse ? `${mirror.role}, mirrored back` : mirror.role), "words"],
  ["state", ({ state }) => warnIf(!["idle", "running", "waiting"].includes(state), state)],
  ["lag", (mirror) => known(mirror.lag_records, count)],
  ["lag in time", (mirror) => known(mirror.lag_seconds, seconds)],
  ["skipped offsets", (mirror) => warnIf(mirror.skipped_offsets > 0, count(mirror.skipped_offsets))],
];

function mirrors(status, listed) {
  const columns = [["topic", (mirror) => topicLink(mirror.topic), "words"], ...MIRROR_COLUMNS];
  return status.mirror_count > 0 &&
    section("mirrors", "Mirrors", "of topics in another cluster", listed("mirrors", columns, status.mirrors, status.mirror_count));
}

export const TIER_COLUMNS = [
  ["state", ({ state }) => warnIf(!["ok", "copy_disabled"].includes(state), state.replaceAll("_", " "))],
  ["on the leaders' disks", (tiered) => bytes(tiered.local_bytes)],
  ["in the bucket", (tiered) => bytes(tiered.remote_bytes)],
  ["waiting for upload", (tiered) => bytes(tiered.pending_bytes)],
  ["longest wait", (tiered) => seconds(tiered.pending_seconds)],
];

function tieredTopics(status, listed) {
  const columns = [["topic", (tiered) => topicLink(tiered.topic), "words"], ...TIER_COLUMNS];
  return status.tiered_topic_count > 0 && section("tiered", "Tiered storage", "of the partitions whose leaders answer",
    listed("tiered", columns, status.tiered_topics, status.tiered_topic_count));
}
