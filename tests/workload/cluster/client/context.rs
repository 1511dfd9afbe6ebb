//! What all clients share.

use std::collections::BTreeSet;
use std::time::Duration;

use corelog_base::{Monotonic, Offset, ProducerId, Random};
use corelog_broker::{Isolation, OffsetPart, OffsetQuery, PartitionKey};
use corelog_cluster::Durability;
use corelog_coordinator::transactions::Partitions;
use corelog_coordinator::{Error, Kind, Reply, Request};
use corelog_history::{Action, History, Key, OperationId, Outcome, Process, Transaction, Value};
use corelog_rt::{Runtime, Shared};
use corelog_simkafka::Partition;

use crate::cluster::node::{Handle, Node};
use crate::cluster::topics::Topic;

#[derive(Clone)]
pub(in crate::cluster) struct Context {
    pub rt: Runtime,
    pub nodes: Vec<Node>,
    pub keys: Vec<PartitionKey>,
    /// Of their topics.
    pub topics: Vec<Topic>,
    pub history: Shared<History>,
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

/// Clients ask a coordinator again that says so.
pub(super) fn is_passing(error: Error) -> bool {
    matches!(
        error,
        Error::Loading
            | Error::NotCoordinator
            | Error::Unavailable
            | Error::TimedOut
            | Error::ConcurrentTransactions
    )
}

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
    fn serving_node(&self, random: &mut Random) -> Node {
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
        let may_doubt = self.history.with(|history| history.has_doubted(key));
        assert!(
            may_doubt,
            "{key:?} misses something before the first batch: {sequences}"
        );
    }

    /// The high watermark of a partition; None if nobody tells it now.
    pub(super) async fn end(&self, key: Key, random: &mut Random) -> Option<Offset> {
        let part = OffsetPart {
            key: self.key(key),
            isolation: Isolation::Uncommitted,
            leader_epoch: None,
            query: OffsetQuery::Latest,
        };
        let node = self.pick(key, random);
        let ask = |broker: Handle| async move { broker.list_offsets(vec![part]).await };
        let found = node.call(&self.rt, PATIENCE, ask).await?;
        Some(found.into_iter().next()?.ok()?.offset)
    }

    /// The partition of the internal topic that has a group's offsets.
    pub(super) async fn offsets_partition(
        &self,
        group: &str,
        random: &mut Random,
    ) -> Result<Partitions, Error> {
        let group = group.to_owned();
        let find = |broker: Handle| async move {
            broker.coordinator_partition(Kind::Groups, &group).await
        };
        let node = self.any_node(random);
        let found = node.call(&self.rt, PATIENCE, find).await;
        let partition = found.ok_or(Error::TimedOut)??.partition.0;
        let topic = Kind::Groups.topic().to_owned();
        Ok(Partitions::from([(topic, BTreeSet::from([partition]))]))
    }

    /// The topic's name and the partition.
    pub(super) fn name(&self, key: Key) -> (String, i32) {
        let name = self.topics[key.0 as usize].name.to_owned();
        (name, self.key(key).partition.0)
    }

    /// An id that nobody else has; None if the cluster is healed before anybody has given one.
    pub(super) async fn producer_id(&self, random: &mut Random) -> Option<ProducerId> {
        while !self.is_ending() {
            let node = self.any_node(random);
            let ask = |broker: Handle| async move { broker.producer_id().await };
            if let Some(Ok((id, _))) = node.call(&self.rt, PATIENCE, ask).await {
                return Some(id);
            }
            self.rest(random).await;
        }
        None
    }

    /// Asks the coordinator of `of`. Who does not find it is told to ask again.
    pub(super) async fn coordinate(
        &self,
        kind: Kind,
        of: &str,
        request: Request,
        random: &mut Random,
    ) -> Result<Reply, Error> {
        let any = self.serving_node(random);
        let of = of.to_owned();
        let key = of.clone();
        let find = |broker: Handle| async move { broker.coordinator(kind, &key).await };
        let found = any.call(&self.rt, PATIENCE, find).await;
        let leader = found.ok_or(Error::TimedOut)??.leader;
        let node = self.nodes.iter().find(|node| Some(node.id) == leader);
        let ask =
            |broker: Handle| async move { broker.coordinate(kind, &of, request, PATIENCE).await };
        // A client remembers its coordinator, and so it may ask a node that was replaced.
        let is_outdated = self.nodes.len() > 1 && random.chance(100);
        let node = if is_outdated { Some(&any) } else { node };
        let node = node.ok_or(Error::NotCoordinator)?;
        let told = node.call(&self.rt, PATIENCE, ask).await;
        told.unwrap_or(Err(Error::TimedOut))
    }

    pub(super) async fn rest(&self, random: &mut Random) {
        let long = random.chance(100);
        let us = random.below(if long { 400_000 } else { 40_000 });
        self.rt.sleep(Duration::from_micros(us)).await;
    }
}
