//! Producers and a registry's clients keep running while the whole cluster is restored.
//!
//! A seed chooses the clients' steps, the kind of copy, and the clocks. A backup is taken of
//! stopped nodes. A snapshot is taken of running ones, in the middle of their blocks of ids. The
//! same copy is restored twice, and no client ever ends: a refused one tries again later.
//!
//! Properties:
//!
//! - No producer id and epoch is given to two producers, and no schema id to two schemas.
//! - A record that was acknowledged since the last restore is stored at its offset. It is committed
//!   if its producer's commit was acknowledged.
//!
//! The registry's thread and child process don't run in the simulator. [`Scenario::register`]
//! stands in for its writer, and uses the real rules for ids, the reservation in the metadata, and
//! the conditional append.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{
    LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId, Random, TimestampMs,
};
use corelog_broker::PartitionKey;
use corelog_cluster::SCHEMAS_TOPIC;
use corelog_record::{
    BatchBuilder, BatchProducer, Codec, EndMarker, RecordIter, iter_batches, records_section,
};
use corelog_sim::DiskSnapshot;
use corelog_simkafka::{
    Connection, ErrorCode, FetchParams, Partition, ProduceParams, ProducerSession, ResponseFuture,
    TransactionConfig, run_on_core,
};

use crate::world::{Node, World};

const TOPIC: &str = "orders";
const STATES: &str = "__transaction_state";
const TIMEOUT: Duration = Duration::from_secs(5);
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(10);
const YEAR_MS: i64 = 365 * 86_400_000;

/// A producer, with what a real one remembers.
struct Producer {
    id: ProducerId,
    epoch: ProducerEpoch,
    transactions: Option<TransactionConfig>,
    sequence: i32,
    /// The value that has the sequence, and is sent until it is acknowledged.
    pending_value: Option<u32>,
    /// The values of the open transaction.
    uncommitted_values: Vec<u32>,
}

/// The offset and the commit of a record, as they were acknowledged or as a log holds them.
#[derive(Clone, Copy, Debug)]
struct Outcome {
    /// `None` if the batch was acknowledged as a duplicate without an offset.
    offset: Option<Offset>,
    is_committed: bool,
}

struct Scenario {
    nodes: Vec<Node>,
    flags: Vec<String>,
    partition: Partition,
    random: Random,
    producers: Vec<Producer>,
    last_value: u32,
    /// The index of the producer that has got each id and epoch, in any history.
    owners: BTreeMap<(ProducerId, ProducerEpoch), usize>,
    /// The values that were acknowledged since the last restore.
    acknowledged: BTreeMap<u32, Outcome>,
    /// The schema ids of all histories.
    schema_ids: Vec<i32>,
    /// The id to which each running node's registry has skipped.
    skipped_to: BTreeMap<usize, i32>,
    world: World,
}

impl Producer {
    fn new(id: ProducerId, epoch: ProducerEpoch, transactions: Option<TransactionConfig>) -> Self {
        let uncommitted_values = Vec::new();
        Self { id, epoch, transactions, sequence: 0, pending_value: None, uncommitted_values }
    }

    fn session(&self) -> Option<ProducerSession> {
        let config = self.transactions.clone()?;
        Some(ProducerSession { config, id: self.id, epoch: self.epoch })
    }
}

impl Scenario {
    fn new(seed: u64, node_count: usize) -> Self {
        let world = World::with_seed(seed);
        let nodes = Vec::from_iter((0..node_count).map(|_| world.node()));
        let join = Vec::from_iter(nodes.iter().map(|node| node.name())).join(",");
        let flags = nodes.iter().map(|node| {
            let join = if node_count > 1 { format!("--join {join}") } else { String::new() };
            let peers = node.flags_as(&node.name());
            format!("{peers} {join} -s broker.transaction.state.log.num.partitions=1")
        });

        let mut scenario = Self {
            flags: flags.collect(),
            nodes,
            partition: Partition { name: TOPIC, topic: corelog_base::TopicId::ZERO, index: 0 },
            random: Random::new(seed),
            producers: Vec::new(),
            last_value: 0,
            owners: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            schema_ids: Vec::new(),
            skipped_to: BTreeMap::new(),
            world,
        };
        scenario.start_nodes();

        let first = &scenario.nodes[0];
        first.create(SCHEMAS_TOPIC, 1, node_count as i16);
        first.wait_for(first.connect().unwrap().find_transaction_coordinator("a"));
        scenario.partition.topic = first.create_with(TOPIC, 1, node_count as i16, &[]);
        scenario
    }

    /// Starts all nodes. Half of the time, their clocks are years ahead or behind.
    fn start_nodes(&mut self) {
        let skew_years = [0, 0, -10, 30][self.random.below(4) as usize];
        for (node, flags) in self.nodes.iter().zip(&self.flags) {
            node.host.set_wall_skew(skew_years * YEAR_MS);
            node.start(flags);
        }

        self.nodes.iter().for_each(Node::is_ready);
        self.skipped_to.clear();
    }

    fn copy_disks(&mut self, is_backup: bool) -> Vec<DiskSnapshot> {
        if !is_backup {
            return self.nodes.iter().map(Node::backup).collect();
        }

        for node in &self.nodes {
            node.terminate();
            node.exits(0, "");
        }
        let backups = self.nodes.iter().map(Node::backup).collect();
        self.start_nodes();
        backups
    }

    fn restore(&mut self, copies: &[DiskSnapshot]) {
        for (node, copy) in self.nodes.iter().zip(copies) {
            node.put_data(copy);
        }
        self.acknowledged.clear();
        self.start_nodes();
    }

    fn run_clients(&mut self, step_count: usize) {
        for _ in 0..step_count {
            // Half of the steps are those of the three latest producers.
            let count = self.producers.len() as u64;
            let among = if self.random.chance(500) { count.min(3) } else { count };
            let index = (count - self.random.below(among.max(1))).saturating_sub(1) as usize;

            match self.random.below(40) {
                0 => self.world.sim.run_for(TRANSACTION_TIMEOUT),
                1..4 => self.register(),
                4..10 => self.start_producer(),
                _ if count == 0 => self.start_producer(),
                10..18 => self.end_transaction(index),
                _ => self.send(index),
            }
        }
    }

    /// Repeats a request at the leader of a topic until its outcome is final.
    fn call<T: 'static>(
        &self,
        topic: &'static str,
        send: impl Fn(&Connection) -> ResponseFuture<Result<T, ErrorCode>>,
    ) -> Result<T, ErrorCode> {
        let node = &self.nodes[0];
        node.until(|| match node.ask_leader(topic, 0, |leader, _| send(leader))? {
            Err(code) if is_retriable(code) => None,
            outcome => Some(outcome),
        })
    }

    fn start_producer(&mut self) {
        let producer = if self.random.chance(400) {
            let id = self.call(TOPIC, Connection::init_producer_id).unwrap();
            Producer::new(id, ProducerEpoch(0), None)
        } else {
            let config = TransactionConfig {
                id: ["a", "b"][self.random.below(2) as usize].into(),
                has_epoch_per_transaction: self.random.chance(500),
            };
            let init = |leader: &Connection| leader.init_transactions(&config, TRANSACTION_TIMEOUT);
            let session = self.call(STATES, init).unwrap();
            Producer::new(session.id, session.epoch, Some(config))
        };

        self.producers.push(producer);
        self.check_sole_owner(self.producers.len() - 1);
    }

    fn check_sole_owner(&mut self, index: usize) {
        let Producer { id, epoch, .. } = self.producers[index];
        let owner = *self.owners.entry((id, epoch)).or_insert(index);
        assert_eq!(owner, index, "two producers have got {id:?} with {epoch:?}");
    }

    fn send(&mut self, index: usize) {
        if let Some(session) = self.producers[index].session()
            && !session.config.has_epoch_per_transaction
            && self.call(STATES, |leader| leader.add_partition(&session, self.partition)).is_err()
        {
            return;
        }

        self.last_value += 1;
        let value = *self.producers[index].pending_value.get_or_insert(self.last_value);
        let outcome = self.produce(&self.producers[index], value);

        let producer = &mut self.producers[index];
        match outcome {
            Ok(_) | Err(ErrorCode::DUPLICATE_SEQUENCE_NUMBER) => {
                producer.sequence += 1;
                producer.pending_value = None;
                producer.uncommitted_values.push(value);
                self.acknowledged
                    .insert(value, Outcome { offset: outcome.ok(), is_committed: false });
            }
            // Java's producer continues with an epoch of its own choice.
            Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER) if producer.transactions.is_none() => {
                producer.epoch.0 += 1;
                producer.sequence = 0;
            }
            Err(_) => {}
        }
    }

    fn produce(&self, producer: &Producer, value: u32) -> Result<Offset, ErrorCode> {
        let Producer { id, epoch, sequence, .. } = *producer;
        let mut batch = BatchBuilder::new(Codec::None);
        batch.producer(BatchProducer { id, epoch, base_sequence: sequence });
        if producer.transactions.is_some() {
            batch.transactional();
        }
        batch.push(TimestampMs::NONE, None, Some(&value.to_be_bytes()), &[]).unwrap();

        let request = ProduceParams {
            transaction: producer.transactions.clone(),
            ..ProduceParams::one_batch(self.partition, batch.finish(), TIMEOUT)
        };
        let node = &self.nodes[0];
        node.until(|| {
            let outcomes = node.ask_leader(TOPIC, 0, |leader, _| leader.produce(&request))?;
            match outcomes[0].map_err(|refusal| refusal.code) {
                Err(code) if is_retriable(code) => None,
                outcome => Some(outcome),
            }
        })
    }

    /// Sends one EndTxn request. After an error, the producer may end its transaction later.
    fn end_transaction(&mut self, index: usize) {
        let producer = &mut self.producers[index];
        let Some(session) = producer.session() else { return };
        let commits = producer.pending_value.is_none() && self.random.chance(700);
        let end = |leader: &Connection, _| leader.end_transaction(&session, commits);
        let Some(Ok(next)) = self.nodes[0].ask_leader(STATES, 0, end) else { return };

        for value in producer.uncommitted_values.drain(..) {
            self.acknowledged.entry(value).and_modify(|outcome| outcome.is_committed = commits);
        }
        if (next.id, next.epoch) != (producer.id, producer.epoch) {
            *producer = Producer::new(next.id, next.epoch, Some(next.config));
        }
        self.check_sole_owner(index);
    }

    /// Gives a new schema its id on any node, and stores the id as a value in `_schemas`.
    fn register(&mut self) {
        let index = self.random.below(self.nodes.len() as u64) as usize;
        let stored = self.read(SCHEMAS_TOPIC);
        let highest = stored.keys().last().map_or(0, |id| id.cast_signed());

        let node = &self.nodes[index];
        let broker = node.brokers().remove(0);
        let rt = broker.runtime().clone();
        let topic = node.until(|| broker.image(|image| Some(image.topic_named(SCHEMAS_TOPIC)?.id)));
        let guard = broker.image(|image| image.schema_id_guard()).for_log(topic, Offset(0));
        let skip = || guard.skip_ids(highest, rt.wall(), rt.random());
        let skipped_to = *self.skipped_to.entry(index).or_insert_with(skip);
        let id = guard.id_after(highest.max(skipped_to)).unwrap();

        let mut batch = BatchBuilder::new(Codec::None);
        batch.stamp(Offset(stored.len() as i64), LeaderEpoch(0));
        batch.push(TimestampMs::NONE, None, Some(&id.to_be_bytes()), &[]).unwrap();
        let appended = node.wait_for(run_on_core(&rt, async move {
            if let Some(request) = broker.image(|image| image.schema_id_reservation(guard, id)) {
                broker.change_policy(request, TIMEOUT).await.remove(0)?;
            }
            let key = PartitionKey { topic, partition: PartitionIndex(0) };
            broker.append_if_unchanged(key, guard.generation, batch.finish()).await
        }));

        if appended == Some(Some(Ok(()))) {
            assert!(!self.schema_ids.contains(&id), "two schemas have got the id {id}");
            self.schema_ids.push(id);
        }
    }

    /// Returns all values of a topic, including uncommitted ones.
    fn read(&self, topic: &'static str) -> BTreeMap<u32, Outcome> {
        let node = &self.nodes[0];
        let fetched = node.until(|| {
            let mut outcomes = node.ask_leader(topic, 0, |leader, partition| {
                leader.fetch(&FetchParams::one_partition(partition, Offset(0), 1 << 20))
            })?;
            let fetched = outcomes.remove(0).ok()?;
            let last = iter_batches(&fetched.batches).last().map(Result::unwrap);
            let end = last.map_or(Offset(0), |(header, _)| header.next_offset());
            (end == fetched.high_watermark).then_some(fetched)
        });

        let mut stored = BTreeMap::new();
        let mut open: BTreeMap<ProducerId, Vec<u32>> = BTreeMap::new();
        for (header, batch) in iter_batches(&fetched.batches).map(Result::unwrap) {
            if let Some(EndMarker { committed, .. }) = EndMarker::parse(&header, batch).unwrap() {
                for value in open.remove(&header.producer_id).unwrap_or_default() {
                    stored.entry(value).and_modify(|o: &mut Outcome| o.is_committed = committed);
                }
                continue;
            }

            let records = records_section(batch, 1 << 20).unwrap();
            for record in RecordIter::new(&header, &records).map(Result::unwrap) {
                let value = u32::from_be_bytes(record.value.unwrap().try_into().unwrap());
                stored.insert(value, Outcome { offset: Some(record.offset), is_committed: false });
                open.entry(header.producer_id).or_default().push(value);
            }
        }
        stored
    }

    fn check_acknowledged_are_stored(&self) {
        // The markers follow the response to a commit.
        self.world.sim.run_for(Duration::from_secs(1));
        let stored = self.read(TOPIC);

        assert!(!self.acknowledged.is_empty());
        for (value, reported) in &self.acknowledged {
            let found = stored.get(value);
            let is_kept = found.is_some_and(|found| {
                reported.offset.is_none_or(|offset| found.offset == Some(offset))
                    && (found.is_committed || !reported.is_committed)
            });
            assert!(is_kept, "{value} was acknowledged as {reported:?}, and is {found:?}");
        }
    }
}

fn is_retriable(code: ErrorCode) -> bool {
    [
        ErrorCode::CONCURRENT_TRANSACTIONS,
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::NOT_COORDINATOR,
        ErrorCode::NOT_ENOUGH_REPLICAS,
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ErrorCode::REQUEST_TIMED_OUT,
    ]
    .contains(&code)
}

/// Runs one seed. An even one restores a backup, and an odd one a snapshot.
fn check_seed(seed: u64, node_count: usize) {
    println!("seed {seed}, {node_count} nodes");
    let mut scenario = Scenario::new(seed, node_count);
    scenario.run_clients(30);
    let copies = scenario.copy_disks(seed.is_multiple_of(2));
    scenario.run_clients(40);
    scenario.check_acknowledged_are_stored();

    for _ in 0..2 {
        scenario.restore(&copies);
        scenario.run_clients(80);
        scenario.check_acknowledged_are_stored();
    }
    assert!(scenario.schema_ids.len() > 3);
}

#[test]
fn a_restored_node_gives_no_id_twice() {
    (0..12).for_each(|seed| check_seed(seed, 1));
}

#[test]
fn a_restored_cluster_gives_no_id_twice() {
    (12..16).for_each(|seed| check_seed(seed, 3));
}
