//! A node that is away while the others trim and compact their logs.
//!
//! Property: the others free their room at once. The node becomes whole again and leads. It gives all that was not trimmed, and knows a repeated batch of which
//! it never had the records.

use std::time::Duration;

use corelog_base::{Offset, ProducerEpoch, ProducerId};
use corelog_broker::{
    Acks, AdminReply, AdminRequest, PartitionKey, ProducePart, ProduceRequest, TrimPart, Verified,
};
use corelog_cluster::{ConfigChange, ConfigOperation, ConfigResource, Reassignment};
use corelog_history::{Action, Key, Outcome, Process, Value};
use corelog_record::{BatchHeader, ProducerState};
use corelog_rt::timeout;
use corelog_sim::Sim;

use super::client::Context;
use super::node::{Handle, Node};
use super::run::{Cluster, HEALED_WITHIN, Setting};
use crate::batch::{Kind, value_batch};

const NODES: usize = 3;
/// Far more than the simulated disk has of its own: less than a fifth of the whole is free.
const FOREIGN_BYTES: u64 = 1 << 44;
const SEGMENT_MS: u64 = 300;
/// A leader looks once a second whether a segment is old. So each round of batches comes into segments of its own.
const ROUND_EVERY: Duration = Duration::from_secs(2);
const RECORDS: u64 = 12;
/// Until upkeep has looked at every partition, and the log has done what it was told.
const UPKEEP: Duration = Duration::from_secs(30);
const PATIENCE: Duration = Duration::from_secs(5);

/// How long the node took from its start until it lacked nothing.
///
/// # Panics
/// If the property does not hold.
pub fn absence(seed: u64) -> Duration {
    let sim = Sim::new(seed, corelog_sim::Options::default());
    let (cluster, driver) = Cluster::new(&sim, &Setting::of(NODES));
    let took = sim.block_on(&driver, cluster.absence());
    sim.shut_down();
    took
}

impl Cluster {
    async fn absence(mut self) -> Duration {
        let is_short = self.random.chance(500);
        for node in &self.nodes {
            // With much room, only compaction waits.
            let foreign_bytes = if is_short { FOREIGN_BYTES } else { 0 };
            node.host
                .disk(|disk| disk.faults.foreign_bytes = foreign_bytes);
            node.start(1 + self.random.below(2) as u16, &self.rt);
        }
        let keys = self.found().await;
        let cx = self.cx(keys, false);
        self.roll_often(&cx).await;
        let away = cx.any_node(&mut self.random);
        let mut quiet = Writer::new(&cx, Process(0)).await;
        let mut busy = Writer::new(&cx, Process(1)).await;
        quiet.write(2).await;
        let had = quiet.end();

        self.end_process(&away).await;
        quiet.write(2).await;
        busy.write(3).await;
        // The last batches of the quiet producer go, too.
        trim(&cx, quiet.end() + self.random.below(2 * RECORDS) as i64).await;
        busy.write(2).await;
        self.rt.sleep(UPKEEP).await;
        let passed = have_passed(&cx, had);
        assert!(!passed.contains(&false), "logs wait: {passed:?}");

        let since = self.rt.now();
        away.start(1 + self.random.below(3) as u16, &self.rt);
        self.all_ready().await;
        for node in &self.nodes {
            let hearing = node.hears_that_all_is_well(&self.rt);
            let is_well = timeout(&self.rt, HEALED_WITHIN, hearing).await.is_ok();
            assert!(is_well, "node {} hears of {:?}", node.id, node.health());
        }
        let took = self.rt.now().since(since);
        self.let_lead(&cx, &away).await;
        for writer in [&mut quiet, &mut busy] {
            writer.repeat(&away).await;
            writer.write(1).await;
        }
        // It reads from the preferred copies.
        self.judge(&cx, false).await;
        took
    }

    async fn roll_often(&self, cx: &Context) {
        let change = ConfigChange {
            name: "segment.ms".into(),
            operation: ConfigOperation::Set,
            value: Some(SEGMENT_MS.to_string()),
        };
        let mut names: Vec<&str> = cx.topics.iter().map(|topic| topic.name).collect();
        names.dedup();
        let resource = |name: &str| (ConfigResource::Topic(name.into()), vec![change.clone()]);
        let request = AdminRequest::AlterConfigs {
            resources: names.into_iter().map(resource).collect(),
            replace: false,
            validate_only: false,
        };
        assert_done(&self.admin(request).await);
    }

    async fn end_process(&mut self, node: &Node) {
        match self.random.below(3) {
            0 => assert!(node.stop(&self.rt).await),
            1 => node.lose_power(),
            _ => {
                node.kill();
            }
        }
    }

    /// Makes a node the preferred one of all partitions, and waits until it leads them.
    async fn let_lead(&self, cx: &Context, node: &Node) {
        let mut nodes: Vec<_> = self.nodes.iter().map(|node| node.id).collect();
        nodes.sort_by_key(|id| *id != node.id);
        let partitions = cx.keys.iter().zip(&cx.topics);
        let partitions = partitions.map(|(key, topic)| Reassignment {
            topic: topic.name.into(),
            partition: key.partition,
            nodes: Some(nodes.clone()),
        });
        let request = AdminRequest::Reassign {
            partitions: partitions.collect(),
            keeps_count: true,
        };
        assert_done(&self.admin(request).await);
        let until = self.rt.now() + HEALED_WITHIN;
        while !cx.keys.iter().all(|key| leads(node, *key)) {
            assert!(self.rt.now() < until, "node {} never leads", node.id);
            self.rt.sleep(ROUND_EVERY).await;
        }
    }
}

fn assert_done(reply: &AdminReply) {
    let is_done = matches!(reply, AdminReply::Done(all) if all.iter().all(Result::is_ok));
    assert!(is_done, "{reply:?}");
}

fn leads(node: &Node, key: PartitionKey) -> bool {
    let broker = node.broker(0);
    broker.is_some_and(|broker| broker.leadership(key).leader == Some(node.id))
}

/// Of each partition that is trimmed: whether the first segment of its leader begins above `offset`.
fn have_passed(cx: &Context, offset: i64) -> Vec<bool> {
    let has_passed = |key: PartitionKey| {
        let leader = cx.nodes.iter().find(|node| leads(node, key));
        let files = leader
            .expect("two of three nodes are there")
            .host
            .disk(|disk| disk.files());
        let folder = format!("{}/{}", key.topic, key.partition);
        let here = files.iter().map(|(path, _)| path);
        let here = here.filter(|path| path.parent().is_some_and(|it| it.ends_with(&folder)));
        let segments = here.filter_map(|path| path.file_name()?.to_str()?.strip_suffix(".log"));
        let bases = segments.filter_map(|name| name.get(..20)?.parse::<i64>().ok());
        bases.min().is_some_and(|base| base > offset)
    };
    let keys = cx.keys.iter().zip(&cx.topics);
    let trimmed = keys.filter(|(_, topic)| !topic.is_compacted);
    trimmed.map(|(key, _)| has_passed(*key)).collect()
}

/// Asks the leader of a partition, or any node, until it has done what is asked.
async fn insist<T: 'static, E: 'static, F>(
    cx: &Context,
    key: Option<PartitionKey>,
    ask: impl Fn(Handle) -> F,
) -> T
where
    F: Future<Output = Result<T, E>> + 'static,
{
    let until = cx.rt.now() + HEALED_WITHIN;
    while cx.rt.now() < until {
        let is_asked = |node: &&Node| key.is_none_or(|key| leads(node, key));
        for node in cx.nodes.iter().filter(is_asked) {
            if let Some(Ok(done)) = node.call(&cx.rt, PATIENCE, &ask).await {
                return done;
            }
        }
        cx.rt.sleep(Duration::from_millis(20)).await;
    }
    panic!("nobody does what is asked for {key:?}");
}

/// Of all partitions that are not compacted.
async fn trim(cx: &Context, before: i64) {
    for (at, key) in (0..).zip(cx.keys.iter().copied()) {
        if cx.topics[at as usize].is_compacted {
            continue;
        }
        let action = Action::Trim {
            key: Key(at),
            before,
        };
        let id = cx.invoke(Process(2), action);
        let before = Some(Offset(before));
        let ask = |broker: Handle| async move {
            broker.trim(vec![TrimPart { key, before }]).await.remove(0)
        };
        insist(cx, Some(key), ask).await;
        cx.complete(id, Outcome::Done);
    }
}

/// An idempotent producer that gives each partition as many records as the others.
struct Writer {
    cx: Context,
    process: Process,
    id: ProducerId,
    /// Of the next batches.
    sequence: i32,
    /// The last batch of each partition, and its first offset.
    last: Vec<(Batch, Offset)>,
}

#[derive(Clone)]
struct Batch {
    key: PartitionKey,
    producer: ProducerState,
    values: Vec<Value>,
}

impl Writer {
    async fn new(cx: &Context, process: Process) -> Self {
        let ask = |broker: Handle| async move { broker.producer_id().await };
        Self {
            cx: cx.clone(),
            process,
            id: insist(cx, None, ask).await.0,
            sequence: 0,
            last: Vec::new(),
        }
    }

    /// The offset behind its last record, which is the same in all partitions.
    fn end(&self) -> i64 {
        self.last[0].1.0 + RECORDS as i64
    }

    /// One batch per partition and round.
    async fn write(&mut self, rounds: u32) {
        let cx = &self.cx;
        for _ in 0..rounds {
            self.last.clear();
            for (at, key) in (0..).map(Key).zip(cx.keys.iter().copied()) {
                let producer = ProducerState {
                    id: self.id,
                    epoch: ProducerEpoch(0),
                    base_sequence: self.sequence,
                };
                let values = cx.values(RECORDS);
                let send = Action::Send {
                    key: at,
                    values: values.clone(),
                    within: None,
                };
                let id = cx.invoke(self.process, send);
                let batch = Batch {
                    key,
                    producer,
                    values,
                };
                let base = insist(cx, Some(key), |broker| batch.clone().send(broker)).await;
                cx.complete(id, Outcome::Sent { base: base.0 });
                self.last.push((batch, base));
            }
            self.sequence += RECORDS as i32;
            cx.rt.sleep(ROUND_EVERY).await;
        }
    }

    /// Sends its last batches again. The node must say where they were written.
    async fn repeat(&self, node: &Node) {
        for (batch, base) in &self.last {
            let ask = |broker| batch.clone().send(broker);
            let told = node.call(&self.cx.rt, PATIENCE, ask).await;
            assert_eq!(told, Some(Ok(*base)), "a repeated batch of {:?}", batch.key);
        }
    }
}

impl Batch {
    /// Gives its first offset.
    async fn send(self, broker: Handle) -> Result<Offset, corelog_broker::Error> {
        let kind = Kind {
            producer: self.producer,
            is_transactional: false,
            has_keys: true,
        };
        let batch = value_batch(&self.values, &kind, broker.runtime().wall(), 50);
        let part = ProducePart {
            key: self.key,
            verified: Verified::No,
            header: BatchHeader::parse(&batch).expect("a sound batch"),
            batch,
        };
        let request = ProduceRequest {
            acks: Acks::InSync,
            timeout: PATIENCE,
            parts: vec![part],
        };
        let produced = broker.produce(request).await.remove(0);
        produced.map(|produced| produced.base)
    }
}
