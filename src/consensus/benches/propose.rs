//! Measures the cost of a proposal without I/O: singly and 100 at a time, with one replica and with
//! three.
//!
//! `cargo bench -p corelog-consensus`

use std::hint::black_box;

use bytes::Bytes;
use corelog_base::{EntryKind, GroupId, Monotonic, NodeId, Offset, RaftMember};
use corelog_consensus::{
    Consensus, ConsensusInput, ConsensusOutput, GroupSpec, RaftRole, RestoredRaftState,
};
use corelog_fuzz::time;

const GROUP: GroupId = GroupId(1);
const NOW: Monotonic = Monotonic(0);

/// The members of one group, each with a disk that flushes instantly.
struct Cluster {
    nodes: Vec<Consensus>,
    /// The position of the leader in `nodes`.
    leader: usize,
    next_offset: Offset,
    /// The record batch that each proposal copies.
    batch: Vec<u8>,
    /// The number of committed entries, summed over all members.
    committed: u64,
}

impl Cluster {
    /// Creates a group of `count` voters, and elects the first.
    fn new(count: i32) -> Self {
        let voters: Vec<RaftMember> = (1..=count)
            .map(|id| RaftMember {
                node: NodeId(id),
                id: id as u64,
            })
            .collect();
        let nodes = voters
            .iter()
            .map(|voter| Consensus::new(voter.id, voter.node))
            .collect();
        let mut cluster = Self {
            nodes,
            leader: usize::MAX,
            next_offset: Offset(0),
            batch: vec![7; 1_024],
            committed: 0,
        };
        for (node_index, replica) in voters.iter().enumerate() {
            let spec = GroupSpec {
                group: GROUP,
                replica_id: replica.id,
                voters: voters.clone(),
                learners: Vec::new(),
            };
            let restored = RestoredRaftState::default();
            cluster.run_until_idle(node_index, vec![ConsensusInput::Create { spec, restored }]);
        }
        cluster.run_until_idle(0, vec![ConsensusInput::Campaign { group: GROUP }]);
        assert_eq!(cluster.leader, 0);
        cluster
    }

    /// Passes `inputs` to one node, and handles all resulting outputs on all nodes.
    fn run_until_idle(&mut self, node_index: usize, inputs: Vec<ConsensusInput>) {
        let mut work = vec![(node_index, inputs)];
        while let Some((node_index, inputs)) = work.pop() {
            let mut out = Vec::new();
            for input in inputs {
                self.nodes[node_index].step(NOW, input, &mut out);
            }
            self.nodes[node_index].flush(NOW, &mut out);
            for output in out {
                work.extend(self.handle_output(node_index, output));
            }
        }
    }

    /// Handles one output of a node. Returns the inputs that it causes, and the node that gets
    /// them.
    fn handle_output(
        &mut self,
        node_index: usize,
        output: ConsensusOutput,
    ) -> Option<(usize, Vec<ConsensusInput>)> {
        match output {
            ConsensusOutput::Append {
                group,
                entries,
                hard_state,
            } => {
                let mut inputs = Vec::new();
                inputs.extend(entries.last().map(|last| ConsensusInput::Persisted {
                    group,
                    index: last.index,
                    term: last.term,
                }));
                let state = hard_state
                    .map(|hard_state| ConsensusInput::HardStatePersisted { group, hard_state });
                inputs.extend(state);
                Some((node_index, inputs))
            }
            ConsensusOutput::Send { message, .. } => Some((
                message.to() as usize - 1,
                vec![ConsensusInput::Peer(message)],
            )),
            ConsensusOutput::Leadership { role, .. } => {
                if role == RaftRole::Leader {
                    self.leader = node_index;
                }
                None
            }
            ConsensusOutput::Committed { entries, .. } => {
                self.committed += entries.len() as u64;
                None
            }
            ConsensusOutput::Durable { .. } | ConsensusOutput::LeaderReady { .. } => None,
            other => panic!("{other:?}"),
        }
    }

    /// Proposes `count` batches in one turn, and runs until they are committed.
    fn propose(&mut self, count: usize) {
        let mut inputs = Vec::with_capacity(count);
        for _ in 0..count {
            // Consensus reads only the base offset and the last offset delta of a batch.
            self.batch[..8].copy_from_slice(&self.next_offset.0.to_be_bytes());
            self.batch[23..27].copy_from_slice(&0i32.to_be_bytes());
            inputs.push(ConsensusInput::Propose {
                group: GROUP,
                kind: EntryKind::Batch,
                base_offset: self.next_offset,
                data: Bytes::copy_from_slice(&self.batch),
            });
            self.next_offset = self.next_offset.plus(1);
        }
        let before = self.committed;
        self.run_until_idle(self.leader, inputs);
        assert!(self.committed >= before + count as u64);
    }
}

fn bench_proposals() {
    for replicas in [1, 3] {
        for count in [1usize, 100] {
            let mut cluster = Cluster::new(replicas);
            let name = format!("propose {count} of 1 KiB to commit, {replicas} replicas");
            time(&name, || cluster.propose(black_box(count)));
        }
    }
}

/// Measures the start of a core with 10,000 partitions, until all their leaders are ready.
fn bench_boot() {
    time("create and elect 10,000 lone groups", || {
        let mut consensus = Consensus::new(1, NodeId(1));
        let mut out = Vec::new();
        let mut ready = 0;
        for id in 1..=10_000 {
            let member = RaftMember {
                node: NodeId(1),
                id,
            };
            let spec = GroupSpec {
                group: GroupId(id),
                replica_id: id,
                voters: vec![member],
                learners: Vec::new(),
            };
            let restored = RestoredRaftState::default();
            consensus.step(NOW, ConsensusInput::Create { spec, restored }, &mut out);
            let group = GroupId(id);
            consensus.step(NOW, ConsensusInput::Campaign { group }, &mut out);
        }
        consensus.flush(NOW, &mut out);
        while !out.is_empty() {
            let mut next = Vec::new();
            for output in out.drain(..) {
                match output {
                    ConsensusOutput::Append {
                        group,
                        entries,
                        hard_state,
                    } => {
                        if let Some(last) = entries.last() {
                            let index = last.index;
                            let term = last.term;
                            let persisted = ConsensusInput::Persisted { group, index, term };
                            consensus.step(NOW, persisted, &mut next);
                        }
                        if let Some(hard_state) = hard_state {
                            let persisted =
                                ConsensusInput::HardStatePersisted { group, hard_state };
                            consensus.step(NOW, persisted, &mut next);
                        }
                    }
                    ConsensusOutput::LeaderReady { .. } => ready += 1,
                    _ => {}
                }
            }
            consensus.flush(NOW, &mut next);
            out = next;
        }
        assert_eq!(ready, 10_000);
        consensus
    });
}

fn main() {
    bench_proposals();
    bench_boot();
}
