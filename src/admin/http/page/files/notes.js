// Hints, problems and warnings.

import { partitionNames, partitionNotes } from "./health.js";
import { el, groupLink, note, plain, seconds, withProperties } from "./parts.js";

const LEADS = {
  quorum_lost: "Quorum lost.",
  node_down: "Node down.",
  disk_filling: "Disk filling up.",
  slow_disk: "Slow disk.",
  disk_saturated: "Saturated disk.",
  growing_backlog: "Growing backlog.",
  slow_catch_up: "Slow catch-up.",
  hot_core: "Hot core.",
  tiny_batches: "Tiny batches.",
  lagging_group: "Lagging group.",
  mirror_silent: "Silent mirror.",
  mirror_stopped: "Stopped mirror.",
  mirror_stranded: "Stranded records.",
  tier_object_lost: "Lost object.",
  tier_uploads_behind: "Late uploads.",
  tier_bucket_failing: "Bucket errors.",
  tier_owner_conflict: "Disputed bucket.",
};

/** Whether a hint of this kind is about this subject. */
export function blames(status, kind, key, value) {
  return status?.hints.some((hint) => hint.kind === kind && hint[key] === value);
}

export function hintNotes(status, isWanted) {
  return status.hints.filter(isWanted).map((hint) => {
    const isGrave = ["quorum_lost", "node_down", "tier_object_lost"].includes(hint.kind);
    const age = hint.since_ms !== null && el("span.faint", `(for ${seconds((status.now_ms - hint.since_ms) / 1000)})`);
    const sentence = hint.message[0].toUpperCase() + hint.message.slice(1);
    const lead = hint.kind === "hot_core" && hint.partition !== null ? "Hot partition." : LEADS[hint.kind];
    return note(isGrave, lead ?? "Hint.", plain(sentence), ". ", age, hint.group !== null && [" ", groupLink(hint.group, "Members")]);
  });
}

/** The message and the command refer to the first partition. */
function findingNote({ is_problem: isProblem, node, partitions: [first, ...others] = [], partition_count: total, message, command }) {
  return note(isProblem, isProblem ? "Problem." : "Warning.", node !== null && `Node ${node}: `,
    first && [partitionNames([first]), total > 1 && [" (", others.length > 0 && "also ", partitionNames(others, total - 1), ")"], ": "],
    plain(message), command && ["; run ", el("code", plain(command))], ".");
}

/** Returns the notes about the cluster, or about `topic`. Red notes stand above amber ones. */
export function notes(status, topic, topicHealth) {
  const findings = status.findings.filter((finding) => topic === undefined || finding.partitions?.some(([name]) => name === topic));
  // A finding has the remedy, so it replaces a hint that reports the same.
  const repeats = (hint, { kind, partition }) => (hint.kind === "tier_bucket_failing"
    ? [hint.kind, "tier_records_unreadable"].includes(kind)
    : hint.kind === kind && hint.topic === (partition?.[0] ?? null));
  const hints = hintNotes(status, (hint) => (topic === undefined || hint.topic === topic) && !findings.some((one) => repeats(hint, one)));
  const all = [...hints, ...partitionNotes(status, topic, topic === undefined ? status : topicHealth), ...findings.map(findingNote)];
  return withProperties(el("div", all.sort((a, b) => b.matches(".grave") - a.matches(".grave"))), { id: "notes" });
}
