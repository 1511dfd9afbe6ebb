//! Simulated machines, as a person at a terminal sees them. Time passes only while a test waits for
//! something.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Write};
use std::ops::Deref;
use std::time::Duration;

use corelog_base::{CoreId, NodeId, Offset, PartitionIndex, TopicId};
use corelog_client::{Client, DesiredNodeState, Error, NewTopic, TopicFilter};
use corelog_cluster::core_of;
use corelog_record::{BatchBuilder, Codec, iter_batches};
use corelog_rt::{Runtime, timeout};
use corelog_sim::{DiskSnapshot, Sim, Simulated};
use corelog_simkafka::{
    Connection, FetchParams, Partition, ProcessStage, ProduceParams, ResponseFuture, SimNode,
    run_with_client,
};
use tracing::subscriber::DefaultGuard;

const WAIT_MAX: Duration = Duration::from_secs(60);
const ANSWER_MAX: Duration = Duration::from_secs(10);

thread_local! {
    /// The log lines of each host that the test has not read.
    static UNREAD: RefCell<BTreeMap<u64, VecDeque<String>>> = RefCell::default();
}

/// Of one host. It gets one line per write.
struct Log(u64);

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let line = String::from_utf8_lossy(bytes).into_owned();
        print!("[{}] {line}", self.0);
        UNREAD.with_borrow_mut(|all| all.entry(self.0).or_default().push_back(line));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) struct World {
    pub(crate) sim: Sim,
    /// Of the machine on which commands run.
    rt: Runtime,
    _logging: DefaultGuard,
}

pub(crate) struct Node {
    node: SimNode,
    rt: Runtime,
}

impl World {
    pub(crate) fn new() -> Self {
        Self::with_seed(0)
    }

    pub(crate) fn with_seed(seed: u64) -> Self {
        let sim = Sim::new(seed, Default::default());
        let whereabouts = sim.poll_tracker();
        let lines =
            tracing_subscriber::fmt().without_time().with_writer(move || Log(whereabouts.get().1));
        Self {
            rt: sim.add_host().runtime(CoreId(0)),
            sim,
            _logging: tracing::subscriber::set_default(lines.finish()),
        }
    }

    pub(crate) fn node(&self) -> Node {
        Node { node: SimNode::new(self.sim.add_host()), rt: self.rt.clone() }
    }

    /// So many blank machines, and the list of their names.
    pub(crate) fn nodes<const N: usize>(&self) -> ([Node; N], String) {
        let nodes = [(); N].map(|()| self.node());
        let join = nodes.each_ref().map(|node| node.name()).join(",");
        (nodes, join)
    }

    /// The same, formed and ready.
    pub(crate) fn cluster<const N: usize>(&self) -> ([Node; N], String) {
        self.cluster_with("")
    }

    /// Forms a cluster whose nodes get further flags. Returns the nodes, and the argument of
    /// [`Node::join`] with which they start again.
    pub(crate) fn cluster_with<const N: usize>(&self, flags: &str) -> ([Node; N], String) {
        let (nodes, names) = self.nodes();
        let join = format!("{names} {flags}").trim_end().to_owned();
        nodes.iter().for_each(|node| node.join(&join));
        nodes.iter().for_each(Node::is_ready);
        (nodes, join)
    }

    /// A single node, and others that have joined it one by one.
    pub(crate) fn grown<const N: usize>(&self) -> [Node; N] {
        let (nodes, _) = self.nodes();
        nodes[0].start_alone();
        nodes[0].is_ready();
        for node in &nodes[1..] {
            node.join(&nodes[0].name());
            node.is_ready();
        }
        nodes
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.sim.shut_down();
        }
    }
}

impl Deref for Node {
    type Target = SimNode;

    fn deref(&self) -> &SimNode {
        &self.node
    }
}

impl Node {
    pub(crate) fn start(&self, flags: &str) {
        self.start_with_cores(1, flags);
    }

    pub(crate) fn start_with_cores(&self, cores: u16, flags: &str) {
        let mut log = corelog_log::LogOptions::default();
        (log.journal.file_bytes, log.journal.prewrite_bytes) = (4 << 20, 256 << 10);
        self.unread(VecDeque::clear);
        self.serve(&format!("--cores {cores} {flags}"), log);
    }

    pub(crate) fn join(&self, join: &str) {
        self.start(&format!("--join {join} --advertise-peers {}", self.name()));
    }

    pub(crate) fn start_alone(&self) {
        self.start(&self.flags_as(&self.name()));
    }

    /// It listens on its own address, whatever its name is.
    pub(crate) fn flags_as(&self, name: &str) -> String {
        format!("--listen-peers {}:9292 --advertise-peers {name}", self.host.address())
    }

    #[track_caller]
    pub(crate) fn until<T>(&self, mut found: impl FnMut() -> Option<T>) -> T {
        let end = self.rt.now() + WAIT_MAX;
        let mut pause = Duration::ZERO;
        loop {
            if let Some(found) = found() {
                return found;
            }

            assert!(
                self.rt.now() < end,
                "{} is {:?}: {:?}",
                self.name(),
                self.stage(),
                self.unready_reason()
            );
            pause += Duration::from_millis(1);
            self.rt.sim().run_for(pause);
        }
    }

    fn unread<O>(&self, visit: impl FnOnce(&mut VecDeque<String>) -> O) -> O {
        UNREAD.with_borrow_mut(|all| visit(all.entry(self.host.index() as u64).or_default()))
    }

    /// The next log line that has these words.
    #[track_caller]
    pub(crate) fn says(&self, words: &str) -> String {
        self.until(|| self.has_said(words))
    }

    /// The next log line that has these words, if it is written already.
    pub(crate) fn has_said(&self, words: &str) -> Option<String> {
        std::iter::from_fn(|| self.unread(VecDeque::pop_front)).find(|line| line.contains(words))
    }

    #[track_caller]
    pub(crate) fn is_ready(&self) {
        self.until(|| self.unready_reason().is_none().then_some(()));
    }

    /// Waits until `/ready` says no, with these words.
    #[track_caller]
    pub(crate) fn is_unready(&self, words: &str) {
        self.until(|| self.unready_reason().filter(|why| why.contains(words)));
    }

    #[track_caller]
    pub(crate) fn exits(&self, code: u8, words: &str) {
        let ended = self.until(|| match self.stage() {
            ProcessStage::Exited(ended) => Some(ended),
            _ => None,
        });

        let (got, said) =
            ended.as_ref().err().map(|end| (end.exit_code(), end.to_string())).unwrap_or_default();
        assert!(got == code && said.contains(words), "exit code {got}: {said}");
    }

    /// It drains, and finds nothing wrong with that.
    #[track_caller]
    pub(crate) fn stop(&self) {
        self.terminate();
        self.exits(0, "");
        // Tests take the other nodes away on purpose.
        let is_wrong = |line: &String| line.contains("ERROR") && !line.contains("quorum is lost");
        assert_eq!(self.unread(|lines| lines.drain(..).find(is_wrong)), None);
    }

    pub(crate) fn backup(&self) -> DiskSnapshot {
        self.host.disk(|disk| disk.snapshot())
    }

    /// Kills the node, and gives what its disk had.
    pub(crate) fn lose_data(&self) -> DiskSnapshot {
        self.kill();
        let old = self.backup();
        self.host.disk(|disk| disk.replace());
        old
    }

    pub(crate) fn put_data(&self, data: &DiskSnapshot) -> DiskSnapshot {
        let old = self.lose_data();
        self.host.disk(|disk| disk.restore(data));
        old
    }

    /// The ids of the cluster and of the node, if the disk has them.
    pub(crate) fn identity(&self) -> Option<(String, i32)> {
        Some((self.cluster_id()?, self.read_json("node.json")?["node_id"].as_i64()? as i32))
    }

    pub(crate) fn id(&self) -> i32 {
        self.identity().unwrap().1
    }

    /// None if it takes too long.
    pub(crate) fn wait_for<T: 'static>(
        &self,
        work: impl Future<Output = T> + 'static,
    ) -> Option<T> {
        let rt = self.rt.clone();
        self.rt.sim().block_on(&rt.host(), async move { timeout(&rt, ANSWER_MAX, work).await.ok() })
    }

    /// Runs a command against this node until it succeeds.
    #[track_caller]
    pub(crate) fn run<T: 'static>(
        &self,
        body: impl AsyncFnOnce(Client) -> Result<T, Error> + Clone + 'static,
    ) -> T {
        self.until(|| {
            let body = body.clone();
            let body = |client| async { body(client).await.map_err(|error| error.to_string()) };
            let done = self.wait_for(run_with_client(self.rt.clone(), self.address(), body))?;
            done.inspect_err(|why| println!("a command fails: {why}")).ok()
        })
    }

    #[track_caller]
    pub(crate) fn until_health_is(&self, is_healthy: bool) {
        self.until(|| {
            (self.run(async |client| client.health().await).is_healthy() == is_healthy)
                .then_some(())
        });
    }

    #[track_caller]
    pub(crate) fn is_healthy(&self) {
        self.until_health_is(true);
    }

    #[track_caller]
    pub(crate) fn command(&self, command: impl Fn() -> corelog_simkafka::OperatorCommand) {
        let terminal = corelog_simkafka::Terminal::new(&self.rt, self.address());
        self.until(|| self.wait_for(terminal.run(command()))?.ok());
    }

    #[track_caller]
    pub(crate) fn remove(&self, id: i32) {
        self.run(async move |client| {
            client.set_node_state(NodeId(id), DesiredNodeState::Removed).await
        });
    }

    #[track_caller]
    pub(crate) fn create(&self, name: &str, partitions: i32, replicas: i16) {
        self.create_with(name, partitions, replicas, &[]);
    }

    /// Creates a topic with settings, and returns its id.
    #[track_caller]
    pub(crate) fn create_with(
        &self,
        name: &str,
        partitions: i32,
        replicas: i16,
        configs: &[(&str, &str)],
    ) -> TopicId {
        let topic = NewTopic {
            name: name.into(),
            partitions: Some(partitions),
            replicas: Some(replicas),
            configs: configs.iter().map(|&(name, value)| (name.into(), value.into())).collect(),
        };
        self.run(async |client| client.create_topics(&[topic], false).await?.remove(0).1).id
    }

    pub(crate) fn connect(&self) -> Option<Connection> {
        self.wait_for(Connection::open(&self.rt, self.address()))?.ok()
    }

    /// The id of the node that leads the controller quorum.
    pub(crate) fn controller_id(&self) -> i32 {
        let broker = self.brokers().remove(0);
        let quorum = corelog_simkafka::run_on_core(&broker.runtime().clone(), async move {
            broker.describe_quorum().await
        });
        self.wait_for(quorum).flatten().unwrap().unwrap().leader.0
    }

    /// The id of a partition's leader, as this node names it to clients.
    pub(crate) fn leader(&self, topic: &str, index: i32) -> Option<i32> {
        let metadata = self.run(async |client| client.metadata(TopicFilter::All).await);
        let partition = &metadata.topics.get(topic)?.partitions[&PartitionIndex(index)];
        partition.leader.map(|leader| leader.0)
    }

    /// The index of a partition whose replicas are on core 1 of nodes with two cores.
    pub(crate) fn partition_on_core_1(&self, topic: &str) -> i32 {
        self.brokers()[0].image(|image| {
            let mut partitions = image.topic_named(topic).unwrap().partitions().iter();
            let found = partitions.find(|partition| core_of(partition.group, 2) == CoreId(1));
            found.unwrap().index.0
        })
    }

    /// Fails the flush of one record that `sound` sends to a topic with a replica on this node.
    pub(crate) fn fail_core_1(&self, sound: &Node, topic: &'static str) {
        let fail_flushes = |ppm| self.host.disk(|disk| disk.faults.flush_errors_ppm = ppm);
        let index = self.partition_on_core_1(topic);
        fail_flushes(1_000_000);
        sound.produce(topic, index, 1);
        self.says("the log is fenced");
        fail_flushes(0);
    }

    /// Sends a request to the leader that this node names.
    pub(crate) fn ask_leader<T: 'static>(
        &self,
        name: &'static str,
        index: i32,
        ask: impl FnOnce(&Connection, Partition) -> ResponseFuture<T>,
    ) -> Option<T> {
        let metadata = self.run(async |client| client.metadata(TopicFilter::All).await);
        let topic = metadata.topics.get(name)?;
        let leader = metadata.brokers.get(&topic.partitions[&PartitionIndex(index)].leader?)?;

        let connection =
            self.wait_for(Connection::open(&self.rt, leader.address().parse().unwrap()))?.ok()?;
        Some(self.wait_for(ask(&connection, Partition { name, topic: topic.id, index }))??.body)
    }

    /// Sends one batch of records of 1 kB, once. True if it is acknowledged.
    pub(crate) fn send(&self, topic: &'static str, index: i32, records: usize) -> bool {
        let mut batch = BatchBuilder::new(Codec::None);
        let time = self.rt.wall();
        (0..records).for_each(|_| batch.push(time, None, Some(&[7; 1000]), &[]).unwrap());

        let told = self.ask_leader(topic, index, |connection, partition| {
            connection.produce(&ProduceParams::one_batch(partition, batch.finish(), ANSWER_MAX))
        });
        told.is_some_and(|told| told[0].is_ok())
    }

    #[track_caller]
    pub(crate) fn produce(&self, topic: &'static str, index: i32, records: usize) {
        self.until(|| self.send(topic, index, records).then_some(()));
    }

    /// Reads a partition to its end, and counts the records.
    #[track_caller]
    pub(crate) fn consume(&self, topic: &'static str, index: i32) -> i64 {
        let mut offset = Offset(0);
        let mut record_count = 0;

        self.until(|| {
            let told = self.ask_leader(topic, index, |connection, partition| {
                connection.fetch(&FetchParams::one_partition(partition, offset, 1 << 20))
            });
            let fetched = told?.remove(0).ok()?;

            for (header, _) in iter_batches(&fetched.batches).map(Result::unwrap) {
                // A fetch returns only the last filler of a recovery's jump.
                if !header.is_filler() {
                    assert_eq!(header.base_offset, offset);
                }
                record_count += i64::from(header.record_count);
                offset = header.next_offset();
            }

            (offset == fetched.high_watermark).then_some(record_count)
        })
    }
}
