//! The producer of a transaction.

use corelog_base::{ProducerEpoch, ProducerId};

/// The id and the epoch of a transactional producer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ProducerIdAndEpoch {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}
