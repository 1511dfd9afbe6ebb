//! Turns the shard's reply into the answer for another node.

use bytes::Bytes;
use corelog_coordinator::Reply as Coordinated;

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
pub(super) fn answer(shard: &Shard, reply: Reply) -> Option<PeerResponse> {
    let answer = match reply {
        Reply::Admin(reply) => PeerResponse::Admin {
            applied: shard.metadata_applied(),
            reply,
        },
        Reply::Quorum(found) => PeerResponse::Quorum(found, Some(shard.told_time())),
        Reply::Produce(outcomes) => PeerResponse::Produced(outcomes),
        // The coordinator has the request: its answer follows.
        Reply::Coordinating => return None,
        Reply::Coordinated(Err(error)) => PeerResponse::Transaction(Err(error)),
        Reply::Coordinated(Ok(Coordinated::Transaction(answer))) => {
            PeerResponse::Transaction(Ok(answer))
        }
        Reply::Coordinated(Ok(Coordinated::Share(answer))) => PeerResponse::Share(answer),
        Reply::Offsets(ends) => {
            let end = ends.into_iter().next().unwrap_or(Err(Error::Stopping));
            PeerResponse::Offset(end.map(|end| end.offset))
        }
        Reply::Fetch(mut fetched) => {
            let read = fetched.outcomes.pop().unwrap_or(Err(Error::Stopping));
            PeerResponse::Records(read.and_then(originals))
        }
        Reply::Remains(copy) => PeerResponse::RemainingReplica(copy),
        Reply::Inspected(told) => PeerResponse::Inspected(told),
        Reply::Segment(told) => PeerResponse::Segment(told),
        _ => unreachable!("no other question comes from another broker"),
    };
    Some(answer)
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

/// The batches of a read for dead letters. If there are none, the letter is written without its original.
fn originals(read: Fetched) -> Result<Bytes> {
    let read = read.known()?;
    if read.bytes() <= ORIGINAL_BYTES_MAX as u64 {
        Ok(read.batches.concat().into())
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
    fn a_new_leader_does_not_say_that_an_original_is_gone() {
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
