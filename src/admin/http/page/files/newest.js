// The newest records of all partitions. The node merges some hundred partitions per request.

import { ask, count, counted, el, note, redraw } from "./parts.js";
import { RECORDS_MAX, recordsTable, skippedNotes } from "./record.js";

/** So many unread partitions, and so many skipped ranges, are named. */
const NAMED_MAX = 10;

/** Shows the result so far after each request, and stops when `node` leaves the document. */
export async function showNewestOfAll(node, { topic, decode }) {
  const found = { records: [], skipped: [], unread: [], gaps: new Set(), covered: 0, total: null, failure: null };
  node.replaceChildren(el("p.faint", "Reading…"));
  while (node.isConnected && found.covered !== found.total && !found.failure) {
    try {
      merge(found, { topic, decode }, await ask("records", { topic, decode, partition: "all", first: found.covered }));
    } catch (error) {
      found.failure = error;
    }
    redraw(node, result(found));
  }
}

function merge(found, request, answer) {
  const records = [...found.records, ...answer.records.map((record) => ({ ...record, ...request }))];
  found.records = records.sort((a, b) => b.timestamp_ms - a.timestamp_ms).slice(0, RECORDS_MAX);
  found.skipped.push(...answer.skipped);
  found.unread.push(...answer.unread_partitions);
  answer.gaps.forEach((why) => found.gaps.add(why));
  found.total = answer.partition_count;
  found.covered = answer.next_partition ?? found.total;
}

function result({ records, skipped, unread, gaps, covered, total, failure }) {
  if (total === null) return note(true, "No records:", `${failure.message}.`);
  const read = covered - unread.length;
  const scope = `${read < total ? `${count(read)} of ` : ""}${counted(total, "partition")}`;
  const named = unread.slice(0, NAMED_MAX).join(", ") + (unread.length > NAMED_MAX ? ", …" : "");
  return el("div",
    failure && note(true, "Reading has stopped:", `${failure.message}.`),
    unread.length > 0 && note(true, "Newer records may be missing.",
      `${counted(unread.length, "partition")} (${named}) could not be read: ${[...gaps].join("; ") || "no leader has answered"}.`),
    skippedNotes(skipped.slice(0, NAMED_MAX)),
    skipped.length > NAMED_MAX && note(false, "Skipped:", `${counted(skipped.length - NAMED_MAX, "more range")}.`),
    el("p.faint", records.length > 0 ? `The last records of ${scope}, the newest first.` : `No records found in ${scope}.`,
      covered < total && !failure && " Reading on…"),
    records.length > 0 && recordsTable(records));
}
