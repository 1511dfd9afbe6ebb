//! Whether a group's offsets may join a transaction in this partition.

use corelog_coordinator::{Error, Producer};
use corelog_partition::{Standing, Verified};

use super::replica::Replica;

/// Judges offsets before their coordinator takes them, in the same step. The partition must not refuse their records
/// later, because that costs the coordinator its whole state. The replica leads, and knows what is committed.
///
/// # Errors
/// `ProducerFenced`; `NotInTransaction` if the transaction has ended since it was verified; `Unavailable` while a
/// marker of the producer waits here.
pub(crate) fn judge_offsets(
    replica: &Replica,
    producer: Producer,
    verified: Verified,
) -> Result<(), Error> {
    match replica.partition.standing(producer.id, producer.epoch) {
        Standing::Fenced => Err(Error::ProducerFenced),
        // The partition doesn't know of this marker yet, and the offsets would be appended behind it.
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
        let mut bench = Bench::new(1);
        bench.lead();
        let judge = |bench: &Bench, verified| judge_offsets(&bench.replica, PRODUCER, verified);
        assert_eq!(judge(&bench, Verified::After(None)), Ok(()));
        bench.append(transactional(0, PRODUCER.id.0, 0));
        assert_eq!(judge(&bench, Verified::No), Ok(()));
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
        // The marker waits for a handover that comes to nothing.
        begin_transfer(&mut bench.replica);
        bench.step(|replica, cx| replica.end(&marker, Appender::Nobody, cx));
        assert_eq!(judge(&bench, Verified::No), Err(Error::Unavailable));
        bench.step(end_transfer);
        for late in [Verified::No, Verified::After(None)] {
            assert_eq!(judge(&bench, late), Err(Error::NotInTransaction));
        }
        assert_eq!(judge(&bench, Verified::After(Some(Offset(1)))), Ok(()));
    }
}
