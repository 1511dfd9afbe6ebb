//! The wire format of the Raft messages between nodes. It is our own encoding, not protobuf.
//!
//! | bytes | field (little-endian) |
//! |---|---|
//! | 1 | version: 2 |
//! | 1 | kind: its position in [`WIRE_MESSAGE_TYPES`] |
//! | 1 | flags: bit 0 is *reject*, the others 0 |
//! | 1 | 0 |
//! | 4 | number of entries |
//! | 72 | group, from, to, term, log term, index, commit, commit term, reject hint |
//! | 24 | three piggyback words: see `piggyback.rs` |
//! | 4 | priority of the candidate |
//! | 8 | 0 |
//! | 4 + n | length of the context, and the context |
//!
//! The entries follow, each with this layout:
//!
//! | bytes | field (little-endian) |
//! |---|---|
//! | 1 | type: 0 for a normal entry, 1 for a configuration |
//! | 1 | length of the context |
//! | 2 | 0 |
//! | 4 | length of the data |
//! | 16 | term, index |
//! | n | context, then data |
//!
//! The entries are consecutive from `index + 1`. Their terms are at least 1, never decrease, and
//! don't exceed the message's term. Each message has exactly one encoding. The data of decoded
//! entries are slices of the received buffer.
//!
//! The context of a heartbeat is a round number, which the response echoes.
//!
//! The context of a snapshot (`snapshot.rs`) has the first readable offset i64, the base offset of
//! the next entry i64, and the application's state. If *reject* is set, a configuration entry
//! precedes the state: its index u64, its length u32, and its data. Only members that report
//! support for snapshots are sent one.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use corelog_base::{GatheredBytes, GroupId, LogIndex, NodeId, crc32c, crc32c_combine};
use raft::prelude::{Entry as RaftEntry, EntryType, Message, MessageType};

use crate::piggyback::{LeaderPiggyback, MemberPiggyback, Piggyback, ProducerLoad};

/// The format version of a Raft message.
const VERSION: u8 = 2;
/// The size of a message without its context and entries.
const HEADER_BYTES: usize = 120;
/// The encoded size of an entry without its context and data.
const ENTRY_HEADER_BYTES: usize = 24;
/// The smallest entry data that is sent without copying. Copying shorter data costs less than
/// counting, checksumming and sending one more part.
const GATHERED_BYTES_MIN: usize = 2048;
/// The position in a record batch at which its CRC32C field ends. The checksum covers all bytes
/// from here on.
const BATCH_CRC_END: usize = 21;

/// A Raft message between two replicas of one group.
#[derive(Clone, Debug, PartialEq)]
pub struct PeerMessage {
    group: GroupId,
    /// The raft-rs message. It sets the size of every consensus input and output, but their lists
    /// are reused, and most of their items are messages.
    pub(crate) raft: Message,
    /// Our own fields, which travel with the Raft message.
    pub(crate) piggyback: Piggyback,
    /// The node from which the transport received the message. Not encoded.
    pub(crate) sender: Option<NodeId>,
    /// The first entry that was proposed in this turn. Batches from there on have a freshly
    /// verified checksum. Not encoded.
    proposed_from: Option<LogIndex>,
}

/// The error for bytes that are not a valid Raft message of a supported version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MessageDecodeError;

/// The message types that are sent between nodes. A type's position is its number on the wire, so
/// the order must never change.
pub(crate) const WIRE_MESSAGE_TYPES: [MessageType; 10] = [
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
    /// Wraps a raft-rs message, with empty piggybacked fields.
    pub(crate) fn new(group: GroupId, raft: Message) -> Self {
        Self {
            group,
            piggyback: Piggyback::empty(raft.get_msg_type()),
            raft,
            sender: None,
            proposed_from: None,
        }
    }

    /// Returns the fields that a leader has piggybacked, or defaults if the message is not a
    /// leader's.
    pub(crate) fn leader_piggyback(&self) -> LeaderPiggyback {
        match self.piggyback {
            Piggyback::Leader(leader) => leader,
            Piggyback::Member(_) => LeaderPiggyback::default(),
        }
    }

    /// Returns the status and loss that the sender reports, or `None` for a leader's message.
    pub(crate) fn member_piggyback(&self) -> Option<MemberPiggyback> {
        match self.piggyback {
            Piggyback::Leader(_) => None,
            Piggyback::Member(member) => Some(member),
        }
    }

    /// Sets the piggybacked fields from their three words on the wire.
    #[cfg(test)]
    pub(crate) fn with_piggyback_words(mut self, words: [u64; 3]) -> Self {
        self.piggyback = Piggyback::decode(words, &mut self.raft);
        self
    }

    /// Records the node that the message came from. Responses go there if the sender is not a known
    /// member yet.
    #[must_use]
    pub fn with_sender(self, node: NodeId) -> Self {
        Self { sender: Some(node), ..self }
    }

    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Returns whether the message replicates the leader's log.
    ///
    /// These messages may be long, and must keep their order. An empty append that overtakes others
    /// is rejected, and the leader then resends all of them.
    pub fn is_append_or_snapshot(&self) -> bool {
        let kind = self.raft.get_msg_type();
        matches!(kind, MessageType::MsgAppend | MessageType::MsgSnapshot)
    }

    /// Returns whether the message is a follower's response to an append or a heartbeat. Each
    /// reports the follower's status, so they should keep their order.
    pub fn is_follower_response(&self) -> bool {
        let kind = self.raft.get_msg_type();
        matches!(kind, MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse)
    }

    /// Returns the index that precedes the message's entries, or `None` unless it is an append with
    /// entries.
    pub fn appends_after(&self) -> Option<LogIndex> {
        let is_append = self.raft.get_msg_type() == MessageType::MsgAppend;
        if !is_append || self.raft.entries.is_empty() {
            return None;
        }

        Some(LogIndex(self.raft.index))
    }

    /// Returns whether the message has entries that were all committed before it was sent, so that
    /// no producer waits for them.
    pub fn is_committed(&self) -> bool {
        let last = self.raft.entries.last();
        last.is_some_and(|last| last.index <= self.raft.commit)
    }

    /// Returns the sender's node and the producer load that it reports, or `None` for a leader's
    /// message.
    pub fn sender_load(&self) -> Option<(NodeId, ProducerLoad)> {
        Some((self.sender?, self.member_piggyback()?.status.load))
    }

    /// Sets the producer load that this node reports. Has no effect on a leader's message.
    pub fn set_load(&mut self, load: ProducerLoad) {
        if let Piggyback::Member(member) = &mut self.piggyback {
            member.status.load = load;
        }
    }

    /// Removes all entries. The result is a valid empty append, which the leader could have sent.
    pub fn drop_entries(&mut self) {
        self.raft.entries.clear();
    }

    /// Returns the total size of the entries' data.
    pub fn entry_bytes(&self) -> u64 {
        self.raft.entries.iter().map(|entry| entry.data.len() as u64).sum()
    }

    /// Returns the replica id of the receiver.
    pub fn to(&self) -> u64 {
        self.raft.to
    }

    /// Returns whether this acknowledgement makes `earlier` redundant: both go to the same leader
    /// with the same status, and this one covers at least the same entries.
    pub(crate) fn supersedes(&self, earlier: &Self) -> bool {
        if !self.is_acknowledgement() || !earlier.is_acknowledgement() {
            return false;
        }

        let has_same_leader = self.group == earlier.group
            && self.raft.to == earlier.raft.to
            && self.raft.term == earlier.raft.term;
        has_same_leader
            && self.piggyback == earlier.piggyback
            && self.raft.index >= earlier.raft.index
    }

    /// Returns whether the message is a follower's response that accepts an append.
    fn is_acknowledgement(&self) -> bool {
        self.raft.get_msg_type() == MessageType::MsgAppendResponse && !self.raft.reject
    }

    /// Marks the batches from index `from` on as just verified, so that encoding reuses their
    /// checksums instead of reading them.
    ///
    /// A resent batch must be read. If it had changed in memory, no follower would ever accept a
    /// message with its old checksum.
    pub(crate) fn mark_newly_proposed(&mut self, from: LogIndex) {
        self.proposed_from = Some(from);
    }

    /// Returns the CRC32C of an entry's data, derived from the checksum in a newly proposed batch.
    /// Returns `None` for other entries.
    fn precomputed_crc(&self, entry: &RaftEntry) -> Option<u32> {
        let is_batch = entry.get_entry_type() == EntryType::EntryNormal && entry.context.is_empty();
        let is_newly_proposed = self.proposed_from.is_some_and(|from| from.0 <= entry.index);
        if !is_batch || !is_newly_proposed {
            return None;
        }

        let (head, covered) = entry.data.split_at_checked(BATCH_CRC_END)?;
        let crc = u32::from_be_bytes(*head.last_chunk()?);
        Some(crc32c_combine(crc32c(head), crc, covered.len() as u64))
    }

    /// Encodes the message alone. See [`PeerMessage::encode_to`].
    pub fn encode(&self) -> GatheredBytes {
        let mut buffer = BytesMut::with_capacity(self.copied_bytes());
        let mut parts = GatheredBytes::default();
        self.encode_to(&mut buffer, &mut parts);
        parts.push_buffer(&mut buffer);
        parts
    }

    /// Returns how many bytes [`PeerMessage::encode_to`] writes to its buffer. For a message
    /// without entries, that is its whole size.
    pub fn copied_bytes(&self) -> usize {
        let entries = self.raft.entries.iter().map(|entry| {
            let data_bytes = if is_copied(entry) { entry.data.len() } else { 0 };
            ENTRY_HEADER_BYTES + entry.context.len() + data_bytes
        });
        HEADER_BYTES + self.raft.context.len() + entries.sum::<usize>()
    }

    /// Appends the message to a frame, which consists of `parts` and then `buffer`. Headers and
    /// short entries are copied. The data of long entries become separate parts without a copy.
    ///
    /// # Panics
    /// If the message type is local to raft-rs, or an entry has 4 GiB or more.
    pub fn encode_to(&self, buffer: &mut BytesMut, parts: &mut GatheredBytes) {
        self.encode_header(buffer);

        for entry in self.raft.entries.iter() {
            buffer.put_u8(u8::from(entry.get_entry_type() != EntryType::EntryNormal));
            buffer.put_u8(narrow_length(entry.context.len()));
            buffer.put_u16_le(0);
            buffer.put_u32_le(narrow_length(entry.data.len()));
            buffer.put_u64_le(entry.term);
            buffer.put_u64_le(entry.index);
            buffer.put_slice(&entry.context);

            if is_copied(entry) {
                buffer.put_slice(&entry.data);
                continue;
            }

            parts.push_buffer(buffer);
            match self.precomputed_crc(entry) {
                Some(crc) => parts.push_with_crc(entry.data.clone(), crc),
                None => parts.push(entry.data.clone()),
            }
        }
    }

    /// Writes the fixed header and the context of the message to `buffer`.
    fn encode_header(&self, buffer: &mut BytesMut) {
        let raft = &self.raft;
        let kind = WIRE_MESSAGE_TYPES
            .iter()
            .position(|known_kind| *known_kind == raft.get_msg_type())
            .expect("only message types with a wire number are sent");

        buffer.put_u8(VERSION);
        buffer.put_u8(narrow_length(kind));
        buffer.put_u8(u8::from(raft.reject));
        buffer.put_u8(0);
        buffer.put_u32_le(narrow_length(raft.entries.len()));

        let [reject_hint, word_1, word_2, word_3] = self.piggyback.encode(raft);
        for word in [
            self.group.0,
            raft.from,
            raft.to,
            raft.term,
            raft.log_term,
            raft.index,
            raft.commit,
            raft.commit_term,
            reject_hint,
            word_1,
            word_2,
            word_3,
        ] {
            buffer.put_u64_le(word);
        }

        buffer.put_u32_le(u32::try_from(raft.priority).unwrap_or(0));
        buffer.put_u64_le(0);
        buffer.put_u32_le(narrow_length(raft.context.len()));
        buffer.put_slice(&raft.context);
    }

    /// Decodes a message written by [`PeerMessage::encode`]. Allocations are bounded by the length
    /// of the input, whatever counts it claims.
    ///
    /// # Errors
    /// If the bytes are not exactly one valid message of a supported version.
    pub fn decode(mut bytes: Bytes) -> Result<Self, MessageDecodeError> {
        if bytes.len() < HEADER_BYTES || bytes.get_u8() != VERSION {
            return Err(MessageDecodeError);
        }

        let mut raft = Message::default();
        let kind = WIRE_MESSAGE_TYPES.get(usize::from(bytes.get_u8())).ok_or(MessageDecodeError)?;
        raft.set_msg_type(*kind);

        let flags = bytes.get_u8();
        let reserved = bytes.get_u8();
        if flags > 1 || reserved != 0 {
            return Err(MessageDecodeError);
        }
        raft.reject = flags == 1;

        let entry_count = bytes.get_u32_le();
        let group = GroupId(bytes.get_u64_le());
        raft.from = bytes.get_u64_le();
        raft.to = bytes.get_u64_le();
        raft.term = bytes.get_u64_le();
        raft.log_term = bytes.get_u64_le();
        raft.index = bytes.get_u64_le();
        raft.commit = bytes.get_u64_le();
        raft.commit_term = bytes.get_u64_le();
        raft.reject_hint = bytes.get_u64_le();

        let words = [(); 3].map(|()| bytes.get_u64_le());
        let piggyback = Piggyback::decode(words, &mut raft);
        raft.priority = i64::from(bytes.get_u32_le());
        if bytes.get_u64_le() != 0 {
            return Err(MessageDecodeError);
        }

        let context_bytes = bytes.get_u32_le();
        raft.context = take_bytes(&mut bytes, context_bytes)?;

        // The count comes from the network, so the remaining bytes bound the allocation.
        let capacity = (entry_count as usize).min(bytes.len() / ENTRY_HEADER_BYTES);
        raft.entries = Vec::with_capacity(capacity).into();
        let mut previous_index = raft.index;
        let mut previous_term = raft.log_term;
        for _ in 0..entry_count {
            let entry = decode_entry(&mut bytes)?;
            let follows = previous_index.checked_add(1) == Some(entry.index);
            if !follows || entry.term < previous_term.max(1) || entry.term > raft.term {
                return Err(MessageDecodeError);
            }

            previous_index = entry.index;
            previous_term = entry.term;
            raft.entries.push(entry);
        }

        if !bytes.is_empty() {
            return Err(MessageDecodeError);
        }

        Ok(Self { group, raft, piggyback, sender: None, proposed_from: None })
    }
}

/// Returns whether an entry's data are copied into the buffer of its message.
fn is_copied(entry: &RaftEntry) -> bool {
    entry.data.len() < GATHERED_BYTES_MIN
}

/// Decodes one entry from the front of `bytes`, without copying its data.
fn decode_entry(bytes: &mut Bytes) -> Result<RaftEntry, MessageDecodeError> {
    if bytes.len() < ENTRY_HEADER_BYTES {
        return Err(MessageDecodeError);
    }

    let mut entry = RaftEntry::default();
    entry.set_entry_type(match bytes.get_u8() {
        0 => EntryType::EntryNormal,
        1 => EntryType::EntryConfChangeV2,
        _ => return Err(MessageDecodeError),
    });

    let context_bytes = bytes.get_u8();
    if bytes.get_u16_le() != 0 {
        return Err(MessageDecodeError);
    }

    let data_bytes = bytes.get_u32_le();
    entry.term = bytes.get_u64_le();
    entry.index = bytes.get_u64_le();
    entry.context = take_bytes(bytes, u32::from(context_bytes))?;
    entry.data = take_bytes(bytes, data_bytes)?;
    Ok(entry)
}

/// Splits `count` bytes off the front of `bytes`, or fails if there are fewer.
fn take_bytes(bytes: &mut Bytes, count: u32) -> Result<Bytes, MessageDecodeError> {
    let count = usize::try_from(count).map_err(|_| MessageDecodeError)?;
    if count > bytes.len() {
        return Err(MessageDecodeError);
    }
    Ok(bytes.split_to(count))
}

/// Converts a length in an outgoing message to the width of its field, and panics if it doesn't
/// fit.
fn narrow_length<T: TryFrom<usize>>(length: usize) -> T {
    let narrow = T::try_from(length).ok();
    narrow.expect("an outgoing message is bounded by MESSAGE_BYTES_MAX and one batch")
}
