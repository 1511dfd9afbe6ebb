//! Checks whether a consumer group's offsets may join a transaction in this partition.

use corelog_coordinator::{Error, Producer};
use corelog_partition::{Standing, Verified};

use super::replica::Replica;

/// Checks that a producer may commit offsets in its transaction, before the group coordinator
/// accepts them in the same step. The replica must be a ready leader.
///
/// The partition must not refuse the offsets' records later, because the coordinator would lose its
/// whole state.
///
/// # Errors
/// `ProducerFenced`; `NotInTransaction` if the transaction has ended since it was verified;
/// `Unavailable` while a marker of the producer waits to be proposed.
pub(crate) fn judge_offsets/*>check_transactional_offsets*/(
    replica: &Replica,
    producer: Producer,
    verified: Verified,
) -> Result<(), Error> {
    match replica.partition.standing(producer.id, producer.epoch) {
        Standing::Fenced => Err(Error::ProducerFenced),
        // The producer state doesn't include this marker yet, and the offsets would be appended
        // after it.
        _ if replica.batches.hold_marker_of(producer.id) => Err(Error::Unavailable),
        Standing::Closed { ended } if !verified.may_open(ended) => Err(Error::NotInTransaction),
        Standing::Closed { .. } | Standing::Open => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::{GroupId, Offset, ProducerEpoch, ProducerId};
    use corelog_partition::MarkerEpoch;
    use corelog_record::EndMarker;

    use super::super::testing::{Bench, transactional};
    use super::super::{Appender, begin_transfer, end_transfer};
    use super::*;
    use crate::api::items::MarkerItem;

    const PRODUCER: Producer = Producer {
        id: ProducerId(5),
        epoch: ProducerEpoch(0),
    };

    #[test]
    fn offsets_join_no_transaction_whose_marker_has_come() {
        let mut harness = Bench::new(1);
        harness.lead();
        let check = |harness: &Bench, verified| judge_offsets(&harness.replica, PRODUCER, verified);
        assert_eq!(check(&harness, Verified::After(None)), Ok(()));
        harness.append(transactional(0, PRODUCER.id.0, 0));
        assert_eq!(check(&harness, Verified::No), Ok(()));
        let marker = MarkerItem {
            group: GroupId(7),
            producer: PRODUCER.id,
            epoch: PRODUCER.epoch,
            marker: EndMarker {
                committed: false,
                coordinator_epoch: 1,
            },
            rule: MarkerEpoch::AtLeast,
        };
        // The marker is held during a leader transfer that fails.
        begin_transfer(&mut harness.replica);
        harness.step(|replica, cx| replica.end(&marker, Appender::Nobody, cx));
        assert_eq!(check(&harness, Verified::No), Err(Error::Unavailable));
        harness.step(end_transfer);
        for late in [Verified::No, Verified::After(None)] {
            assert_eq!(check(&harness, late), Err(Error::NotInTransaction));
        }
        assert_eq!(check(&harness, Verified::After(Some(Offset(1)))), Ok(()));
    }
}
