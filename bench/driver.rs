//! The protocols that a broker is driven by: a closed list. What is said here in general, each
//! driver's module does.

use std::ops::Range;

use corelog_base::{Monotonic, PartitionIndex};
use corelog_connect::Security;

use crate::login::Session;
use crate::payload::Records;
use crate::protocol::{Answer, Driver};
use crate::socket::{Framing, Socket};
use crate::tally::Consumed;
use crate::{Error, Settings, kafka, native};

/// A topic that was found or created, with all that lanes and readers are made from.
#[derive(Debug)]
pub(crate) enum Layout {
    Kafka(kafka::Layout),
    Native(native::Layout),
}

impl Layout {
    pub(crate) fn open(settings: &Settings) -> Result<Self, Error> {
        match settings.target.driver {
            Driver::Kafka | Driver::Client => kafka::Layout::open(settings).map(Self::Kafka),
            Driver::Native => native::Layout::open(settings).map(Self::Native),
        }
    }

    /// What the cluster says about how safe a record is, as name and value.
    pub(crate) fn durability(&self) -> &[(String, String)] {
        match self {
            Self::Kafka(layout) => &layout.durability,
            Self::Native(layout) => &layout.durability,
        }
    }

    /// The producing ends, one a connection.
    pub(crate) fn lanes(&self, settings: &Settings, run: u64) -> Result<Vec<Lane>, Error> {
        match self {
            Self::Kafka(layout) => {
                let lanes = layout.lanes(settings, run)?;
                Ok(lanes.into_iter().map(Lane::Kafka).collect())
            }
            Self::Native(layout) => {
                let lanes = layout.lanes(settings, run)?;
                Ok(lanes.into_iter().map(Lane::Native).collect())
            }
        }
    }

    /// The consuming ends, one a connection.
    pub(crate) fn readers(&self, settings: &Settings) -> Result<Vec<Reader>, Error> {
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

/// The requests and acknowledgements of one producing connection.
#[derive(Debug)]
pub(crate) enum Lane {
    Kafka(kafka::Lane),
    Native(native::Lane),
}

impl Lane {
    /// Connects, and says what must be said before the first request.
    pub(crate) fn connect(&mut self, security: &Security) -> Result<(Socket, Session), Error> {
        match self {
            Self::Kafka(lane) => Session::open(lane.address(), Framing::Kafka, security),
            Self::Native(lane) => lane.connect(security),
        }
    }

    /// Hands the next request to the socket, with its send time in the record.
    pub(crate) fn send(&mut self, socket: &mut Socket, intended: Monotonic) -> Result<(), Error> {
        match self {
            Self::Kafka(lane) => lane.send(socket, intended),
            Self::Native(lane) => lane.send(socket, intended),
        }
    }

    /// Reads one frame that came: which of the requests without an answer it is for, counted from
    /// the oldest, and what became of it.
    pub(crate) fn answer(
        &mut self,
        socket: &mut Socket,
        frame: Range<usize>,
    ) -> Result<(usize, Answer), Error> {
        match self {
            Self::Kafka(lane) => {
                let (answer, throttle_ms) = lane.answer(socket.bytes(frame))?;
                socket.throttle(throttle_ms);
                Ok((0, answer))
            }
            Self::Native(lane) => lane.answer(socket.bytes(frame)),
        }
    }
}

/// The producer of a client library.
#[derive(Debug)]
pub(crate) enum Producer {
    Kafka(kafka::Producer),
    Native(native::Producer),
}

impl Producer {
    /// Its tasks stay on the caller's runtime.
    pub(crate) async fn connect(settings: &Settings) -> Result<Self, Error> {
        Ok(match settings.target.driver {
            Driver::Kafka | Driver::Client => {
                Self::Kafka(kafka::Producer::connect(settings).await?)
            }
            Driver::Native => Self::Native(native::Producer::connect(settings).await?),
        })
    }

    /// Waits until all records are acknowledged, or the library has given one up.
    pub(crate) async fn write(&self, partition: PartitionIndex, records: &Records) -> Answer {
        match self {
            Self::Kafka(producer) => producer.write(partition, records).await,
            Self::Native(producer) => producer.write(partition, records).await,
        }
    }
}

/// One consuming connection, or the consumer of the native client library.
#[derive(Debug)]
pub(crate) enum Reader {
    Kafka(kafka::Reader),
    Native(native::Reader),
    Library(Box<native::Consumer>),
}

impl Reader {
    /// Waits for records, a quarter of a second at most if none come.
    pub(crate) fn wait(&mut self) -> Result<(), Error> {
        match self {
            Self::Kafka(reader) => reader.wait(),
            Self::Native(reader) => reader.wait(),
            Self::Library(consumer) => consumer.wait(),
        }
    }

    /// Counts what the last `wait` brought.
    pub(crate) fn count(&mut self, consumed: &mut Consumed) -> Result<(), Error> {
        match self {
            Self::Kafka(reader) => reader.count(consumed),
            Self::Native(reader) => reader.count(consumed),
            Self::Library(consumer) => {
                consumer.count(consumed);
                Ok(())
            }
        }
    }

    /// Whether all was read that the topic held at the start; never at the end of the log.
    pub(crate) fn is_done(&self) -> bool {
        match self {
            Self::Kafka(reader) => reader.is_done(),
            Self::Native(reader) => reader.is_done(),
            Self::Library(consumer) => consumer.is_done(),
        }
    }
}
