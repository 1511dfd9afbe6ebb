//! Feeds one replica random inputs, to show that no decodable message makes it panic in any state.
//! In a release build, a panic would end the process with all its groups.

use bytes::Bytes;
use corelog_base::{
    EntryKind, HardState, LogEntry, LogIndex, LogStart, Monotonic, NodeId, Offset, RaftMember,
    Random, Term,
};
use raft::prelude::{Entry as RaftEntry, EntryType, Message, MessageType};

use crate::machine_test::{GROUP, batch};
use crate::message::WIRE_MESSAGE_TYPES;
use crate::{
    Configuration, Consensus, ConsensusInput, ConsensusOutput, GroupSpec, LogSnapshot, PeerMessage,
    RaftRole, RestoredRaftState, StateLoss, TargetConfiguration,
};

/// Counts of the outputs that a run has reached, so that a run that tests nothing is detected.
#[derive(Default, Debug)]
struct Coverage {
    leaders: u64,
    committed: u64,
    states_lost: u64,
    recoveries: u64,
    quarantined: u64,
    snapshots: u64,
    reconfigurations: u64,
}

/// Drives one replica with random inputs, and plays the part of its log.
struct RandomDriver {
    random: Random,
    consensus: Consensus,
    now: Monotonic,
    /// The entries that the replica has appended, from index 1.
    log: Vec<LogEntry>,
    term: u64,
    applied: u64,
    /// The base offset for proposals.
    next_offset: Offset,
    coverage: Coverage,
}

impl RandomDriver {
    fn new(seed: u64) -> Self {
        Self {
            random: Random::new(seed),
            consensus: Consensus::new(seed, NodeId(1)),
            now: Monotonic(0),
            log: Vec::new(),
            term: 0,
            applied: 0,
            next_offset: Offset(0),
            coverage: Coverage::default(),
        }
    }

    /// Returns a random number that is usually close to `near`, and otherwise a boundary or
    /// arbitrary value.
    fn number_near(&mut self, near: u64) -> u64 {
        match self.random.below(20) {
            0 => 0,
            1 => u64::MAX - self.random.below(2),
            2 => self.random.next_u64(),
            3 => i32::MAX as u64 + self.random.below(3) - 1,
            _ => (near + self.random.below(4)).saturating_sub(2),
        }
    }

    /// Returns the term of the entry at `index`, or 0 if there is none.
    fn term_of(&self, index: u64) -> u64 {
        let position = usize::try_from(index).unwrap_or(usize::MAX).checked_sub(1);
        position.and_then(|position| self.log.get(position)).map_or(0, |e| e.term.0)
    }

    /// Returns a random message after a round trip through the codec, or `None` if the decoder
    /// rejects it.
    fn random_message(&mut self) -> Option<ConsensusInput> {
        let mut raft = Message::default();
        raft.set_msg_type(
            WIRE_MESSAGE_TYPES[self.random.below(WIRE_MESSAGE_TYPES.len() as u64) as usize],
        );
        raft.from = 1 + self.random.below(5);
        raft.to = 1 + self.random.below(9) / 8;
        raft.term = self.number_near(self.term + 1);

        let last = self.log.len() as u64;
        raft.index = self.number_near(last);
        raft.log_term = if self.random.chance(800) {
            self.term_of(raft.index)
        } else {
            self.number_near(self.term)
        };
        raft.commit = self.number_near(last);
        raft.commit_term = if self.random.chance(500) {
            self.term_of(raft.commit)
        } else {
            self.number_near(self.term)
        };

        raft.reject = match raft.get_msg_type() {
            MessageType::MsgSnapshot => self.random.chance(50),
            _ => self.random.chance(300),
        };
        raft.reject_hint = self.number_near(last);
        raft.priority = i64::from(self.random.below(3) as u32);
        if self.random.chance(100) {
            raft.context = Bytes::from_static(b"CampaignTransfer");
        } else if self.random.chance(300) {
            raft.context = Bytes::from(vec![0; self.random.below(20) as usize]);
        }

        let mut previous = (raft.index, raft.log_term);
        let next = self.log.get(raft.index as usize).map(|entry| entry.base_offset);
        let mut offset = next.unwrap_or(self.next_offset).0;
        for _ in 0..self.random.below(4) {
            let mut entry = RaftEntry::default();
            let term = previous.1.saturating_add(self.random.below(8) / 7);
            entry.index = previous.0.wrapping_add(1);
            entry.term = term.min(raft.term);

            if self.random.chance(10) {
                entry.set_entry_type(EntryType::EntryConfChangeV2);
                entry.data = self.random_configuration().encode();
            } else if self.random.chance(990) {
                entry.data = batch(offset, 1);
                offset += 1;
            }
            previous = (entry.index, entry.term);
            raft.entries.push(entry);
        }

        let mut words = [self.number_near(last), 0, 0];
        if self.random.chance(200) {
            words[1] = self.number_near(1);
            words[2] = self.number_near(last);
        }

        let message = PeerMessage::new(GROUP, raft).with_piggyback_words(words);
        let bytes = Bytes::from(message.encode().concat());
        let node = NodeId(1 + self.random.below(5) as i32);
        let message = PeerMessage::decode(bytes).ok()?;
        Some(ConsensusInput::Peer(message.with_sender(node)))
    }

    /// Returns a random input. About half of them are messages.
    fn random_input(&mut self) -> Option<ConsensusInput> {
        let group = GROUP;
        let last = self.log.len() as u64;
        Some(match self.random.below(40) {
            0 => ConsensusInput::Campaign { group },
            1 => ConsensusInput::Resign { group },
            2 => ConsensusInput::TransferLeadership { group, to: 1 + self.random.below(5) },
            3 => ConsensusInput::Unreachable { node: NodeId(1 + self.random.below(4) as i32) },
            4 => ConsensusInput::Reachable { node: NodeId(1 + self.random.below(4) as i32) },
            5..8 => ConsensusInput::Tick,
            8..11 => ConsensusInput::Propose {
                group,
                kind: EntryKind::Batch,
                base_offset: self.next_offset,
                data: batch(self.next_offset.0, 1),
            },
            11..15 => {
                let index = self.number_near(last);
                ConsensusInput::Persisted {
                    group,
                    index: LogIndex(index),
                    term: Term(self.term_of(index)),
                }
            }
            15..18 => ConsensusInput::HardStatePersisted {
                group,
                hard_state: HardState {
                    term: Term(self.number_near(self.term)),
                    vote: self.random.below(5),
                    commit: LogIndex(0),
                },
            },
            18 => {
                let from = self.number_near(last);
                let entries = self.log.iter().filter(|entry| entry.index.0 >= from);
                ConsensusInput::EntriesRead {
                    group,
                    from: LogIndex(from),
                    entries: entries.cloned().collect(),
                }
            }
            19 => {
                let index = self.number_near(self.applied);
                ConsensusInput::Compact {
                    group,
                    start: LogStart {
                        index: LogIndex(index),
                        term_before: Term(self.term_of(index.saturating_sub(1))),
                        offset: Offset(0),
                    },
                }
            }
            20 => self.random_snapshot(),
            21 => self.random_target(),
            _ => return self.random_message(),
        })
    }

    /// Returns a random configuration, which may be invalid.
    fn random_configuration(&mut self) -> Configuration {
        let member = |id: u64| RaftMember { node: NodeId(id as i32), id };
        let list = |random: &mut Random| {
            let ids = (1..6).filter(|_| random.below(2) == 0);
            ids.map(member).collect::<Vec<RaftMember>>()
        };

        Configuration {
            voters: list(&mut self.random),
            outgoing_voters: list(&mut self.random),
            learners: Vec::new(),
            epoch: self.random.below(4) as u32,
            is_final: false,
        }
    }

    fn random_target(&mut self) -> ConsensusInput {
        let member = |id: u64| RaftMember { node: NodeId(id as i32), id };

        let from = self.random.below(3);
        let target = TargetConfiguration {
            voters: (from..=from + self.random.below(3)).map(member).collect(),
            learners: (4..4 + self.random.below(2)).map(member).collect(),
            epoch: self.random.below(4) as u32,
        };
        ConsensusInput::TargetConfiguration { group: GROUP, target }
    }

    fn random_snapshot(&mut self) -> ConsensusInput {
        let last = self.log.len() as u64;
        ConsensusInput::SendSnapshot {
            group: GROUP,
            to: 1 + self.random.below(5),
            snapshot: LogSnapshot {
                start: LogStart { index: LogIndex(self.number_near(last)), ..LogStart::default() },
                next_offset: Offset(0),
                state: Bytes::new(),
                configuration_entry: None,
            },
        }
    }

    /// Returns the input that creates the replica in a group of one to three voters, with or
    /// without a learner.
    fn random_create(&mut self) -> ConsensusInput {
        let member = |id: u64| RaftMember { node: NodeId(id as i32), id };
        let voters = 1 + self.random.below(3);
        let learners = voters + self.random.below(2);

        let settled = self.random.below(self.log.len() as u64 + 1);
        let last_settled = self.log[..settled as usize].last();
        let mut terms: Vec<(LogIndex, Term)> = Vec::new();
        for entry in &self.log {
            if terms.last().is_none_or(|(_, term)| *term < entry.term) {
                terms.push((entry.index, entry.term));
            }
        }

        self.applied = settled;
        self.next_offset = self.log.last().map_or(Offset(0), |e| e.next_offset);
        let losses =
            [StateLoss::Nothing, StateLoss::Records, StateLoss::Votes, StateLoss::Everything];
        let restored = RestoredRaftState {
            hard_state: HardState {
                term: Term(self.random.below(self.term + 1)),
                vote: self.random.below(4),
                commit: LogIndex(self.random.below(self.log.len() as u64 + 3)),
            },
            settled_index: LogIndex(settled),
            settled_term: last_settled.map_or(Term(0), |e| e.term),
            settled_offset: last_settled.map_or(Offset(0), |e| e.next_offset),
            entries: self.log[settled as usize..].to_vec(),
            term_starts: terms,
            state_loss: losses[self.random.below(7).saturating_sub(3) as usize],
            ..RestoredRaftState::default()
        };

        let spec = GroupSpec {
            group: GROUP,
            replica_id: 1,
            voters: (1..=voters).map(member).collect(),
            learners: (voters + 1..=learners).map(member).collect(),
        };
        ConsensusInput::Create { spec, restored }
    }

    /// Applies outputs to the model of the log. Returns whether the group still exists.
    fn handle_outputs(&mut self, out: Vec<ConsensusOutput>) -> bool {
        let mut group_exists = true;
        for output in out {
            match output {
                ConsensusOutput::Append { entries, .. } => {
                    let first = entries.first().map_or(u64::MAX, |e| e.index.0 - 1);
                    self.log.truncate(usize::try_from(first).unwrap_or(usize::MAX));
                    self.log.extend(entries);
                }
                ConsensusOutput::Committed { entries, .. } => {
                    self.coverage.committed += entries.len() as u64;
                    self.applied = entries.last().map_or(0, |entry| entry.index.0);
                }
                ConsensusOutput::Leadership { term, role, log_end, .. } => {
                    assert!(term.0 <= i32::MAX as u64, "the term is not a valid leader epoch");
                    self.term = term.0;
                    self.next_offset = log_end;
                    self.coverage.leaders += u64::from(role == RaftRole::Leader);
                }
                ConsensusOutput::StateLost { .. } => self.coverage.states_lost += 1,
                ConsensusOutput::Recovered { .. } => self.coverage.recoveries += 1,
                ConsensusOutput::ConfigurationChanged { .. } => self.coverage.reconfigurations += 1,
                ConsensusOutput::Quarantined { .. } => {
                    self.coverage.quarantined += 1;
                    group_exists = false;
                }
                ConsensusOutput::InstallSnapshot { snapshot, hard_state, .. } => {
                    let start = snapshot.start;
                    assert!(start.index > LogIndex(0), "{snapshot:?}");
                    let last_index = LogIndex(start.index.0 - 1);
                    let stopped = self.consensus.stop_for_snapshot(
                        GROUP,
                        hard_state.term,
                        last_index,
                        start.term_before,
                    );
                    self.coverage.snapshots += u64::from(stopped.is_some());
                    group_exists &= stopped.is_none();
                }
                ConsensusOutput::Send { message, .. } => drop(message.encode()),
                ConsensusOutput::Durable { .. }
                | ConsensusOutput::LeaderReady { .. }
                | ConsensusOutput::ProposalRefused { .. }
                | ConsensusOutput::ReadEntries { .. }
                | ConsensusOutput::SnapshotNeeded { .. }
                | ConsensusOutput::Contradicted { .. }
                | ConsensusOutput::TailMayBeLost { .. } => {}
            }
        }

        group_exists
    }

    /// Runs random turns, and creates the group again whenever it is gone.
    fn run(mut self) -> Coverage {
        let mut group_exists = false;
        for _ in 0..400 {
            self.now = Monotonic(self.now.0 + self.random.below(20_000_000));
            let mut out = Vec::new();

            if !group_exists || self.random.chance(5) {
                let remove = ConsensusInput::Remove { group: GROUP };
                self.consensus.step(self.now, remove, &mut out);
                let create = self.random_create();
                self.consensus.step(self.now, create, &mut out);
            }

            for _ in 0..=self.random.below(3) {
                if let Some(input) = self.random_input() {
                    self.consensus.step(self.now, input, &mut out);
                }
            }

            self.consensus.flush(self.now, &mut out);
            group_exists = self.handle_outputs(out);
        }
        self.coverage
    }
}

#[test]
fn nothing_that_is_decoded_panics_the_engine() {
    let mut total = Coverage::default();
    for seed in 0..600 {
        // Print the seed first, so that the output of a panic names it.
        println!("seed {seed}");
        let coverage = RandomDriver::new(seed).run();
        total.leaders += coverage.leaders;
        total.committed += coverage.committed;
        total.states_lost += coverage.states_lost;
        total.recoveries += coverage.recoveries;
        total.quarantined += coverage.quarantined;
        total.snapshots += coverage.snapshots;
        total.reconfigurations += coverage.reconfigurations;
    }

    println!("{total:?}");
    let reached = [
        total.leaders,
        total.committed,
        total.states_lost,
        total.recoveries,
        total.snapshots * 20,
        total.reconfigurations,
    ];
    assert!(reached.iter().all(|count| *count > 100), "{total:?}");
}
