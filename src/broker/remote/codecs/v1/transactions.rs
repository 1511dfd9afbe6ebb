//! What a partition's leader asks the coordinator of a transaction, and what that answers.

use rkyv::{Archive, Deserialize, Serialize};

use corelog_base::{GroupId, ProducerEpoch, ProducerId};
use corelog_coordinator::transactions::{Add, Protocol, Reply, Request, Verify};
use corelog_coordinator::{Error, Producer, Result as Coordinated};

use crate::remote::frame::FrameError;

#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct TransactionV1 {
    /// Of the coordinator's partition.
    pub(super) group: u64,
    id: String,
    producer: i64,
    epoch: i16,
    /// Topics by name, and partitions.
    partitions: Vec<(String, i32)>,
    join: JoinV1,
}

/// Whether the partitions join the transaction now, and under which protocol.
#[derive(Archive, Serialize, Deserialize)]
enum JoinV1 {
    Verify,
    Classic,
    Epochs,
}

/// Errors are places in [`Error::ALL`].
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) enum JoinedV1 {
    All,
    Each(Vec<Result<(), u16>>),
    Refused(u16),
}

impl TransactionV1 {
    /// None for what leaders don't ask.
    pub(in crate::remote) fn new(group: GroupId, request: &Request) -> Option<Self> {
        let (id, producer, partitions, join) = match request {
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
                let each = |(topic, indexes): (&String, &std::collections::BTreeSet<i32>)| {
                    let indexes = indexes.iter().map(|index| (topic.clone(), *index));
                    indexes.collect::<Vec<_>>()
                };
                let join = match protocol {
                    Protocol::Classic => JoinV1::Classic,
                    Protocol::Epochs => JoinV1::Epochs,
                };
                (
                    id,
                    producer,
                    partitions.iter().flat_map(each).collect(),
                    join,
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
            join,
        })
    }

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

fn number(error: &Error) -> u16 {
    let place = Error::ALL.iter().position(|known| known == error);
    u16::try_from(place.expect("every error is listed")).expect("they are few")
}

fn error(number: u16) -> Result<Error, FrameError> {
    let known = Error::ALL.get(usize::from(number));
    known.copied().ok_or(FrameError)
}

impl From<&Coordinated<Reply>> for JoinedV1 {
    fn from(response: &Coordinated<Reply>) -> Self {
        match response {
            Ok(Reply::Partitions(each)) => {
                let each = each.iter().map(|one| one.as_ref().copied().map_err(number));
                Self::Each(each.collect())
            }
            // What is asked here has no other answer.
            Ok(_) => Self::All,
            Err(error) => Self::Refused(number(error)),
        }
    }
}

impl JoinedV1 {
    pub(super) fn into_answer(self) -> Result<Coordinated<Reply>, FrameError> {
        Ok(match self {
            JoinedV1::All => Ok(Reply::Done),
            JoinedV1::Each(each) => {
                let each = each.into_iter().map(|one| match one {
                    Ok(()) => Ok(Ok(())),
                    Err(number) => error(number).map(Err),
                });
                Ok(Reply::Partitions(each.collect::<Result<_, _>>()?))
            }
            JoinedV1::Refused(number) => Err(error(number)?),
        })
    }
}
