//! One run of a guarded cluster workload: forms the cluster, runs clients under faults, and checks
//! their history.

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

/// The statistics of one seed of a cluster workload.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Report/*>ClusterReport*/ {
    /// A hash of the run's events. Two runs of one seed have the same hash.
    pub trace_hash: u64,
    /// The counts of the clients' operations.
    pub counts: Counts,
    pub harm/*>fault_counts*/: Harm,
    pub changed/*>change_counts*/: Changed,
    /// The number of leader epochs in which a leader was observed, over all partitions.
    pub epochs/*>leader_epochs*/: usize,
    /// The number of compaction passes since the nodes last started.
    pub passes/*>compaction_passes*/: u64,
    /// The number of transactions whose commit was acknowledged.
    pub transactions/*>committed_transactions*/: usize,
    /// How often a client without ACLs was refused.
    pub refusals/*>acl_refusals*/: u64,
    pub bulk: BulkCounts,
}

/// Counts of the administrative changes during a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Changed/*>ChangeCounts*/ {
    /// The number of reassignments that were started, of partitions or of the controller quorum.
    pub moves: u32,
    pub topics/*>deleted_topics*/: u32,
    pub removed/*>removed_nodes*/: u32,
}

/// The size, the topics and the faults of a cluster workload.
#[derive(Clone)]
pub struct Setting/*>ClusterRunOptions*/ {
    pub nodes/*>node_count*/: usize,
    /// How long faults are injected, in simulated time.
    pub duration/*>fault_duration*/: Duration,
    /// Whether disks ignore flushes, so that a power loss destroys acknowledged records. The
    /// checker must catch this.
    pub forgets_flushes: bool,
    /// Whether partitions move, topics are created and deleted, and nodes join and leave.
    pub moves/*>changes_cluster*/: bool,
    /// Whether records are acknowledged before they are flushed. Only a minority then loses power
    /// at a time.
    pub is_written/*>acks_before_flush*/: bool,
    /// Whether bits flip in the segments of one node.
    pub rots/*>has_bit_rot*/: bool,
    /// Whether retention and compaction keep the topics small, and a lagging replica soon leaves
    /// the ISR.
    pub is_bounded: bool,
}

impl Setting {
    /// Returns the default options for a cluster of this size.
    pub fn of/*>new*/(node_count: usize) -> Self {
        Self {
            nodes: node_count,
            duration: Duration::from_secs(8),
            forgets_flushes: false,
            moves: false,
            is_written: false,
            rots: false,
            is_bounded: false,
        }
    }

    /// Returns the options of the workload `rotten`: three nodes, one of which has bit flips on its
    /// disk.
    pub fn rotten() -> Self {
        Self {
            rots: true,
            ..Self::of(3)
        }
    }

    /// Returns the options of the workload `members`: four hosts, on which members, topics and
    /// replicas change.
    pub fn members() -> Self {
        Self {
            moves: true,
            ..Self::of(4)
        }
    }

    /// Returns the options of the workload `written`: topics with the durabilities `written` and
    /// `memory`, on three or five nodes.
    pub fn written(seed: u64) -> Self {
        Self {
            is_written: true,
            ..Self::of(if seed.is_multiple_of(2) { 3 } else { 5 })
        }
    }

    /// Returns the options for a cluster whose topics stay small under a steady load.
    pub(super) fn bounded(node_count: usize) -> Self {
        Self {
            is_bounded: true,
            ..Self::of(node_count)
        }
    }

    /// Returns how many nodes may lack acknowledged records at the same time.
    fn wounded_max/*>nodes_lacking_data_max*/(&self) -> usize {
        if self.is_written {
            (self.nodes - 1) / 2
        } else {
            self.nodes
        }
    }
}

/// The time limit for each pending operation or repair after all faults are healed.
pub(super) const HEALED_WITHIN/*>RECOVERY_TIMEOUT*/: Duration = Duration::from_secs(120);

/// How often an admin request is sent before the run fails.
const ADMIN_ATTEMPTS_MAX: usize = 500;

/// Runs one seed of a cluster workload: clients under random faults, followed by the final checks.
///
/// # Panics
/// If a check fails.
pub fn run(seed: u64, options: &Setting) -> Report {
    let sim = Sim::new(seed, corelog_sim::Options::default());
    let _logging = super::logging::if_asked(&sim);
    let (cluster, _) = Cluster::new(&sim, options);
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
        .run(cluster.live(options.clone(), intruder));
    report.trace_hash = sim.trace_hash();
    report
}

/// The first leader that was observed for each partition and leader epoch.
type Leaders/*>LeadersByEpoch*/ = Shared<BTreeMap<(PartitionKey, LeaderEpoch), NodeId>>;

/// A simulated cluster, with its topics and the history of its clients.
pub(super) struct Cluster/*>SimCluster*/ {
    topics: Vec<Topic>,
    pub(super) bed/*>testbed*/: Testbed,
    /// The runtime of the clients' host.
    pub(super) rt: Runtime,
    pub(super) nodes: Vec<Node>,

    pub(super) random: Random,
    history: Shared<History>,
    leaders: Leaders,
    pub(super) deliveries: Shared<Deliveries>,
}

/// The tasks that change the cluster in the workload `members`. They finish soon after the clients.
struct Changes/*>ChangeTasks*/ {
    /// Resolves when the operator has made its last change.
    operator: Receiver<()>,
    passing/*>topic_churn*/: Receiver<Passed>,
}

impl Cluster {
    /// Creates the hosts of a cluster without starting a node. Also returns the clients' host.
    pub(super) fn new(sim: &Sim, options: &Setting) -> (Self, Host) {
        let configs: &[_] = if options.is_bounded {
            &[
                ("replica.lag.time.max.ms", "2000"),
                ("log.retention.check.interval.ms", "500"),
            ]
        } else {
            &[]
        };
        let nodes: Vec<Node> = (0..options.nodes)
            .map(|_| {
                let host = sim.add_host();
                host.disk(|disk| disk.faults.forgets_flushes = options.forgets_flushes);
                Node::guarded(host, options.nodes, settings::file(configs))
            })
            .collect();
        let testbed = Testbed::new(sim, nodes.clone());
        let driver = testbed.rt.host();
        let mut random = sim.fork_random();
        // If the membership changes, the last node may join later.
        let has_spare_node = options.moves && random.chance(500);
        let initial_members = options.nodes - usize::from(has_spare_node);
        for node in &nodes[..initial_members] {
            node.join(&nodes[..initial_members]);
        }
        let cluster = Self {
            topics: if options.is_bounded {
                topics::bounded()
            } else {
                topics::choose(initial_members, options.is_written, &mut random)
            },
            rt: testbed.rt.clone(),
            bed: testbed,
            nodes,
            random,
            history: Shared::new(History::default()),
            leaders: Shared::new(BTreeMap::new()),
            deliveries: Shared::new(Deliveries::default()),
        };
        (cluster, driver)
    }

    /// Starts the nodes and the clients, injects faults, and runs the final checks. With an
    /// `intruder` runtime, a client without ACLs runs there.
    async fn live/*>run_workload*/(mut self, options: Setting, intruder: Option<Runtime>) -> Report {
        for node in &self.nodes {
            node.start(1 + self.random.below(3) as u16, &self.rt);
        }
        let keys = self.found().await;
        let cx = self.cx(keys.clone(), options.rots);
        if intruder.is_some() {
            acls::create(&self).await;
        }
        let refusals = intruder.map(|rt| on(&rt, intrude(rt.clone(), cx.clone())));
        let client_kinds = client_mix::choose(&options, &mut self.random);
        let clients = self.open(&cx, client_kinds);
        self.rt.spawn(watch(cx.clone(), self.leaders.clone()));
        // If one disk is lost while another is corrupt, no intact replica of a record may be left.
        let keeps_disks = options.rots || options.moves && self.random.chance(500);
        let changes = options.moves.then(|| self.change(&cx, keeps_disks));
        let nemesis = Guard {
            bed: self.bed.clone(),
            keeps_disks,
            rots: options.rots,
            wounded_max: options.wounded_max(),
            topics: self.topics.clone(),
            history: self.history.clone(),
            stops: Shared::new(0),
        };
        nemesis.rage(options.duration).await;
        cx.ending.with(|ending| *ending = true);
        // Share consumers finish last, because they must receive every record.
        let is_share_consumer = |client: &Client| client.work == Work::Share;
        let (share_consumers, others): (Vec<_>, Vec<_>) = clients.into_iter().partition(is_share_consumer);
        let has_share_group = !share_consumers.is_empty();
        self.join(others).await;
        cx.written.with(|done| *done = true);
        self.join(share_consumers).await;
        self.all_ready().await;
        let change_counts = match changes {
            Some(changes) => self.settle(changes).await,
            None => Changed::default(),
        };
        self.judge(&cx, has_share_group).await;
        let mut report = self.report(change_counts);
        if let Some(refusals) = refusals {
            report.refusals = refusals.await.expect("the intruder's machine stays up");
        }
        report
    }

    /// Creates the shared state for clients of the partitions `keys`.
    pub(super) fn cx/*>client_context*/(&self, keys: Vec<PartitionKey>, has_bit_rot: bool) -> Context {
        Context {
            rt: self.rt.clone(),
            nodes: self.nodes.clone(),
            keys,
            history: self.history.clone(),
            harm: self.bed.harm.clone(),
            topics: self.each_topic(),
            next_value: Shared::new(1),
            rots: has_bit_rot,
            next_transaction: Shared::new(0),
            ending: Shared::new(false),
            written: Shared::new(false),
        }
    }

    /// Waits until all members are serving. Panics if one takes longer than [`HEALED_WITHIN`].
    pub(super) async fn all_ready/*>wait_until_all_ready*/(&self) {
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

    /// Waits for the tasks that change the cluster, and for all reassignments. Then checks the
    /// short-lived topics.
    async fn settle/*>finish_changes*/(&mut self, changes: Changes) -> Changed {
        let ended = timeout(&self.rt, HEALED_WITHIN, changes.operator).await;
        assert_eq!(ended, Ok(Some(())), "the operator does not finish");
        let churn = timeout(&self.rt, HEALED_WITHIN, changes.passing).await;
        let churn = churn.ok().flatten();
        let churn = churn.expect("a topic can be created and deleted after healing");
        let moves_done = timeout(&self.rt, HEALED_WITHIN, at_rest(&self.rt, &self.nodes));
        let moves = moves_done.await.expect("moves never end");
        self.all_ready().await;
        self.judge_passed(&churn).await;
        Changed {
            moves,
            topics: churn.deleted.len() as u32,
            removed: self.nodes.iter().map(Node::turns).sum(),
        }
    }

    /// Collects the statistics of the run, and adds the times of all operations to the simulator's
    /// trace.
    fn report/*>build_report*/(&self, change_counts: Changed) -> Report {
        let sim = self.rt.sim();
        let is_commit = |operation: &&Operation| {
            let is_done = matches!(operation.completed, Some((_, Outcome::Done)));
            is_done && matches!(operation.action, Action::End { committed, .. } if committed)
        };
        self.history.with(|history| {
            for operation in history.operations() {
                let completed = operation.completed.as_ref().map_or(0, |(time, _)| time.0);
                sim.trace(operation.invoked.0 ^ completed.rotate_left(32));
            }
            Report {
                trace_hash: 0,
                counts: history.counts(),
                harm: self.bed.harm.with(|counts| *counts),
                changed: change_counts,
                epochs: self.leaders.with(|leaders| leaders.len()),
                passes: self.nodes.iter().map(Node::passes).sum(),
                refusals: 0,
                bulk: self.nodes.iter().map(Node::bulk_counts).sum(),
                transactions: history.operations().iter().filter(is_commit).count(),
            }
        })
    }

    /// Returns the topic of each partition, and marks the compacted partitions in the history.
    fn each_topic/*>register_partition_topics*/(&self) -> Vec<Topic> {
        let per_partition = |topic: &Topic| vec![topic.clone(); PARTITIONS as usize];
        let topics: Vec<Topic> = self.topics.iter().flat_map(per_partition).collect();
        self.history.with(|history| {
            let keys = (0..).map(Key).zip(&topics);
            let compacted = keys.filter(|(_, topic)| topic.is_compacted);
            compacted.for_each(|(key, _)| history.compact(key));
        });
        topics
    }

    /// Waits until the cluster has formed, and creates the topics. Returns their partitions.
    pub(super) async fn found/*>bootstrap*/(&mut self) -> Vec<PartitionKey> {
        self.all_ready().await;
        let random = &mut self.random;
        let specs = self.topics.iter().map(|topic| topic.spec(random));
        let request = AdminRequest::CreateTopics {
            topics: specs.collect(),
            validate_only: false,
        };
        let AdminReply::Created(created) = self.admin(request).await else {
            panic!("unexpected reply to CreateTopics")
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

    /// Sends an admin request to one node after the other, until the controller has replied.
    pub(super) async fn admin(&self, request: AdminRequest) -> AdminReply {
        let time_limit = Duration::from_secs(10);
        for attempt in 0..ADMIN_ATTEMPTS_MAX {
            let node = &self.nodes[attempt % self.nodes.len()];
            let request = request.clone();
            let send = |broker: Handle| async move { broker.admin(request, time_limit).await };
            match node.call(&self.rt, time_limit, send).await {
                Some(Ok(reply)) => return reply,
                _ => self.rt.sleep(Duration::from_millis(20)).await,
            }
        }
        panic!("no controller replies to an admin request");
    }

    /// Spawns the operator, and the task that creates and deletes topics. Partitions keep at least
    /// two replicas, unless `keeps_disks` rules out the loss of a disk.
    fn change/*>start_changes*/(&mut self, cx: &Context, keeps_disks: bool) -> Changes {
        let replicas_min = if keeps_disks { 1 } else { 2 };
        let topics = self
            .topics
            .iter()
            .map(|topic| topic.name)
            .chain([short_lived::NAME]);
        let operator = changes::work(
            self.bed.clone(),
            topics.collect(),
            replicas_min,
            cx.ending.clone(),
        );

        let churn = Passing {
            cx: cx.clone(),
            random: Random::new(self.random.next_u64()),
            copies_min: replicas_min,
            deleted: Vec::new(),
        };
        Changes {
            operator: self.follow(operator),
            passing: self.follow(churn.work()),
        }
    }

    /// Spawns a task on the clients' host, and returns a receiver for its result.
    pub(super) fn follow/*>spawn*/<T: 'static>(
        &self,
        task: impl Future<Output = T> + 'static,
    ) -> Receiver<T> {
        let (tx, rx) = oneshot();
        self.rt.spawn(async move {
            // The caller may have dropped the receiver.
            let _ = tx.send(task.await);
        });
        rx
    }
}

/// Polls all cores forever, and asserts that no partition has two leaders in one epoch.
async fn watch/*>watch_leaders*/(cx: Context, leaders: Leaders) {
    // A single node can't disagree with another, so it is only polled to count its elections.
    let interval_ms = if cx.nodes.len() == 1 { 100 } else { 5 };
    loop {
        cx.rt.sleep(Duration::from_millis(interval_ms)).await;
        for node in &cx.nodes {
                        let brokers = node.brokers();
                        for (broker, key) in brokers
                            .iter()
                            .flat_map(|broker| cx.keys.iter().map(move |key| (broker, key)))
            {
                let leadership = broker.leadership(*key);
                if let Some(leader) = leadership.leader {
                    let first_leader = leaders.with(|seen| *seen.entry((*key, leadership.epoch)).or_insert(leader));
                    assert_eq!(
                        first_leader, leader,
                        "two leaders of {key:?} in epoch {}",
                        leadership.epoch
                    );
                }
            }
        }
    }
}
