//! A cluster from its founding to the judgement over its history.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{CoreId, LeaderEpoch, NodeId, PartitionIndex, Random};
use corelog_broker::{AdminReply, AdminRequest, PartitionKey};
use corelog_history::{Action, Counts, History, Key, Operation, Outcome};
use corelog_rt::local::Receiver;
use corelog_rt::{Runtime, Shared, oneshot, timeout};
use corelog_sim::{Host, Sim, Simulated};

use super::acls;
use super::changes::{self, at_rest};
use super::client::{Context, Deliveries, intrude};
use super::client_mix::{self, Client, Work};
use super::guarded::Guard;
use super::node::{Handle, Node, on};
use super::settings;
use super::short_lived::{self, Passed, Passing};
use super::testbed::{Harm, Testbed};
use super::topics::{self, PARTITIONS, Topic};
use crate::BulkCounts;

/// What a seed did.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Report {
    pub trace_hash: u64,
    pub counts: Counts,
    pub harm: Harm,
    pub changed: Changed,
    /// Epochs in which some node was seen to lead.
    pub epochs: usize,
    /// Passes of compaction since the nodes' last starts.
    pub passes: u64,
    /// Transactions whose producers were told that they are committed.
    pub transactions: usize,
    /// How often a client without ACLs was refused.
    pub refusals: u64,
    pub bulk: BulkCounts,
}

/// What was changed beside the harm, in counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Changed {
    /// How often members of partitions, or of the metadata's group, were to change.
    pub moves: u32,
    /// Topics that were deleted.
    pub topics: u32,
    /// Nodes that were removed.
    pub removed: u32,
}

/// How a run differs from the usual.
#[derive(Clone)]
pub struct Setting {
    pub nodes: usize,
    /// Simulated time of harm.
    pub duration: Duration,
    /// Disks that forget flushes: a power loss takes what was acknowledged. To be caught.
    pub forgets_flushes: bool,
    /// Partitions move, topics are made and deleted, and nodes come and go.
    pub moves: bool,
    /// Records are acknowledged before they are flushed, and only a minority loses its power at a time.
    pub is_written: bool,
    /// Bits flip in the segments of one node.
    pub rots: bool,
    /// Retention and compaction keep the topics small, and a replica that lags soon leaves the ISR.
    pub is_bounded: bool,
}

impl Setting {
    pub fn of(nodes: usize) -> Self {
        Self {
            nodes,
            duration: Duration::from_secs(8),
            forgets_flushes: false,
            moves: false,
            is_written: false,
            rots: false,
            is_bounded: false,
        }
    }

    /// Three nodes, of which one has a disk that doesn't keep what it was given.
    pub fn rotten() -> Self {
        Self {
            rots: true,
            ..Self::of(3)
        }
    }

    /// Four machines, on which members, topics and copies change.
    pub fn members() -> Self {
        Self {
            moves: true,
            ..Self::of(4)
        }
    }

    /// Topics with the durabilities `written` and `memory`, on three nodes or on five.
    pub fn written(seed: u64) -> Self {
        Self {
            is_written: true,
            ..Self::of(if seed.is_multiple_of(2) { 3 } else { 5 })
        }
    }

    pub(super) fn bounded(nodes: usize) -> Self {
        Self {
            is_bounded: true,
            ..Self::of(nodes)
        }
    }

    /// So many nodes may lack what they have acknowledged at a time.
    fn wounded_max(&self) -> usize {
        if self.is_written {
            (self.nodes - 1) / 2
        } else {
            self.nodes
        }
    }
}

/// Once everything is healed, all that is underway has to end within this.
pub(super) const HEALED_WITHIN: Duration = Duration::from_secs(120);

/// Runs one seed.
///
/// # Panics
/// If the property does not hold.
pub fn run(seed: u64, setting: &Setting) -> Report {
    let sim = Sim::new(seed, corelog_sim::Options::default());
    let _logging = super::logging::if_asked(&sim);
    let (cluster, _) = Cluster::new(&sim, setting);
    let intruder = acls::are_enforced(seed).then(|| {
        let host = sim.add_host();
        sim.links(|links| links.shelter(host.index()));
        for node in &cluster.nodes {
            node.setup
                .with(|setup| setup.file += " -s acl.enforce=true");
        }
        host.runtime(CoreId(0))
    });
    let mut report = cluster
        .bed
        .clone()
        .run(cluster.live(setting.clone(), intruder));
    report.trace_hash = sim.trace_hash();
    report
}

type Leaders = Shared<BTreeMap<(PartitionKey, LeaderEpoch), NodeId>>;

pub(super) struct Cluster {
    topics: Vec<Topic>,
    pub(super) bed: Testbed,
    pub(super) rt: Runtime,
    pub(super) nodes: Vec<Node>,

    pub(super) random: Random,
    history: Shared<History>,
    leaders: Leaders,
    pub(super) deliveries: Shared<Deliveries>,
}

/// Those who change the cluster. They end soon after the clients.
struct Changes {
    operator: Receiver<()>,
    passing: Receiver<Passed>,
}

impl Cluster {
    /// Its machines, and the one that its clients run on. Nothing is started yet.
    pub(super) fn new(sim: &Sim, setting: &Setting) -> (Self, Host) {
        let file: &[_] = if setting.is_bounded {
            &[
                ("replica.lag.time.max.ms", "2000"),
                ("log.retention.check.interval.ms", "500"),
            ]
        } else {
            &[]
        };
        let nodes: Vec<Node> = (0..setting.nodes)
            .map(|_| {
                let host = sim.add_host();
                host.disk(|disk| disk.faults.forgets_flushes = setting.forgets_flushes);
                Node::guarded(host, setting.nodes, settings::file(file))
            })
            .collect();
        let bed = Testbed::new(sim, nodes.clone());
        let driver = bed.rt.host();
        let mut random = sim.fork_random();
        // Where members change, one may come later.
        let comes_later = setting.moves && random.chance(500);
        let founders = setting.nodes - usize::from(comes_later);
        for node in &nodes[..founders] {
            node.join(&nodes[..founders]);
        }
        let cluster = Self {
            topics: if setting.is_bounded {
                topics::bounded()
            } else {
                topics::choose(founders, setting.is_written, &mut random)
            },
            rt: bed.rt.clone(),
            bed,
            nodes,
            random,
            history: Shared::new(History::default()),
            leaders: Shared::new(BTreeMap::new()),
            deliveries: Shared::new(Deliveries::default()),
        };
        (cluster, driver)
    }

    async fn live(mut self, setting: Setting, intruder: Option<Runtime>) -> Report {
        for node in &self.nodes {
            node.start(1 + self.random.below(3) as u16, &self.rt);
        }
        let keys = self.found().await;
        let cx = self.cx(keys.clone(), setting.rots);
        if intruder.is_some() {
            acls::create(&self).await;
        }
        let refusals = intruder.map(|rt| on(&rt, intrude(rt.clone(), cx.clone())));
        let works = client_mix::choose(&setting, &mut self.random);
        let clients = self.open(&cx, works);
        self.rt.spawn(watch(cx.clone(), self.leaders.clone()));
        // What one disk has lost and another one damaged, nobody may have.
        let keeps_disks = setting.rots || setting.moves && self.random.chance(500);
        let changes = setting.moves.then(|| self.change(&cx, keeps_disks));
        let guard = Guard {
            bed: self.bed.clone(),
            keeps_disks,
            rots: setting.rots,
            wounded_max: setting.wounded_max(),
            topics: self.topics.clone(),
            history: self.history.clone(),
            stops: Shared::new(0),
        };
        guard.rage(setting.duration).await;
        cx.ending.with(|ending| *ending = true);
        let is_sharer = |client: &Client| client.work == Work::Share;
        let (sharers, others): (Vec<_>, Vec<_>) = clients.into_iter().partition(is_sharer);
        let are_shared = !sharers.is_empty();
        self.join(others).await;
        cx.written.with(|written| *written = true);
        self.join(sharers).await;
        self.all_ready().await;
        let changed = match changes {
            Some(changes) => self.settle(changes).await,
            None => Changed::default(),
        };
        self.judge(&cx, are_shared).await;
        let mut report = self.report(changed);
        if let Some(refusals) = refusals {
            report.refusals = refusals.await.expect("the intruder's machine stays up");
        }
        report
    }

    pub(super) fn cx(&self, keys: Vec<PartitionKey>, rots: bool) -> Context {
        Context {
            rt: self.rt.clone(),
            nodes: self.nodes.clone(),
            keys,
            history: self.history.clone(),
            harm: self.bed.harm.clone(),
            topics: self.each_topic(),
            next_value: Shared::new(1),
            rots,
            next_transaction: Shared::new(0),
            ending: Shared::new(false),
            written: Shared::new(false),
        }
    }

    pub(super) async fn all_ready(&self) {
        for node in &self.nodes {
            let ready = timeout(&self.rt, HEALED_WITHIN, node.ready(&self.rt)).await;
            assert!(
                ready.is_ok(),
                "node {} never gets ready: {:?}",
                node.id,
                node.unready()
            );
        }
    }

    /// Waits until nobody changes anything any more, and nothing moves. Then looks at what has come and gone.
    async fn settle(&mut self, changes: Changes) -> Changed {
        let ended = timeout(&self.rt, HEALED_WITHIN, changes.operator).await;
        assert_eq!(ended, Ok(Some(())), "the operator gets no answer");
        let passed = timeout(&self.rt, HEALED_WITHIN, changes.passing).await;
        let passed = passed.ok().flatten();
        let passed = passed.expect("a topic can be made and deleted after healing");
        let rest = timeout(&self.rt, HEALED_WITHIN, at_rest(&self.rt, &self.nodes));
        let moves = rest.await.expect("moves never end");
        self.all_ready().await;
        self.judge_passed(&passed).await;
        Changed {
            moves,
            topics: passed.deleted.len() as u32,
            removed: self.nodes.iter().map(Node::turns).sum(),
        }
    }

    fn report(&self, changed: Changed) -> Report {
        let sim = self.rt.sim();
        let is_commit = |operation: &&Operation| {
            let is_done = matches!(operation.completed, Some((_, Outcome::Done)));
            is_done && matches!(operation.action, Action::End { committed, .. } if committed)
        };
        self.history.with(|history| {
            for operation in history.operations() {
                let completed = operation.completed.as_ref().map_or(0, |c| c.0.0);
                sim.trace(operation.invoked.0 ^ completed.rotate_left(32));
            }
            Report {
                trace_hash: 0,
                counts: history.counts(),
                harm: self.bed.harm.with(|harm| *harm),
                changed,
                epochs: self.leaders.with(|leaders| leaders.len()),
                passes: self.nodes.iter().map(Node::passes).sum(),
                refusals: 0,
                bulk: self.nodes.iter().map(Node::bulk_counts).sum(),
                transactions: history.operations().iter().filter(is_commit).count(),
            }
        })
    }

    /// The topic of each key. The history hears which ones are compacted.
    fn each_topic(&self) -> Vec<Topic> {
        let each = |topic: &Topic| vec![topic.clone(); PARTITIONS as usize];
        let topics: Vec<Topic> = self.topics.iter().flat_map(each).collect();
        self.history.with(|history| {
            let keys = (0..).map(Key).zip(&topics);
            let compacted = keys.filter(|(_, topic)| topic.is_compacted);
            compacted.for_each(|(key, _)| history.compact(key));
        });
        topics
    }

    /// Waits until the cluster is formed, and makes the topics.
    pub(super) async fn found(&mut self) -> Vec<PartitionKey> {
        self.all_ready().await;
        let random = &mut self.random;
        let specs = self.topics.iter().map(|topic| topic.spec(random));
        let request = AdminRequest::CreateTopics {
            topics: specs.collect(),
            validate_only: false,
        };
        let AdminReply::Created(created) = self.admin(request).await else {
            panic!("a creation is answered by what was created")
        };
        let mut keys = Vec::new();
        for topic in created {
            let topic = topic.expect("the topic is created");
            for partition in 0..PARTITIONS {
                keys.push(PartitionKey {
                    topic: topic.id,
                    partition: PartitionIndex(partition),
                });
            }
        }
        keys
    }

    /// Asks one node after the other until the one that decides has answered.
    pub(super) async fn admin(&self, request: AdminRequest) -> AdminReply {
        let limit = Duration::from_secs(10);
        for round in 0..500 {
            let node = &self.nodes[round % self.nodes.len()];
            let request = request.clone();
            let ask = |broker: Handle| async move { broker.admin(request, limit).await };
            match node.call(&self.rt, limit, ask).await {
                Some(Ok(reply)) => return reply,
                _ => self.rt.sleep(Duration::from_millis(20)).await,
            }
        }
        panic!("no node decides on metadata");
    }

    fn change(&mut self, cx: &Context, keeps_disks: bool) -> Changes {
        let copies_min = if keeps_disks { 1 } else { 2 };
        let topics = self
            .topics
            .iter()
            .map(|topic| topic.name)
            .chain([short_lived::NAME]);
        let operator = changes::work(
            self.bed.clone(),
            topics.collect(),
            copies_min,
            cx.ending.clone(),
        );

        let passing = Passing {
            cx: cx.clone(),
            random: Random::new(self.random.next_u64()),
            copies_min,
            deleted: Vec::new(),
        };
        Changes {
            operator: self.follow(operator),
            passing: self.follow(passing.work()),
        }
    }

    /// Runs a task on the clients' machine. It tells how it has ended.
    pub(super) fn follow<T: 'static>(
        &self,
        task: impl Future<Output = T> + 'static,
    ) -> Receiver<T> {
        let (tx, rx) = oneshot();
        self.rt.spawn(async move {
            // Nobody may wait for it.
            let _ = tx.send(task.await);
        });
        rx
    }
}

/// One leader an epoch: what each node says of itself never contradicts another.
async fn watch(cx: Context, leaders: Leaders) {
    // A lone node contradicts nobody: it is only counted how often it was elected.
    let pause = if cx.nodes.len() == 1 { 100 } else { 5 };
    loop {
        cx.rt.sleep(Duration::from_millis(pause)).await;
        for node in &cx.nodes {
            let broker = node.brokers();
            for (broker, key) in broker
                .iter()
                .flat_map(|b| cx.keys.iter().map(move |k| (b, k)))
            {
                let known = broker.leadership(*key);
                if let Some(leader) = known.leader {
                    let first = leaders.with(|l| *l.entry((*key, known.epoch)).or_insert(leader));
                    assert_eq!(
                        first, leader,
                        "two leaders of {key:?} in epoch {}",
                        known.epoch
                    );
                }
            }
        }
    }
}
