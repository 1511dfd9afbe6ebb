//! What doors ask about a share group's place in a partition, and what they get.

use corelog_base::{Offset, TopicId};

use crate::{Error, Result};

/// A connection of a member; no two of a node have the same.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ConnectionId(pub u64);

/// A share group in a partition.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Key {
    pub group: String,
    pub topic: TopicId,
    pub partition: i32,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Request {
    /// Where the group begins, if it has not begun.
    Begin {
        key: Key,
        start: Offset,
    },
    /// The next record that somebody may have.
    Next(Next),
    /// A read at an offset that `Next` gave was told that the log ends before it.
    Cut {
        key: Key,
        read: Offset,
        end: Offset,
    },
    Acquire(Acquire),
    Acknowledge(Acknowledge),
    /// A member is gone, or one connection of it: what it holds is free.
    Release {
        key: Key,
        member: String,
        connection: Option<ConnectionId>,
    },
    Read(Key),
    /// Begins anew at an offset; what was held is forgotten.
    Set {
        key: Key,
        start: Offset,
    },
    Delete(Key),
}

#[derive(Clone, PartialEq, Debug)]
pub enum Reply {
    Done,
    /// The group has not begun in this partition. Or a verdict is refused, and the member may have lost its lock
    /// with an earlier leader or coordinator.
    Unknown,
    /// None if everything is held, or as much as may be.
    Next(Option<Offset>),
    Acquired(Vec<Acquired>),
    Position(Position),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Next {
    pub key: Key,
    /// Records before it are gone.
    pub log_start: Offset,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acquire {
    pub key: Key,
    pub member: String,
    pub connection: ConnectionId,
    /// Where the read began, as `Next` gave it.
    pub from: Offset,
    /// All that the log has from there on, ascending, as far as it was read.
    pub batches: Vec<Batch>,
    pub records_max: u32,
    pub mode: Mode,
}

/// How `records_max` is meant.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// May be exceeded to the end of a batch.
    Batches,
    Records,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Batch {
    pub first: Offset,
    /// Inclusive.
    pub last: Offset,
    /// Markers, or records that nobody may see any more: nobody gets them.
    pub control: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Acquired {
    pub first: Offset,
    /// Inclusive.
    pub last: Offset,
    /// How often these were delivered, this time included.
    pub count: i16,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acknowledge {
    pub key: Key,
    pub member: String,
    pub batches: Vec<Verdicts>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Verdicts {
    pub first: Offset,
    /// Inclusive.
    pub last: Offset,
    /// One a record, or one for all: 0 gap, 1 accept, 2 release, 3 reject, 4 renew.
    pub types: Vec<i8>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    /// Everything before it is done with.
    pub start: Offset,
    /// Records from the start on that are done with.
    pub done: i64,
}

/// Records of one partition for the dead-letter topic of their group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeadLetters {
    pub key: Key,
    /// Ascending, and at least one.
    pub letters: Vec<DeadLetter>,
    /// How many tries in a row have written nothing.
    pub failures: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeadLetter {
    pub offset: Offset,
    pub deliveries: i16,
    pub cause: Cause,
}

/// Why a record is a dead letter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    Rejected,
    DeliveryLimit,
}

impl Verdicts {
    /// How many records it is about.
    ///
    /// # Errors
    /// `InvalidRequest` if it is malformed.
    pub(crate) fn count(&self) -> Result<i64> {
        let span = self.last.0.checked_sub(self.first.0);
        let count = span.and_then(|span| span.checked_add(1)).filter(|n| *n > 0);
        let count = count.ok_or(Error::InvalidRequest)?;
        let types = i64::try_from(self.types.len()).unwrap_or(i64::MAX);
        if types != 1 && types != count || self.types.iter().any(|t| !(0..=4).contains(t)) {
            return Err(Error::InvalidRequest);
        }
        Ok(count)
    }
}

impl Key {
    /// By which Kafka finds the coordinator: the topic's id in the alphabet of URLs.
    pub fn coordinator_key(&self) -> String {
        format!("{}:{}:{}", self.group, base64(self.topic), self.partition)
    }
}

/// 22 characters, without padding (RFC 4648, section 5).
fn base64(id: TopicId) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let bits = u128::from_be_bytes(id.0);
    let digit = |index: u32| {
        // The last digit has two bits of the id, and four of nothing.
        let digit = match index {
            21 => (bits & 0x3) << 4,
            _ => bits >> (122 - index * 6) & 0x3f,
        };
        let digit = usize::try_from(digit).unwrap_or(0);
        char::from(ALPHABET.get(digit).copied().unwrap_or(b'A'))
    };
    (0..22).map(digit).collect()
}

impl Request {
    pub(crate) fn key(&self) -> &Key {
        match self {
            Request::Begin { key, .. }
            | Request::Next(Next { key, .. })
            | Request::Cut { key, .. }
            | Request::Acquire(Acquire { key, .. })
            | Request::Acknowledge(Acknowledge { key, .. })
            | Request::Release { key, .. }
            | Request::Read(key)
            | Request::Set { key, .. }
            | Request::Delete(key) => key,
        }
    }

    pub(crate) fn only_reads(&self) -> bool {
        matches!(
            self,
            Request::Next(_) | Request::Acquire(_) | Request::Read(_)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_kafkas() {
        let key = |topic| Key {
            group: "g".to_owned(),
            topic,
            partition: 3,
        };
        let counted = TopicId([0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15]);
        assert_eq!(key(counted).coordinator_key(), "g:AAECAwQFBgcICQoLDA0ODw:3");
        assert_eq!(
            key(TopicId([255; 16])).coordinator_key(),
            "g:_____________________w:3"
        );
    }
}
