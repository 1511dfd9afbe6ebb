//! Consumers that fetch several partitions per request, with random limits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{Offset, ProducerId, Random};
use corelog_history::{Action, Key, Outcome, Process, Value, View};
use corelog_record::{EndMarker, batches, records};
use corelog_simkafka::{Answer, ErrorCode, Fetch, FetchPart, Fetched, Refusal};

use super::context::Context;
use super::sessions::Sessions;

/// The limit on the decompressed records of one batch.
const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;

/// The records that a consumer takes from one partition of a fetch response.
pub(in crate::cluster) struct Records/*>DecodedFetch*/ {
    /// The offset and the value of each record.
    pub found/*>records*/: Vec<(i64, Value)>,
    /// The offset of the next fetch.
    pub next/*>next_offset*/: i64,
}

impl Records {
    /// Decodes the records from `fetch_offset` on, as a Kafka client does. Under `read_committed`,
    /// it skips the records of aborted transactions.
    pub(in crate::cluster) fn of/*>new*/(fetched: &Fetched, fetch_offset: i64, isolation: View) -> Self {
        let mut decoded = Self {
            found: Vec::new(),
            next: fetch_offset,
        };
        let mut aborted_transactions = fetched.aborted.iter().peekable();
        // A producer is in this set from the start of an aborted transaction until its marker.
        let mut aborted_producers: BTreeSet<ProducerId> = BTreeSet::new();
        for batch in batches(&fetched.batches) {
            let (header, batch) = batch.expect("complete batches");
            decoded.next = header.next_offset().0;
            while let Some((producer, _)) =
                aborted_transactions.next_if(|(_, first_offset)| *first_offset <= header.last_offset())
            {
                aborted_producers.insert(*producer);
            }
            let marker = EndMarker::parse(&header, batch).expect("a valid marker");
            if let Some(marker) = marker {
                if !marker.committed {
                    aborted_producers.remove(&header.producer_id);
                }
                continue;
            }
            let is_transactional = header.attributes.is_transactional();
            if isolation == View::Committed && is_transactional && aborted_producers.contains(&header.producer_id) {
                continue;
            }
            let records = records(batch, DECOMPRESSED_BYTES_MAX).expect("a valid batch");
            for record in records.iter() {
                let record = record.expect("a valid record");
                let value = record.value.and_then(|value| value.first_chunk());
                let value = Value(u64::from_le_bytes(*value.expect("eight bytes")));
                if record.offset.0 >= fetch_offset {
                    decoded.found.push((record.offset.0, value));
                }
            }
        }
        decoded
    }
}

/// Fetches the partitions at the given offsets with random limits, usually from the leader of the
/// first one. Returns `None` if no response arrives.
async fn fetch(
    cx: &Context,
    sessions: &mut Sessions,
    positions: &[(Key, i64)],
    isolation: View,
    random: &mut Random,
) -> Option<Answer<Vec<Result<Fetched, Refusal>>>> {
    let (first_key, _) = positions[0];
    let random_limit = |random: &mut Random| {
        let upper_bound = [100, 3_000, 60_000, 2_000_000][random.below(4) as usize];
        1 + random.below(upper_bound)
    };
    let parts = positions.iter().map(|(key, offset)| FetchPart {
        partition: cx.partition(*key),
        offset: Offset(*offset),
        bytes_max: random_limit(random),
    });
    let parts = parts.collect();
    let bytes_min_bound = [1, 2_000, 100_000][random.below(3) as usize];
    let request = Fetch {
        is_read_committed: isolation == View::Committed,
        wait_max: Duration::from_millis([0, 50, 500][random.below(3) as usize]),
        bytes_min: 1 + random.below(bytes_min_bound),
        bytes_max: random_limit(random),
        parts,
    };
    let node = cx.pick(first_key, random);
    // The next connection may lead to another core.
    if random.chance(100) {
        sessions.close(node.id);
    }
    sessions.ask(cx, &node, |connection| connection.fetch(&request)).await
}

/// Requests a partition's log start offset once. Returns `None` if the request fails.
pub(in crate::cluster) async fn log_start/*>fetch_log_start*/(
    cx: &Context,
    key: Key,
    random: &mut Random,
) -> Option<i64> {
    let node = cx.pick(key, random);
    let mut sessions = Sessions::default();
    let response = sessions.ask(cx, &node, |connection| connection.log_start(cx.partition(key)));
    Some(response.await?.told.ok()?.0)
}

/// Runs a consumer of all partitions until the run ends. It occasionally seeks back to a random
/// offset.
pub(in crate::cluster) async fn consume(
    cx: Context,
    process: Process,
    isolation: View,
    mut random: Random,
) {
    let mut positions: BTreeMap<Key, i64> = cx.all_keys().into_iter().map(|key| (key, 0)).collect();
    let mut sessions = Sessions::default();
    while !cx.is_ending() {
        if random.chance(20) {
            let key = cx.any_key(&mut random);
            let offset = random.below(positions[&key] as u64 + 1) as i64;
            seek(&cx, process, key, offset);
            positions.insert(key, offset);
        }
        let mut requested: Vec<(Key, i64)> = positions.iter().map(|(key, offset)| (*key, *offset)).collect();
        let first = random.below(requested.len() as u64) as usize;
        requested.rotate_left(first);
        requested.truncate(1 + random.below(requested.len() as u64) as usize);
        let polls = requested.iter().map(|(key, _)| {
            let key = *key;
            cx.invoke(process, Action::Poll { key, view: isolation })
        });
        let polls: Vec<_> = polls.collect();
        let Some(response) = fetch(&cx, &mut sessions, &requested, isolation, &mut random).await else {
            polls
                .into_iter()
                .for_each(|poll| cx.complete(poll, Outcome::Unknown));
            cx.rest(&mut random).await;
            continue;
        };
        for (((key, offset), poll), result) in requested.into_iter().zip(polls).zip(response.told) {
            let code = match result {
                Ok(fetched) => {
                    let Records { found: records, next } = Records::of(&fetched, offset, isolation);
                    positions.insert(key, next);
                    cx.complete_at(response.at, poll, Outcome::Read { records });
                    continue;
                }
                Err(refusal) => refusal.code,
            };
            cx.complete(poll, Outcome::Failed);
                        let is_storage_error = code == ErrorCode::KAFKA_STORAGE_ERROR;
                        assert!(
                            !is_storage_error || cx.rots,
                            "storage error on a healthy disk at offset {offset} of {key:?}"
                        );
            // The offset may also be beyond the log end, because a single node may lose its latest
            // records. So seek only if the log start has passed the offset.
            if code == ErrorCode::OFFSET_OUT_OF_RANGE
                && let Some(start) = log_start(&cx, key, &mut random).await
                && start > offset
            {
                seek(&cx, process, key, start);
                positions.insert(key, start);
            }
        }
        cx.rest(&mut random).await;
    }
}

/// Records in the history that a consumer has moved to `offset`.
fn seek/*>record_seek*/(cx: &Context, process: Process, key: Key, offset: i64) {
    let operation = cx.invoke(process, Action::Seek { key, offset });
    cx.complete(operation, Outcome::Done);
}

/// Reads a partition up to its high watermark, and records that as the final read in the history.
/// It has no timeout, and relies on every transaction ending eventually.
pub(in crate::cluster) async fn read_all/*>final_read*/(cx: &Context, key: Key, isolation: View, random: &mut Random) {
    let operation = cx.invoke(Process(u32::MAX), Action::FinalRead { key, view: isolation });
    let mut all_records = Vec::new();
    let mut offset = 0;
    let mut sessions = Sessions::default();
    loop {
        let response = fetch(cx, &mut sessions, &[(key, offset)], isolation, random).await;
        match response.and_then(|mut response| response.told.pop()) {
            Some(Ok(fetched)) => {
                let decoded = Records::of(&fetched, offset, isolation);
                offset = decoded.next;
                all_records.extend(decoded.found);
                if offset >= fetched.high_watermark.0 {
                    break;
                }
                if fetched.batches.is_empty() {
                    cx.rest(random).await;
                }
            }
            Some(Err(refusal)) if refusal.code == ErrorCode::OFFSET_OUT_OF_RANGE => {
                let start = log_start(cx, key, random).await;
                offset = offset.max(start.unwrap_or(0));
            }
            _ => cx.rest(random).await,
        }
    }
    cx.complete(operation, Outcome::Read { records: all_records });
}
