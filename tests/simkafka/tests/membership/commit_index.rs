//! A follower learns of a commit with the next append or heartbeat, unless something needs it
//! sooner. The scenarios 32 and 33 of consensus show the messages.

use std::time::Duration;

use corelog_base::{CoreId, NodeId, Offset, OffsetNumbering, PartitionIndex};
use corelog_broker::{Error, FetchRequest, FetchedPartition, Isolation, OffsetQuery, PartitionKey};
use corelog_cluster::ConfigResource;
use corelog_log::{Log, LogOptions};
use corelog_record::{BatchBuilder, Codec};
use corelog_simkafka::{
    DATA_DIR, OperatorCommand, Partition, SimNode, Task, Terminal, list_offset, produce_batch,
    produce_part, replica_fetch, run_on_core, set_config_request,
};

use crate::world::{Node, World};

/// Enough for a commit notice, and much less than the 100 ms between two heartbeats.
const PROMPTLY: Duration = Duration::from_millis(15);
const NEXT_HEARTBEAT: Duration = Duration::from_millis(120);
const TIMEOUT: Duration = Duration::from_secs(60);
const SMALL_BUDGET_BYTES: u64 = 512 << 10;

type FetchOutcome = Result<FetchedPartition, Error>;

/// Three nodes with one core, and one partition of `orders` with a replica on each.
struct Cluster {
    leader: Node,
    follower: Node,
    other: Node,
    key: PartitionKey,
    join: String,
    world: World,
}

impl Cluster {
    fn new() -> Self {
        let world = World::new();
        let (mut nodes, join) = world.cluster::<3>();
        let topic = nodes[0].create_with("orders", 1, 3, &[]);
        let key = PartitionKey { topic, partition: PartitionIndex(0) };
        nodes[0].is_healthy();
        nodes[0].produce("orders", 0, 1);

        nodes.sort_by_key(|node| !node.leads(key));
        let [leader, follower, other] = nodes;
        Self { leader, follower, other, key, join, world }
    }

    fn high_watermark(&self, node: &Node) -> Offset {
        node.replica_offsets(self.key).unwrap().high_watermark
    }

    /// Writes one record to `orders`, and returns the offset after it.
    fn write(&self, bytes: u64) -> Offset {
        self.write_to(&self.leader, self.key, bytes)
    }

    fn write_to(&self, leader: &Node, key: PartitionKey, bytes: u64) -> Offset {
        let broker = leader.brokers().remove(0);
        let mut batch = BatchBuilder::new(Codec::None);
        batch.push(broker.runtime().wall(), None, Some(&vec![7; bytes as usize]), &[]).unwrap();

        let writing = produce_batch(broker.clone(), produce_part(key, batch.finish()), TIMEOUT);
        self.finish(run_on_core(broker.runtime(), writing)).unwrap().plus(1)
    }

    /// Runs until the follower `other`, which never has readers, has just received a heartbeat.
    fn await_heartbeat(&self) {
        let end = self.write(1);
        self.step_until(|| self.high_watermark(&self.other) == end);
    }

    /// Writes a record whose commit no follower learns of, and returns the offset after it.
    fn write_unannounced(&self) -> Offset {
        self.await_heartbeat();
        let end = self.write(1);
        self.world.sim.run_for(PROMPTLY);

        for node in [&self.follower, &self.other] {
            assert_eq!(self.high_watermark(node), end.plus(-1));
        }
        end
    }

    /// Starts a fetch from the follower.
    fn fetch(&self, offset: Offset, wait_max: Duration) -> Task<Option<FetchOutcome>> {
        let request = replica_fetch(self.key, Isolation::Committed, offset, 1 << 20);
        let request = FetchRequest { wait_max, bytes_min: 1, ..request };
        let broker = self.follower.brokers().remove(0);
        let rt = broker.runtime().clone();
        Box::pin(run_on_core(&rt, async move { broker.fetch(request).await.remove(0) }))
    }

    fn finish<T: 'static>(&self, task: impl Future<Output = Option<T>> + 'static) -> T {
        self.leader.wait_for(task).flatten().unwrap()
    }

    /// Runs until `is_done`, and returns how long that took.
    #[track_caller]
    fn step_until(&self, is_done: impl Fn() -> bool) -> Duration {
        let start = self.world.sim.now();
        while !is_done() {
            assert!(self.world.sim.now().since(start) < TIMEOUT);
            self.world.sim.step();
        }
        self.world.sim.now().since(start)
    }

    /// Returns how long it takes until the node's high watermark is `end`.
    #[track_caller]
    fn time_to_learn(&self, node: &Node, end: Offset) -> Duration {
        self.step_until(|| self.high_watermark(node) == end)
    }

    /// Returns the first latest offset that one of the followers reports as the leader.
    fn first_end_of_successor(&self) -> Offset {
        let successor = || [&self.follower, &self.other].into_iter().find(|n| n.leads(self.key));
        self.step_until(|| successor().is_some());

        let broker = successor().unwrap().brokers().remove(0);
        self.leader.until(|| {
            let listing =
                list_offset(broker.clone(), self.key, Isolation::Committed, OffsetQuery::Latest);
            self.finish(run_on_core(broker.runtime(), listing)).ok()
        })
    }
}

#[test]
fn the_next_append_or_heartbeat_carries_a_commit() {
    let cluster = Cluster::new();
    let first = cluster.write_unannounced();
    let second = cluster.write(1);

    assert!(cluster.time_to_learn(&cluster.follower, first) < PROMPTLY);
    assert!(cluster.time_to_learn(&cluster.follower, second) < NEXT_HEARTBEAT);
}

#[cfg(debug_assertions)]
#[test]
fn all_commits_are_announced_until_the_upgrade_is_finalized() {
    use corelog_cluster::{FEATURE_LEVEL_MAX, LEVEL_OF_DEFERRED_COMMITS};
    use corelog_simkafka::planted::cap_feature_level;

    cap_feature_level(LEVEL_OF_DEFERRED_COMMITS - 1);
    let cluster = Cluster::new();
    let nodes = [&cluster.leader, &cluster.follower, &cluster.other];

    cap_feature_level(FEATURE_LEVEL_MAX);
    for node in nodes {
        node.stop();
        node.join(&cluster.join);
        node.is_ready();
        node.is_healthy();
    }
    cluster.step_until(|| cluster.leader.leads(cluster.key));
    cluster.world.sim.run_for(Duration::from_secs(1));

    for _ in 0..3 {
        assert!(cluster.time_to_learn(&cluster.follower, cluster.write(1)) < PROMPTLY);
    }

    cluster.leader.command(|| OperatorCommand::Finalize(LEVEL_OF_DEFERRED_COMMITS));
    cluster.write_unannounced();
}

#[test]
fn a_fetch_makes_a_follower_request_the_commit() {
    let cluster = Cluster::new();
    let end = cluster.write_unannounced();

    let start = cluster.world.sim.now();
    let fetched = cluster.finish(cluster.fetch(end.plus(-1), TIMEOUT)).unwrap();
    assert_eq!(fetched.next_offset(), Some(end));
    assert!(cluster.world.sim.now().since(start) < PROMPTLY);
}

/// The consumer has its offset from the leader.
#[test]
fn a_fetch_ahead_of_the_commit_waits_for_the_next_record() {
    let cluster = Cluster::new();
    let end = cluster.write_unannounced();

    let fetching = cluster.fetch(end, TIMEOUT);
    assert!(cluster.time_to_learn(&cluster.follower, end) < PROMPTLY);
    cluster.world.sim.run_for(PROMPTLY);
    let next_end = cluster.write(1);
    let fetched = cluster.finish(fetching).unwrap();
    assert_eq!((fetched.batches.len(), fetched.next_offset()), (1, Some(next_end)));

    let beyond_log = cluster.finish(cluster.fetch(next_end.plus(1), TIMEOUT));
    assert_eq!(beyond_log.err(), Some(Error::OffsetNotAvailable));
}

#[test]
fn a_fetch_that_has_waited_for_long_gets_a_record_promptly() {
    let cluster = Cluster::new();
    let fetching = cluster.fetch(cluster.write_unannounced(), TIMEOUT);
    cluster.world.sim.run_for(Duration::from_secs(30));

    let end = cluster.write(1);
    assert!(cluster.time_to_learn(&cluster.follower, end) < PROMPTLY);
    assert!(cluster.high_watermark(&cluster.other) < end);
    assert_eq!(cluster.finish(fetching).unwrap().next_offset(), Some(end));
}

#[test]
fn a_consumer_that_never_waits_is_a_reader_for_ten_seconds() {
    let cluster = Cluster::new();
    cluster.finish(cluster.fetch(Offset(0), Duration::ZERO)).unwrap();

    cluster.world.sim.run_for(Duration::from_secs(9));
    cluster.await_heartbeat();
    assert!(cluster.time_to_learn(&cluster.follower, cluster.write(1)) < PROMPTLY);

    cluster.world.sim.run_for(Duration::from_secs(1));
    cluster.write_unannounced();
}

#[test]
fn the_followers_of_the_metadata_learn_of_each_commit_promptly() {
    let cluster = Cluster::new();
    let nodes = [&cluster.leader, &cluster.follower, &cluster.other];
    let broker = cluster.leader.brokers().remove(0);

    for replicas_min in [1, 2, 3, 1] {
        let topic = ConfigResource::Topic("orders".into());
        let request = set_config_request([topic], "min.insync.replicas", replicas_min);
        let admin = broker.clone();
        let changing = async move { admin.admin(request, TIMEOUT).await.is_ok() };
        assert!(cluster.finish(run_on_core(broker.runtime(), changing)));

        let has_change = |node: &&Node| {
            node.brokers()[0].image(|image| {
                let topic = image.topic_named("orders").unwrap();
                image.topic_settings(topic.id).min_insync_replicas == replicas_min
            })
        };
        assert!(cluster.step_until(|| nodes.iter().all(has_change)) < PROMPTLY);
    }
}

#[test]
fn followers_apply_a_log_start_promptly() {
    let cluster = Cluster::new();
    let end = cluster.write_unannounced();
    cluster.leader.command(|| OperatorCommand::Trim("orders", end));

    let start = || cluster.follower.replica_offsets(cluster.key).unwrap().local_start;
    assert!(cluster.step_until(|| start() == end) < PROMPTLY);
}

/// Returns a cluster whose `follower` has only [`SMALL_BUDGET_BYTES`] for unsettled entries.
fn cluster_with_small_budget() -> Cluster {
    let cluster = Cluster::new();
    let follower = &cluster.follower;
    follower.stop();

    let mut log = LogOptions { unsettled_bytes_max: SMALL_BUDGET_BYTES, ..Default::default() };
    (log.journal.file_bytes, log.journal.prewrite_bytes) = (4 << 20, 256 << 10);
    let peers = format!("--join {} --advertise-peers {}", cluster.join, follower.name());
    follower.serve(&format!("--cores 1 {peers}"), log);
    follower.is_ready();
    follower.is_healthy();
    cluster
}

#[test]
fn a_follower_that_is_short_of_memory_settles_without_a_heartbeat() {
    let cluster = cluster_with_small_budget();
    let unsettled_bytes = || cluster.follower.brokers()[0].stats().log.unsettled_bytes;
    cluster.await_heartbeat();

    let end = cluster.write(SMALL_BUDGET_BYTES * 7 / 8);
    cluster.step_until(|| unsettled_bytes() > SMALL_BUDGET_BYTES / 2);
    cluster.step_until(|| unsettled_bytes() < SMALL_BUDGET_BYTES / 2);
    assert!(cluster.high_watermark(&cluster.other) < end);
}

/// The follower has acknowledged a batch while it had enough memory. Then a partition that it leads
/// needs that memory.
#[test]
fn a_producer_gets_the_memory_of_a_follower_without_a_heartbeat() {
    let cluster = cluster_with_small_budget();
    let node = &cluster.follower;
    let key = PartitionKey { topic: node.create_with("local", 1, 1, &[]), ..cluster.key };
    node.command(|| OperatorCommand::Reassign("local", 0, Some(vec![NodeId(node.id())])));
    node.until(|| node.run(async |client| client.list_moves().await).is_empty().then_some(()));
    node.produce("local", 0, 1);
    cluster.await_heartbeat();

    let end = cluster.write(SMALL_BUDGET_BYTES * 5 / 8);
    cluster.world.sim.run_for(PROMPTLY);
    assert!(cluster.high_watermark(node) < end);

    cluster.write_to(node, key, SMALL_BUDGET_BYTES * 5 / 8);
    assert!(cluster.high_watermark(&cluster.other) < end);
}

#[test]
fn a_follower_journals_the_commit_a_second_after_the_heartbeat() {
    let cluster = Cluster::new();
    let end = cluster.write_unannounced();
    cluster.world.sim.run_for(NEXT_HEARTBEAT + Duration::from_secs(1));
    cluster.follower.lose_power();

    assert_eq!(stored_commit(&cluster, &cluster.follower), end);
}

#[test]
fn a_follower_that_stops_learns_of_the_last_commit() {
    let cluster = Cluster::new();
    let end = cluster.write_unannounced();

    cluster.follower.terminate();
    assert!(cluster.time_to_learn(&cluster.follower, end) < PROMPTLY);
}

/// Returns the offset after the last entry that a stopped node's disk has as committed.
fn stored_commit(cluster: &Cluster, node: &Node) -> Offset {
    let (rt, journals, topic) = (node.host.runtime(CoreId(0)), node.journals(), cluster.key.topic);
    cluster.finish(run_on_core(&rt.clone(), async move {
        let options = LogOptions { dir: DATA_DIR.into(), ..Default::default() };
        let (groups, ..) = Log::open_read_only(rt, options, &journals).await.unwrap();

        let log = groups.iter().find(|log| log.topic == topic).unwrap();
        let last = log.entries.iter().rfind(|entry| entry.index <= log.hard_state.commit);
        last.map_or(log.settled.next_offset, |entry| entry.next_offset)
    }))
}

#[test]
fn a_successor_never_shows_less_than_was_acknowledged() {
    for end_leader in [SimNode::terminate, SimNode::kill] {
        let cluster = Cluster::new();
        let end = cluster.write_unannounced();

        end_leader(&cluster.leader);
        assert_eq!(cluster.first_end_of_successor(), end);
        for node in [&cluster.follower, &cluster.other] {
            assert!(cluster.time_to_learn(node, end) < PROMPTLY);
        }
    }
}

#[test]
fn the_next_coordinator_has_the_last_committed_offset() {
    let cluster = Cluster::new();
    let nodes = [&cluster.leader, &cluster.follower, &cluster.other];
    let topic = cluster.leader.create_with("__consumer_offsets", 1, 3, &[]);
    cluster.leader.is_healthy();

    let key = PartitionKey { topic, partition: PartitionIndex(0) };
    let coordinator = || nodes[0].until(|| nodes.into_iter().find(|node| node.leads(key)));
    let orders = Partition { name: "orders", topic: cluster.key.topic, index: 0 };
    let first = coordinator();
    first.until(|| {
        first.wait_for(first.connect()?.commit_offset("g", orders, Offset(1)))??.body.ok()
    });

    let end = |node: &Node| node.replica_offsets(key).unwrap().high_watermark;
    assert_eq!(nodes.iter().filter(|node| end(node) == end(first)).count(), 1);
    first.kill();

    let next = coordinator();
    let read = || next.wait_for(next.connect()?.committed_offset("g", orders))??.body.ok();
    assert_eq!(next.until(read), Offset(1));
}

#[test]
fn log_recover_keeps_a_record_whose_commit_was_not_announced() {
    let cluster = Cluster::new();
    let end = cluster.write_unannounced();
    let Cluster { leader, follower, other, .. } = &cluster;
    [leader, follower, other].iter().for_each(|node| node.kill());
    assert!(stored_commit(&cluster, follower) < end);

    let recovery = follower.recover(Some(vec![leader.id(), other.id()]), OffsetNumbering::Keep);
    follower.wait_for(recovery).unwrap().unwrap();
    follower.join(&cluster.join);
    follower.is_ready();
    assert_eq!(follower.consume("orders", 0), end.0);
}

#[test]
fn cluster_recover_keeps_a_record_whose_commit_was_not_announced() {
    let cluster = Cluster::new();
    let Cluster { leader, follower, other, .. } = &cluster;
    let replicas = vec![NodeId(leader.id()), NodeId(follower.id())];
    leader.command(|| OperatorCommand::Reassign("orders", 0, Some(replicas.clone())));
    leader.until(|| leader.run(async |client| client.list_moves().await).is_empty().then_some(()));

    cluster.time_to_learn(follower, cluster.write(1));
    let end = cluster.write(1);
    leader.kill();
    let offline = other.until(|| other.run(async |client| client.offline_partitions().await).pop());
    assert!(cluster.high_watermark(follower) < end);

    let terminal = Terminal::new(&cluster.world.sim.add_host().runtime(CoreId(0)), other.address());
    let recover = || terminal.force_election(offline.clone(), OffsetNumbering::Keep);
    other.until(|| other.wait_for(recover())?.ok());
    assert_eq!(other.consume("orders", 0), end.0);
}
