//! The encodings of a partition leader's requests to a transaction coordinator, and of the
//! responses.

use rkyv::{Archive, Deserialize, Serialize};

use corelog_base::{GroupId, ProducerEpoch, ProducerId};
use corelog_coordinator::transactions::{Add, Protocol, Reply, Request, Verify};
use corelog_coordinator::{Error, Producer, Result as Coordinated};

use crate::remote::frame::FrameError;

/// The wire form of a request to add partitions to a transaction, or to verify that they are in it.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct TransactionV1/*>TransactionRequestV1*/ {
    /// The Raft group of the coordinator's partition.
    pub(super) group: u64,
    id/*>transactional_id*/: String,
    producer: i64,
    epoch: i16,
    /// The topic name and index of each partition.
    partitions: Vec<(String, i32)>,
    join/*>operation*/: JoinV1,
}

/// Selects whether partitions are only verified or added to a transaction, and under which
/// protocol.
#[derive(Archive, Serialize, Deserialize)]
enum JoinV1/*>TransactionOperationV1*/ {
    /// Checks that the partitions are already in the transaction.
    Verify,
    /// Adds the partitions under the protocol before KIP-890.
    Classic/*>AddClassic*/,
    /// Adds the partitions under KIP-890, where each transaction has its own epoch.
    Epochs/*>AddWithEpochs*/,
}

/// The wire form of a transaction coordinator's response. Errors are indexes into [`Error::ALL`].
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) enum JoinedV1/*>TransactionResponseV1*/ {
    /// The request succeeded for all partitions.
    All/*>Done*/,
    /// The result for each partition.
    Each/*>PerPartition*/(Vec<Result<(), u16>>),
    /// The entire request failed with this error.
    Refused(u16),
}

impl TransactionV1 {
    /// Encodes an `Add` or `Verify` request. Returns `None` for other requests, which leaders never
    /// send.
    pub(in crate::remote) fn new(group: GroupId, request: &Request) -> Option<Self> {
        let (id, producer, partitions, operation) = match request {
            Request::Verify(Verify {
                id,
                producer,
                partitions,
            }) => (id, producer, partitions.clone(), JoinV1::Verify),
            Request::Add(Add {
                id,
                producer,
                protocol,
                partitions,
            }) => {
                let flatten_topic = |(topic, indexes): (&String, &std::collections::BTreeSet<i32>)| {
                    let indexes = indexes.iter().map(|index| (topic.clone(), *index));
                    indexes.collect::<Vec<_>>()
                };
                let operation = match protocol {
                    Protocol::Classic => JoinV1::Classic,
                    Protocol::Epochs => JoinV1::Epochs,
                };
                (
                    id,
                    producer,
                    partitions.iter().flat_map(flatten_topic).collect(),
                    operation,
                )
            }
            _ => return None,
        };
        Some(Self {
            group: group.0,
            id: id.clone(),
            producer: producer.id.0,
            epoch: producer.epoch.0,
            partitions,
            join: operation,
        })
    }

    /// Decodes the `Add` or `Verify` request for the coordinator.
    pub(super) fn into_request(self) -> Request {
        let producer = Producer {
            id: ProducerId(self.producer),
            epoch: ProducerEpoch(self.epoch),
        };
        let protocol = match self.join {
            JoinV1::Verify => {
                return Request::Verify(Verify {
                    id: self.id,
                    producer,
                    partitions: self.partitions,
                });
            }
            JoinV1::Classic => Protocol::Classic,
            JoinV1::Epochs => Protocol::Epochs,
        };
        let mut partitions = corelog_coordinator::transactions::Partitions::new();
        for (topic, index) in self.partitions {
            partitions.entry(topic).or_default().insert(index);
        }
        Request::Add(Add {
            id: self.id,
            producer,
            protocol,
            partitions,
        })
    }
}

/// Returns the wire code of a coordinator's error.
fn number/*>encode_error*/(error: &Error) -> u16 {
    let index = Error::ALL.iter().position(|listed| listed == error);
    u16::try_from(index.expect("every error is listed")).expect("the number of errors fits in 16 bits")
}

/// Returns the coordinator's error for a wire code. Fails if the code is unknown.
fn error/*>decode_error*/(code: u16) -> Result<Error, FrameError> {
    let listed = Error::ALL.get(usize::from(code));
    listed.copied().ok_or(FrameError)
}

impl From<&Coordinated<Reply>> for JoinedV1 {
    fn from(response: &Coordinated<Reply>) -> Self {
        match response {
            Ok(Reply::Partitions(results)) => {
                let results = results.iter().map(|result| result.as_ref().copied().map_err(number));
                Self::Each(results.collect())
            }
            // `Done` is the only other reply to `Add` and `Verify`.
            Ok(_) => Self::All,
            Err(error) => Self::Refused(number(error)),
        }
    }
}

impl JoinedV1 {
    /// Decodes the coordinator's result. Fails if an error code is unknown.
    pub(super) fn into_answer/*>into_result*/(self) -> Result<Coordinated<Reply>, FrameError> {
        Ok(match self {
            JoinedV1::All => Ok(Reply::Done),
            JoinedV1::Each(results) => {
                let results = results.into_iter().map(|result| match result {
                    Ok(()) => Ok(Ok(())),
                    Err(code) => error(code).map(Err),
                });
                Ok(Reply::Partitions(results.collect::<Result<_, _>>()?))
            }
            JoinedV1::Refused(code) => Err(error(code)?),
        })
    }
}
