//! Converts a shard's reply to the response for another node, and chooses its traffic class.

use bytes::Bytes;
use corelog_coordinator::Reply as CoordinatorReply;

use super::transport::Traffic;
use crate::api::Fetched;
use crate::coordinators::ORIGINAL_BYTES_MAX;
use crate::remote::PeerResponse;
use crate::shard::Shard;
use crate::step::message::Reply;
use crate::{Error, Result};

/// The largest response for the status page that is sent as urgent traffic.
const URGENT_STATUS_BYTES_MAX: usize = 256 << 10;

/// Converts a shard's reply to the response for another broker. Returns `None` if the final reply
/// is still to come.
pub(super) fn answer/*>to_peer_response*/(shard: &Shard, reply: Reply) -> Option<PeerResponse> {
    let response = match reply {
        Reply::Admin(reply) => PeerResponse::Admin {
            applied: shard.metadata_applied(),
            reply,
        },
        Reply::Quorum(quorum) => PeerResponse::Quorum(quorum, Some(shard.told_time())),
        Reply::Produce(outcomes) => PeerResponse::Produced(outcomes),
        // The coordinator has only accepted the request. Its reply follows later.
        Reply::Coordinating => return None,
        Reply::Coordinated(Err(error)) => PeerResponse::Transaction(Err(error)),
        Reply::Coordinated(Ok(CoordinatorReply::Transaction(response))) => {
            PeerResponse::Transaction(Ok(response))
        }
        Reply::Coordinated(Ok(CoordinatorReply::Share(response))) => PeerResponse::Share(response),
        Reply::Offsets(offsets) => {
            let lookup = offsets.into_iter().next().unwrap_or(Err(Error::Stopping));
            PeerResponse::Offset(lookup.map(|lookup| lookup.offset))
        }
        Reply::Fetch(mut fetched) => {
            let read = fetched.outcomes.pop().unwrap_or(Err(Error::Stopping));
            PeerResponse::Records(read.and_then(originals))
        }
        Reply::Remains(replica) => PeerResponse::RemainingReplica(replica),
        Reply::Inspected(state) => PeerResponse::Inspected(state),
        Reply::Segment(piece) => PeerResponse::Segment(piece),
        _ => unreachable!("other brokers send no other kind of request"),
    };
    Some(response)
}

/// Returns the traffic class in which a response is sent.
pub(super) fn response_traffic(response: &PeerResponse) -> Traffic {
    match response {
        PeerResponse::Segment(_) | PeerResponse::Records(_) => Traffic::Bulk,
        // Metrics that wait behind records would be late exactly when a node is slow. But a large
        // response must not delay votes and heartbeats.
        PeerResponse::Status(body) if body.len() > URGENT_STATUS_BYTES_MAX => Traffic::Bulk,
        _ => Traffic::Urgent,
    }
}

/// Joins the batches of a forwarded read into one buffer. A dead letter whose read returns no
/// batches is written without its original record.
///
/// # Errors
/// `NotLeader` if the leader has no high watermark yet. `TooLarge` above [`ORIGINAL_BYTES_MAX`].
fn originals/*>concat_batches*/(fetched: Fetched) -> Result<Bytes> {
    let fetched = fetched.known()?;
    if fetched.bytes() <= ORIGINAL_BYTES_MAX as u64 {
        Ok(fetched.batches.concat().into())
    } else {
        Err(Error::TooLarge)
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::LeaderEpoch;

    use super::*;

    #[test]
    fn only_a_short_status_response_travels_with_the_votes() {
        let traffic = |bytes| response_traffic(&PeerResponse::Status(vec![0; bytes].into()));
        assert_eq!(traffic(256 << 10), Traffic::Urgent);
        assert_eq!(traffic((256 << 10) + 1), Traffic::Bulk);
    }

    #[test]
    fn a_new_leader_does_not_report_that_an_original_is_gone() {
        let leader = None;
        let epoch = LeaderEpoch(3);
        let read = Fetched {
            unready: Some(epoch),
            ..Fetched::default()
        };
        assert_eq!(originals(read), Err(Error::NotLeader { leader, epoch }));
        assert_eq!(originals(Fetched::default()), Ok(Bytes::new()));
    }
}
