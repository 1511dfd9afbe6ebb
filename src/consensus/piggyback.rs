//! The fields that we add to Raft messages, packed into three words of the header.
//!
//! | word | from a leader | from any other member |
//! |---|---|---|
//! | 1 | [`LeaderPiggyback::replicated_to_all`] | the bits of [`MemberFlags`] |
//! | 2 | [`LeaderPiggyback::confirmed_recovery_id`] | 0, its recovery id, or [`STATE_LOST`] |
//! | 3 | [`LeaderPiggyback::recover_through`] | its recovery id after [`STATE_LOST`], else 0 |
//!
//! A heartbeat requests quiescence by the value 1 in its otherwise unused *reject hint*.
//! `lost_state.rs` explains recovery ids.

use corelog_base::LogIndex;
use raft::prelude::{Message, MessageType};

/// The marker that replaces a recovery id on the wire if the member may also have lost votes.
pub(crate) const STATE_LOST: u64 = u64::MAX;
/// The reject hint by which a heartbeat requests the follower to quiesce.
const QUIESCE_REQUEST: u64 = 1;

/// The bits of the status word that this version does not define: bit 10 and above, and bit 0.
/// Version 0.6 sets bit 0 while its disk has little free space, and no leader reads it.
const UNDEFINED_STATUS_BITS: u64 = u64::MAX << 10 | 1;

/// The fields that we add to a Raft message. They depend on the role of the sender.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Piggyback {
    /// The fields of appends, heartbeats, snapshots and leader transfers.
    Leader(LeaderPiggyback),
    /// The fields of all responses and of vote requests.
    Member(MemberPiggyback),
}

/// The fields that a leader adds to its Raft messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct LeaderPiggyback {
    /// The last entry held by all members for which the leader still retains its log.
    pub(crate) replicated_to_all: LogIndex,
    /// Whether the leader requests the follower to quiesce. Set only in heartbeats: see
    /// `quiesce.rs`.
    pub(crate) requests_quiesce: bool,
    /// The receiver's recovery id, echoed to confirm its loss. 0 if the leader has no report of a
    /// loss, and [`STATE_LOST`] while it distrusts the receiver.
    pub(crate) confirmed_recovery_id: u64,
    /// The last entry that a receiver with a loss must hold to have recovered.
    ///
    /// For a corrupt receiver that has lost nothing, see
    /// [`LeaderPiggyback::replicated_without_receiver`].
    pub(crate) recover_through: LogIndex,
}

impl LeaderPiggyback {
    /// Returns the last entry that a quorum of intact voters holds, from a heartbeat to a corrupt
    /// member. Returns `None` if the receiver is recovering from a loss.
    pub(crate) fn replicated_without_receiver(&self) -> Option<LogIndex> {
        if self.confirmed_recovery_id != 0 {
            return None;
        }

        Some(self.recover_through)
    }
}

/// The fields that a member adds to its responses and vote requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct MemberPiggyback {
    pub(crate) status: MemberFlags,
    pub(crate) loss: ReportedLoss,
}

/// The loss of acknowledged entries or granted votes that a member reports in its messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum ReportedLoss {
    /// The sender is intact.
    #[default]
    Nothing,
    /// The sender may have lost entries at the end of its log.
    Records { recovery_id: u64 },
    /// The sender may also have lost votes.
    State { recovery_id: u64 },
}

/// The status flags that a member reports to its leader, packed into one word on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct MemberFlags {
    /// Whether the member can install a snapshot now (bit 1).
    pub(crate) accepts_snapshot: bool,
    /// Whether the member has no usable log to append to (bit 2).
    pub(crate) needs_snapshot: bool,
    /// Whether some of the member's records are corrupt (bit 3).
    pub(crate) is_corrupt: bool,
    /// Whether the member has quiesced, and expects no frequent heartbeats (bit 4).
    pub(crate) is_quiesced: bool,
    /// Whether the member's disk currently accepts no writes, or the member has resigned (bit 5).
    pub(crate) is_disk_stuck: bool,
    /// Whether producers wait for the member's node (bit 6), and whether a repair slows them (bit
    /// 7).
    pub(crate) load: ProducerLoad,
    /// Whether the member's disk is full up to its reserve (bit 8). See `full_disk.rs`.
    pub(crate) is_disk_full: bool,
    /// Whether the member needs each commit promptly (bit 9). See `commit_notice.rs`.
    pub(crate) awaits_commits: bool,
    /// The bits that this version does not interpret, in their original positions.
    pub(crate) unknown_bits: u64,
}

/// Whether a node serves producers, and whether its flushes have slowed down. The broker paces
/// repairs by it. Consensus only carries it from members to their leaders.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum ProducerLoad {
    /// No producer waits for the node.
    #[default]
    Idle,
    /// Producers wait for the node, and its flushes take their usual time.
    Normal,
    /// Producers wait for the node, and its flushes take much longer than usual.
    Overloaded,
}

impl MemberFlags {
    /// Unpacks the flags from their word on the wire.
    fn decode(bits: u64) -> Self {
        let is_set = |bit: u32| bits >> bit & 1 == 1;
        Self {
            accepts_snapshot: is_set(1),
            needs_snapshot: is_set(2),
            is_corrupt: is_set(3),
            is_quiesced: is_set(4),
            is_disk_stuck: is_set(5),
            is_disk_full: is_set(8),
            awaits_commits: is_set(9),
            load: match (is_set(6), is_set(7)) {
                (false, _) => ProducerLoad::Idle,
                (true, false) => ProducerLoad::Normal,
                (true, true) => ProducerLoad::Overloaded,
            },
            // Bit 7 means nothing without bit 6.
            unknown_bits: if is_set(6) {
                bits & UNDEFINED_STATUS_BITS
            } else {
                (bits & UNDEFINED_STATUS_BITS) | (bits & (1 << 7))
            },
        }
    }

    /// Packs the flags into their word on the wire.
    fn encode(self) -> u64 {
        let flags = [
            self.accepts_snapshot,
            self.needs_snapshot,
            self.is_corrupt,
            self.is_quiesced,
            self.is_disk_stuck,
            self.load != ProducerLoad::Idle,
            self.load == ProducerLoad::Overloaded,
            self.is_disk_full,
            self.awaits_commits,
        ];

        let mut bits = self.unknown_bits;
        for (bit, is_set) in (1_u32..).zip(flags) {
            bits |= u64::from(is_set) << bit;
        }
        bits
    }
}

impl Piggyback {
    /// Returns default fields for the role that sends this type of message.
    pub(crate) fn empty(kind: MessageType) -> Self {
        use MessageType::{MsgAppend, MsgHeartbeat, MsgSnapshot, MsgTimeoutNow};
        match kind {
            MsgAppend | MsgHeartbeat | MsgSnapshot | MsgTimeoutNow => {
                Self::Leader(LeaderPiggyback::default())
            }
            _ => Self::Member(MemberPiggyback::default()),
        }
    }

    /// Decodes the three piggyback words of `message`. Also moves a request to quiesce out of the
    /// message's reject hint.
    pub(crate) fn decode(words: [u64; 3], message: &mut Message) -> Self {
        let [word_1, word_2, word_3] = words;
        let kind = message.get_msg_type();

        let loss = match (Self::empty(kind), word_2, word_3) {
            (Self::Member(_), 0, 0) => ReportedLoss::Nothing,
            (Self::Member(_), STATE_LOST, recovery_id) => ReportedLoss::State { recovery_id },
            (Self::Member(_), recovery_id, 0) => ReportedLoss::Records { recovery_id },
            // A member sends no other words, so these are a leader's.
            _ => {
                let requests_quiesce =
                    kind == MessageType::MsgHeartbeat && message.reject_hint == QUIESCE_REQUEST;
                if requests_quiesce {
                    message.reject_hint = 0;
                }
                return Self::Leader(LeaderPiggyback {
                    replicated_to_all: LogIndex(word_1),
                    requests_quiesce,
                    confirmed_recovery_id: word_2,
                    recover_through: LogIndex(word_3),
                });
            }
        };

        let status = MemberFlags::decode(word_1);
        Self::Member(MemberPiggyback { status, loss })
    }

    /// Returns the reject hint of `message` and the three piggyback words, as they go on the wire.
    pub(crate) fn encode(self, message: &Message) -> [u64; 4] {
        let hint = message.reject_hint;
        match self {
            Self::Leader(leader) => {
                let hint = if leader.requests_quiesce { QUIESCE_REQUEST } else { hint };
                [
                    hint,
                    leader.replicated_to_all.0,
                    leader.confirmed_recovery_id,
                    leader.recover_through.0,
                ]
            }
            Self::Member(MemberPiggyback { status, loss }) => match loss {
                ReportedLoss::Nothing => [hint, status.encode(), 0, 0],
                ReportedLoss::Records { recovery_id } => [hint, status.encode(), recovery_id, 0],
                ReportedLoss::State { recovery_id } => {
                    [hint, status.encode(), STATE_LOST, recovery_id]
                }
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks both directions of the codec against `words`, which are those of released versions.
    fn check(kind: MessageType, words: [u64; 4], expected: Piggyback) {
        let mut message = Message::default();
        message.set_msg_type(kind);
        let [hint, piggyback_words @ ..] = words;
        message.reject_hint = hint;

        assert_eq!(Piggyback::decode(piggyback_words, &mut message), expected);
        assert_eq!(expected.encode(&message), words);
    }

    #[test]
    fn a_leaders_words_are_frozen() {
        let leader = |requests_quiesce| {
            Piggyback::Leader(LeaderPiggyback {
                replicated_to_all: LogIndex(7),
                requests_quiesce,
                confirmed_recovery_id: 8,
                recover_through: LogIndex(9),
            })
        };

        check(MessageType::MsgHeartbeat, [1, 7, 8, 9], leader(true));
        check(MessageType::MsgHeartbeat, [0, 7, 8, 9], leader(false));
        check(MessageType::MsgAppend, [1, 7, 8, 9], leader(false));
    }

    #[test]
    fn a_members_words_are_frozen() {
        let kind = MessageType::MsgAppendResponse;
        let member = |status, loss| Piggyback::Member(MemberPiggyback { status, loss });
        let none = MemberFlags::default();

        check(kind, [1, 0, 5, 0], member(none, ReportedLoss::Records { recovery_id: 5 }));
        check(kind, [0, 0, u64::MAX, 5], member(none, ReportedLoss::State { recovery_id: 5 }));

        let flags: [fn(&mut MemberFlags); 10] = [
            |s| s.unknown_bits = 1,
            |s| s.accepts_snapshot = true,
            |s| s.needs_snapshot = true,
            |s| s.is_corrupt = true,
            |s| s.is_quiesced = true,
            |s| s.is_disk_stuck = true,
            |s| s.load = ProducerLoad::Normal,
            |s| s.unknown_bits = 128,
            |s| s.is_disk_full = true,
            |s| s.awaits_commits = true,
        ];
        for (bit, set) in flags.into_iter().enumerate() {
            let mut status = none;
            set(&mut status);
            check(kind, [0, 1 << bit, 0, 0], member(status, ReportedLoss::Nothing));
        }

        let load = ProducerLoad::Overloaded;
        let overloaded = member(MemberFlags { load, ..none }, ReportedLoss::Nothing);
        check(kind, [0, 192, 0, 0], overloaded);
    }
}
