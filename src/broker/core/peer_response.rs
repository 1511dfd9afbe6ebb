//! Converts a shard's reply to the response for another node, and chooses its traffic class.

use bytes::Bytes;
use corelog_coordinator::CoordinatorReply;

use super::transport::FramePriority;
use crate::api::FetchedPartition;
use crate::coordinators::ORIGINAL_BYTES_MAX;
use crate::remote::PeerResponse;
use crate::shard::Shard;
use crate::step::message::ShardReply;
use crate::{Error, Result};

/// The largest response for the status page that is sent as urgent traffic.
const URGENT_STATUS_BYTES_MAX: usize = 256 << 10;

/// Converts a shard's reply to the response for another broker.
pub(super) fn to_peer_response(shard: &Shard, reply: ShardReply) -> PeerResponse {
    match reply {
        ShardReply::Admin(reply) => {
            PeerResponse::Admin { applied: shard.metadata_applied_index(), reply }
        }
        ShardReply::Quorum(quorum) => PeerResponse::Quorum(quorum, Some(shard.time_to_report())),
        ShardReply::Produce(outcomes) => PeerResponse::Produced(outcomes),
        ShardReply::CoordinatorResult(Err(error)) => PeerResponse::Transaction(Err(error)),
        ShardReply::CoordinatorResult(Ok(CoordinatorReply::Transaction(response))) => {
            PeerResponse::Transaction(Ok(response))
        }
        ShardReply::CoordinatorResult(Ok(CoordinatorReply::Share(response))) => {
            PeerResponse::Share(response)
        }
        ShardReply::ListOffsets(offsets) => {
            let lookup = offsets.into_iter().next().unwrap_or(Err(Error::Stopping));
            PeerResponse::Offset(lookup.map(|lookup| lookup.offset))
        }
        ShardReply::Fetch(mut outcomes) => {
            let read = outcomes.pop().unwrap_or(Err(Error::Stopping));
            PeerResponse::Records(read.and_then(concat_batches))
        }
        ShardReply::RemainingReplica(replica) => PeerResponse::RemainingReplica(replica),
        ShardReply::Inspected(state) => PeerResponse::Inspected(state),
        ShardReply::Segment(piece) => PeerResponse::Segment(piece),
        ShardReply::CoordinatorResult(Ok(CoordinatorReply::Group(_)))
        | ShardReply::EpochEnds(_)
        | ShardReply::Trim(_)
        | ShardReply::DescribeProducers(_)
        | ShardReply::TransactionStatuses(_)
        | ShardReply::MirrorStatuses(_)
        | ShardReply::PartitionSizes(_)
        | ShardReply::LowDisk(_)
        | ShardReply::Health(_)
        | ShardReply::TierStatus(_)
        | ShardReply::TierCheck(_)
        | ShardReply::TierOwnership(_)
        | ShardReply::MetadataAwaited(_)
        | ShardReply::Received
        | ShardReply::Remote(_)
        | ShardReply::Witness(_) => unreachable!("other brokers send no other kind of request"),
    }
}

/// Returns the traffic class in which a response is sent.
pub(super) fn response_traffic(response: &PeerResponse) -> FramePriority {
    match response {
        PeerResponse::Segment(_) | PeerResponse::Records(_) => FramePriority::Bulk,
        // Metrics that wait behind records would be late exactly when a node is slow. But a large
        // response must not delay votes and heartbeats.
        PeerResponse::Status(body) if body.len() > URGENT_STATUS_BYTES_MAX => FramePriority::Bulk,
        _ => FramePriority::Urgent,
    }
}

/// Joins the batches of a forwarded read into one buffer. A dead letter whose read returns no
/// batches is written without its original record.
///
/// # Errors
/// `NotLeader` if the leader has no high watermark yet. `TooLarge` above [`ORIGINAL_BYTES_MAX`].
/// `OffsetNotAvailable` during a download from the bucket.
fn concat_batches(fetched: FetchedPartition) -> Result<Bytes> {
    let fetched = fetched.require_high_watermark()?;
    if fetched.is_downloading() {
        return Err(Error::OffsetNotAvailable);
    }
    if fetched.bytes() > ORIGINAL_BYTES_MAX as u64 {
        return Err(Error::TooLarge);
    }

    Ok(fetched.batches.concat().into())
}

#[cfg(test)]
mod tests {
    use corelog_base::LeaderEpoch;

    use super::*;

    #[test]
    fn only_a_short_status_response_travels_with_the_votes() {
        let traffic = |bytes| response_traffic(&PeerResponse::Status(vec![0; bytes].into()));
        assert_eq!(traffic(256 << 10), FramePriority::Urgent);
        assert_eq!(traffic((256 << 10) + 1), FramePriority::Bulk);
    }

    #[test]
    fn a_download_does_not_report_that_an_original_is_gone() {
        let read = FetchedPartition {
            location: crate::RecordLocation::Downloading,
            ..FetchedPartition::default()
        };
        assert_eq!(concat_batches(read), Err(Error::OffsetNotAvailable));
    }

    #[test]
    fn a_new_leader_does_not_report_that_an_original_is_gone() {
        let leader = None;
        let epoch = LeaderEpoch(3);
        let read = FetchedPartition { unready_epoch: Some(epoch), ..FetchedPartition::default() };

        assert_eq!(concat_batches(read), Err(Error::NotLeader { leader, epoch }));
        assert_eq!(concat_batches(FetchedPartition::default()), Ok(Bytes::new()));
    }
}
