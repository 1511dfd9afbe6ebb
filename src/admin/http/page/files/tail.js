// The live tail. Each round asks where one page of partitions ends, and reads those that have grown.

import { ask, button, count, counted, el, keepingFocus, note, numbers, plain } from "./parts.js";
import { RECORDS_MAX, askRecords, recordsTable, skippedNotes } from "./record.js";

/** So many records are shown, and one round takes no more. */
const ROWS_MAX = 100;
/** A tail with a filter may lag so many times further before it skips, because few records match. */
const FILTER_LAG_FACTOR = 100;
const ROUND_PAUSE_MS = 1000;
const FAILURE_PAUSE_MS = 5000;

/** The tail runs for as long as the returned element is in the document. */
export function tailView(search) {
  const tail = new Tail(search);
  const [state, notes, list] = [el("span.faint"), el("div"), recordsTable([])];
  let isPaused = false;
  let shownTopicId;
  const pause = button("Pause", () => { isPaused = !isPaused; showState(); });
  const node = el("div", el("p", pause, " ", state), notes, list);
  const showState = () => {
    pause.textContent = isPaused ? "Resume" : "Pause";
    state.textContent = isPaused ? "Paused." : `Following ${tail.scope}. The last ${ROWS_MAX} records are kept, the newest first.`;
  };
  const show = () => {
    const rows = list.tBodies[0];
    keepingFocus(node, () => {
      if (shownTopicId !== tail.topicId) rows.replaceChildren();
      rows.prepend(...recordsTable(tail.take()).tBodies[0].rows);
      while (rows.rows.length > ROWS_MAX) rows.lastChild.remove();
    });
    shownTopicId = tail.topicId;
    notes.replaceChildren(el("div", tail.notes()));
    showState();
  };
  const isActive = () => node.isConnected && !isPaused && !document.hidden;
  const follow = async () => {
    if (isActive()) await tail.round(isActive);
    if (isActive()) show();
    if (node.isConnected) setTimeout(follow, tail.failure ? FAILURE_PAUSE_MS : ROUND_PAUSE_MS);
  };
  showState();
  setTimeout(follow);
  return node;
}

class Tail {
  /** By partition, the first offset that was not looked at. */
  #next = new Map();
  /** The first partition of the next round. */
  #first = 0;
  /** Read, but not yet shown. */
  #fresh = [];
  #silent = new Set();
  #skippedOffsets = 0n;
  #skippedBatches = [];
  #search;
  #isRecreated = false;
  /** Why a filter could not be compared with a decoded record. */
  #undecodedReason = null;
  topicId = null;
  failure = null;

  constructor(search) {
    this.#search = search;
    this.scope = search.partition === null ? "all partitions" : `partition ${search.partition}`;
  }

  async round(isActive) {
    // A pause has interrupted the last round, whose records come first.
    if (this.#fresh.length > 0) return;
    try {
      const grown = await this.#grownPartitions();
      for (const [index, row] of grown.entries()) {
        if (isActive()) await this.#read(row, Math.ceil((ROWS_MAX - this.#fresh.length) / (grown.length - index)));
      }
      this.failure = null;
    } catch (error) {
      this.failure = error;
    }
  }

  /** The records of the last round, the newest first. */
  take() {
    const records = this.#fresh.splice(0).reverse();
    const isMixed = records.some((record) => record.partition !== records[0].partition);
    return isMixed ? records.sort((a, b) => b.timestamp_ms - a.timestamp_ms) : records;
  }

  notes() {
    return [
      this.failure && note(true, "The tail waits:", `${this.failure.message}.`),
      this.#isRecreated && note(false, "The topic was deleted and created again.", "Only the new topic's records are shown."),
      this.#silent.size > 0 && note(true, "No answer", `from ${numbers("partition", [...this.#silent])}.`),
      this.#undecodedReason && note(false, "Matches may be missing.", `Some records were not decoded: ${plain(this.#undecodedReason)}.`),
      this.#skippedOffsets > 0 && note(false, "Skipped:", `${counted(Number(this.#skippedOffsets), "offset")} so far, to keep up. `,
        el("code", "corelog consume"), " shows every record."),
      skippedNotes(this.#skippedBatches),
    ];
  }

  /** Those with the least lag come first, so that a busy partition gets only the rows that the others leave. */
  async #grownPartitions() {
    const { topic, partition } = this.#search;
    const { topic_id: id, partitions, partition_count: total, per_page: perPage } = await ask("partitions", { topic, first: partition ?? this.#first });
    if (this.topicId !== null && this.topicId !== id) this.#restart();
    this.topicId = id;
    if (partition >= total) throw new Error(`the topic has the partitions 0 to ${total - 1}`);
    if (partition === null && total > perPage) this.scope = `${count(total)} partitions, ${perPage} at a time`;
    this.#first = this.#first + perPage < total ? this.#first + perPage : 0;
    const rows = partition === null ? partitions : partitions.slice(0, 1);
    return rows.flatMap((row) => this.#growth(row)).sort((a, b) => a.lag - b.lag);
  }

  #restart() {
    this.#isRecreated = true;
    this.#next.clear();
    this.#silent.clear();
    [this.#skippedOffsets, this.#skippedBatches, this.#undecodedReason] = [0n, [], null];
  }

  #growth({ partition, start, end }) {
    if (start === null || end === null) {
      this.#silent.add(partition);
      return [];
    }
    this.#silent.delete(partition);
    // All records of a new topic were written during the tail.
    if (this.#isRecreated && !this.#next.has(partition)) this.#next.set(partition, BigInt(start));
    // A recovery has removed the end of the log.
    if (this.#next.get(partition) > BigInt(end)) this.#next.delete(partition);
    const lag = Number(BigInt(end) - (this.#next.get(partition) ?? BigInt(start)));
    if (lag > 0) return [{ partition, end: BigInt(end), lag }];
    this.#next.set(partition, BigInt(end));
    return [];
  }

  /** Takes up to `share` records. What was written before the tail's first look at a partition doesn't count as skipped. */
  async #read({ partition, end, lag }, share) {
    const { topic, key, text, decode } = this.#search;
    const lagMax = (key ?? text) !== null && this.#next.has(partition) ? share * FILTER_LAG_FACTOR : share;
    let offset = end - BigInt(Math.min(lag, lagMax));
    for (let left = share; left > 0 && offset < end; left -= RECORDS_MAX) {
      const answer = await askRecords({ topic, partition, offset, key, text, decode });
      // The next round starts with the new topic.
      if (answer.topic_id !== this.topicId) return;
      this.#undecodedReason ??= answer.undecoded.reason;
      const [from, expected] = [BigInt(answer.from), this.#next.get(partition)];
      if (from > expected) this.#skippedOffsets += from - expected;
      if (answer.skipped.length > 0) this.#skippedBatches = answer.skipped;
      this.#fresh.push(...answer.records.slice(0, left));
      offset = BigInt(answer.records[left]?.offset ?? answer.scanned_to);
      this.#next.set(partition, offset);
    }
  }
}
