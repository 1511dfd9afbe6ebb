//! What all clients share.

use std::time::Duration;

use corelog_base::{Monotonic, Random};
use corelog_broker::PartitionKey;
use corelog_cluster::Durability;
use corelog_history::{Action, History, Key, OperationId, Outcome, Process, Transaction, Value};
use corelog_rt::{Runtime, Shared};
use corelog_simkafka::{ErrorCode, Partition};

use crate::cluster::node::Node;
use crate::cluster::testbed::Harm;
use crate::cluster::topics::Topic;

#[derive(Clone)]
pub(in crate::cluster) struct Context {
    pub rt: Runtime,
    pub nodes: Vec<Node>,
    pub keys: Vec<PartitionKey>,
    /// Of their topics.
    pub topics: Vec<Topic>,
    pub history: Shared<History>,
    pub harm: Shared<Harm>,
    pub next_value: Shared<u64>,
    pub next_transaction: Shared<u64>,
    /// A disk doesn't keep what it was given: who reads that is told to come again.
    pub rots: bool,
    /// Set when the cluster is healed: from then on, clients come to an end.
    pub ending: Shared<bool>,
    /// Set when nobody writes any more: then the members of share groups come to their end.
    pub written: Shared<bool>,
}

/// How long a client waits for an answer.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);

impl Context {
    pub(in crate::cluster) fn invoke(&self, process: Process, action: Action) -> OperationId {
        let now = self.rt.now();
        self.history.with(|h| h.invoke(now, process, action))
    }

    pub(in crate::cluster) fn complete(&self, id: OperationId, outcome: Outcome) {
        self.complete_at(self.rt.now(), id, outcome);
    }

    pub(super) fn complete_at(&self, at: Monotonic, id: OperationId, outcome: Outcome) {
        self.history.with(|h| h.complete(at, id, outcome));
    }

    pub(in crate::cluster) fn is_ending(&self) -> bool {
        self.ending.with(|ending| *ending)
    }

    pub(super) fn is_written(&self) -> bool {
        self.written.with(|written| *written)
    }

    pub(super) fn key(&self, key: Key) -> PartitionKey {
        self.keys[key.0 as usize]
    }

    pub(in crate::cluster) fn partition(&self, key: Key) -> Partition {
        let PartitionKey { topic, partition } = self.key(key);
        Partition {
            name: self.topics[key.0 as usize].name,
            topic,
            index: partition.0,
        }
    }

    pub(in crate::cluster) fn all_keys(&self) -> Vec<Key> {
        (0..self.keys.len() as u32).map(Key).collect()
    }

    pub(in crate::cluster) fn any_node(&self, random: &mut Random) -> Node {
        self.nodes[random.below(self.nodes.len() as u64) as usize].clone()
    }

    /// A client that is refused a connection tries the next node at once.
    pub(super) fn serving_node(&self, random: &mut Random) -> Node {
        let first = random.below(self.nodes.len() as u64) as usize;
        let mut all = self.nodes[first..].iter().chain(&self.nodes[..first]);
        let found = all.find(|node| node.is_serving());
        found.unwrap_or(&self.nodes[first]).clone()
    }

    pub(super) fn any_key(&self, random: &mut Random) -> Key {
        Key(random.below(self.keys.len() as u64) as u32)
    }

    /// Mostly the node that is said to lead, else any.
    pub(super) fn pick(&self, key: Key, random: &mut Random) -> Node {
        let any = self.any_node(random);
        if self.nodes.len() == 1 || random.chance(150) {
            return any;
        }
        let leader = any
            .broker(random.next_u64())
            .and_then(|broker| broker.leadership(self.key(key)).leader);
        let found = self.nodes.iter().find(|node| Some(node.id) == leader);
        found.cloned().unwrap_or(any)
    }

    pub(in crate::cluster) fn values(&self, count: u64) -> Vec<Value> {
        self.next_value.with(|next| {
            let first = *next;
            *next += count;
            (first..first + count).map(Value).collect()
        })
    }

    pub(super) fn next_transaction(&self) -> Transaction {
        self.next_transaction.with(|next| {
            *next += 1;
            Transaction(*next)
        })
    }

    pub(in crate::cluster) fn is_compacted(&self, key: Key) -> bool {
        self.topics[key.0 as usize].is_compacted
    }

    /// Whether what is acknowledged there survives everything.
    pub(in crate::cluster) fn keeps(&self, key: Key) -> bool {
        self.topics[key.0 as usize].durability == Durability::Disk
    }

    /// A partition has taken a later batch before the first.
    ///
    /// # Panics
    /// If it must know what the producer had written.
    pub(super) fn check_doubt(&self, key: Key, sequences: &str) {
        // A majority that crashed without flushing can't tell whether it lost records. That enters
        // the history only here, so that all other runs keep their checks of order and duplicates.
        if !self.keeps(key) && self.harm.with(|harm| harm.majority_crashes > 0) {
            let id = self.invoke(Process(u32::MAX), Action::Doubt { key });
            self.complete(id, Outcome::Done);
        }
        let may_doubt = self.history.with(|history| history.has_doubted(key));
        assert!(
            may_doubt,
            "{key:?} misses something before the first batch: {sequences}"
        );
    }

    /// Whether a client asks a coordinator again after this error.
    pub(super) fn is_passing(&self, code: ErrorCode) -> bool {
        match code {
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::NOT_COORDINATOR
            | ErrorCode::CONCURRENT_TRANSACTIONS => true,
            // One of several nodes may not have heard of the topic yet.
            ErrorCode::UNKNOWN_TOPIC_ID | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
                self.nodes.len() > 1
            }
            _ => false,
        }
    }

    pub(super) async fn rest(&self, random: &mut Random) {
        let long = random.chance(100);
        let us = random.below(if long { 400_000 } else { 40_000 });
        self.rt.sleep(Duration::from_micros(us)).await;
    }
}
