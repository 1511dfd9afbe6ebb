//! Randomized simulation of three and five replicas of one group, driven as the broker drives them.
//!
//! Faults:
//!
//! - The network drops, duplicates, delays and reorders messages, and partitions the nodes.
//! - Nodes crash and lose unflushed writes, also during an election.
//! - One node at a time also loses acknowledged entries or its disk. It recovers before the next
//!   one does.
//! - Several appends are flushed as one frame, catch-up reads fail, and the log is compacted.
//! - Leaders transfer their leadership, or resign.
//! - Followers request commits at random, and some nodes don't defer them.
//! - Nodes are reported as unreachable or reachable, whether they are or not.
//! - In some runs the members change meanwhile: see `reconfiguration_test.rs`.
//!
//! Properties:
//!
//! - Election safety: there is one leader per term.
//! - State machine safety: there is one entry per index, and each node applies them in order.
//! - No loss: in the end, every node's disk has all committed entries.
//! - Liveness: entries commit again once all faults are healed.

use std::collections::BTreeMap;

use bytes::Bytes;
use corelog_base::{EntryKind, LogEntry, LogIndex, Monotonic, NodeId, Random, Term, crc32c_append};

use crate::reconfiguration_test::SimulatedMetadata;
use crate::simulated_node_test::{
    GROUP, SimulatedDisk, SimulatedNode, member, node_index_of, node_of,
};
use crate::{CommitPolicy, ConsensusInput, ConsensusOutput, PeerMessage, RaftRole, StateLoss};

/// The number of turns with faults in each run.
const FAULT_TURNS: u64 = 3_000;
/// The number of turns within which all replicas must converge after the faults end.
const HEALING_TURNS_MAX: u64 = 120_000;

/// A deliberate bug in the simulated broker, which the checks must detect.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum PlantedBug {
    None,
    /// Appends are reported as durable before they are flushed.
    AcknowledgeBeforeFlush,
    /// A replica loses entries without recording the loss.
    LoseEntriesSilently,
    /// Removed replicas are deleted as soon as joint consensus ends, before the final configuration
    /// commits.
    RemoveReplicasEarly,
}

/// One seeded run of a group: its nodes, its network, and the history that is checked.
pub(crate) struct Simulation {
    pub(crate) random: Random,
    pub(crate) bug: PlantedBug,
    /// The nodes in the order of their numbers. Some may have no replica.
    pub(crate) nodes: Vec<SimulatedNode>,
    pub(crate) metadata: SimulatedMetadata,
    /// The encoded messages in flight, each with the index of its receiver.
    network: Vec<(usize, Bytes)>,
    /// One bit per node, which selects its side of the network partition.
    partition_mask: u64,
    drop_per_mille: u64,
    /// The first entry that any node committed at each index.
    committed: BTreeMap<LogIndex, LogEntry>,
    /// The replica id of each term's leader.
    leaders: BTreeMap<Term, u64>,
    now_ns: u64,
    /// A running checksum of all messages and commits, which shows that a seed replays identically.
    trace: u32,
    /// The number of catch-up reads.
    reads: u64,
    recoveries: u64,
    disks_replaced: u64,
    /// The first violation of a property, if any.
    violation: Option<String>,
}

impl Simulation {
    fn new(seed: u64, count: u64, bug: PlantedBug, reconfigures: bool) -> Self {
        let mut random = Random::new(seed);
        let drop_per_mille = [0, 10, 100][random.below(3) as usize];

        let mut metadata = SimulatedMetadata::new((1..=count).map(member).collect());
        let spare = if reconfigures { 2 } else { 0 };
        metadata.reconfigures = reconfigures;

        let mut sim = Self {
            random,
            bug,
            nodes: (1..=count + spare).map(SimulatedNode::new).collect(),
            metadata,
            network: Vec::new(),
            partition_mask: 0,
            drop_per_mille,
            committed: BTreeMap::new(),
            leaders: BTreeMap::new(),
            now_ns: 0,
            trace: 0,
            reads: 0,
            recoveries: 0,
            disks_replaced: 0,
            violation: None,
        };

        (0..count as usize).for_each(|node_index| sim.start(node_index));
        sim
    }

    /// Records a violation unless the property `holds`. Only the first violation is kept.
    pub(crate) fn check_property(&mut self, holds: bool, describe: impl FnOnce() -> String) {
        if !holds && self.violation.is_none() {
            self.violation = Some(describe());
        }
    }

    pub(crate) fn start(&mut self, node_index: usize) {
        let voters = self.metadata.replicas.clone();
        let out = self.nodes[node_index].start(&voters, &mut self.random);
        // The nodes of a cluster learn of a new feature level at different times.
        if self.random.chance(750) {
            self.nodes[node_index].consensus.set_commit_policy(CommitPolicy::Deferred);
        }
        self.handle_outputs(node_index, out);
    }

    pub(crate) fn step(&mut self, node_index: usize, inputs: Vec<ConsensusInput>) {
        let out = self.nodes[node_index].step(Monotonic(self.now_ns), inputs);
        self.handle_outputs(node_index, out);
        if self.bug == PlantedBug::AcknowledgeBeforeFlush {
            let claims = self.nodes[node_index].claim_flushed();
            let out = self.nodes[node_index].step(Monotonic(self.now_ns), claims);
            self.handle_outputs(node_index, out);
        }
    }

    /// Carries out a node's outputs, and checks them against the properties.
    fn handle_outputs(&mut self, node_index: usize, out: Vec<ConsensusOutput>) {
        for output in out {
            match output {
                ConsensusOutput::Append { .. }
                | ConsensusOutput::ReadEntries { .. }
                | ConsensusOutput::SnapshotNeeded { .. }
                | ConsensusOutput::InstallSnapshot { .. } => {
                    unreachable!("the node handles these itself")
                }
                ConsensusOutput::Send { mut message, .. } => {
                    message.set_awaits_commits(|| self.random.chance(200));
                    self.send(&message)
                }
                ConsensusOutput::Committed { entries, .. } => {
                    self.check_committed(node_index, entries)
                }
                ConsensusOutput::Leadership { term, role, log_end, .. } => {
                    let node = &mut self.nodes[node_index];
                    node.role = role;
                    node.is_leader_ready = false;
                    node.next_offset = log_end;
                    if role == RaftRole::Leader {
                        let id = node.id;
                        let leader = *self.leaders.entry(term).or_insert(id);
                        self.check_property(leader == id, || format!("two leaders of term {term}"));
                    }
                }
                ConsensusOutput::ConfigurationChanged { configuration, .. } => {
                    self.nodes[node_index].configuration = Some(configuration)
                }
                ConsensusOutput::LeaderReady { .. } => {
                    self.nodes[node_index].is_leader_ready = true
                }
                ConsensusOutput::ProposalRefused { .. } => {
                    self.nodes[node_index].is_leader_ready = false
                }
                ConsensusOutput::Quarantined { reason, .. } => {
                    self.check_property(false, || format!("quarantined: {reason}"));
                }
                ConsensusOutput::Contradicted { reason, .. } => {
                    self.check_property(false, || reason)
                }
                ConsensusOutput::StateLost { reason, .. } => {
                    let is_known = self.nodes[node_index].disk.state_loss != StateLoss::Nothing;
                    self.check_property(is_known, || format!("state lost: {reason}"));
                }
                ConsensusOutput::Durable { .. } | ConsensusOutput::TailMayBeLost { .. } => {}
                ConsensusOutput::Recovered { .. } => {
                    self.nodes[node_index].disk.state_loss = StateLoss::Nothing;
                    self.recoveries += 1;
                }
            }
        }
    }

    /// Checks that a node commits `entries` in order, and that they equal those of the other nodes.
    fn check_committed(&mut self, node_index: usize, entries: Vec<LogEntry>) {
        for entry in entries {
            let index = entry.index;
            self.trace = crc32c_append(self.trace, &index.0.to_le_bytes());
            self.trace = crc32c_append(self.trace, &entry.data);

            let follows = index == self.nodes[node_index].applied.next();
            self.check_property(follows, || format!("index {index} is applied out of order"));
            self.nodes[node_index].applied = index;

            let first_committed = self.committed.entry(index).or_insert(entry.clone());
            let same = *first_committed == entry;
            self.check_property(same, || format!("two entries at index {index}"));
        }
    }

    /// Puts a message on the network, which may drop or duplicate it.
    fn send(&mut self, message: &PeerMessage) {
        if self.random.chance(self.drop_per_mille) {
            return;
        }

        let to = node_index_of(message.to());
        let bytes = Bytes::from(message.encode().concat());
        self.trace = crc32c_append(self.trace, &bytes);

        if self.random.chance(10) {
            self.network.push((to, bytes.clone()));
        }
        self.network.push((to, bytes));
    }

    /// Flushes up to three of a node's pending appends as one frame.
    fn flush(&mut self, node_index: usize) {
        let count = 1 + self.random.below(3) as usize;
        let events = self.nodes[node_index].flush(count);
        if self.bug != PlantedBug::AcknowledgeBeforeFlush {
            self.step(node_index, events);
        }
    }

    /// Proposes up to three random entries, if the node is a ready leader.
    fn propose(&mut self, node_index: usize) {
        if self.nodes[node_index].role != RaftRole::Leader
            || !self.nodes[node_index].is_leader_ready
        {
            return;
        }

        let mut inputs = Vec::new();
        for _ in 0..=self.random.below(3) {
            let node = &mut self.nodes[node_index];
            let base_offset = node.next_offset;
            let (kind, data) = match self.random.below(10) {
                0 => (EntryKind::LogStart, base_offset.0.to_le_bytes().to_vec()),
                _ => {
                    let records = 1 + self.random.below(3) as i32;
                    // A batch header with its base offset and last offset delta, then a random
                    // payload.
                    let mut data = vec![0u8; 69];
                    data[..8].copy_from_slice(&base_offset.0.to_be_bytes());
                    data[23..27].copy_from_slice(&(records - 1).to_be_bytes());
                    data[61..].copy_from_slice(&self.random.next_u64().to_le_bytes());
                    node.next_offset = base_offset.plus(i64::from(records));
                    (EntryKind::Batch, data)
                }
            };

            inputs.push(ConsensusInput::Propose {
                group: GROUP,
                kind,
                base_offset,
                data: Bytes::from(data),
            });
        }

        self.step(node_index, inputs);
    }

    /// Completes one of a node's catch-up reads. One in five fails.
    fn complete_read(&mut self, node_index: usize) {
        let Some(from) = self.nodes[node_index].reads.pop() else {
            return;
        };

        self.reads += 1;
        let failed = self.random.below(5) == 0;
        let entries = self.nodes[node_index]
            .disk
            .entries
            .iter()
            .filter(|entry| !failed && entry.index >= from)
            .take(4)
            .cloned()
            .collect();

        let group = GROUP;
        self.step(node_index, vec![ConsensusInput::EntriesRead { group, from, entries }]);
    }

    fn transfer(&mut self, node_index: usize) {
        let to = self.nodes[self.random.below(self.nodes.len() as u64) as usize].id;
        self.step(node_index, vec![ConsensusInput::TransferLeadership { group: GROUP, to }]);
    }

    /// Crashes a node. It may also lose acknowledged entries or its disk, but only while all others
    /// are intact.
    fn crash(&mut self, node_index: usize) {
        self.nodes[node_index].is_up = false;

        let mut others = (0..self.nodes.len()).filter(|other| *other != node_index);
        let may_lose_data = others
            .all(|other| self.nodes[other].disk.state_loss == StateLoss::Nothing)
            && self.metadata.may_lose_a_disk();
        if may_lose_data && self.bug == PlantedBug::None && self.random.chance(200) {
            self.nodes[node_index].disk.replace();
            self.disks_replaced += 1;
        } else if may_lose_data && self.random.chance(500) {
            let count = self.random.below(6);
            self.nodes[node_index].disk.lose_last_entries(count);
            if self.bug != PlantedBug::LoseEntriesSilently {
                self.nodes[node_index].disk.state_loss = StateLoss::Records;
            }
        }
    }

    /// Gives a node a random event of the transport or the process, which need not be true.
    fn inject_random_event(&mut self, node_index: usize) {
        let node = NodeId(1 + self.random.below(self.nodes.len() as u64) as i32);
        let event = match self.random.below(8) {
            0 => ConsensusInput::ResignAll,
            1..4 => ConsensusInput::Campaign { group: GROUP },
            4..6 => ConsensusInput::Reachable { node },
            _ => ConsensusInput::Unreachable { node },
        };
        self.step(node_index, vec![event]);
    }

    /// Settles a node's committed entries, and compacts its log to what every disk has. Sometimes
    /// it compacts further, so that others need a snapshot.
    fn settle_and_compact(&mut self, node_index: usize) {
        self.nodes[node_index].settle();

        let hosts = self.nodes.iter().filter(|node| self.metadata.is_assigned(node.id));
        let settled_everywhere = hosts.map(|node| node.disk.settled).min();

        let ignores_others = self.random.chance(50);
        let node = &mut self.nodes[node_index];
        let new_start = if ignores_others { Some(node.disk.settled) } else { settled_everywhere };

        if let Some(index) = new_start
            && index > node.disk.start.index
            && node.is_up
            && let Some(start) = node.disk.compact(index)
        {
            let group = GROUP;
            self.step(node_index, vec![ConsensusInput::Compact { group, start }]);
        }
    }

    /// Advances the clock by a millisecond, and runs one random action on a random node.
    fn turn(&mut self, faults: bool) {
        self.now_ns += 1_000_000;
        self.step_metadata(faults);

        let node_index = self.random.below(self.nodes.len() as u64) as usize;
        let up = self.nodes[node_index].is_up;
        match self.random.below(200) {
            0 if faults => self.crash(node_index),
            1 if faults => self.partition_mask = self.random.below(1 << self.nodes.len()),
            2 if faults && up => self.transfer(node_index),
            3..8 => self.partition_mask = 0,
            8..12 if !up && self.metadata.is_assigned(self.nodes[node_index].id) => {
                self.start(node_index)
            }
            _ if !up && !self.metadata.is_assigned(self.nodes[node_index].id) => self.deliver(),
            12 if up => self.inject_random_event(node_index),
            13..15 if up => self.settle_and_compact(node_index),
            15 if up => self.step(node_index, vec![ConsensusInput::RequestAllCommits]),
            16..25 if up => self.complete_read(node_index),
            25..60 if up => self.step(node_index, vec![ConsensusInput::Tick]),
            // Propose less often. A leader that waits for no other voter would otherwise always
            // stay ahead of its learners.
            60..90 if up && !faults && self.metadata.reconfigures && self.random.chance(900) => {}
            60..90 if up => self.propose(node_index),
            90..140 if up => self.flush(node_index),
            _ => self.deliver(),
        }
    }

    /// Takes one message off the network, and delivers it unless the receiver is down or
    /// partitioned.
    fn deliver(&mut self) {
        if self.network.is_empty() {
            return;
        }

        // Usually take the oldest message. Taking a random one delays and reorders.
        let any = self.random.below(self.network.len() as u64) as usize;
        let position = if self.random.chance(900) { 0 } else { any };
        let (to, bytes) = self.network.remove(position);

        let message = PeerMessage::decode(bytes).expect("we encoded it");
        let from = node_index_of(message.raft.from);
        let sender = node_of(message.raft.from);
        let message = message.with_sender(sender);

        let is_partitioned = (self.partition_mask >> to & 1) != (self.partition_mask >> from & 1);
        if self.nodes[to].is_up && !is_partitioned {
            self.step(to, vec![ConsensusInput::Peer(message)]);
        }
    }

    /// Ends all network faults, and starts each assigned node that is down.
    fn heal(&mut self) {
        self.partition_mask = 0;
        self.drop_per_mille = 0;
        for node_index in 0..self.nodes.len() {
            if !self.nodes[node_index].is_up && self.metadata.is_assigned(self.nodes[node_index].id)
            {
                self.start(node_index);
            }
        }
    }

    /// Returns whether every replica has applied and stored the entry at `goal`, and no move is in
    /// progress.
    fn has_converged(&self, goal: LogIndex) -> bool {
        let has = |disk: &SimulatedDisk| disk.start.index > goal || disk.entry(goal).is_some();
        let reached = |node: &SimulatedNode| node.applied >= goal && has(&node.disk);
        let mut hosts = self.nodes.iter().filter(|node| self.metadata.is_assigned(node.id));
        hosts.all(reached) && self.metadata.is_idle()
    }

    /// Checks that each replica's disk has all committed entries from its log start through `goal`.
    fn check_disks(&mut self, goal: LogIndex) {
        for node_index in 0..self.nodes.len() {
            if !self.metadata.is_assigned(self.nodes[node_index].id) {
                continue;
            }

            for (index, entry) in self.committed.clone().range(..=goal) {
                let disk = &self.nodes[node_index].disk;
                let kept = *index < disk.start.index || disk.entry(*index) == Some(entry);
                let id = self.nodes[node_index].id;
                self.check_property(kept, || format!("node {id} has lost index {index}"));
            }
        }
    }
}

/// The trace checksum and the event counts of a successful run.
pub(crate) struct RunStats {
    trace: u32,
    committed: usize,
    elections: usize,
    reads: u64,
    recoveries: u64,
    pub(crate) disks_replaced: u64,
    pub(crate) moves: u32,
}

/// Runs one seed with `count` replicas, first with faults and then until they converge. Fails with
/// the first violated property.
pub(crate) fn run(
    seed: u64,
    count: u64,
    bug: PlantedBug,
    reconfigures: bool,
) -> Result<RunStats, String> {
    let mut sim = Simulation::new(seed, count, bug, reconfigures);
    for _ in 0..FAULT_TURNS {
        sim.turn(true);
        if let Some(violation) = sim.violation {
            return Err(violation);
        }
    }

    sim.heal();
    let last = sim.committed.keys().last().map_or(0, |index| index.0);
    let goal = LogIndex(last + 5);

    let mut turns = 0;
    while !sim.has_converged(goal) && sim.violation.is_none() {
        sim.turn(false);
        turns += 1;
        if turns == HEALING_TURNS_MAX {
            return Err("the replicas do not converge after healing".into());
        }
    }

    sim.check_disks(goal);
    if let Some(violation) = sim.violation {
        return Err(violation);
    }

    Ok(RunStats {
        trace: sim.trace,
        committed: sim.committed.len(),
        elections: sim.leaders.len(),
        reads: sim.reads,
        recoveries: sim.recoveries,
        disks_replaced: sim.disks_replaced,
        moves: sim.metadata.moves,
    })
}

/// Returns the seeds to run: `0..default`, or the range in `CORELOG_SEEDS=first..end`.
pub(crate) fn seeds(default: u64) -> std::ops::Range<u64> {
    let Ok(requested) = std::env::var("CORELOG_SEEDS") else {
        return 0..default;
    };

    let range = requested.split_once("..").and_then(|(first, end)| {
        let first = first.parse().ok()?;
        let end = end.parse().ok()?;
        Some(first..end)
    });
    range.expect("CORELOG_SEEDS is first..end")
}

/// Runs all seeds with `count` replicas, and checks that the faults occurred often enough.
fn check(count: u64, default_seeds: u64) {
    let mut committed = 0;
    let mut elections = 0;
    let mut reads = 0;
    let mut recoveries = 0;
    let mut replaced = 0;

    let seeds = seeds(default_seeds);
    let seed_count = seeds.clone().count();

    for seed in seeds {
        let outcome = run(seed, count, PlantedBug::None, false);
        let outcome =
            outcome.unwrap_or_else(|reason| panic!("{count} replicas, seed {seed}: {reason}"));
        committed += outcome.committed;
        elections += outcome.elections;
        reads += outcome.reads;
        recoveries += outcome.recoveries;
        replaced += outcome.disks_replaced;
    }

    println!(
        "{seed_count} seeds: {committed} entries, {elections} terms with a leader, {reads} reads"
    );
    println!("{recoveries} replicas recovered lost records; {replaced} disks were lost");

    assert!(replaced > seed_count as u64 / 2, "{replaced} lost disks in {seed_count} seeds");
    assert!(recoveries > seed_count as u64 / 2, "{recoveries} in {seed_count} seeds");
    assert!(committed > 20 * seed_count, "{committed} entries in {seed_count} seeds");
    assert!(elections > 2 * seed_count, "{elections} elections in {seed_count} seeds");
    assert!(reads > seed_count as u64 / 4, "{reads} reads in {seed_count} seeds");
}

#[test]
fn three_replicas_agree() {
    check(3, 200);
}

#[test]
fn five_replicas_agree() {
    check(5, 200);
}

#[test]
fn a_seed_replays_identically() {
    for seed in 0..5 {
        let trace = || run(seed, 3, PlantedBug::None, true).map(|outcome| outcome.trace);
        assert_eq!(trace(), trace(), "seed {seed}");
    }
}

/// Checks that at least a quarter of the seeds detect `bug`.
fn check_caught(bug: PlantedBug) {
    let caught = (0..40).filter(|seed| run(*seed, 3, bug, false).is_err()).count();
    assert!(caught >= 10, "caught in {caught} of 40 seeds");
}

#[test]
fn acknowledging_before_the_flush_is_caught() {
    check_caught(PlantedBug::AcknowledgeBeforeFlush);
}

#[test]
fn losing_entries_silently_is_caught() {
    check_caught(PlantedBug::LoseEntriesSilently);
}
