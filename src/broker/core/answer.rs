//! Turns the shard's reply into the answer for another node.

use bytes::Bytes;
use corelog_coordinator::Reply as Coordinated;

use super::transport::Traffic;
use crate::api::Fetched;
use crate::coordinators::ORIGINAL_BYTES_MAX;
use crate::remote::Answer;
use crate::shard::Shard;
use crate::step::message::Reply;
use crate::{Error, Result};

/// None if the answer is still to come.
pub(super) fn answer(shard: &Shard, reply: Reply) -> Option<(Answer, Traffic)> {
    let answer = match reply {
        Reply::Admin(reply) => Answer::Admin {
            applied: shard.metadata_applied(),
            reply,
        },
        Reply::Quorum(found) => Answer::Quorum(found, Some(shard.told_time())),
        Reply::Produce(outcomes) => Answer::Produced(outcomes),
        // The coordinator has the request: its answer follows.
        Reply::Coordinating => return None,
        Reply::Coordinated(Err(error)) => Answer::Transaction(Err(error)),
        Reply::Coordinated(Ok(Coordinated::Transaction(answer))) => Answer::Transaction(Ok(answer)),
        Reply::Coordinated(Ok(Coordinated::Share(answer))) => Answer::Share(answer),
        Reply::Offsets(ends) => {
            let end = ends.into_iter().next().unwrap_or(Err(Error::Stopping));
            Answer::End(end.map(|end| end.offset))
        }
        Reply::Fetch(mut fetched) => {
            let read = fetched.outcomes.pop().unwrap_or(Err(Error::Stopping));
            Answer::Records(read.and_then(originals))
        }
        Reply::Remains(copy) => Answer::Remains(copy),
        Reply::Inspected(told) => Answer::Inspected(told),
        Reply::Segment(told) => Answer::Segment(told),
        _ => unreachable!("no other question comes from another broker"),
    };
    let traffic = match answer {
        Answer::Segment(_) | Answer::Records(_) => Traffic::Bulk,
        _ => Traffic::Urgent,
    };
    Some((answer, traffic))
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
