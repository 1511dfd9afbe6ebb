// The search for a key or a text. Each request searches a part of one partition.

import { UNAVAILABLE, ask, button, count, counted, el, note, numbers, plain, redraw } from "./parts.js";
import { RECORDS_MAX, askRecords, recordsTable, skippedNotes } from "./record.js";

/** A search pauses after this time, or once it has found `RECORDS_MAX` records. */
const SEARCH_MAX_MS = 10000;

/**
 * Searches on from `progress`, which has the next `partition` and `offset`, and counts what was
 * searched. `keep` receives the progress at which the shown results start.
 */
export async function find(node, search, keep, progress = firstProgress(search)) {
  const [found, skipped, state] = [[], [], el("p.faint", "Searching…")];
  const until = performance.now() + SEARCH_MAX_MS;
  let failure;
  keep(progress);
  redraw(node, state);
  try {
    while (node.isConnected && !progress.isOver && found.length < RECORDS_MAX && performance.now() < until) {
      const { partition, offset } = progress;
      try {
        const answer = await askRecords({ ...search, partition, ...(offset && { offset, time: null }) });
        progress = advanced(progress, search, answer);
        found.push(...answer.records);
        skipped.push(...answer.skipped);
      } catch (error) {
        if (error.status !== UNAVAILABLE || search.partition !== null) throw error;
        progress = await passedOver(progress, search, error);
      }
      state.textContent = `Searching… ${told(progress)}`;
    }
  } catch (error) {
    failure = error;
  }
  const { unread, undecoded } = progress;
  redraw(node,
    failure && note(true, "The search has stopped:", `${failure.message}.`),
    unread.length > 0 && note(true, "Matches may be missing.",
      `The search has skipped ${numbers("partition", unread)}: ${progress.unreadReason}.`),
    undecoded.count > 0 && note(false, "Matches may be missing.",
      `Only the stored bytes of ${counted(undecoded.count, "record")} were compared: ${plain(undecoded.reason)}.`),
    skippedNotes(skipped),
    el("p", progress.total && el("span.faint", told(progress), " "),
      !progress.isOver && button("Search on", () => find(node, search, keep, progress))),
    found.length > 0 && recordsTable(found));
}

function firstProgress({ partition }) {
  return { partition, records: 0, partitions: 0, matches: 0, unread: [], undecoded: { count: 0, reason: null } };
}

/**
 * A search for a key starts where Kafka's default partitioner puts it, and goes through all
 * partitions, because producers differ.
 */
function advanced(progress, search, answer) {
  if ((progress.topicId ?? answer.topic_id) !== answer.topic_id) throw new Error("the topic was deleted and created again");
  const isAtEnd = answer.next === null;
  const [partitions, total] = [progress.partitions + Number(isAtEnd), search.partition === null ? answer.partition_count : 1];
  return {
    ...progress, topicId: answer.topic_id,
    partition: (answer.partition + Number(isAtEnd)) % answer.partition_count, offset: answer.next, end: answer.end,
    records: progress.records + answer.scanned_records, matches: progress.matches + answer.records.length,
    undecoded: { count: progress.undecoded.count + answer.undecoded.count, reason: progress.undecoded.reason ?? answer.undecoded.reason },
    partitions, total, isOver: partitions >= total,
  };
}

/** Returns the progress behind a partition that can't be read. */
async function passedOver(progress, { topic }, error) {
  // The node has chosen the first partition, and its error doesn't name it.
  if (progress.partition === null) return { ...progress, partition: 0 };
  const total = progress.total ?? (await ask("partitions", { topic })).partition_count;
  const partitions = progress.partitions + 1;
  return {
    ...progress, partition: (progress.partition + 1) % total, offset: null, partitions, total, isOver: partitions >= total,
    unread: [...progress.unread, progress.partition], unreadReason: progress.unreadReason ?? error.message,
  };
}

function told({ partition, offset, end, records, matches, partitions, total, unread, isOver }) {
  const searched = `Searched ${counted(records, "record")} and found ${count(matches)}.`;
  if (isOver && unread.length > 0) return `${searched} The search has covered ${count(total - unread.length)} of ${counted(total, "partition")}.`;
  if (isOver) return `${matches ? "" : "No such records. "}${searched} The search has reached the end of ${counted(total, "partition")}.`;
  const done = total > 1 ? ` ${count(partitions)} of ${count(total)} partitions done.` : "";
  return `${searched}${done} Next is partition ${partition}${offset ? `, offset ${offset} of ${end}` : ""}.`;
}
