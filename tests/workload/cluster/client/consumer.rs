//! Consumers that fetch several partitions per request, with random limits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{Offset, ProducerId, Random};
use corelog_history::{Action, Key, Outcome, Process, ReadIsolation, Value};
use corelog_record::{EndMarker, iter_batches, read_records};
use corelog_simkafka::{
    ErrorCode, FetchParams, FetchPart, FetchedPartitionData, PartitionRefusal, TimedResponse,
};

use super::context::ClientContext;
use super::sessions::NodeConnections;

/// The limit on the decompressed records of one batch.
const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;

/// The records that a consumer takes from one partition of a fetch response.
pub(in crate::cluster) struct DecodedFetch {
    /// The offset and the value of each record.
    pub records: Vec<(i64, Value)>,
    /// The offset of the next fetch.
    pub next_offset: i64,
}

impl DecodedFetch {
    /// Decodes the records from `fetch_offset` on, as a Kafka client does. Under `read_committed`,
    /// it skips the records of aborted transactions.
    pub(in crate::cluster) fn new(
        fetched: &FetchedPartitionData,
        fetch_offset: i64,
        isolation: ReadIsolation,
    ) -> Self {
        let mut decoded = Self {
            records: Vec::new(),
            next_offset: fetch_offset,
        };
        let mut aborted_transactions = fetched.aborted.iter().peekable();
        // A producer is in this set from the start of an aborted transaction until its marker.
        let mut aborted_producers: BTreeSet<ProducerId> = BTreeSet::new();
        for batch in iter_batches(&fetched.batches) {
            let (header, batch) = batch.expect("complete batches");
            decoded.next_offset = header.next_offset().0;
            while let Some((producer, _)) = aborted_transactions
                .next_if(|(_, first_offset)| *first_offset <= header.last_offset())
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
            if isolation == ReadIsolation::Committed
                && is_transactional
                && aborted_producers.contains(&header.producer_id)
            {
                continue;
            }
            let records = read_records(batch, DECOMPRESSED_BYTES_MAX).expect("a valid batch");
            for record in records.iter() {
                let record = record.expect("a valid record");
                let value = record.value.and_then(|value| value.first_chunk());
                let value = Value(u64::from_le_bytes(*value.expect("eight bytes")));
                if record.offset.0 >= fetch_offset {
                    decoded.records.push((record.offset.0, value));
                }
            }
        }
        decoded
    }
}

/// Fetches the partitions at the given offsets with random limits, usually from the leader of the
/// first one. Returns `None` if no response arrives.
async fn fetch(
    cx: &ClientContext,
    sessions: &mut NodeConnections,
    positions: &[(Key, i64)],
    isolation: ReadIsolation,
    random: &mut Random,
) -> Option<TimedResponse<Vec<Result<FetchedPartitionData, PartitionRefusal>>>> {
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
    let request = FetchParams {
        is_read_committed: isolation == ReadIsolation::Committed,
        wait_max: Duration::from_millis([0, 50, 500][random.below(3) as usize]),
        bytes_min: 1 + random.below(bytes_min_bound),
        bytes_max: random_limit(random),
        parts,
    };
    let node = cx.likely_leader(first_key, random);
    // The next connection may lead to another core.
    if random.chance(100) {
        sessions.close(node.id);
    }
    sessions
        .call(cx, &node, |connection| connection.fetch(&request))
        .await
}

/// Requests a partition's log start offset once. Returns `None` if the request fails.
pub(in crate::cluster) async fn fetch_log_start(
    cx: &ClientContext,
    key: Key,
    random: &mut Random,
) -> Option<i64> {
    let node = cx.likely_leader(key, random);
    let mut sessions = NodeConnections::default();
    let response = sessions.call(cx, &node, |connection| {
        connection.log_start(cx.partition(key))
    });
    Some(response.await?.body.ok()?.0)
}

/// Runs a consumer of all partitions until the run ends. It occasionally seeks back to a random
/// offset.
pub(in crate::cluster) async fn consume(
    cx: ClientContext,
    process: Process,
    isolation: ReadIsolation,
    mut random: Random,
) {
    let mut positions: BTreeMap<Key, i64> = cx.all_keys().into_iter().map(|key| (key, 0)).collect();
    let mut sessions = NodeConnections::default();
    while !cx.is_ending() {
        if random.chance(20) {
            let key = cx.random_key(&mut random);
            let offset = random.below(positions[&key] as u64 + 1) as i64;
            record_seek(&cx, process, key, offset);
            positions.insert(key, offset);
        }
        let requested = choose_partitions(&positions, &mut random);
        let polls = requested.iter().map(|(key, _)| {
            let key = *key;
            cx.invoke(
                process,
                Action::Poll {
                    key,
                    view: isolation,
                },
            )
        });
        let polls: Vec<_> = polls.collect();
        let Some(response) = fetch(&cx, &mut sessions, &requested, isolation, &mut random).await
        else {
            polls
                .into_iter()
                .for_each(|poll| cx.complete(poll, Outcome::Unknown));
            cx.random_pause(&mut random).await;
            continue;
        };
        for (((key, offset), poll), result) in requested.into_iter().zip(polls).zip(response.body) {
            let code = match result {
                Ok(fetched) => {
                    let DecodedFetch {
                        records,
                        next_offset: next,
                    } = DecodedFetch::new(&fetched, offset, isolation);
                    positions.insert(key, next);
                    cx.complete_at(response.received_at, poll, Outcome::Read { records });
                    continue;
                }
                Err(refusal) => refusal.code,
            };
            cx.complete(poll, Outcome::Failed);
            let is_storage_error = code == ErrorCode::KAFKA_STORAGE_ERROR;
            assert!(
                !is_storage_error || cx.has_bit_rot,
                "storage error on a healthy disk at offset {offset} of {key:?}"
            );
            // The offset may also be beyond the log end, because a single node may lose its latest
            // records. So seek only if the log start has passed the offset.
            if code == ErrorCode::OFFSET_OUT_OF_RANGE
                && let Some(start) = fetch_log_start(&cx, key, &mut random).await
                && start > offset
            {
                record_seek(&cx, process, key, start);
                positions.insert(key, start);
            }
        }
        cx.random_pause(&mut random).await;
    }
}

/// Chooses the partitions of the next fetch at random, at least one. Returns each with its
/// position.
fn choose_partitions(positions: &BTreeMap<Key, i64>, random: &mut Random) -> Vec<(Key, i64)> {
    let mut requested: Vec<(Key, i64)> = positions
        .iter()
        .map(|(key, offset)| (*key, *offset))
        .collect();
    let first = random.below(requested.len() as u64) as usize;
    requested.rotate_left(first);
    requested.truncate(1 + random.below(requested.len() as u64) as usize);
    requested
}

/// Records in the history that a consumer has moved to `offset`.
fn record_seek(cx: &ClientContext, process: Process, key: Key, offset: i64) {
    let operation = cx.invoke(process, Action::Seek { key, offset });
    cx.complete(operation, Outcome::Done);
}

/// Reads a partition up to its high watermark, and records that as the final read in the history.
/// It has no timeout, and relies on every transaction ending eventually.
pub(in crate::cluster) async fn final_read(
    cx: &ClientContext,
    key: Key,
    isolation: ReadIsolation,
    random: &mut Random,
) {
    let operation = cx.invoke(
        Process(u32::MAX),
        Action::FinalRead {
            key,
            view: isolation,
        },
    );
    let mut all_records = Vec::new();
    let mut offset = 0;
    let mut sessions = NodeConnections::default();
    loop {
        let response = fetch(cx, &mut sessions, &[(key, offset)], isolation, random).await;
        match response.and_then(|mut response| response.body.pop()) {
            Some(Ok(fetched)) => {
                let decoded = DecodedFetch::new(&fetched, offset, isolation);
                offset = decoded.next_offset;
                all_records.extend(decoded.records);
                if offset >= fetched.high_watermark.0 {
                    break;
                }
                if fetched.batches.is_empty() {
                    cx.random_pause(random).await;
                }
            }
            Some(Err(refusal)) if refusal.code == ErrorCode::OFFSET_OUT_OF_RANGE => {
                let start = fetch_log_start(cx, key, random).await;
                offset = offset.max(start.unwrap_or(0));
            }
            _ => cx.random_pause(random).await,
        }
    }
    cx.complete(
        operation,
        Outcome::Read {
            records: all_records,
        },
    );
}
