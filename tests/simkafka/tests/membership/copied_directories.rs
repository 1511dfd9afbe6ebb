//! Nodes that start from a copy of their data directory, beside a producer that outlives them.

use std::time::Duration;

use corelog_base::{CoreId, Offset};
use corelog_client::TopicFilter;
use corelog_record::{BatchBuilder, Codec, iter_batches};
use corelog_sim::DiskSnapshot;
use corelog_simkafka::{
    Connection, FetchParams, OperatorCommand, Partition, ProduceParams, ProducerSession,
    ResponseFuture, TransactionConfig,
};
use corelog_wire::kafka::ErrorCode;

use crate::waits::finding;
use crate::world::{Node, World};

const TOPIC: &str = "payments";
const STATES: &str = "__transaction_state";
const COPIED: &str = "copied_directory";
/// The mark of a simulated directory that was never copied.
const FIRST_MARK: &str = "/data/original-0-0";
const TIMEOUT: Duration = Duration::from_secs(30);

/// A cluster, and a producer of the classic protocol whose transaction has the record at offset 0.
struct Scene<const N: usize> {
    nodes: [Node; N],
    join: String,
    producer: ProducerSession,
    world: World,
}

/// Repeats a request at the transaction coordinator until it succeeds.
#[track_caller]
fn call<T: 'static>(
    node: &Node,
    send: impl Fn(&Connection) -> ResponseFuture<Result<T, ErrorCode>>,
) -> T {
    node.until(|| node.ask_leader(STATES, 0, |connection, _| send(connection))?.ok())
}

fn init_producer(node: &Node, id: &str) -> ProducerSession {
    let config = TransactionConfig { id: id.into(), has_epoch_per_transaction: false };
    call(node, |leader| leader.init_transactions(&config, TIMEOUT))
}

impl<const N: usize> Scene<N> {
    fn new() -> Self {
        let world = World::new();
        let (nodes, join) = world.cluster_with("-s broker.transaction.state.log.num.partitions=1");
        let first: &Node = &nodes[0];
        first.create(TOPIC, 1, N as i16);
        first.wait_for(first.connect().unwrap().find_transaction_coordinator("payer"));

        let producer = init_producer(first, "payer");
        let scene = Self { nodes, join, producer, world };
        scene.write(&scene.producer);
        scene
    }

    /// Returns a node that is running.
    fn node(&self) -> &Node {
        self.nodes.iter().find(|node| node.is_running()).unwrap()
    }

    /// Writes a producer's first record, in a transaction.
    fn write(&self, producer: &ProducerSession) -> Offset {
        let node = self.node();
        let metadata = node.run(async |client| client.metadata(TopicFilter::All).await);
        let partition = Partition { name: TOPIC, topic: metadata.topics[TOPIC].id, index: 0 };
        call(node, |leader| leader.add_partition(producer, partition));

        node.until(|| {
            let mut batch = BatchBuilder::new(Codec::None);
            batch.transactional().producer(producer.batch_producer(0));
            batch.push(node.host.runtime(CoreId(0)).wall(), None, Some(b"value"), &[]).unwrap();
            let params = ProduceParams {
                transaction: Some(producer.config.clone()),
                ..ProduceParams::one_batch(partition, batch.finish(), Duration::from_secs(5))
            };
            node.ask_leader(TOPIC, 0, |leader, _| leader.produce(&params))?[0].ok()
        })
    }

    /// Returns the first result of a commit that comes from a loaded coordinator.
    fn commit(&self, producer: &ProducerSession) -> Result<(), ErrorCode> {
        let send = |leader: &Connection, _| leader.end_transaction(producer, true);
        self.node().until(|| match self.node().ask_leader(STATES, 0, send)? {
            Err(ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS) => None,
            result => Some(result.map(drop)),
        })
    }

    #[track_caller]
    fn check_commit_is_held(&self) {
        assert_eq!(self.commit(&self.producer), Err(ErrorCode::CONCURRENT_TRANSACTIONS));
        assert!(finding(self.node(), COPIED).message.contains("corelog cluster confirm moved"));
    }

    /// Checks that nothing waits for the operator, and that the open transaction commits.
    #[track_caller]
    fn check_commits(&self) {
        let health = self.node().run(async |client| client.health().await);
        assert!(health.warnings.iter().all(|warning| warning.kind != COPIED));
        assert_eq!(self.commit(&self.producer), Ok(()));
        assert_eq!(self.read_committed(), [Offset(0)]);
    }

    /// Waits until no transaction is open, and returns the offsets of the committed records.
    fn read_committed(&self) -> Vec<Offset> {
        self.node().until(|| {
            let outcomes = self.node().ask_leader(TOPIC, 0, |leader, partition| {
                let params = FetchParams::one_partition(partition, Offset(0), 1 << 20);
                leader.fetch(&FetchParams { is_read_committed: true, ..params })
            });
            let fetched = outcomes?.remove(0).ok()?;
            let headers = Vec::from_iter(iter_batches(&fetched.batches).map(|b| b.unwrap().0));

            let committed = headers.iter().filter(|header| {
                !header.attributes.is_control()
                    && !fetched.aborted.contains(&(header.producer_id, header.base_offset))
            });
            (headers.last()?.next_offset() == fetched.high_watermark)
                .then(|| committed.map(|header| header.base_offset).collect())
        })
    }

    /// Kills all nodes, and returns a snapshot of each disk.
    fn kill_and_snapshot(&self) -> [DiskSnapshot; N] {
        self.nodes.iter().for_each(|node| node.kill());
        self.nodes.each_ref().map(Node::backup)
    }

    /// Kills all nodes, and replaces each data directory with a copy.
    fn put_copies(&self, snapshots: &[DiskSnapshot; N]) {
        for (node, snapshot) in self.nodes.iter().zip(snapshots) {
            node.put_data(&snapshot.copied());
        }
    }

    fn start(&self, nodes: &[Node]) {
        nodes.iter().for_each(|node| node.join(&self.join));
        nodes.iter().for_each(Node::is_ready);
    }

    fn start_from_copies(&self) {
        self.put_copies(&self.kill_and_snapshot());
        self.start(&self.nodes);
    }
}

/// New records get the offsets of lost ones. With the same epoch, a running consumer skipped them.
#[test]
fn an_only_replica_in_a_copy_leads_in_an_epoch_that_its_original_has_not_used() {
    let scene = Scene::<1>::new();
    let epoch_after_start = || {
        scene.start(&scene.nodes);
        scene.node().until(|| {
            let metadata = scene.node().run(async |client| client.metadata(TopicFilter::All).await);
            let partition = metadata.topics[TOPIC].partitions.values().next()?;
            partition.leader.map(|_| partition.leader_epoch)
        })
    };

    let backups = scene.kill_and_snapshot();
    let lost_epoch = epoch_after_start();
    scene.kill_and_snapshot();
    scene.put_copies(&backups);
    let restored_epoch = epoch_after_start();
    assert!(restored_epoch > lost_epoch, "{restored_epoch} follows {lost_epoch}");

    scene.kill_and_snapshot();
    assert_eq!(epoch_after_start().0, restored_epoch.0 + 1, "only the first start skips");
}

fn check_restore<const N: usize>() {
    let scene = Scene::<N>::new();
    let backups = scene.kill_and_snapshot();
    scene.start(&scene.nodes);
    call(scene.node(), |leader| leader.end_transaction(&scene.producer, false));

    // No clock tells the transactions of the backup from later ones.
    scene.put_copies(&backups);
    scene.nodes.iter().for_each(|node| node.host.set_wall_skew(-3_600_000));
    scene.start(&scene.nodes);
    scene.check_commit_is_held();

    let later = init_producer(scene.node(), "later");
    let offset = scene.write(&later);
    assert_eq!(scene.commit(&later), Ok(()));

    scene.node().command(|| OperatorCommand::ConfirmRestored);
    assert_eq!(scene.read_committed(), [offset]);
    assert_eq!(scene.commit(&scene.producer), Err(ErrorCode::PRODUCER_FENCED));
}

#[test]
fn a_restored_node_commits_no_record_that_its_original_has_aborted() {
    check_restore::<1>();
}

#[test]
fn a_restored_cluster_commits_no_record_that_its_original_has_aborted() {
    check_restore::<3>();
}

#[test]
fn a_moved_cluster_keeps_a_held_transaction_through_kills_and_another_move() {
    let scene = Scene::<3>::new();
    scene.start_from_copies();
    scene.check_commit_is_held();

    // The coordinator moves to another node.
    let coordinator = scene.node().leader(STATES, 0).unwrap();
    scene.nodes.iter().find(|node| node.id() == coordinator).unwrap().kill();
    scene.world.sim.run_for(TIMEOUT + Duration::from_secs(5));
    scene.check_commit_is_held();

    scene.nodes.iter().for_each(|node| node.lose_power());
    scene.start(&scene.nodes);
    scene.check_commit_is_held();

    scene.start_from_copies();
    scene.check_commit_is_held();

    scene.node().command(|| OperatorCommand::ConfirmMoved);
    scene.kill_and_snapshot();
    scene.start(&scene.nodes);
    scene.check_commits();
}

#[test]
fn no_power_loss_during_the_start_makes_a_copy_an_original() {
    let scene = Scene::<1>::new();
    let backups = scene.kill_and_snapshot();
    scene.start(&scene.nodes);
    let node = &scene.nodes[0];

    for step in 1.. {
        scene.put_copies(&backups);
        node.join(&scene.join);
        scene.world.sim.run_for(Duration::from_millis(2 * step));
        let files = node.host.disk(|disk| disk.files());
        let was_replaced = files.iter().all(|(path, _)| !path.ends_with(FIRST_MARK));
        node.lose_power();

        scene.start(&scene.nodes);
        assert!(node.brokers()[0].image(|image| image.directory_copies().is_unconfirmed()));
        if was_replaced {
            assert!(step > 1);
            break;
        }
    }
}

#[test]
fn members_that_move_one_by_one_need_no_answer() {
    let scene = Scene::<3>::new();
    for node in &scene.nodes {
        node.stop();
        node.put_data(&node.backup().copied());
        scene.start(std::slice::from_ref(node));
    }
    scene.check_commits();
}

#[test]
fn a_member_that_moves_while_all_are_stopped_needs_no_answer() {
    let scene = Scene::<3>::new();
    let [snapshot, ..] = scene.kill_and_snapshot();
    scene.nodes[0].put_data(&snapshot.copied());
    scene.start(&scene.nodes);
    scene.check_commits();
}

#[test]
fn a_member_that_starts_after_the_answer_needs_no_second_one() {
    let scene = Scene::<3>::new();
    scene.put_copies(&scene.kill_and_snapshot());
    scene.start(&scene.nodes[..2]);
    scene.check_commit_is_held();

    scene.node().command(|| OperatorCommand::ConfirmMoved);
    scene.start(&scene.nodes[2..]);
    scene.check_commits();
}

#[test]
fn a_backup_from_before_the_cluster_grew_needs_no_answer() {
    let world = World::new();
    let ([first, second, _third], join) = world.cluster();
    first.stop();
    let backup = first.backup().copied();
    first.join(&join);
    first.is_ready();

    let (added, _) = world.nodes::<2>();
    for node in &added {
        node.join(&second.name());
        node.is_ready();
    }
    first.put_data(&backup);
    first.join(&join);
    first.is_ready();

    let copies = first.brokers()[0].image(|image| image.directory_copies());
    assert_eq!((copies.latest, copies.is_unconfirmed()), (1, false));
}

#[test]
fn a_member_with_an_empty_directory_is_no_witness() {
    let scene = Scene::<3>::new();
    scene.put_copies(&scene.kill_and_snapshot());
    scene.nodes[2].lose_data();
    scene.start(&scene.nodes);

    scene.world.sim.run_for(Duration::from_secs(2));
    scene.check_commit_is_held();
}

#[test]
fn a_snapshot_and_a_directory_without_a_mark_count_as_the_original() {
    for has_mark in [true, false] {
        let scene = Scene::<1>::new();
        let [snapshot] = scene.kill_and_snapshot();
        let node = &scene.nodes[0];
        if has_mark {
            node.put_data(&snapshot);
        } else {
            node.put_data(&snapshot.copied());
            node.host.disk(|disk| disk.delete(FIRST_MARK.as_ref())).unwrap();
        }

        scene.start(&scene.nodes);
        scene.check_commits();
    }
}
