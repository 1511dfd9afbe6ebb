// The offline and under-replicated partitions, as `corelog cluster health` reports them.

import { count, counted, el, link, note, seconds, section, table, topicLink } from "./parts.js";

/** So many partitions are named in a note. */
const NAMED_MAX = 10;
/** The metadata is listed like a partition, but it is not counted, and has no view. */
const METADATA = "__cluster_metadata";

export const healthLink = (text) => link({ view: "health" }, text);

const isOffline = (row) => row.leader === null;
const isDown = (status, id) => status.nodes.some((node) => node.id === id && !node.is_reachable);

function partitionLink([topic, partition]) {
  return topic === METADATA ? `${topic}-${partition}` : topicLink(topic, `${topic}-${partition}`);
}

/** Names the first of these [topic, partition] pairs, and counts the rest of `total`. */
export function partitionNames(pairs, total = pairs.length) {
  const named = pairs.slice(0, NAMED_MAX).map((pair, index) => [index > 0 && ", ", partitionLink(pair)]);
  return [named, total > named.length && `${named.length > 0 ? " " : ""}and ${count(total - named.length)} more`];
}

/** Returns the notes about all unhealthy partitions, or about those of `topic`. The status lists only some, so `totals` has their numbers. */
export function partitionNotes(status, topic, totals) {
  const rows = (status.unhealthy_partitions ?? []).filter((row) => topic === undefined || row.topic === topic);
  const names = (some, total) => partitionNames(some.map((row) => [row.topic, row.partition]), total);
  const stateNote = (state, some, reported, advice) => {
    const total = topic === undefined ? reported : Math.max(reported ?? 0, some.length);
    return total > 0 && note(true, `${counted(total, "partition")} ${total === 1 ? "is" : "are"} ${state}${some.length > 0 ? ":" : "."}`,
      some.length > 0 && [names(some, total), ". "], advice, healthLink("Details"));
  };
  const start = (some) => {
    const down = status.nodes.map((node) => node.id).filter((id) => isDown(status, id) && some.some((row) => missing(row, id)));
    return down.length > 0 && `Start node${down.length > 1 ? "s" : ""} ${down.join(", ")}, or check the network. `;
  };
  const offline = rows.filter((row) => isOffline(row) && row.topic !== METADATA);
  const served = rows.filter((row) => !isOffline(row));
  const growing = served.filter((row) => row.out_of_sync.length === 0);
  const lagging = status.nodes.filter((node) => node.is_reachable).flatMap(({ id }) => [false, true].map((isLost) => {
    const some = rows.filter((row) => missing(row, id)?.has_lost_state === isLost);
    return some.length > 0 && note(true, `Node ${id} ${isLost ? "has lost its state of" : "is out of sync in"}`, names(some), ".");
  }));
  return [
    stateNote("offline", offline, totals?.offline,
      [start(offline), "If replicas are gone for good, run ", el("code", "corelog cluster recover"), ". "]),
    stateNote("under-replicated", served.filter((row) => row.topic !== METADATA), totals?.under_replicated, start(served)),
    ...lagging,
    growing.length > 0 && note(true, "Under-replicated until new replicas have caught up:", names(growing), "."),
  ].filter(Boolean);
}

const missing = (row, id) => row.out_of_sync.find((replica) => replica.node === id);

/** Lists the offline partitions first. */
export function unhealthyPartitions(status) {
  const rows = [...status.unhealthy_partitions].sort((a, b) => isOffline(b) - isOffline(a));
  const unlisted = status.offline + status.under_replicated - rows.length;
  const replica = ({ node, since_ms: since, has_lost_state: isLost }) => el("div",
    `node ${node} ${isDown(status, node) ? "is down" : isLost ? "has lost its state" : "is out of sync"}`,
    el("span.faint", ` (for ${seconds((status.now_ms - since) / 1000)})`));
  return section("unhealthy", "Unhealthy partitions", null,
    rows.length > 0 && table([
      ["partition", (row) => partitionLink([row.topic, row.partition]), "words"],
      ["state", (row) => (isOffline(row) ? el("span.bad", "offline") : el("span.warn", "under-replicated"))],
      ["leader", (row) => (isOffline(row) ? "none" : `node ${row.leader}`)],
      ["replicas", (row) => count(row.replica_count)],
      ["missing replicas", (row) => row.out_of_sync.map(replica), "words"],
    ], rows),
    unlisted > 0 && el("p.faint", `${count(unlisted)} more are not listed. `, link({ view: "topics", sort: "health" }, "See the topics")),
    rows.length === 0 && unlisted === 0 && el("p.faint", "Every partition has a leader, and all its replicas are in sync."));
}

/** Spells the `health` of a row of the list of topics. */
export function topicHealth({ health: { offline, under_replicated: underReplicated } }) {
  if (offline + underReplicated === 0) return el("span.good", "ok");
  return [
    offline > 0 && el("div.bad", `${count(offline)} offline`),
    underReplicated > 0 && el("div.warn", `${count(underReplicated)} under-replicated`),
  ];
}
