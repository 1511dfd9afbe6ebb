//! What a message says beside Raft, and how that is packed into three words of its header.
//!
//! | word | from a leader | from any other member |
//! |---|---|---|
//! | *held* | [`FromLeader::held`] | the bits of [`Status`] |
//! | *forgot* | [`FromLeader::known_life`] | 0, the sender's life, or [`STATE_LOST`] |
//! | *recall* | [`FromLeader::recover_upto`] | with [`STATE_LOST`] the sender's life, else 0 |
//!
//! A heartbeat asks to quiesce by the *reject hint* 1, for which it has no other use. Lives are explained in
//! `lost_state.rs`.

use corelog_base::LogIndex;
use raft::prelude::{Message, MessageType};

/// In the place of a life: the member may have lost votes too.
pub(crate) const STATE_LOST: u64 = u64::MAX;
const ASKS_TO_QUIESCE: u64 = 1;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Piggyback {
    /// With appends, heartbeats, snapshots and transfers of the leadership.
    Leader(FromLeader),
    /// With all answers, and with requests for votes.
    Member(FromMember),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct FromLeader {
    /// All members that the leader still waits for hold the log up to here.
    pub(crate) held: LogIndex,
    /// Only in a heartbeat: see `quiesce.rs`.
    pub(crate) asks_to_quiesce: bool,
    /// The receiver's life, if the leader knows that it has lost something, else 0. [`STATE_LOST`] while the leader
    /// doesn't trust it yet.
    pub(crate) known_life: u64,
    /// Such a receiver has recovered once it holds the log up to here.
    ///
    /// For a corrupt receiver that has lost nothing, see [`FromLeader::held_without_receiver`].
    pub(crate) recover_upto: LogIndex,
}

impl FromLeader {
    /// In a heartbeat for a corrupt member: a quorum of sound voters holds the log up to here. Older leaders say 0.
    pub(crate) fn held_without_receiver(&self) -> Option<LogIndex> {
        (self.known_life == 0).then_some(self.recover_upto)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct FromMember {
    pub(crate) status: Status,
    pub(crate) loss: Loss,
}

/// What the sender may have lost of what it told others.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Loss {
    #[default]
    Nothing,
    /// Entries at the end of its log.
    Records { life: u64 },
    /// Votes too. The life is 0 if the sender's version is too old to name it.
    State { life: u64 },
}

/// What a member says of itself.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Status {
    /// Bit 0: its disk has little room.
    pub(crate) is_short: bool,
    /// Bit 1: it can install a snapshot.
    pub(crate) accepts_snapshot: bool,
    /// Bit 2: it has no log that could go on.
    pub(crate) needs_snapshot: bool,
    /// Bit 3: some of its records are corrupt.
    pub(crate) is_corrupt: bool,
    /// Bit 4: it waits for no heartbeat.
    pub(crate) is_quiesced: bool,
    /// Bit 5: its disk takes nothing at present.
    pub(crate) is_stuck: bool,
    /// Bit 6: producers wait for its node. Bit 7: they feel a repair.
    pub(crate) strain: Strain,
    /// Bit 8: its disk is full up to its reserve. See `full_disk.rs`.
    pub(crate) is_full: bool,
    /// The higher bits, in their places. They mean nothing to this version.
    pub(crate) unknown: u64,
}

/// How a node's producers fare beside a repair. Consensus only carries it from members to their leaders.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Strain {
    /// No producer waits for the node.
    #[default]
    Idle,
    Calm,
    /// Its flushes take much longer than usual.
    Strained,
}

impl Status {
    fn decode(bits: u64) -> Self {
        let has = |bit: u32| bits >> bit & 1 == 1;
        Self {
            is_short: has(0),
            accepts_snapshot: has(1),
            needs_snapshot: has(2),
            is_corrupt: has(3),
            is_quiesced: has(4),
            is_stuck: has(5),
            is_full: has(8),
            strain: match (has(6), has(7)) {
                (false, _) => Strain::Idle,
                (true, false) => Strain::Calm,
                (true, true) => Strain::Strained,
            },
            // Bit 7 means nothing without bit 6.
            unknown: if has(6) {
                bits >> 9 << 9
            } else {
                (bits >> 9 << 9) | (bits & (1 << 7))
            },
        }
    }

    fn encode(self) -> u64 {
        let all = [
            self.is_short,
            self.accepts_snapshot,
            self.needs_snapshot,
            self.is_corrupt,
            self.is_quiesced,
            self.is_stuck,
            self.strain != Strain::Idle,
            self.strain == Strain::Strained,
            self.is_full,
        ];
        let bits = (0..)
            .zip(all)
            .map(|(bit, is): (u32, bool)| u64::from(is) << bit);
        bits.sum::<u64>() | self.unknown
    }
}

impl Piggyback {
    /// Nothing to say, as the sender of this kind of message.
    pub(crate) fn empty(kind: MessageType) -> Self {
        use MessageType::{MsgAppend, MsgHeartbeat, MsgSnapshot, MsgTimeoutNow};
        match kind {
            MsgAppend | MsgHeartbeat | MsgSnapshot | MsgTimeoutNow => {
                Self::Leader(FromLeader::default())
            }
            _ => Self::Member(FromMember::default()),
        }
    }

    /// From *held*, *forgot* and *recall*. Takes the request to quiesce out of the message's reject hint.
    pub(crate) fn decode([held, forgot, recall]: [u64; 3], message: &mut Message) -> Self {
        let kind = message.get_msg_type();
        let loss = match (Self::empty(kind), forgot, recall) {
            (Self::Member(_), 0, 0) => Loss::Nothing,
            (Self::Member(_), STATE_LOST, life) => Loss::State { life },
            (Self::Member(_), life, 0) => Loss::Records { life },
            // Leaders before 0.2.0 also put their words into their answers to candidates.
            _ => {
                let asks_to_quiesce =
                    kind == MessageType::MsgHeartbeat && message.reject_hint == ASKS_TO_QUIESCE;
                if asks_to_quiesce {
                    message.reject_hint = 0;
                }
                return Self::Leader(FromLeader {
                    held: LogIndex(held),
                    asks_to_quiesce,
                    known_life: forgot,
                    recover_upto: LogIndex(recall),
                });
            }
        };
        let status = Status::decode(held);
        Self::Member(FromMember { status, loss })
    }

    /// The words *reject hint*, *held*, *forgot* and *recall*.
    pub(crate) fn encode(self, message: &Message) -> [u64; 4] {
        let hint = message.reject_hint;
        match self {
            Self::Leader(leader) => {
                let hint = if leader.asks_to_quiesce {
                    ASKS_TO_QUIESCE
                } else {
                    hint
                };
                [
                    hint,
                    leader.held.0,
                    leader.known_life,
                    leader.recover_upto.0,
                ]
            }
            Self::Member(FromMember { status, loss }) => match loss {
                Loss::Nothing => [hint, status.encode(), 0, 0],
                Loss::Records { life } => [hint, status.encode(), life, 0],
                Loss::State { life } => [hint, status.encode(), STATE_LOST, life],
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The words are those of released versions.
    fn check(kind: MessageType, words: [u64; 4], expected: Piggyback) {
        let mut message = Message::default();
        message.set_msg_type(kind);
        let [hint, ours @ ..] = words;
        message.reject_hint = hint;
        assert_eq!(Piggyback::decode(ours, &mut message), expected);
        assert_eq!(expected.encode(&message), words);
    }

    #[test]
    fn a_leaders_words_are_frozen() {
        let leader = |asks_to_quiesce| {
            Piggyback::Leader(FromLeader {
                held: LogIndex(7),
                asks_to_quiesce,
                known_life: 8,
                recover_upto: LogIndex(9),
            })
        };
        check(MessageType::MsgHeartbeat, [1, 7, 8, 9], leader(true));
        check(MessageType::MsgHeartbeat, [0, 7, 8, 9], leader(false));
        check(MessageType::MsgAppend, [1, 7, 8, 9], leader(false));
        check(
            MessageType::MsgRequestPreVoteResponse,
            [0, 7, 8, 9],
            leader(false),
        );
    }

    #[test]
    fn a_members_words_are_frozen() {
        let kind = MessageType::MsgAppendResponse;
        let member = |status, loss| Piggyback::Member(FromMember { status, loss });
        let none = Status::default();
        check(kind, [1, 0, 5, 0], member(none, Loss::Records { life: 5 }));
        check(
            kind,
            [0, 0, u64::MAX, 5],
            member(none, Loss::State { life: 5 }),
        );
        let flags: [fn(&mut Status); 9] = [
            |s| s.is_short = true,
            |s| s.accepts_snapshot = true,
            |s| s.needs_snapshot = true,
            |s| s.is_corrupt = true,
            |s| s.is_quiesced = true,
            |s| s.is_stuck = true,
            |s| s.strain = Strain::Calm,
            |s| s.unknown = 128,
            |s| s.is_full = true,
        ];
        for (bit, set) in flags.into_iter().enumerate() {
            let mut status = none;
            set(&mut status);
            check(kind, [0, 1 << bit, 0, 0], member(status, Loss::Nothing));
        }
        let strain = Strain::Strained;
        let strained = member(Status { strain, ..none }, Loss::Nothing);
        check(kind, [0, 192, 0, 0], strained);
    }
}
