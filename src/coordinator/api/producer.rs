//! The producer of a transaction.

use corelog_base::{ProducerEpoch, ProducerId};

/// A producer that writes in a transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Producer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}
