//! Tests of the message codec: golden bytes, round trips, and malformed input.

use bytes::Bytes;
use corelog_base::{GroupId, LogIndex, Random, crc32c};
use corelog_fuzz::{CountingAllocator, Fuzz, Seed};
use raft::prelude::{Entry as RaftEntry, EntryType, Message, MessageType};

use crate::PeerMessage;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn entry(term: u64, index: u64, context: &'static [u8], data: Vec<u8>) -> RaftEntry {
    RaftEntry {
        term,
        index,
        context: Bytes::from_static(context),
        data: Bytes::from(data),
        ..RaftEntry::default()
    }
}

/// Returns an append with three entries of different sizes.
fn sample_append() -> PeerMessage {
    let mut raft = Message::default();
    raft.set_msg_type(MessageType::MsgAppend);
    raft.from = 1;
    raft.to = 2;
    raft.term = 7;
    raft.index = 40;
    raft.log_term = 5;
    raft.commit = 39;
    raft.commit_term = 4;
    raft.context = Bytes::from_static(b"ctx");

    for i in 0..3u8 {
        let data = vec![i; 100 * usize::from(i)];
        raft.entries.push(entry(6, 41 + u64::from(i), b"123456789", data));
    }

    PeerMessage::new(GroupId(9), raft).with_piggyback_words([38, 77, 43])
}

fn encode_to_bytes(message: &PeerMessage) -> Bytes {
    Bytes::from(message.encode().concat())
}

#[test]
fn golden_bytes() {
    let mut raft = Message::default();
    raft.set_msg_type(MessageType::MsgAppendResponse);
    raft.from = 1;
    raft.to = 2;
    raft.term = 4;
    raft.log_term = 3;
    raft.index = 5;
    raft.commit = 6;
    raft.commit_term = 7;
    raft.reject_hint = 8;
    raft.reject = true;
    raft.context = Bytes::from_static(b"c");

    let mut change = entry(3, 6, b"k", b"data".to_vec());
    change.set_entry_type(EntryType::EntryConfChangeV2);
    raft.entries.push(change);
    raft.priority = 12;
    let message = PeerMessage::new(GroupId(0x0102), raft).with_piggyback_words([9, 10, 11]);

    let mut golden = vec![2, 1, 1, 0, 1, 0, 0, 0];
    for word in [0x0102u64, 1, 2, 4, 3, 5, 6, 7, 8, 9, 10, 11] {
        golden.extend(word.to_le_bytes());
    }
    golden.extend([12, 0, 0, 0]);
    golden.extend([0; 8]);
    golden.extend([1, 0, 0, 0, b'c']);
    golden.extend([1, 1, 0, 0, 4, 0, 0, 0]);
    golden.extend(3u64.to_le_bytes());
    golden.extend(6u64.to_le_bytes());
    golden.extend(b"kdata");

    assert_eq!(encode_to_bytes(&message), golden);
    assert_eq!(PeerMessage::decode(Bytes::from(golden)), Ok(message));
}

#[test]
fn the_numbers_of_kinds_are_frozen() {
    use MessageType::*;
    let kinds = [
        MsgAppend,
        MsgAppendResponse,
        MsgRequestVote,
        MsgRequestVoteResponse,
        MsgRequestPreVote,
        MsgRequestPreVoteResponse,
        MsgHeartbeat,
        MsgHeartbeatResponse,
        MsgTimeoutNow,
        MsgSnapshot,
    ];

    for (number, kind) in kinds.into_iter().enumerate() {
        let mut raft = Message::default();
        raft.set_msg_type(kind);
        let bytes = encode_to_bytes(&PeerMessage::new(GroupId(1), raft));
        assert_eq!(usize::from(bytes[1]), number);
    }

    let mut unknown = encode_to_bytes(&sample_append()).to_vec();
    unknown[1] = 10;
    assert!(PeerMessage::decode(Bytes::from(unknown)).is_err());
}

#[test]
fn data_is_a_slice_of_what_came_in_and_leaves_as_it_is() {
    let bytes = encode_to_bytes(&sample_append());
    let inside = |part: &Bytes, buffer: &Bytes| {
        let part = part.as_ptr_range();
        let buffer = buffer.as_ptr_range();
        buffer.start <= part.start && part.end <= buffer.end
    };

    let message = PeerMessage::decode(bytes.clone()).unwrap();
    assert_eq!(message, sample_append());

    let parts = message.encode();
    assert_eq!(parts.concat(), bytes);
    assert!(inside(&message.raft.entries[2].data, &bytes));
}

/// Returns `bytes` bytes with a valid CRC32C where a record batch has it.
fn batch(bytes: usize) -> Vec<u8> {
    let mut batch: Vec<u8> = (0..bytes).map(|position| (position % 251) as u8).collect();
    let crc = crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch
}

#[test]
fn long_entries_are_not_copied_and_only_new_batches_lend_their_checksum() {
    let mut message = sample_append();
    let mut changed = batch(5000);
    changed[4000] ^= 1;
    let payloads = [changed, batch(100), batch(100_000), vec![7; 3000], batch(2048)];
    let contexts: [&[u8]; 5] = [b"", b"", b"", b"123456789", b""];
    for ((index, data), context) in (44..).zip(payloads).zip(contexts) {
        message.raft.entries.push(entry(7, index, context, data));
    }
    message.mark_newly_proposed(LogIndex(45));

    let mut buffer = bytes::BytesMut::from(&b"prefix"[..]);
    let mut parts = corelog_base::GatheredBytes::default();
    message.encode_to(&mut buffer, &mut parts);
    parts.push_buffer(&mut buffer);
    let encoded = parts.concat();
    assert_eq!(parts.crc(), crc32c(&encoded));

    let is_part = |e: &&RaftEntry| parts.iter().any(|part| part.as_ptr() == e.data.as_ptr());
    let gathered = message.raft.entries.iter().filter(is_part).map(|e| e.index);
    assert_eq!(gathered.collect::<Vec<_>>(), [44, 46, 47, 48]);

    let decoded = PeerMessage::decode(Bytes::from(encoded).slice(6..)).unwrap();
    assert_eq!(decoded.raft, message.raft);
}

#[test]
fn every_cut_and_every_tail_is_refused() {
    let bytes = encode_to_bytes(&sample_append());
    for cut in 0..bytes.len() {
        assert!(PeerMessage::decode(bytes.slice(..cut)).is_err(), "cut at {cut}");
    }

    let longer = [&bytes[..], &[0]].concat();
    assert!(PeerMessage::decode(Bytes::from(longer)).is_err());
}

#[test]
fn entries_must_follow_each_other() {
    let breaks: [fn(&mut Message); 4] = [
        |raft| raft.index += 1,
        |raft| raft.entries[1].index += 1,
        |raft| raft.entries[1].term -= 1,
        |raft| raft.term = 5,
    ];

    for (number, break_it) in breaks.into_iter().enumerate() {
        let mut message = sample_append();
        break_it(&mut message.raft);
        assert!(PeerMessage::decode(encode_to_bytes(&message)).is_err(), "{number}");
    }
}

/// Any accepted mutant must encode back to exactly the same bytes.
#[test]
fn mutations_never_panic_and_never_alias() {
    let bytes = encode_to_bytes(&sample_append());
    let mut random = Random::new(1);
    let mut accepted = 0;

    for _ in 0..50_000 {
        let mut mutated = bytes.to_vec();
        for _ in 0..=random.below(4) {
            let position = random.below(mutated.len() as u64) as usize;
            mutated[position] = random.next_u64() as u8;
        }

        let mutated = Bytes::from(mutated);
        if let Ok(message) = PeerMessage::decode(mutated.clone()) {
            assert_eq!(encode_to_bytes(&message), mutated);
            accepted += 1;
        }
    }

    assert!(accepted > 1_000, "{accepted} mutations were messages");
}

#[test]
fn random_bytes_never_panic() {
    let mut random = Random::new(2);
    for _ in 0..50_000 {
        let mut bytes = vec![0; random.below(400) as usize];
        random.fill(&mut bytes);
        if let Some(first) = bytes.first_mut() {
            *first = 2;
        }

        let bytes = Bytes::from(bytes);
        if let Ok(message) = PeerMessage::decode(bytes.clone()) {
            assert_eq!(encode_to_bytes(&message), bytes);
        }
    }
}

#[test]
fn mutations() {
    let mut empty = Message::default();
    empty.set_msg_type(MessageType::MsgHeartbeat);
    let mut change = sample_append();
    for entry in change.raft.entries.iter_mut() {
        entry.set_entry_type(EntryType::EntryConfChangeV2);
    }

    let messages = [sample_append(), change, PeerMessage::new(GroupId(1), empty)];
    let seeds = messages
        .map(|message| Seed { label: "message".into(), bytes: encode_to_bytes(&message).to_vec() });

    let mut accepted = 0;
    Fuzz::from_env(1).run("peer message", &seeds, |bytes| {
        if let Ok(message) = PeerMessage::decode(Bytes::copy_from_slice(bytes)) {
            accepted += 1;
            assert_eq!(encode_to_bytes(&message), bytes, "one form for each message");
        }
    });
    assert!(accepted > 3, "no mutant was accepted");
}
