//! Commits and fetches the offsets of groups.

use corelog_base::TopicId;
use corelog_broker::Broker;
use corelog_cluster::ResourceType;
use corelog_coordinator::groups::{
    CommitPartition, CommitTopic, Committed, Fetch, FetchedTopic, Membership, Reply as Answer,
    Request,
};
use corelog_wire::kafka::ErrorCode;

use super::batch::TopicRef;
use super::error::coordinator_code;
use super::groups::{ask, codes};
use super::rights::Rights;

/// Of the names in the records of one commit. Each record repeats those of its group and its topic, so the size of the
/// request is no bound.
const NAMES_BYTES_MAX: usize = 32 << 20;

/// What of a commit its coordinator is not given.
#[derive(Default)]
pub(crate) struct Refusals {
    /// One per partition, in the order of the request. None is for the coordinator to say.
    places: Vec<Option<ErrorCode>>,
    names_bytes: usize,
}

/// What is asked of a topic. One without a name has an id that nobody knows.
pub(crate) struct Wanted {
    pub(crate) name: Option<String>,
    id: TopicId,
    pub(crate) partitions: Vec<i32>,
}

/// What is told of a topic.
pub(crate) struct Told {
    pub(crate) name: String,
    pub(crate) id: TopicId,
    pub(crate) partitions: Vec<(i32, Result<Option<Committed>, ErrorCode>)>,
}

impl Refusals {
    /// Takes the next topic of a request, and gives what of it exists, is allowed and fits.
    pub(crate) fn sift(
        &mut self,
        rights: &Rights<'_>,
        group: &str,
        topic: TopicRef<'_>,
        partitions: impl Iterator<Item = CommitPartition>,
    ) -> Option<CommitTopic> {
        let (id, name, count) = match look_up(rights, group, topic) {
            Ok(found) => found,
            Err(code) => {
                self.places.extend(partitions.map(|_| Some(code)));
                return None;
            }
        };
        let first = self.places.len();
        let mut known = Vec::new();
        for asked in partitions {
            let exists = u32::try_from(asked.partition).is_ok_and(|index| index < count);
            self.places
                .push((!exists).then_some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
            known.extend(exists.then_some(asked));
        }
        let bytes = known.len().saturating_mul(group.len() + name.len());
        if bytes > NAMES_BYTES_MAX - self.names_bytes {
            self.places[first..].fill(Some(ErrorCode::INVALID_COMMIT_OFFSET_SIZE));
            return None;
        }
        self.names_bytes += bytes;
        Some(CommitTopic {
            name,
            id,
            partitions: known,
        })
    }

    /// One code per partition, with the coordinator's answer to those that it was given.
    pub(crate) fn merge(self, answer: Result<Answer, ErrorCode>) -> Vec<ErrorCode> {
        let mut codes = codes(answer, self.places.len()).into_iter();
        let all = self.places.into_iter();
        all.map(|refused| refused.or_else(|| codes.next()).unwrap_or_default())
            .collect()
    }
}

/// A topic's id, name and number of partitions.
fn look_up(
    rights: &Rights<'_>,
    group: &str,
    topic: TopicRef<'_>,
) -> Result<(TopicId, String, u32), ErrorCode> {
    rights.group(group)?;
    rights.topic_ref(topic)?;
    rights.broker.image(|image| {
        let found = match topic {
            TopicRef::Id(id) => image.topic(id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID),
            TopicRef::Name(name) => image
                .topic_named(name)
                .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        };
        found.map(|topic| (topic.id, topic.name.clone(), topic.partition_count()))
    })
}

impl Wanted {
    pub(crate) fn by_name(name: &str, partitions: Vec<i32>) -> Self {
        Self {
            name: Some(name.to_owned()),
            id: TopicId::ZERO,
            partitions,
        }
    }

    pub(crate) fn by_id(broker: &Broker, id: TopicId, partitions: Vec<i32>) -> Self {
        Self {
            name: broker.image(|image| image.topic(id).map(|topic| topic.name.clone())),
            id,
            partitions,
        }
    }
}

/// Offsets are stored with the id of their topic. So this comes before a name is looked up for them. Clients retry the
/// error.
pub async fn confirm_names(broker: &Broker) -> Result<(), ErrorCode> {
    let are_current = broker.confirm_names().await;
    are_current
        .then_some(())
        .ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)
}

/// Comes before the topics of a fetch are looked up. An offset counts only for the topic that has its name now, and a
/// consumer that is told of none resets its position.
pub(crate) async fn prepare_fetch(broker: &Broker) -> Result<(), ErrorCode> {
    broker.catch_up_metadata().await;
    confirm_names(broker).await
}

/// The offsets of these topics, or without ids those of all that the client may see. `confirmed` is from
/// [`prepare_fetch`].
pub(crate) async fn fetch(
    rights: &Rights<'_>,
    group: &str,
    member: Option<Membership>,
    wanted: &Option<Vec<Wanted>>,
    require_stable: bool,
    confirmed: Result<(), ErrorCode>,
) -> Result<Vec<Told>, ErrorCode> {
    rights.group(group)?;
    confirmed?;
    let refusals = wanted.iter().flatten().map(|topic| match &topic.name {
        Some(name) => rights.topic(name).err().map(ErrorCode::from),
        None => Some(ErrorCode::UNKNOWN_TOPIC_ID),
    });
    let refusals: Vec<Option<ErrorCode>> = refusals.collect();
    let topics = wanted.as_ref().map(|wanted| {
        let all = wanted.iter().zip(&refusals);
        all.filter_map(|(topic, refusal)| refusal.is_none().then_some(topic))
            .filter_map(|topic| Some((topic.name.clone()?, topic.partitions.clone())))
            .collect()
    });
    let fetch = Fetch {
        group: group.to_owned(),
        membership: member,
        topics,
        require_stable,
    };
    let found = ask(rights, group, Request::Fetch(fetch)).await;
    let found = match found? {
        Answer::Fetched(found) => found,
        _ => unreachable!("offsets are answered by offsets"),
    };
    let mut found = found.into_iter().map(told);
    let Some(wanted) = wanted else {
        let sees = |told: &Told| {
            let broker = rights.broker;
            broker.image(|image| rights.sees(image, ResourceType::Topic, &told.name))
        };
        return Ok(found.filter(sees).collect());
    };
    // No version tells both the name and the id.
    let refused = |topic: &Wanted, code| Told {
        name: topic.name.clone().unwrap_or_default(),
        id: topic.id,
        partitions: topic
            .partitions
            .iter()
            .map(|index| (*index, Err(code)))
            .collect(),
    };
    let all = wanted
        .iter()
        .zip(refusals)
        .map(|(topic, refusal)| match refusal {
            None => Told {
                id: topic.id,
                ..found
                    .next()
                    .unwrap_or_else(|| refused(topic, ErrorCode::UNKNOWN_TOPIC_ID))
            },
            Some(code) => refused(topic, code),
        });
    Ok(all.collect())
}

fn told(topic: FetchedTopic) -> Told {
    let partitions = topic.partitions.into_iter();
    Told {
        name: topic.name,
        id: TopicId::ZERO,
        partitions: partitions
            .map(|(index, found)| (index, found.map_err(coordinator_code)))
            .collect(),
    }
}
