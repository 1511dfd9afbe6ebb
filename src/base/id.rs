//! Identifier types. Functions take and return these instead of bare integers.

use std::fmt;

/// Defines an integer newtype that displays as its number.
macro_rules! newtype {
    ($(#[$doc:meta])* $name:ident, $inner:ty) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        #[repr(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({})", stringify!($name), self.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

newtype!(
    /// The index of a broker's core, from 0 in the order of `--cores`. It is not a CPU number.
    CoreId, u16
);
newtype!(
    /// The id of a broker, as Kafka's clients see it: 0 or above.
    NodeId, i32
);
newtype!(
    /// The id of a Raft group: a partition's, or [`GroupId::METADATA`]. Ids are never reused.
    GroupId, u64
);
newtype!(
    /// The number of a partition in its topic, 0 or above.
    PartitionIndex, i32
);
newtype!(
    /// Kafka's offset of a record in a partition, 0 or above.
    Offset, i64
);
newtype!(
    /// Kafka's leader epoch: the term of the last elected leader, 0 or above; -1 means unknown.
    LeaderEpoch, i32
);
newtype!(
    /// Raft's term.
    Term, u64
);
newtype!(
    /// Raft's index of an entry; the first entry of a group has index 1.
    LogIndex, u64
);
newtype!(
    /// Kafka's producer id; -1 means none.
    ProducerId, i64
);
newtype!(
    /// Kafka's producer epoch; -1 means none.
    ProducerEpoch, i16
);

impl GroupId {
    /// The group that holds the cluster's metadata.
    pub const METADATA: GroupId = GroupId(0);
}

impl ProducerId {
    /// The id in the batches of a producer that is not idempotent.
    pub const NONE: ProducerId = ProducerId(-1);
}

impl LeaderEpoch {
    /// Kafka's value for an unknown leader epoch.
    pub const UNKNOWN: LeaderEpoch = LeaderEpoch(-1);

    /// Converts a Raft term to the leader epoch with the same number.
    ///
    /// # Panics
    /// If the term exceeds `i32::MAX`, which takes 68 years at one election per second.
    pub fn of(term: Term) -> LeaderEpoch {
        LeaderEpoch(i32::try_from(term.0).expect("a term fits Kafka's leader epoch"))
    }
}

impl LogIndex {
    /// Returns the index of the following entry.
    pub fn next(self) -> LogIndex {
        LogIndex(self.0 + 1)
    }
}

impl Offset {
    /// Returns this offset advanced by `count` records.
    pub fn plus(self, count: i64) -> Offset {
        Offset(self.0 + count)
    }
}

/// A topic's id: a random UUID that is assigned at creation and never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct TopicId(pub [u8; 16]);

impl TopicId {
    /// The all-zero UUID, which means "no id" in Kafka's protocol.
    pub const ZERO: TopicId = TopicId([0; 16]);
    /// The id that names the directory of the metadata group. Kafka reserves the same UUID for its
    /// metadata topic.
    pub const METADATA: TopicId = TopicId([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
}

impl fmt::Display for TopicId {
    /// Formats the id as a hyphenated UUID, the form that directory names use.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups = [0..4, 4..6, 6..8, 8..10, 10..16].map(|group| hex::encode(&self.0[group]));
        f.write_str(&groups.join("-"))
    }
}

impl fmt::Debug for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TopicId({self})")
    }
}

impl std::str::FromStr for TopicId {
    type Err = ();

    /// Parses 32 hexadecimal digits. Hyphens are ignored.
    fn from_str(text: &str) -> Result<Self, ()> {
        hex::FromHex::from_hex(text.replace('-', "")).map(TopicId).map_err(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_id_text_round_trip() {
        let id = TopicId([0xde, 0xad, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 255]);
        assert_eq!(id.to_string(), "dead0102-0304-0506-0708-090a0b0c0dff");
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!("dead".parse::<TopicId>(), Err(()));
        assert_eq!(format!("{id}00").parse::<TopicId>(), Err(()));
    }

    #[test]
    fn epoch_of_term() {
        assert_eq!(LeaderEpoch::of(Term(7)), LeaderEpoch(7));
    }
}
