//! Fetch: returns the available batches, or waits for new ones.
//!
//! This is the top of a fetch's three layers. It adds the native encoding, and charges the fetch
//! quota. `operation/read.rs` adds what both protocols need, and the broker's `Fetcher` reads the
//! partitions and waits for records.

use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use corelog_broker::{
    Error, FetchOptions, FetchPart, FetchSource, FetchedPartition, Isolation, PartitionKey,
};
use corelog_cluster::QuotaKind;
use corelog_rt::Credit;
use corelog_wire::native::{META_BYTES_MAX, v1, v2};

use super::super::call::{MalformedFrame, NativeCall};
use crate::connection::FrameMemory;
use crate::connection::{Reply, ResponseMemory};
use crate::operation::{FetchResults, FullFetch, WaitLimit, broker_error_code, non_negative};

/// The most partitions in a Fetch. Each takes 56 bytes of the response, plus some for aborted
/// transactions.
const PARTS_MAX: usize = META_BYTES_MAX as usize / 64;

/// Runs a Fetch request.
pub(in super::super) async fn run(mut call: NativeCall) -> Reply {
    let frame = call.frame_memory.take(call.session.pools());
    let reply = handle(&call, frame).await;
    let reply = reply.unwrap_or_else(|malformed| call.refuse(&malformed));

    // The fetch has charged its quota, so it can't be repeated.
    let mut memory = ResponseMemory::for_single_run(&call.session, 0).await;
    memory.attach(&call.session, reply).await.expect("a single run keeps its reply")
}

/// Handles Fetch: responds with each partition's batches, or with its error.
async fn handle(call: &NativeCall, frame: FrameMemory) -> Result<Reply, MalformedFrame> {
    let view = call.view()?;
    let request = view.read::<v2::FetchRequest>()?;
    if request.parts.len() > PARTS_MAX {
        return Err(MalformedFrame::TOO_MANY_PARTS);
    }
    let wait_limit = WaitLimit::reserve(frame, request.parts.len(), call.session.pools()).await;
    let wait_limit = wait_limit.map_err(|_| MalformedFrame::TOO_MANY_PARTS)?;

    let full_fetch = FullFetch {
        parts: request.parts.iter().map(|p| Ok(decode_fetch_part(p))).collect(),
        options: FetchOptions {
            source: FetchSource::Leader,
            isolation: decode_isolation(request.isolation),
            wait_max: Duration::from_millis(u64::from(request.wait_max_ms.to_native())),
            bytes_min: u64::from(request.bytes_min.to_native()),
            bytes_max: u64::from(request.bytes_max.to_native()),
            soft_bytes_max: call.session.account().fetch_bytes_max(),
        },
        acl_revision: None,
    };
    let FetchResults { outcomes, credit } = run_fetch(call, full_fetch, wait_limit).await;

    let mut payload = FetchPayload::default();
    let parts = outcomes.into_iter().map(|outcome| payload.append(outcome)).collect();
    let reply = call.reply_with_payload(&v2::FetchResponse { parts }, payload.batches);
    Ok(attach_credit(reply, credit))
}

/// Reads the authorized partitions within the client's fetch quota, and charges the quota. Returns
/// one outcome per partition, and the memory reserved for the records.
async fn run_fetch(
    call: &NativeCall,
    mut full_fetch: FullFetch,
    wait_limit: WaitLimit,
) -> FetchResults {
    let account = call.session.account();
    full_fetch.options.wait_max = full_fetch.options.wait_max.min(wait_limit.wait_max);
    let is_immediate = full_fetch.options.is_immediate();

    let broker = &call.context.broker;
    let authorizer = call.authorizer();
    let mut kept = call.session.fetcher().take(broker);
    let mut results = full_fetch.run(&mut kept.fetcher, &authorizer, pending()).await;
    if is_immediate && results.is_empty_during_download() {
        drop(results);
        results =
            Box::pin(full_fetch.wait_for_downloads(&mut kept.fetcher, &authorizer, &wait_limit))
                .await;
    }
    call.session.fetcher().keep(kept, &call.session.pools().streams);

    if account.is_limited() {
        let fetched = results.outcomes.iter().flatten();
        let bytes: u64 = fetched.map(FetchedPartition::bytes).sum();
        account.charge(broker.runtime().now(), QuotaKind::Fetch, bytes as f64);
    }
    results
}

/// Attaches the memory reservation, if there is one, to the reply until it is sent.
fn attach_credit(reply: Reply, credit: Option<Credit>) -> Reply {
    match credit {
        Some(credit) => reply.holding(credit),
        None => reply,
    }
}

/// Decodes an isolation level. An unknown number means read-committed.
pub(super) fn decode_isolation(number: u8) -> Isolation {
    match number {
        v2::READ_UNCOMMITTED => Isolation::Uncommitted,
        _ => Isolation::Committed,
    }
}

/// Converts one partition of a request to the broker's form. A negative leader epoch means none.
pub(super) fn decode_fetch_part(part: &v1::ArchivedFetchPart) -> FetchPart {
    FetchPart {
        key: PartitionKey {
            topic: TopicId(part.topic),
            partition: PartitionIndex(part.partition.to_native()),
        },
        offset: Offset(part.offset.to_native()),
        leader_epoch: non_negative(part.epoch.to_native()).map(LeaderEpoch),
        bytes_max: u64::from(part.bytes_max.to_native()),
    }
}

/// The record batches of a response, concatenated in the order of its partitions.
#[derive(Default)]
pub(in super::super) struct FetchPayload {
    pub(in super::super) batches: Vec<Bytes>,
    /// The total size of the batches. The limit on a response keeps it far below 4 GiB.
    pub(in super::super) bytes: u32,
}

impl FetchPayload {
    /// Appends a partition's batches to the payload, and returns the response entry with their
    /// position, or with the error.
    pub(in super::super) fn append(
        &mut self,
        outcome: Result<FetchedPartition, Error>,
    ) -> v2::FetchedPart {
        let empty = v2::FetchedPart {
            error: 0,
            high_watermark: -1,
            last_stable: -1,
            log_start: -1,
            position: self.bytes,
            bytes: 0,
            aborted: Vec::new(),
        };

        match outcome {
            Ok(fetched) => {
                let bytes = u32::try_from(fetched.bytes()).unwrap_or(u32::MAX);
                self.bytes = self.bytes.saturating_add(bytes);
                self.batches.extend(fetched.batches);

                let aborted = fetched.aborted.iter().map(|txn| v2::AbortedTxn {
                    producer: txn.producer.0,
                    first: txn.first_offset.0,
                });
                v2::FetchedPart {
                    high_watermark: fetched.high_watermark.0,
                    last_stable: fetched.last_stable.0,
                    log_start: fetched.log_start.0,
                    bytes,
                    aborted: aborted.collect(),
                    ..empty
                }
            }
            Err(error) => {
                let (log_start, high_watermark) = match &error {
                    Error::OffsetOutOfRange { start, end } => (start.0, end.0),
                    _ => (-1, -1),
                };

                v2::FetchedPart {
                    error: broker_error_code(&error).0,
                    high_watermark,
                    log_start,
                    ..empty
                }
            }
        }
    }
}
