// Hints, problems and warnings.

import { count, el, groupLink, note, plain, seconds, withProperties } from "./parts.js";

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

/** Red notes stand above amber ones. */
export function notes(status) {
  // The hint says the same.
  const isTold = (finding) => (finding.kind === "controller_quorum_lost" && blames(status, "quorum_lost", "node", null)) ||
    (finding.kind === "tier_owner_conflict" && blames(status, finding.kind, "topic", null)) ||
    (finding.partition && blames(status, finding.kind, "topic", finding.partition[0]));
  const findings = status.findings.filter((finding) => !isTold(finding)).map((finding) => {
    const more = finding.partition_count > 1 ? ` and ${count(finding.partition_count - 1)} more` : "";
    return note(finding.is_problem, finding.is_problem ? "Problem." : "Warning.",
      finding.node !== null && `Node ${finding.node}: `, finding.partition && `${finding.partition.join("-")}${more}: `,
      plain(finding.message), finding.command && ["; run ", el("code", finding.command)], ".");
  });
  // One finding covers the hints of all nodes whose requests to the bucket fail.
  const hasOutage = status.findings.some((finding) => ["tier_bucket_failing", "tier_records_unreadable"].includes(finding.kind));
  const hints = hintNotes(status, (hint) => !(hasOutage && hint.kind === "tier_bucket_failing"));
  const all = [...hints, ...findings].sort((a, b) => b.matches(".grave") - a.matches(".grave"));
  return withProperties(el("div", all), { id: "notes" });
}
