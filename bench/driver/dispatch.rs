//! Dispatch over the protocols that the benchmark supports. Each enum forwards to its
//! implementation in `kafka` or `native`.

use std::ops::Range;

use corelog_base::{Monotonic, PartitionIndex, TimestampMs};
use corelog_connect::Security;

use super::assignment::{ConnectionAssignment, PartitionSpan, assign_exclusive, assign_shared};
use super::kafka::{self, LeaderBroker};
use super::layout::DiscoveredTopic;
use super::native::{self, LeaderCore};
use crate::connection::login::LoginSession;
use crate::connection::runtime::new_runtime;
use crate::connection::socket::{FramedSocket, Framing};
use crate::measure::stats::ConsumerStats;
use crate::payload::{BatchTemplate, RequestRecords};
use crate::protocol::{Driver, ProduceOutcome};
use crate::{BenchTarget, BrokerPhases, ClusterDescription, Error, RunSettings, clock};

/// The partitions and leaders of the benchmark's topic, from which producers and readers are built.
#[derive(Debug)]
pub(crate) enum TopicLayout {
    Kafka(DiscoveredTopic<LeaderBroker>),
    Native(DiscoveredTopic<LeaderCore>),
}

impl TopicLayout {
    /// Looks up the topic and its leaders, and creates the topic if it is missing. Blocks the
    /// thread.
    pub(crate) fn open(settings: &RunSettings) -> Result<Self, Error> {
        let target = &settings.target;
        let runtime = new_runtime()?;
        match target.driver {
            Driver::Kafka | Driver::Client => {
                runtime.block_on(kafka::discover_topic(target)).map(Self::Kafka)
            }
            Driver::Native => runtime.block_on(native::discover_topic(target)).map(Self::Native),
        }
    }

    /// Returns the layout of only the partitions in `indexes`, and of their leaders.
    pub(crate) fn with_partitions(&self, indexes: &Range<i32>) -> Self {
        match self {
            Self::Kafka(topic) => {
                Self::Kafka(topic.with_partitions(indexes, |leader| &mut leader.partitions))
            }
            Self::Native(topic) => {
                Self::Native(topic.with_partitions(indexes, |leader| &mut leader.partitions))
            }
        }
    }

    /// Returns the durability settings that the cluster reported, as names and values.
    pub(crate) fn durability(&self) -> &[(String, String)] {
        match self {
            Self::Kafka(layout) => &layout.durability,
            Self::Native(layout) => &layout.durability,
        }
    }

    /// Returns whether a partition starts or ends with records that the benchmark did not write.
    pub(crate) fn has_foreign_records(&self, target: &BenchTarget) -> Result<bool, Error> {
        match self {
            Self::Kafka(_) => kafka::KafkaAdmin::connect(target)?.has_foreign_records(target),
            Self::Native(_) => native::has_foreign_records(target),
        }
    }

    /// Describes the cluster, or returns `None` if it does not respond.
    pub(crate) fn describe_cluster(&self, target: &BenchTarget) -> Option<ClusterDescription> {
        match self {
            Self::Kafka(_) => kafka::KafkaAdmin::connect_once(target).ok()?.describe_cluster().ok(),
            Self::Native(_) => {
                let mut addresses = target.bootstrap.iter();
                addresses.find_map(|address| native::describe_cluster(address, target).ok())
            }
        }
    }

    /// Returns where recent produce requests spent their time. The native protocol has no request
    /// for that.
    pub(crate) fn produce_phases(&self, target: &BenchTarget) -> Option<BrokerPhases> {
        match self {
            Self::Kafka(_) => kafka::KafkaAdmin::connect_once(target).ok()?.produce_phases(),
            Self::Native(_) => None,
        }
    }

    /// Builds one codec per producing connection. Their batches are stamped with `run_id`.
    pub(crate) fn produce_codecs(
        &self,
        settings: &RunSettings,
        run_id: u64,
    ) -> Result<Vec<ProduceCodec>, Error> {
        let now = TimestampMs(clock::unix_ms().cast_signed());
        let RunSettings { load, target, .. } = settings;

        let assignments = assign_shared(&self.spans_by_leader(), load.connections);
        let codecs = (1..).zip(assignments).map(|(seed, assignment)| {
            let template = BatchTemplate::new(load, run_id, now, seed)?;
            Ok(match self.assigned_leader(assignment) {
                AssignedLeader::Kafka(leader) => ProduceCodec::Kafka(
                    kafka::KafkaProduceCodec::new(&leader, &target.topic, load.acks, template)?,
                ),
                AssignedLeader::Native(leader) => ProduceCodec::Native(
                    native::NativeProduceCodec::new(leader, load.acks, template),
                ),
            })
        });
        codecs.collect()
    }

    /// Connects the consumers, and divides the partitions among them.
    pub(crate) fn connect_readers(
        &self,
        settings: &RunSettings,
    ) -> Result<Vec<TopicReader>, Error> {
        if matches!(self, Self::Native(_)) && settings.follows_leaders() {
            return self.connect_library_consumers(settings);
        }

        let target = &settings.target;
        let reads_history = settings.mode.reads_history();
        // Producers may share a partition, but consumers would read its records twice.
        let assignments = assign_exclusive(&self.spans_by_leader(), settings.load.consumers);
        let connect = |assignment| match self.assigned_leader(assignment) {
            AssignedLeader::Kafka(leader) => {
                kafka::FetchReader::new(&leader, target, reads_history).map(TopicReader::Kafka)
            }
            AssignedLeader::Native(leader) => {
                native::SubscriptionReader::new(&leader, &target.security, reads_history)
                    .map(TopicReader::Native)
            }
        };
        assignments.into_iter().map(connect).collect()
    }

    /// Connects consumers of the native client library, and divides the partitions among them. Each
    /// may get partitions of several leaders.
    fn connect_library_consumers(&self, settings: &RunSettings) -> Result<Vec<TopicReader>, Error> {
        let reads_history = settings.mode.reads_history();
        let all_spans = self.spans_by_leader().concat();
        let connect = |ConnectionAssignment { partitions, .. }| {
            native::NativeLibraryConsumer::new(&settings.target, &partitions, reads_history)
                .map(|consumer| TopicReader::Library(Box::new(consumer)))
        };
        assign_exclusive(&[&all_spans], settings.load.consumers).into_iter().map(connect).collect()
    }

    /// Returns the partitions of each leader, with their offsets.
    fn spans_by_leader(&self) -> Vec<&[PartitionSpan]> {
        match self {
            Self::Kafka(layout) => layout.leaders.iter().map(|l| l.partitions.as_slice()).collect(),
            Self::Native(layout) => {
                layout.leaders.iter().map(|l| l.partitions.as_slice()).collect()
            }
        }
    }

    /// Returns the leader of `assignment`, with only the assigned partitions.
    fn assigned_leader(&self, assignment: ConnectionAssignment) -> AssignedLeader {
        let ConnectionAssignment { leader_index, partitions } = assignment;
        match self {
            Self::Kafka(layout) => AssignedLeader::Kafka(LeaderBroker {
                partitions,
                ..layout.leaders[leader_index].clone()
            }),
            Self::Native(layout) => AssignedLeader::Native(LeaderCore {
                partitions,
                ..layout.leaders[leader_index].clone()
            }),
        }
    }
}

/// The leader to which one connection goes, with the partitions that the connection uses.
enum AssignedLeader {
    Kafka(LeaderBroker),
    Native(LeaderCore),
}

/// Encodes the Produce requests of one connection, and decodes their responses.
#[derive(Debug)]
pub(crate) enum ProduceCodec {
    Kafka(kafka::KafkaProduceCodec),
    Native(native::NativeProduceCodec),
}

impl ProduceCodec {
    /// Connects to the leader, and completes the login and handshake that precede the first
    /// request.
    pub(crate) fn connect(
        &mut self,
        security: &Security,
    ) -> Result<(FramedSocket, LoginSession), Error> {
        match self {
            Self::Kafka(codec) => LoginSession::open(codec.address(), Framing::Kafka, security),
            Self::Native(codec) => codec.connect(security),
        }
    }

    /// Queues the next Produce request on `socket`, with its intended start time in the first
    /// record.
    pub(crate) fn send(
        &mut self,
        socket: &mut FramedSocket,
        intended: Monotonic,
    ) -> Result<(), Error> {
        match self {
            Self::Kafka(codec) => codec.send(socket, intended),
            Self::Native(codec) => codec.send(socket, intended),
        }
    }

    /// Decodes the Produce response at `frame` in the socket's input. Returns the index of its
    /// request among those in flight, oldest first, and the outcome.
    pub(crate) fn decode_response(
        &mut self,
        socket: &mut FramedSocket,
        frame: Range<usize>,
    ) -> Result<(usize, ProduceOutcome), Error> {
        match self {
            Self::Kafka(codec) => {
                let (outcome, throttle_ms) = codec.decode_response(socket.bytes(frame))?;
                socket.throttle(throttle_ms);
                // Kafka's responses arrive in the order of the requests.
                Ok((0, outcome))
            }
            Self::Native(codec) => codec.decode_response(socket.bytes(frame)),
        }
    }
}

/// The producer of a client library, which retries and follows leader changes.
#[derive(Debug)]
pub(crate) enum LibraryProducer {
    Kafka(kafka::KafkaLibraryProducer),
    Native(native::NativeLibraryProducer),
}

impl LibraryProducer {
    /// Connects to the cluster. The producer's background tasks run on the caller's runtime.
    pub(crate) async fn connect(settings: &RunSettings) -> Result<Self, Error> {
        Ok(match settings.target.driver {
            Driver::Kafka | Driver::Client => {
                Self::Kafka(kafka::KafkaLibraryProducer::connect(settings).await?)
            }
            Driver::Native => Self::Native(native::NativeLibraryProducer::connect(settings).await?),
        })
    }

    /// Sends `records`, and waits until all are acknowledged or the library has given up on one.
    pub(crate) async fn produce(
        &self,
        partition: PartitionIndex,
        records: &RequestRecords,
    ) -> ProduceOutcome {
        match self {
            Self::Kafka(producer) => producer.produce(partition, records).await,
            Self::Native(producer) => producer.produce(partition, records).await,
        }
    }
}

/// A consumer of some of the topic's partitions.
#[derive(Debug)]
pub(crate) enum TopicReader {
    /// A connection that sends Fetch requests.
    Kafka(kafka::FetchReader),
    /// A connection that fetches the existing records, and starts again whenever it has all.
    Repeating(kafka::FetchReader),
    /// A connection with a subscription in the native protocol.
    Native(native::SubscriptionReader),
    /// The consumer of the native client library, which follows leader changes.
    Library(Box<native::NativeLibraryConsumer>),
}

impl TopicReader {
    /// Connects consumers that read the records of `backlog` again and again, in Kafka's protocol.
    pub(crate) fn connect_repeating(
        settings: &RunSettings,
        backlog: &BenchTarget,
    ) -> Result<Vec<Self>, Error> {
        let settings = RunSettings { target: backlog.clone(), ..settings.clone() };
        let topic = new_runtime()?.block_on(kafka::discover_topic(backlog))?;
        let readers = TopicLayout::Kafka(topic).connect_readers(&settings)?;

        let repeating = readers.into_iter().filter_map(|reader| match reader {
            Self::Kafka(reader) if !reader.is_done() => Some(Self::Repeating(reader)),
            _ => None,
        });
        Ok(repeating.collect())
    }

    /// Waits for records, or for a quarter of a second if none arrive.
    pub(crate) fn poll(&mut self) -> Result<(), Error> {
        match self {
            Self::Kafka(reader) => reader.poll(),
            Self::Repeating(reader) => {
                if reader.is_done() {
                    reader.rewind();
                }
                reader.poll()
            }
            Self::Native(reader) => reader.poll(),
            Self::Library(consumer) => consumer.poll(),
        }
    }

    /// Adds the records that the last [`Self::poll`] received to `stats`.
    pub(crate) fn count_received(&mut self, stats: &mut ConsumerStats) -> Result<(), Error> {
        match self {
            Self::Kafka(reader) | Self::Repeating(reader) => reader.count_received(stats),
            Self::Native(reader) => reader.count_received(stats),
            Self::Library(consumer) => {
                consumer.count_received(stats);
                Ok(())
            }
        }
    }

    /// Returns whether the reader has read all records that existed when the run started. Always
    /// false for a reader that follows the end of the log.
    pub(crate) fn is_done(&self) -> bool {
        match self {
            Self::Kafka(reader) => reader.is_done(),
            Self::Repeating(_) => false,
            Self::Native(reader) => reader.is_done(),
            Self::Library(consumer) => consumer.is_done(),
        }
    }
}
