//! Dispatch over the protocols that the benchmark supports. Each enum forwards to its
//! implementation in `kafka` or `native`.

use std::ops::Range;

use corelog_base::{Monotonic, PartitionIndex};
use corelog_connect::Security;

use crate::login::Session;
use crate::payload::Records;
use crate::protocol::{Answer, Driver};
use crate::socket::{Framing, Socket};
use crate::tally::Consumed;
use crate::{Error, Settings, kafka, native};

/// The partitions and leaders of the benchmark's topic, from which producers and readers are built.
#[derive(Debug)]
pub(crate) enum Layout/*>TopicLayout*/ {
    Kafka(kafka::Layout),
    Native(native::Layout),
}

impl Layout {
    /// Looks up the topic and its leaders, and creates the topic if it is missing.
    pub(crate) fn open(settings: &Settings) -> Result<Self, Error> {
        match settings.target.driver {
            Driver::Kafka | Driver::Client => kafka::Layout::open(settings).map(Self::Kafka),
            Driver::Native => native::Layout::open(settings).map(Self::Native),
        }
    }

    /// Returns the durability settings that the cluster reported, as names and values.
    pub(crate) fn durability(&self) -> &[(String, String)] {
        match self {
            Self::Kafka(layout) => &layout.durability,
            Self::Native(layout) => &layout.durability,
        }
    }

    /// Builds one codec per producing connection. Their batches are stamped with `run_id`.
    pub(crate) fn lanes/*>produce_codecs*/(&self, settings: &Settings, run_id: u64) -> Result<Vec<Lane>, Error> {
        match self {
            Self::Kafka(layout) => {
                let codecs = layout.lanes(settings, run_id)?;
                Ok(codecs.into_iter().map(Lane::Kafka).collect())
            }
            Self::Native(layout) => {
                let codecs = layout.lanes(settings, run_id)?;
                Ok(codecs.into_iter().map(Lane::Native).collect())
            }
        }
    }

    /// Connects the consumers, and divides the partitions among them.
    pub(crate) fn readers/*>connect_readers*/(&self, settings: &Settings) -> Result<Vec<Reader>, Error> {
        match self {
            Self::Kafka(layout) => {
                let readers = layout.readers(settings)?;
                Ok(readers.into_iter().map(Reader::Kafka).collect())
            }
            Self::Native(layout) if settings.follows_leaders() => {
                let consumers = layout.consumers(settings)?.into_iter().map(Box::new);
                Ok(consumers.map(Reader::Library).collect())
            }
            Self::Native(layout) => {
                let readers = layout.readers(settings)?;
                Ok(readers.into_iter().map(Reader::Native).collect())
            }
        }
    }
}

/// Encodes the Produce requests of one connection, and decodes their responses.
#[derive(Debug)]
pub(crate) enum Lane/*>ProduceCodec*/ {
    Kafka(kafka::Lane),
    Native(native::Lane),
}

impl Lane {
    /// Connects to the leader, and completes the login and handshake that precede the first
    /// request.
    pub(crate) fn connect(&mut self, security: &Security) -> Result<(Socket, Session), Error> {
        match self {
            Self::Kafka(codec) => Session::open(codec.address(), Framing::Kafka, security),
            Self::Native(codec) => codec.connect(security),
        }
    }

    /// Queues the next Produce request on `socket`, with its intended start time in the first
    /// record.
    pub(crate) fn send(&mut self, socket: &mut Socket, intended: Monotonic) -> Result<(), Error> {
        match self {
            Self::Kafka(codec) => codec.send(socket, intended),
            Self::Native(codec) => codec.send(socket, intended),
        }
    }

    /// Decodes the Produce response at `frame` in the socket's input. Returns the index of its
    /// request among those in flight, oldest first, and the outcome.
    pub(crate) fn answer/*>decode_response*/(
        &mut self,
        socket: &mut Socket,
        frame: Range<usize>,
    ) -> Result<(usize, Answer), Error> {
        match self {
            Self::Kafka(codec) => {
                let (outcome, throttle_ms) = codec.answer(socket.bytes(frame))?;
                socket.throttle(throttle_ms);
                // Kafka's responses arrive in the order of the requests.
                Ok((0, outcome))
            }
            Self::Native(codec) => codec.answer(socket.bytes(frame)),
        }
    }
}

/// The producer of a client library, which retries and follows leader changes.
#[derive(Debug)]
pub(crate) enum Producer/*>LibraryProducer*/ {
    Kafka(kafka::Producer),
    Native(native::Producer),
}

impl Producer {
    /// Connects to the cluster. The producer's background tasks run on the caller's runtime.
    pub(crate) async fn connect(settings: &Settings) -> Result<Self, Error> {
        Ok(match settings.target.driver {
            Driver::Kafka | Driver::Client => {
                Self::Kafka(kafka::Producer::connect(settings).await?)
            }
            Driver::Native => Self::Native(native::Producer::connect(settings).await?),
        })
    }

    /// Sends `records`, and waits until all are acknowledged or the library has given up on one.
    pub(crate) async fn write/*>produce*/(&self, partition: PartitionIndex, records: &Records) -> Answer {
        match self {
            Self::Kafka(producer) => producer.write(partition, records).await,
            Self::Native(producer) => producer.write(partition, records).await,
        }
    }
}

/// A consumer of some of the topic's partitions.
#[derive(Debug)]
pub(crate) enum Reader/*>TopicReader*/ {
    /// A connection that sends Fetch requests.
    Kafka(kafka::Reader),
    /// A connection with a subscription in the native protocol.
    Native(native::Reader),
    /// The consumer of the native client library, which follows leader changes.
    Library(Box<native::Consumer>),
}

impl Reader {
    /// Waits for records, or for a quarter of a second if none arrive.
    pub(crate) fn wait/*>poll*/(&mut self) -> Result<(), Error> {
        match self {
            Self::Kafka(reader) => reader.wait(),
            Self::Native(reader) => reader.wait(),
            Self::Library(consumer) => consumer.wait(),
        }
    }

    /// Adds the records that the last [`Self::wait`] received to `stats`.
    pub(crate) fn count/*>count_received*/(&mut self, stats: &mut Consumed) -> Result<(), Error> {
        match self {
            Self::Kafka(reader) => reader.count(stats),
            Self::Native(reader) => reader.count(stats),
            Self::Library(consumer) => {
                consumer.count(stats);
                Ok(())
            }
        }
    }

    /// Returns whether the reader has read all records that existed when the run started. Always
    /// false for a reader that follows the end of the log.
    pub(crate) fn is_done(&self) -> bool {
        match self {
            Self::Kafka(reader) => reader.is_done(),
            Self::Native(reader) => reader.is_done(),
            Self::Library(consumer) => consumer.is_done(),
        }
    }
}
