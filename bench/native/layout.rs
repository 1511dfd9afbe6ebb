//! Finding the topic, the nodes and cores that lead its partitions, and what the broker says about its durability.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{Offset, PartitionIndex, TimestampMs, TopicId};
use corelog_native::{Client, ErrorCode, NewTopic, Position, Topic};

use super::greeting::{connect, runtime};
use super::{Consumer, Lane, Reader};
use crate::payload::Template;
use crate::protocol;
use crate::settings::Target;
use crate::spread::{Share, Span, divide, spread};
use crate::{Error, Kind, Settings, clock};

/// How long a partition may be without a leader at the start, and how often it is looked at meanwhile.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(30);
const LOOK: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct Layout {
    owners: Vec<Owner>,
    pub(crate) durability: Vec<(String, String)>,
}

/// One core of one node, and which of the topic's partitions it leads.
#[derive(Clone, Debug)]
pub(super) struct Owner {
    pub address: String,
    pub topic: TopicId,
    pub partitions: Vec<Span>,
}

impl Layout {
    /// # Errors
    /// If the broker cannot be reached, or refuses; `Usage` if the topic has too few partitions or other replicas.
    pub(crate) fn open(settings: &Settings) -> Result<Self, Error> {
        runtime()?.block_on(Self::find(&settings.target))
    }

    async fn find(target: &Target) -> Result<Self, Error> {
        let client = connect(target, None).await?;
        find_or_create(&client, target).await?;
        let spans = spans(&client, target).await?;
        // The node that is asked may hear of a new topic's leaders after they have answered.
        let until = clock::now() + LEADER_WAIT_MAX;
        let owners = loop {
            match owners(&client, &client.topic(&target.topic).await?, &spans) {
                Ok(owners) => break owners,
                Err(error) if clock::now() >= until => return Err(error),
                Err(_) => tokio::time::sleep(LOOK).await,
            }
        };
        Ok(Self {
            owners,
            durability: durability(&client, &target.topic).await,
        })
    }

    pub(crate) fn lanes(&self, settings: &Settings, run: u64) -> Result<Vec<Lane>, Error> {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        let now = now.map_or(0, |now| i64::try_from(now.as_millis()).unwrap_or(0));
        let load = &settings.load;
        let shares = spread(&self.spans(), load.connections);
        let each = (1..).zip(shares).map(|(seed, share)| {
            let template = Template::new(load, run, TimestampMs(now), seed)?;
            Ok(Lane::new(self.owner(share), load.acks, template))
        });
        each.collect()
    }

    pub(crate) fn readers(&self, settings: &Settings) -> Result<Vec<Reader>, Error> {
        let history = settings.mode.reads_history();
        let shares = divide(&self.spans(), settings.load.consumers);
        let each = shares.into_iter();
        each.map(|share| Reader::new(&self.owner(share), &settings.target.security, history))
            .collect()
    }

    /// Like `readers`, but each may have partitions of several leaders.
    pub(crate) fn consumers(&self, settings: &Settings) -> Result<Vec<Consumer>, Error> {
        let history = settings.mode.reads_history();
        let shares = divide(&[&self.spans().concat()], settings.load.consumers);
        let each = shares.into_iter();
        each.map(|share| Consumer::new(&settings.target, &share.partitions, history))
            .collect()
    }

    fn spans(&self) -> Vec<&[Span]> {
        let all = self.owners.iter();
        all.map(|owner| owner.partitions.as_slice()).collect()
    }

    /// An owner with the partitions of one connection.
    fn owner(&self, share: Share) -> Owner {
        Owner {
            partitions: share.partitions,
            ..self.owners[share.owner].clone()
        }
    }
}

/// The partitions by the address of their leader.
fn owners(client: &Client, topic: &Topic, spans: &[Span]) -> Result<Vec<Owner>, Error> {
    let partitions: BTreeMap<_, _> = topic.partitions.iter().map(|p| (p.index, p)).collect();
    let mut by_address: BTreeMap<String, Vec<Span>> = BTreeMap::new();
    for span in spans {
        let partition = partitions.get(&span.index);
        let Some(partition) = partition.filter(|partition| partition.leader.is_some()) else {
            let why = format!("partition {} of '{}' is offline", span.index, topic.name);
            return Err(Error::new(Kind::Refused, why));
        };
        let address = client.leader_address(partition)?;
        by_address.entry(address).or_default().push(*span);
    }
    let owners = by_address.into_iter().map(|(address, partitions)| Owner {
        address,
        topic: topic.id,
        partitions,
    });
    Ok(owners.collect())
}

async fn find_or_create(client: &Client, target: &Target) -> Result<(), Error> {
    let name = target.topic.as_str();
    let mut new = NewTopic::new().partitions(target.partitions);
    if let Some(replicas) = target.replicas {
        new = new.replicas(replicas);
    }
    let exists = ErrorCode::TOPIC_ALREADY_EXISTS.0;
    match client.create_topic(name, new).await {
        Err(error) if error.code() != Some(exists) => return Err(error.into()),
        _ => {}
    }
    let topic = client.topic(name).await?;
    let told = client.describe_topic(name).await.ok();
    target.check_topic(topic.partitions.len(), told.map(|told| told.replicas))
}

async fn spans(client: &Client, target: &Target) -> Result<Vec<Span>, Error> {
    let ask = async |position: Position| {
        let wanted = (0..target.partitions).map(|index| (PartitionIndex(index), position));
        client.offsets(&target.topic, &wanted.collect()).await
    };
    let first = ask(Position::Earliest).await?;
    let end: BTreeMap<PartitionIndex, Offset> = ask(Position::Latest).await?;
    let spans = first.into_iter().filter_map(|(index, first)| {
        let end = *end.get(&index)?;
        Some(Span { index, first, end })
    });
    Ok(spans.collect())
}

/// What can be learnt; a broker that does not say is left without.
async fn durability(client: &Client, topic: &str) -> Vec<(String, String)> {
    let Ok(told) = client.describe_topic(topic).await else {
        return Vec::new();
    };
    let mut all = vec![("replicas".to_owned(), told.replicas.to_string())];
    let configs = told.configs.into_iter();
    all.extend(
        configs.filter_map(|config| protocol::durability("topic", &config.name, config.value)),
    );
    all
}
