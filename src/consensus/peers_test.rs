//! Tests of one replica in a group of three. The test plays the other two.

use std::time::Duration;

use corelog_base::{HardState, LogIndex, NodeId, Offset, RaftMember, Term};
use raft::prelude::{Message, MessageType};

use crate::machine_test::{
    GROUP, NOW, batch, describe_output, entry, persisted, propose, run_turn, state_persisted,
};
use crate::{
    Configuration, Consensus, ConsensusInput, ConsensusLimits, ConsensusOutput, GroupSpec,
    PeerMessage, RestoredRaftState, StateLoss, TargetConfiguration,
};

fn replica(id: u64) -> RaftMember {
    RaftMember { node: NodeId(id as i32), id }
}

/// Returns member 11 of three in term 1, with three durable entries of that term.
fn one_of_three() -> Consensus {
    let mut consensus = Consensus::new(1, NodeId(11));
    let spec = GroupSpec {
        group: GROUP,
        replica_id: 11,
        voters: vec![replica(11), replica(12), replica(13)],
        learners: Vec::new(),
    };
    let entries = (1..=3).map(|index| entry(index, 1));
    let restored = RestoredRaftState {
        hard_state: HardState { term: Term(1), vote: 12, commit: LogIndex(0) },
        entries: entries.collect(),
        ..RestoredRaftState::default()
    };

    let create = ConsensusInput::Create { spec, restored };
    assert_eq!(run_turn(&mut consensus, create), ["Follower 1 end 3"]);
    consensus
}

/// Returns a message from replica 12 to replica 11, after `customize` has changed it.
pub(crate) fn from_peer(
    kind: MessageType,
    term: u64,
    customize: impl FnOnce(&mut Message),
) -> ConsensusInput {
    let mut m = Message::default();
    m.set_msg_type(kind);
    m.from = 12;
    m.to = 11;
    m.term = term;
    customize(&mut m);
    ConsensusInput::Peer(PeerMessage::new(GROUP, m))
}

/// Returns an append from replica 12 that follows the entry with the index and term `after`. It has
/// one single-record batch per item of `terms`.
fn append(term: u64, after: (u64, u64), terms: &[u64]) -> ConsensusInput {
    from_peer(MessageType::MsgAppend, term, |m| {
        (m.index, m.log_term) = after;
        for (index, entry_term) in (after.0 + 1..).zip(terms) {
            m.entries.push(raft::prelude::Entry {
                index,
                term: *entry_term,
                data: batch(index as i64 - 1, 1),
                ..Default::default()
            });
        }
    })
}

#[test]
fn a_follower_answers_once_what_it_took_is_durable() {
    let mut consensus = one_of_three();
    let outputs = run_turn(&mut consensus, append(2, (3, 1), &[2, 2]));
    let expected = ["Follower 2 end 5", "append Batch 4@2 3..4, Batch 5@2 4..5, state 2 0 0"];
    assert_eq!(outputs, expected);

    // The entries alone are not enough: the response also waits for the new term.
    assert!(run_turn(&mut consensus, persisted(5, 2)).is_empty());
    let state = ConsensusInput::HardStatePersisted {
        group: GROUP,
        hard_state: HardState { term: Term(2), ..HardState::default() },
    };
    assert_eq!(run_turn(&mut consensus, state), ["send"]);
}

#[test]
fn one_flush_is_acknowledged_once() {
    let mut consensus = one_of_three();
    run_turn(&mut consensus, append(1, (3, 1), &[1]));
    run_turn(&mut consensus, append(1, (4, 1), &[1]));
    assert_eq!(run_turn(&mut consensus, persisted(5, 1)), ["send"]);
}

/// The leader of term 3 replaces entries of term 2 with one of term 1. The earlier flush of the
/// same index does not cover the new entry.
#[test]
fn what_replaces_other_entries_waits_for_its_own_flush() {
    let mut consensus = one_of_three();
    run_turn(&mut consensus, append(2, (3, 1), &[2, 2, 2]));
    let state = |term| ConsensusInput::HardStatePersisted {
        group: GROUP,
        hard_state: HardState { term: Term(term), ..HardState::default() },
    };
    run_turn(&mut consensus, state(2));

    let truncating = append(3, (3, 1), &[1]);
    let none: [&str; 0] = [];
    assert_eq!(run_turn(&mut consensus, truncating), none, "it waits for the flush");

    assert_eq!(
        run_turn(&mut consensus, persisted(6, 2)),
        ["send", "Follower 3 end 4", "append Batch 4@1 3..4, state 3 0 0"]
    );

    run_turn(&mut consensus, state(3));
    assert_eq!(run_turn(&mut consensus, persisted(6, 2)), none, "stale");
    assert_eq!(run_turn(&mut consensus, persisted(4, 2)), none, "cut off");
    assert_eq!(run_turn(&mut consensus, persisted(4, 1)), ["send"]);
}

#[test]
fn a_follower_that_knows_its_leader_refuses_proposals() {
    let mut consensus = one_of_three();
    run_turn(&mut consensus, from_peer(MessageType::MsgHeartbeat, 1, |_| {}));
    assert_eq!(run_turn(&mut consensus, propose(3, 1)), ["refused"]);
}

#[test]
fn a_message_for_an_earlier_assignment_is_ignored() {
    let mut consensus = one_of_three();
    let none: [&str; 0] = [];

    let to_another = from_peer(MessageType::MsgHeartbeat, 5, |m| m.to = 7);
    assert_eq!(run_turn(&mut consensus, to_another), none);

    let from_another = from_peer(MessageType::MsgHeartbeat, 5, |m| m.from = 7);
    assert_eq!(run_turn(&mut consensus, from_another), none);

    let right = from_peer(MessageType::MsgHeartbeat, 5, |_| {});
    let expected = ["send", "Follower 5 end 3", "append state 5 0 0"];
    assert_eq!(run_turn(&mut consensus, right), expected);
}

/// Returns member 11 as the leader of term 2. Its opening entry was committed with replica 12.
pub(crate) fn leader_of_three() -> Consensus {
    elect(one_of_three())
}

/// Makes the follower from [`one_of_three`] the leader of term 2.
fn elect(mut consensus: Consensus) -> Consensus {
    let campaign = run_turn(&mut consensus, ConsensusInput::Campaign { group: GROUP });
    assert_eq!(campaign, ["Candidate 1 end 3", "send", "send"]);

    let granted = from_peer(MessageType::MsgRequestPreVoteResponse, 2, |_| {});
    let candidate = ["Candidate 2 end 3", "append state 2 11 0"];
    assert_eq!(run_turn(&mut consensus, granted), candidate);
    assert_eq!(run_turn(&mut consensus, state_persisted(2, 0)), ["send", "send"]);

    let granted = from_peer(MessageType::MsgRequestVoteResponse, 2, |_| {});
    let led = run_turn(&mut consensus, granted);
    assert_eq!(led[0], "Leader 2 end 3");
    assert_eq!(led[3], "append Opening 4@2 3..3");

    let ack = from_peer(MessageType::MsgAppendResponse, 2, |m| m.index = 4);
    run_turn(&mut consensus, ack);
    let committed = run_turn(&mut consensus, persisted(4, 2));
    assert_eq!(committed, ["send", "committed 4 to 4", "ready"]);
    consensus
}

/// The silent member may be the previous leader, which has just died. Once the group needs its
/// vote, no other target can undo that.
#[test]
fn a_new_leader_counts_on_nobody_that_has_not_answered_it() {
    let mut consensus = leader_of_three();
    let target = |other, epoch| ConsensusInput::TargetConfiguration {
        group: GROUP,
        target: TargetConfiguration {
            voters: vec![replica(11), replica(other)],
            learners: Vec::new(),
            epoch,
        },
    };

    let none: [&str; 0] = [];
    assert_eq!(run_turn(&mut consensus, target(13, 1)), none);

    let changed = run_turn(&mut consensus, target(12, 2));
    assert!(changed.contains(&"append Members 5@2 3..3".to_owned()), "{changed:?}");
}

#[test]
fn a_handover_that_fails_gives_the_leadership_back() {
    let mut consensus = leader_of_three();
    let transfer = || ConsensusInput::TransferLeadership { group: GROUP, to: 13 };
    let none: [&str; 0] = [];
    assert_eq!(run_turn(&mut consensus, transfer()), none, "it has not kept up");

    let ack = from_peer(MessageType::MsgAppendResponse, 2, |m| {
        m.from = 13;
        m.index = 4;
    });
    run_turn(&mut consensus, ack);
    assert_eq!(run_turn(&mut consensus, transfer()), ["send"]);
    assert_eq!(run_turn(&mut consensus, propose(3, 1)), ["refused"]);

    // Replica 13 never campaigns, so the transfer times out.
    let mut again = Vec::new();
    for _ in 0..2 * 10 {
        let active = from_peer(MessageType::MsgHeartbeatResponse, 2, |_| {});
        again.extend(run_turn(&mut consensus, active));
        again.extend(run_turn(&mut consensus, ConsensusInput::Tick));
    }
    again.retain(|output| output != "send");
    assert_eq!(again, ["Leader 2 end 3", "ready"]);

    let taken = run_turn(&mut consensus, propose(3, 1));
    assert!(taken.contains(&"append Batch 5@2 3..4".to_owned()), "{taken:?}");
}

/// A follower with a slow disk must not look dead.
#[test]
fn a_heartbeat_is_answered_while_an_append_is_flushed() {
    let mut consensus = one_of_three();
    run_turn(&mut consensus, append(1, (3, 1), &[1]));
    let heartbeat = from_peer(MessageType::MsgHeartbeat, 1, |_| {});
    assert_eq!(run_turn(&mut consensus, heartbeat), ["send"]);
}

/// The second proposal was made before the refusal of the first was known. It would leave a gap in
/// the offsets.
#[test]
fn after_a_refusal_nothing_is_accepted_until_the_leadership_is_reported_again() {
    let mut consensus = leader_of_three();
    let transfer = ConsensusInput::TransferLeadership { group: GROUP, to: 12 };
    run_turn(&mut consensus, transfer);
    assert_eq!(run_turn(&mut consensus, propose(3, 1)), ["refused"]);

    let mut out = Vec::new();
    // Tick until the leader transfer has timed out.
    for _ in 0..10 {
        let active = from_peer(MessageType::MsgHeartbeatResponse, 2, |_| {});
        consensus.step(NOW, active, &mut out);
        consensus.step(NOW, ConsensusInput::Tick, &mut out);
    }

    consensus.step(NOW, propose(4, 1), &mut out);
    consensus.flush(NOW, &mut out);
    let mut outputs: Vec<String> = out.iter().map(describe_output).collect();
    outputs.retain(|output| output != "send");
    assert_eq!(outputs, ["refused", "Leader 2 end 3", "ready"]);
}

/// Under steady load, the slowest follower never holds all committed entries.
#[test]
fn a_follower_that_is_always_a_little_behind_is_in_sync() {
    let mut consensus = leader_of_three();
    let mut out = Vec::new();
    let mut now = NOW;

    for index in 5..100 {
        now = now + Duration::from_millis(50);
        consensus.step(now, propose(index as i64 - 2, 1), &mut out);
        consensus.flush(now, &mut out);

        for (from, index) in [(12, index), (13, index - 1)] {
            let ack = from_peer(MessageType::MsgAppendResponse, 2, |m| {
                m.from = from;
                m.index = index;
            });
            consensus.step(now, ack, &mut out);
        }

        consensus.step(now, persisted(index, 2), &mut out);
        consensus.step(now, ConsensusInput::Tick, &mut out);
        consensus.flush(now, &mut out);
    }

    let mut in_sync = consensus.voter_statuses(GROUP, now, Duration::from_secs(1));
    in_sync.retain(|status| status.out_of_sync_since.is_none());
    assert_eq!(in_sync.len(), 3, "{in_sync:?}");
}

#[test]
fn a_leader_knows_how_many_hold_an_entry() {
    let mut consensus = leader_of_three();
    run_turn(&mut consensus, propose(3, 1));
    run_turn(&mut consensus, persisted(5, 2));

    let all_hold = |consensus: &Consensus| {
        [1, 2, 3, 4].map(|count| consensus.replicated_to(GROUP, count).0 == 5)
    };
    assert_eq!(all_hold(&consensus), [true, false, false, false]);

    for (from, expected) in [(12, [true, true, false, false]), (13, [true; 4])] {
        let ack = from_peer(MessageType::MsgAppendResponse, 2, |m| {
            m.from = from;
            m.index = 5;
        });
        run_turn(&mut consensus, ack);
        assert_eq!(all_hold(&consensus), expected, "a count of four means all three voters");
    }
}

/// A leader whose disk hangs holds up a group that could commit without it.
#[test]
fn a_leader_whose_disk_hangs_hands_over() {
    let mut consensus = leader_of_three();
    run_turn(&mut consensus, propose(3, 1));
    for from in [12, 13] {
        let ack = from_peer(MessageType::MsgAppendResponse, 2, |m| {
            m.from = from;
            m.index = 5;
        });
        run_turn(&mut consensus, ack);
    }

    let mut out = Vec::new();
    let later = NOW + Duration::from_millis(1_100);
    for from in [12, 13] {
        let active = from_peer(MessageType::MsgHeartbeatResponse, 2, |m| m.from = from);
        consensus.step(later, active, &mut out);
    }
    consensus.step(later, ConsensusInput::Tick, &mut out);
    consensus.flush(later, &mut out);

    let is_handed_over = out.iter().any(|output| match output {
        ConsensusOutput::Send { message, .. } => {
            message.raft.get_msg_type() == MessageType::MsgTimeoutNow
        }
        _ => false,
    });
    assert!(is_handed_over, "{out:?}");
}

#[test]
fn a_follower_that_lags_is_read_for_once_and_sent_what_was_read() {
    let limits = ConsensusLimits { window_bytes_max: 0, ..ConsensusLimits::default() };
    let mut consensus = leader_of_three();
    consensus.set_limits(limits);

    // Replicas 11 and 12 commit the entry. Replica 13 has nothing, and nothing stays in memory for
    // it.
    run_turn(&mut consensus, propose(3, 2));
    let ack = from_peer(MessageType::MsgAppendResponse, 2, |m| m.index = 5);
    run_turn(&mut consensus, ack);
    assert_eq!(run_turn(&mut consensus, persisted(5, 2)), ["committed 1 to 5"]);

    let behind = || {
        from_peer(MessageType::MsgAppendResponse, 2, |m| {
            m.from = 13;
            m.index = 3;
            m.reject = true;
            m.reject_hint = 0;
        })
    };
    assert_eq!(run_turn(&mut consensus, behind()), ["read from 1"]);

    let none: [&str; 0] = [];
    let heartbeat = from_peer(MessageType::MsgHeartbeatResponse, 2, |m| m.from = 13);
    assert_eq!(run_turn(&mut consensus, heartbeat), none, "the read is in flight");
    let read = LogIndex(1)..LogIndex(4);
    assert_eq!(consensus.nodes_waiting_for(GROUP, read.start), [NodeId(13)]);
    assert_eq!(consensus.nodes_waiting_for(GROUP, LogIndex(2)), []);

    let entries = (1..=3).map(|index| entry(index, 1));
    let fetched =
        ConsensusInput::EntriesRead { group: GROUP, from: LogIndex(1), entries: entries.collect() };
    let mut out = Vec::new();
    consensus.step(NOW, fetched, &mut out);
    consensus.flush(NOW, &mut out);

    let Some(ConsensusOutput::Send { message, .. }) = out.first() else {
        panic!("{:?}", out.iter().map(describe_output).collect::<Vec<_>>());
    };
    let indexes: Vec<u64> = message.raft.entries.iter().map(|e| e.index).collect();
    assert_eq!((message.to(), indexes), (13, vec![1, 2, 3]));
    assert!(consensus.are_in_flight(GROUP, &read));

    let ack = from_peer(MessageType::MsgAppendResponse, 2, |m| {
        m.from = 13;
        m.index = 3;
    });
    assert_eq!(run_turn(&mut consensus, ack), ["read from 4"]);
    assert!(!consensus.are_in_flight(GROUP, &read));
}

/// raft-rs panics on a commit index beyond the log.
#[test]
fn a_replica_that_has_lost_records_does_not_panic() {
    let mut consensus = one_of_three();
    let beyond = from_peer(MessageType::MsgHeartbeat, 1, |m| m.commit = 99);
    let outputs = run_turn(&mut consensus, beyond);
    assert!(outputs[0].starts_with("state lost: index 99"), "{outputs:?}");

    let none: [&str; 0] = [];
    assert_eq!(run_turn(&mut consensus, ConsensusInput::Tick), none);
}

/// The voters are changing from 11 and 12 to 11 and 13, so an election needs both of the others.
#[test]
fn a_voter_that_lost_its_disk_between_two_pre_vote_rounds_counts() {
    let mut consensus = Consensus::new(1, NodeId(11));
    let configuration = Configuration {
        voters: vec![replica(11), replica(13)],
        outgoing_voters: vec![replica(11), replica(12)],
        ..Configuration::default()
    };
    let spec = GroupSpec {
        group: GROUP,
        replica_id: 11,
        voters: configuration.voters.clone(),
        learners: Vec::new(),
    };
    let restored = RestoredRaftState {
        hard_state: HardState { term: Term(1), vote: 12, commit: LogIndex(3) },
        settled_index: LogIndex(3),
        settled_term: Term(1),
        settled_offset: Offset(3),
        term_starts: vec![(LogIndex(1), Term(1))],
        configuration_entry: Some((LogIndex(3), configuration.encode())),
        ..RestoredRaftState::default()
    };
    run_turn(&mut consensus, ConsensusInput::Create { spec, restored });

    let vote = |from: u64, recovery_id: u64| {
        let mut m = Message::default();
        m.set_msg_type(MessageType::MsgRequestPreVoteResponse);
        m.from = from;
        m.to = 11;
        m.term = 2;
        ConsensusInput::Peer(PeerMessage::new(GROUP, m).with_piggyback_words([0, recovery_id, 0]))
    };

    let campaign = ConsensusInput::Campaign { group: GROUP };
    assert_eq!(run_turn(&mut consensus, campaign), ["Candidate 1 end 3", "send", "send"]);
    let none: [&str; 0] = [];
    assert_eq!(run_turn(&mut consensus, vote(12, 0)), none);

    // Replica 13 is unreachable, so the requests are sent to all voters again.
    let campaign = ConsensusInput::Campaign { group: GROUP };
    assert_eq!(run_turn(&mut consensus, campaign), ["send", "send"]);
    assert_eq!(run_turn(&mut consensus, vote(12, 7)), none);

    let outputs = run_turn(&mut consensus, vote(13, 0));
    assert_eq!(outputs[0], "Candidate 2 end 3", "{outputs:?}");
}

/// Fetching the data that a snapshot covers may take hours.
#[test]
fn a_member_votes_until_its_new_log_is_there() {
    let mut consensus = one_of_three();
    run_turn(&mut consensus, from_peer(MessageType::MsgHeartbeat, 1, |_| {}));
    let snapshot_at = |index: u64| {
        from_peer(MessageType::MsgSnapshot, 1, |m| {
            m.index = index;
            m.log_term = 1;
            m.context = vec![0; 16].into();
        })
    };

    assert_eq!(run_turn(&mut consensus, snapshot_at(8)), ["installs a snapshot at 9"]);
    let none: [&str; 0] = [];
    assert_eq!(run_turn(&mut consensus, snapshot_at(9)), none, "one install at a time");

    let vote = from_peer(MessageType::MsgRequestVote, 2, |m| {
        m.index = 9;
        m.log_term = 1;
        // The candidate campaigns because of a leader transfer.
        m.context = b"CampaignTransfer".to_vec().into();
    });
    let voted = run_turn(&mut consensus, vote);
    assert!(voted.iter().any(|out| out.starts_with("append state 2 12")), "{voted:?}");

    // The old leader's node doesn't respond.
    let install_id = consensus.pending_snapshot_install(GROUP).expect("an install is pending");
    assert_eq!(
        consensus.stop_for_snapshot(GROUP, Term(0), LogIndex(8), Term(0)),
        None,
        "a later leader has written"
    );
    consensus.retry_snapshot(GROUP, install_id);
    assert_eq!(consensus.pending_snapshot_install(GROUP), None);

    run_turn(&mut consensus, from_peer(MessageType::MsgHeartbeat, 2, |_| {}));
    let again = from_peer(MessageType::MsgSnapshot, 2, |m| {
        m.index = 8;
        m.log_term = 1;
        m.context = vec![0; 16].into();
    });
    assert_eq!(run_turn(&mut consensus, again), ["installs a snapshot at 9"]);

    // A late failure of the first install must not cancel the second.
    consensus.retry_snapshot(GROUP, install_id);
    assert!(consensus.pending_snapshot_install(GROUP).is_some_and(|next| next != install_id));

    let stopped = consensus.stop_for_snapshot(GROUP, Term(2), LogIndex(8), Term(1));
    let (hard_state, state_loss) = stopped.expect("its leader is the same");
    assert_eq!((hard_state.term, hard_state.vote), (Term(2), 12));
    assert_eq!(state_loss, StateLoss::Nothing);
    assert_eq!(consensus.configuration(GROUP), None);
}

/// The leader is elected after an even or an odd number of ticks of its core.
#[test]
fn all_leaders_of_a_core_send_their_heartbeats_in_the_same_ticks() {
    for earlier_ticks in 0..2 {
        let mut consensus = one_of_three();
        for _ in 0..earlier_ticks {
            run_turn(&mut consensus, ConsensusInput::Tick);
        }
        let mut consensus = elect(consensus);

        // No follower responds, so check-quorum ends the leadership at its second round.
        let mut heartbeat_ticks = Vec::new();
        let mut tick = earlier_ticks;
        while consensus.leading_engine(GROUP).is_some() {
            tick += 1;
            if run_turn(&mut consensus, ConsensusInput::Tick).contains(&"send".to_owned()) {
                heartbeat_ticks.push(tick);
            }
        }

        assert_eq!(heartbeat_ticks[..5], [2, 4, 6, 8, 10]);
        assert_eq!(tick - earlier_ticks, 20);
    }
}
