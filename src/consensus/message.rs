//! What replicas of a group on different brokers say to each other: our own bytes, not protobuf.
//!
//! | bytes | field (little-endian) |
//! |---|---|
//! | 1 | version: 2 |
//! | 1 | kind: its place in `KINDS` |
//! | 1 | flags: bit 0 is *reject*, the others 0 |
//! | 1 | 0 |
//! | 4 | number of entries |
//! | 96 | group, from, to, term, log term, index, commit, commit term, reject hint, held, forgot, recall |
//! | 4 | priority of the candidate |
//! | 8 | 0 |
//! | 4 + n | length of the context, and the context |
//!
//! then for each entry: type u8 (0 an entry, 1 a change of members), length of its context u8,
//! 0 u16, length of its data u32, term u64, index u64, context, data. The entries follow each other
//! from `index + 1` on, terms begin at 1, never fall, and are at most the message's. There is one
//! encoding of each message. The data of decoded entries are slices of the buffer that came in.
//!
//! *Held*, *forgot* and *recall* are ours: see `piggyback.rs`. The other fields are the engine's.
//!
//! The last kind, where a log begins (`snapshot.rs`), has in its context the first offset that may be read i64,
//! the offset before the first entry i64, and the state as of there. With *reject* there are members before the
//! state: the index of their entry u64, its length u32, and its data. Only members that say that they know
//! it are sent it. In a heartbeat, the context is a number that comes back with the answer.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use corelog_base::{Gathered, GroupId, LogIndex, NodeId, crc32c, crc32c_combine};
use raft::prelude::{Entry as RaftEntry, EntryType, Message, MessageType};

use crate::piggyback::{FromLeader, FromMember, Piggyback, Strain};

const VERSION: u8 = 2;
const HEADER_BYTES: usize = 120;
const ENTRY_BYTES: usize = 24;
/// Shorter data is copied behind its header: that costs less than one more part to count, sum and send.
const GATHERED_BYTES_MIN: usize = 2048;
/// A record batch has its CRC32C in the four bytes before this place, and it covers all from here on.
const BATCH_SUMMED_AT: usize = 21;

/// One message of one group.
#[derive(Clone, Debug, PartialEq)]
pub struct PeerMessage {
    group: GroupId,
    /// Boxed, because each input and output of consensus is as large as the largest one.
    pub(crate) raft: Box<Message>,
    pub(crate) piggyback: Piggyback,
    /// The node that it came from, as the way between nodes knows it. It does not travel.
    pub(crate) sender: Option<NodeId>,
    /// Entries from this one on were proposed in this turn. It does not travel.
    proposed_from: Option<LogIndex>,
}

/// The bytes are not a message of a version that is known here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MessageError;

/// The kinds that travel, by their number on the wire: frozen.
pub(crate) const KINDS: [MessageType; 10] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgTimeoutNow,
    MessageType::MsgSnapshot,
];

impl PeerMessage {
    pub(crate) fn new(group: GroupId, raft: Message) -> Self {
        Self {
            group,
            piggyback: Piggyback::empty(raft.get_msg_type()),
            raft: Box::new(raft),
            sender: None,
            proposed_from: None,
        }
    }

    /// What its sender says as a leader; nothing if it is another member's.
    pub(crate) fn of_leader(&self) -> FromLeader {
        match self.piggyback {
            Piggyback::Leader(leader) => leader,
            Piggyback::Member(_) => FromLeader::default(),
        }
    }

    /// What its sender says of itself. None if it speaks as a leader.
    pub(crate) fn of_member(&self) -> Option<FromMember> {
        match self.piggyback {
            Piggyback::Leader(_) => None,
            Piggyback::Member(member) => Some(member),
        }
    }

    /// With the words *held*, *forgot* and *recall* as they travel.
    #[cfg(test)]
    pub(crate) fn with_words(mut self, words: [u64; 3]) -> Self {
        self.piggyback = Piggyback::decode(words, &mut self.raft);
        self
    }

    /// It came from this node. A replica answers members that it has not heard of yet there.
    #[must_use]
    pub fn from_node(self, node: NodeId) -> Self {
        Self {
            sender: Some(node),
            ..self
        }
    }

    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Whether it is part of the log that a leader sends. These messages may be long, and must keep their order: an
    /// append without entries that overtakes others is refused, and the leader then sends all of them again.
    pub fn is_of_log(&self) -> bool {
        let kind = self.raft.get_msg_type();
        matches!(kind, MessageType::MsgAppend | MessageType::MsgSnapshot)
    }

    /// If it brings entries to append: the one that they follow.
    pub fn appends_after(&self) -> Option<LogIndex> {
        let appends = self.raft.get_msg_type() == MessageType::MsgAppend;
        let brings = appends && !self.raft.entries.is_empty();
        brings.then_some(LogIndex(self.raft.index))
    }

    /// Whether all of its entries were committed before it was sent, so that no producer waits for them.
    pub fn is_committed(&self) -> bool {
        let last = self.raft.entries.last();
        last.is_some_and(|last| last.index <= self.raft.commit)
    }

    /// The node that it came from, and what it says of its producers. None if it speaks as a leader.
    pub fn strain(&self) -> Option<(NodeId, Strain)> {
        Some((self.sender?, self.of_member()?.status.strain))
    }

    /// Says how this node's producers fare, unless it speaks as a leader.
    pub fn set_strain(&mut self, strain: Strain) {
        if let Piggyback::Member(member) = &mut self.piggyback {
            member.status.strain = strain;
        }
    }

    /// What is left is an append that its leader could have sent.
    pub fn drop_entries(&mut self) {
        self.raft.entries.clear();
    }

    /// The replica id that it is for.
    pub fn to(&self) -> u64 {
        self.raft.to
    }

    /// Whether both acknowledge entries to the same leader, and this one says all that the earlier one does.
    pub(crate) fn supersedes(&self, earlier: &Self) -> bool {
        let acknowledges = |message: &Self| {
            let m = &message.raft;
            let is_ack = m.get_msg_type() == MessageType::MsgAppendResponse && !m.reject;
            is_ack.then_some((message.group, m.to, m.term))
        };
        acknowledges(self).is_some()
            && acknowledges(self) == acknowledges(earlier)
            && self.piggyback == earlier.piggyback
            && self.raft.index >= earlier.raft.index
    }

    /// The batches from this entry on have just been checked against their own checksums, so they need not be read for
    /// the message's. One that is sent again is read: if it had changed in memory, no follower would ever take the message.
    pub(crate) fn note_proposed(&mut self, from: LogIndex) {
        self.proposed_from = Some(from);
    }

    /// The CRC32C of an entry's data, if it is known without reading them.
    fn known_sum(&self, entry: &RaftEntry) -> Option<u32> {
        let is_batch = entry.get_entry_type() == EntryType::EntryNormal && entry.context.is_empty();
        self.proposed_from
            .filter(|from| is_batch && from.0 <= entry.index)?;
        let (head, summed) = entry.data.split_at_checked(BATCH_SUMMED_AT)?;
        let sum = u32::from_be_bytes(*head.last_chunk()?);
        Some(crc32c_combine(crc32c(head), sum, summed.len() as u64))
    }

    /// Behind `prefix`: the headers with short entries, and the data of long ones as they are.
    ///
    /// # Panics
    /// If the engine made a kind of message that does not travel, or an entry of 4 GiB.
    pub fn encode(&self, prefix: &[u8]) -> Gathered {
        let m = &self.raft;
        let kind = KINDS.iter().position(|k| *k == m.get_msg_type());
        let kind = kind.expect("only these kinds leave a replica");
        let is_copied = |entry: &RaftEntry| entry.data.len() < GATHERED_BYTES_MIN;
        let copied = |entry| {
            if is_copied(entry) {
                entry.data.len()
            } else {
                0
            }
        };
        let entries = m
            .entries
            .iter()
            .map(|entry| ENTRY_BYTES + entry.context.len() + copied(entry));
        let bytes = prefix.len() + HEADER_BYTES + m.context.len() + entries.sum::<usize>();
        let mut head = BytesMut::with_capacity(bytes);
        let mut parts = Gathered::default();
        head.put_slice(prefix);
        head.put_u8(VERSION);
        head.put_u8(length(kind));
        head.put_u8(u8::from(m.reject));
        head.put_u8(0);
        head.put_u32_le(length(m.entries.len()));
        let [reject_hint, held, forgot, recall] = self.piggyback.encode(m);
        for word in [
            self.group.0,
            m.from,
            m.to,
            m.term,
            m.log_term,
            m.index,
            m.commit,
            m.commit_term,
            reject_hint,
            held,
            forgot,
            recall,
        ] {
            head.put_u64_le(word);
        }
        head.put_u32_le(u32::try_from(m.priority).unwrap_or(0));
        head.put_u64_le(0);
        head.put_u32_le(length(m.context.len()));
        head.put_slice(&m.context);
        for entry in m.entries.iter() {
            head.put_u8(u8::from(entry.get_entry_type() != EntryType::EntryNormal));
            head.put_u8(length(entry.context.len()));
            head.put_u16_le(0);
            head.put_u32_le(length(entry.data.len()));
            head.put_u64_le(entry.term);
            head.put_u64_le(entry.index);
            head.put_slice(&entry.context);
            if is_copied(entry) {
                head.put_slice(&entry.data);
                continue;
            }
            parts.push(head.split().freeze());
            match self.known_sum(entry) {
                Some(sum) => parts.push_summed(entry.data.clone(), sum),
                None => parts.push(entry.data.clone()),
            }
        }
        if !head.is_empty() {
            parts.push(head.freeze());
        }
        parts
    }

    /// The reverse of [`PeerMessage::encode`]; nothing is allocated by a count that the bytes do
    /// not cover.
    ///
    /// # Errors
    /// If the bytes are not exactly one message of a known version, as the layout above has it.
    pub fn decode(mut bytes: Bytes) -> Result<Self, MessageError> {
        if bytes.len() < HEADER_BYTES || bytes.get_u8() != VERSION {
            return Err(MessageError);
        }
        let mut m = Message::default();
        let kind = KINDS.get(usize::from(bytes.get_u8())).ok_or(MessageError)?;
        m.set_msg_type(*kind);
        let flags = bytes.get_u8();
        let zero = bytes.get_u8();
        if flags > 1 || zero != 0 {
            return Err(MessageError);
        }
        m.reject = flags == 1;
        let entries = bytes.get_u32_le();
        let group = GroupId(bytes.get_u64_le());
        m.from = bytes.get_u64_le();
        m.to = bytes.get_u64_le();
        m.term = bytes.get_u64_le();
        m.log_term = bytes.get_u64_le();
        m.index = bytes.get_u64_le();
        m.commit = bytes.get_u64_le();
        m.commit_term = bytes.get_u64_le();
        m.reject_hint = bytes.get_u64_le();
        let words = [(); 3].map(|()| bytes.get_u64_le());
        let piggyback = Piggyback::decode(words, &mut m);
        m.priority = i64::from(bytes.get_u32_le());
        if bytes.get_u64_le() != 0 {
            return Err(MessageError);
        }
        let context = bytes.get_u32_le();
        m.context = take(&mut bytes, context)?;
        m.entries = Vec::with_capacity((entries as usize).min(bytes.len() / ENTRY_BYTES)).into();
        let mut before = (m.index, m.log_term);
        for _ in 0..entries {
            let entry = decode_entry(&mut bytes)?;
            let follows = before.0.checked_add(1) == Some(entry.index);
            if !follows || entry.term < before.1.max(1) || entry.term > m.term {
                return Err(MessageError);
            }
            before = (entry.index, entry.term);
            m.entries.push(entry);
        }
        if !bytes.is_empty() {
            return Err(MessageError);
        }
        Ok(Self {
            group,
            raft: Box::new(m),
            piggyback,
            sender: None,
            proposed_from: None,
        })
    }
}

fn decode_entry(bytes: &mut Bytes) -> Result<RaftEntry, MessageError> {
    if bytes.len() < ENTRY_BYTES {
        return Err(MessageError);
    }
    let mut entry = RaftEntry::default();
    entry.set_entry_type(match bytes.get_u8() {
        0 => EntryType::EntryNormal,
        1 => EntryType::EntryConfChangeV2,
        _ => return Err(MessageError),
    });
    let context = bytes.get_u8();
    if bytes.get_u16_le() != 0 {
        return Err(MessageError);
    }
    let data = bytes.get_u32_le();
    entry.term = bytes.get_u64_le();
    entry.index = bytes.get_u64_le();
    entry.context = take(bytes, u32::from(context))?;
    entry.data = take(bytes, data)?;
    Ok(entry)
}

fn take(bytes: &mut Bytes, count: u32) -> Result<Bytes, MessageError> {
    let count = usize::try_from(count).map_err(|_| MessageError)?;
    if count > bytes.len() {
        return Err(MessageError);
    }
    Ok(bytes.split_to(count))
}

/// A length of what we made ourselves, in the field's width.
fn length<T: TryFrom<usize>>(length: usize) -> T {
    let narrow = T::try_from(length).ok();
    narrow.expect("what an engine makes is bounded by MESSAGE_BYTES_MAX and one batch")
}
