//! Compares Raft messages with those in `tests/released/frames/raft.txt`.
//!
//! Fields of a sample differ from each other, so that a swap of two fields changes the bytes. A
//! released sample keeps its name and its value.

use bytes::Bytes;
use corelog_base::{
    EntryKind, GroupId, LogEntry, LogIndex, LogStart, NodeId, Offset, RaftMember, Term,
};
use corelog_fuzz::{FrameSample, assert_each_variant, check_recorded};
use raft::StateRole;
use raft::prelude::{Message, MessageType};

use crate::engine::GroupEngine;
use crate::lost_state::decode_heartbeat_round;
use crate::message::WIRE_MESSAGE_TYPES;
use crate::piggyback::{
    LeaderPiggyback, MemberFlags, MemberPiggyback, Piggyback, ProducerLoad, ReportedLoss,
};
use crate::store::{from_raft_entry, to_raft_entry};
use crate::{
    Configuration, ConsensusOutput, GroupSpec, LogSnapshot, PeerMessage, RestoredRaftState,
    snapshot,
};

/// Sample values, each with its name in the recorded file.
type NamedSamples<T> = Vec<(&'static str, T)>;

const GROUP: GroupId = GroupId(0x51);
const TERM: u64 = 9;
/// The base offset of the first entry in each sample append.
const BASE_OFFSET: Offset = Offset(0x70);

#[test]
fn messages_are_as_recorded() {
    let messages =
        [message_type_samples(), leader_samples(), member_samples()].concat().into_iter();
    let messages = messages.map(|(name, message)| FrameSample::new(name, message, encode, decode));
    let mut samples: Vec<_> = messages.collect();

    for (name, entries) in append_samples() {
        samples.push(FrameSample::new(
            name,
            entries,
            |entries| encode_append(entries),
            decode_append,
        ));
    }

    let members = Some((LogIndex(5), configuration().encode()));
    for (name, members) in [("snapshot", None), ("snapshot/members", members)] {
        let read = |bytes: &[u8]| snapshot::decode_snapshot(&decode(bytes)?.raft);
        samples.push(FrameSample::new(name, log_snapshot(members), encode_snapshot, read));
    }

    let read = |bytes: &[u8]| decode_heartbeat_round(&decode(bytes)?.raft.context);
    samples.push(FrameSample::new("heartbeat/round", 0x0102, |round| encode_round(*round), read));

    for (name, is_final) in [("members", false), ("members/final", true)] {
        let members = Configuration { is_final, ..configuration() };
        samples.push(FrameSample::new(
            name,
            members,
            |members| members.encode().to_vec(),
            Configuration::from_entry_data,
        ));
    }

    check_recorded("raft.txt", &samples);
}

#[test]
fn each_variant_has_a_sample() {
    let sampled: Vec<_> =
        message_type_samples().into_iter().map(|(_, sent)| sent.raft.get_msg_type()).collect();
    assert_eq!(sampled, WIRE_MESSAGE_TYPES);

    let members: Vec<_> =
        member_samples().into_iter().filter_map(|(_, sent)| sent.member_piggyback()).collect();
    let losses = members.iter().map(|member| member.loss);
    assert_each_variant!(
        losses,
        [ReportedLoss::Nothing, ReportedLoss::Records { .. }, ReportedLoss::State { .. }]
    );

    let loads = members.iter().map(|member| member.status.load);
    assert_each_variant!(
        loads,
        [ProducerLoad::Idle, ProducerLoad::Normal, ProducerLoad::Overloaded]
    );

    let entries = append_samples().into_iter().flat_map(|(_, entries)| entries);
    assert_each_variant!(
        entries.map(|entry| entry.kind),
        [
            EntryKind::Opening,
            EntryKind::Batch,
            EntryKind::Members,
            EntryKind::LogStart,
            EntryKind::Metadata,
            EntryKind::Control,
        ]
    );
}

/// The samples must cover each bit that the decoder does not leave in
/// [`MemberFlags::unknown_bits`].
#[test]
fn each_bit_of_the_status_has_a_sample() {
    let bits_of = |sent: &PeerMessage| sent.piggyback.encode(&sent.raft)[1];
    let sampled = member_samples().iter().fold(0, |bits, (_, sent)| bits | bits_of(sent));

    let all_bits_set =
        message(MessageType::MsgAppendResponse).with_piggyback_words([u64::MAX, 0, 0]);
    let unknown_bits = all_bits_set.member_piggyback().unwrap().status.unknown_bits;
    // Only version 0.6 sets bit 0.
    assert_eq!(sampled, !unknown_bits | 1);
}

fn encode(message: &PeerMessage) -> Vec<u8> {
    message.encode().concat()
}

fn decode(bytes: &[u8]) -> Option<PeerMessage> {
    PeerMessage::decode(Bytes::copy_from_slice(bytes)).ok()
}

/// Returns a message with all header fields set, whether its type uses them or not.
fn message(kind: MessageType) -> PeerMessage {
    let mut raft = Message::default();
    raft.set_msg_type(kind);
    raft.from = 1;
    raft.to = 2;
    raft.term = TERM;
    raft.log_term = 4;
    raft.index = 0x30;
    raft.commit = 0x20;
    raft.commit_term = 3;
    raft.reject_hint = 0x10;
    raft.priority = 5;
    PeerMessage::new(GROUP, raft)
}

/// Returns one message of each type, in the order of their wire numbers.
fn message_type_samples() -> NamedSamples<PeerMessage> {
    use MessageType::*;
    let kinds = [
        ("kind/append", MsgAppend),
        ("kind/append-response", MsgAppendResponse),
        ("kind/vote", MsgRequestVote),
        ("kind/vote-response", MsgRequestVoteResponse),
        ("kind/pre-vote", MsgRequestPreVote),
        ("kind/pre-vote-response", MsgRequestPreVoteResponse),
        ("kind/heartbeat", MsgHeartbeat),
        ("kind/heartbeat-response", MsgHeartbeatResponse),
        ("kind/timeout-now", MsgTimeoutNow),
        ("kind/snapshot", MsgSnapshot),
    ];
    kinds.map(|(name, kind)| (name, message(kind))).to_vec()
}

/// Returns messages with a leader's piggybacked fields.
fn leader_samples() -> NamedSamples<PeerMessage> {
    let leader = |kind, requests_quiesce| {
        let mut sent = message(kind);
        sent.raft.reject_hint = 0;
        sent.piggyback = Piggyback::Leader(LeaderPiggyback {
            replicated_to_all: LogIndex(0x41),
            requests_quiesce,
            confirmed_recovery_id: 0x42,
            recover_through: LogIndex(0x43),
        });
        sent
    };

    vec![
        ("leader/append", leader(MessageType::MsgAppend, false)),
        ("leader/heartbeat", leader(MessageType::MsgHeartbeat, false)),
        ("leader/quiesce", leader(MessageType::MsgHeartbeat, true)),
    ]
}

/// Returns one response for each loss and each status flag.
fn member_samples() -> NamedSamples<PeerMessage> {
    let member = |status, loss| {
        let mut sent = message(MessageType::MsgAppendResponse);
        sent.piggyback = Piggyback::Member(MemberPiggyback { status, loss });
        sent
    };
    let lost = |loss| member(MemberFlags::default(), loss);
    let status_with = |set: fn(&mut MemberFlags)| {
        let mut status = MemberFlags::default();
        set(&mut status);
        member(status, ReportedLoss::Nothing)
    };

    let mut rejection = lost(ReportedLoss::Nothing);
    rejection.raft.reject = true;
    vec![
        ("member/rejects", rejection),
        ("member/lost-records", lost(ReportedLoss::Records { recovery_id: 0x42 })),
        ("member/lost-state", lost(ReportedLoss::State { recovery_id: 0x42 })),
        ("status/short-disk", status_with(|s| s.unknown_bits = 1)),
        ("status/accepts-snapshot", status_with(|s| s.accepts_snapshot = true)),
        ("status/needs-snapshot", status_with(|s| s.needs_snapshot = true)),
        ("status/corrupt", status_with(|s| s.is_corrupt = true)),
        ("status/quiesced", status_with(|s| s.is_quiesced = true)),
        ("status/stuck", status_with(|s| s.is_disk_stuck = true)),
        ("status/calm", status_with(|s| s.load = ProducerLoad::Normal)),
        ("status/strained", status_with(|s| s.load = ProducerLoad::Overloaded)),
        ("status/full-disk", status_with(|s| s.is_disk_full = true)),
        ("status/awaits-commits", status_with(|s| s.awaits_commits = true)),
    ]
}

fn member(node: u8) -> RaftMember {
    RaftMember { node: NodeId(0x60 + i32::from(node)), id: node.into() }
}

fn configuration() -> Configuration {
    Configuration {
        voters: vec![member(2), member(1), member(3)],
        outgoing_voters: vec![member(4), member(5)],
        learners: vec![member(6)],
        epoch: 7,
        is_final: false,
    }
}

/// Returns lists of entries that together cover each kind of entry.
fn append_samples() -> NamedSamples<Vec<LogEntry>> {
    let entry = |kind, offsets, data: &[u8]| LogEntry {
        index: LogIndex(0x31),
        term: Term(6),
        kind,
        base_offset: BASE_OFFSET,
        next_offset: BASE_OFFSET.plus(offsets),
        data: Bytes::copy_from_slice(data),
    };

    // A record batch, up to the delta of its last offset.
    let batch = [&BASE_OFFSET.0.to_be_bytes()[..], &[0xbb; 15], &[0, 0, 0, 2]].concat();
    let batch =
        LogEntry { index: LogIndex(0x32), term: Term(7), ..entry(EntryKind::Batch, 3, &batch) };
    let members = entry(EntryKind::Members, 0, &configuration().encode());
    let log_start = entry(EntryKind::LogStart, 0, &0x6f_i64.to_le_bytes());

    vec![
        ("append/opening-and-batch", vec![entry(EntryKind::Opening, 0, b""), batch]),
        ("append/members", vec![members]),
        ("append/log-start", vec![log_start]),
        ("append/metadata", vec![entry(EntryKind::Metadata, 1, b"records")]),
        ("append/control", vec![entry(EntryKind::Control, 0, b"control")]),
    ]
}

fn encode_append(entries: &[LogEntry]) -> Vec<u8> {
    let mut append = message(MessageType::MsgAppend);
    append.raft.entries = entries.iter().map(to_raft_entry).collect();
    encode(&append)
}

fn decode_append(bytes: &[u8]) -> Option<Vec<LogEntry>> {
    let entries = decode(bytes)?.raft.take_entries().into_iter();
    entries.map(|entry| from_raft_entry(entry, BASE_OFFSET).ok()).collect()
}

/// Returns an engine that was made the leader without an election.
fn leader() -> GroupEngine {
    let spec = GroupSpec {
        group: GROUP,
        replica_id: 1,
        voters: vec![member(1), member(2)],
        learners: Vec::new(),
    };

    let mut engine = GroupEngine::new(&spec, RestoredRaftState::default(), 1).unwrap();
    engine.raw_node.raft.term = TERM;
    engine.raw_node.raft.state = StateRole::Leader;
    engine
}

fn log_snapshot(members: Option<(LogIndex, Bytes)>) -> LogSnapshot {
    LogSnapshot {
        start: LogStart { index: LogIndex(0x31), term_before: Term(4), offset: Offset(0x6f) },
        next_offset: BASE_OFFSET,
        state: Bytes::from_static(b"state"),
        configuration_entry: members,
    }
}

fn encode_snapshot(snapshot: &LogSnapshot) -> Vec<u8> {
    let mut leader = leader();
    leader.configuration_entry.clone_from(&snapshot.configuration_entry);

    let mut out = Vec::new();
    leader.send_snapshot(2, snapshot, &mut out);
    let [ConsensusOutput::Send { message, .. }] = &out[..] else {
        panic!("{out:?}");
    };
    encode(message)
}

fn encode_round(round: u64) -> Vec<u8> {
    let mut leader = leader();
    leader.members.heartbeat_round = round;
    let mut heartbeat = message(MessageType::MsgHeartbeat);
    heartbeat.raft.context = leader.encode_heartbeat_round();
    encode(&heartbeat)
}
