//! Simulated classic, KIP-848 and Kafka Streams clients, for tests.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::TopicId;
use corelog_wire::kafka::internal::{
    ConsumerProtocolAssignment, ConsumerProtocolPartitions, ConsumerProtocolSubscription,
};

use super::testing::*;
use super::*;
use crate::{Event, Result};

/// A KIP-848 consumer that adopts each assignment at once, and reports it in its next heartbeat.
pub(super) struct Client848/*>TestConsumer*/ {
    pub(super) id: String,
    pub(super) epoch: i32,
    pub(super) instance: Option<String>,
    /// The names of the subscribed topics.
    pub(super) topics: Vec<String>,
    /// The partitions that the client currently owns.
    pub(super) owned: BTreeSet<(TopicId, i32)>,
}

impl Client848 {
    pub(super) fn new(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            epoch: 0,
            instance: None,
            topics: vec!["t".to_owned()],
            owned: BTreeSet::new(),
        }
    }

    /// Builds a full heartbeat for the group `g` from the client's state.
    pub(super) fn request(&self) -> ConsumerHeartbeat {
        let mut owned: Vec<(TopicId, Vec<i32>)> = Vec::new();
        for (topic, partition) in &self.owned {
            match owned.last_mut() {
                Some((last, partitions)) if last == topic => partitions.push(*partition),
                _ => owned.push((*topic, vec![*partition])),
            }
        }
        ConsumerHeartbeat {
            group: "g".to_owned(),
            client: Client::default(),
            member: self.id.clone(),
            epoch: self.epoch,
            instance: self.instance.clone(),
            rack: None,
            rebalance_ms: Some(60_000),
            topics: Some(self.topics.clone()),
            pattern: None,
            assignor: None,
            owned: Some(owned),
            viewer: None,
            hold_max: Duration::ZERO,
        }
    }

    /// Sends one heartbeat, and applies the response.
    pub(super) fn beat/*>heartbeat*/(&mut self, harness: &mut Bench) -> Result<()> {
        self.send(harness, self.request())
    }

    /// Sends the given heartbeat, and applies the response.
    pub(super) fn send(&mut self, harness: &mut Bench, request: ConsumerHeartbeat) -> Result<()> {
        beat(harness, request).map(|response| self.take(response))
    }

    /// Adopts the epoch and any assignment of a heartbeat response.
    pub(super) fn take/*>apply_response*/(&mut self, response: Beat) {
        self.epoch = response.epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.iter();
            self.owned = topics
                .flat_map(|(topic, partitions)| partitions.iter().map(|p| (*topic, *p)))
                .collect();
        }
    }
}

/// Sends a heartbeat, and returns the response without applying it to any client.
pub(super) fn beat/*>send_consumer_heartbeat*/(harness: &mut Bench, request: ConsumerHeartbeat) -> Result<Beat> {
    match harness.tell(Request::ConsumerHeartbeat(Box::new(request))) {
        Ok(Reply::Beat(response)) => Ok(response),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Err(error),
    }
}

/// Returns the description of the consumer group `g`.
pub(super) fn describe/*>describe_consumer_group*/(harness: &mut Bench) -> DescribedConsumer {
    match harness.tell(Request::DescribeConsumer("g".to_owned())) {
        Ok(Reply::DescribedConsumer(described)) => described,
        other => panic!("{other:?}"),
    }
}

/// Encodes a classic consumer's subscription, with the partitions that it owns of one topic.
pub(super) fn words/*>encode_subscription*/(topics: &[&str], owned: Option<(&str, &[i32])>) -> Bytes {
    let owned = owned.map(|(topic, partitions)| ConsumerProtocolPartitions {
        topic,
        partitions: partitions.into(),
    });
    let value = ConsumerProtocolSubscription {
        topics: topics.into(),
        owned_partitions: owned.into_iter().collect(),
        ..Default::default()
    };
    value.encode(1).unwrap()
}

/// Encodes a classic assignment of these partitions of the topic `t`.
pub(super) fn all_of_t/*>encode_assignment*/(partitions: &[i32]) -> Bytes {
    let topic = ConsumerProtocolPartitions {
        topic: "t",
        partitions: partitions.into(),
    };
    let value = ConsumerProtocolAssignment {
        assigned_partitions: vec![topic].into(),
        user_data: None,
    };
    value.encode(1).unwrap()
}

/// Returns the JoinGroup request of a consumer that subscribes to `t`, and owns these partitions.
pub(super) fn classic_join(member: &str, owned: &[i32]) -> Join {
    Join {
        protocols: vec![("range".to_owned(), words(&["t"], Some(("t", owned))))],
        ..join("g", member, &[])
    }
}

pub(super) fn partitions_in/*>decode_assigned_partitions*/(bytes: &[u8]) -> Vec<i32> {
    let assignment = ConsumerProtocolAssignment::decode(bytes).unwrap();
    let topics = assignment.assigned_partitions.iter();
    topics
        .flat_map(|topic| topic.partitions.iter().collect::<Vec<_>>())
        .collect()
}

impl Bench {
    /// Forms a stable group of one classic consumer, which is assigned these partitions of `t`.
    pub(super) fn classic_alone/*>stable_classic_consumer*/(&mut self, join: Join, partitions: &[i32]) -> Joined {
        let token = self.ask(Request::Join(join));
        self.pass_ms(3_000);
        let joined = self.joined(token);
        let sync = Sync {
            group: "g".to_owned(),
            membership: membership(joined.generation, &joined.member),
            protocol_type: None,
            protocol: None,
            assignments: vec![(joined.member.clone(), all_of_t(partitions))],
        };
        let token = self.ask(Request::Sync(sync));
        assert!(self.answer(token).is_some());
        joined
    }
}

fn internal/*>internal_topic*/(name: &str) -> InternalTopic {
    InternalTopic {
        name: name.to_owned(),
        ..InternalTopic::default()
    }
}

/// Returns a topology that counts the records of `t`. The first subtopology repartitions them, and
/// the second keeps the counts.
pub(super) fn counting/*>counting_topology*/() -> Topology {
    let first = Subtopology {
        id: "0".to_owned(),
        sources: vec!["t".to_owned()],
        sinks: vec!["between".to_owned()],
        ..Subtopology::default()
    };
    let second = Subtopology {
        id: "1".to_owned(),
        repartitions: vec![internal("between")],
        changelogs: vec![internal("counts")],
        ..Subtopology::default()
    };
    Topology {
        epoch: 0,
        parts: vec![first, second],
    }
}

/// A Kafka Streams thread that adopts its tasks at once, and reports them in its next heartbeat.
pub(super) struct StreamsClient {
    pub(super) id: String,
    /// The id of the process in which the thread runs.
    pub(super) process: String,
    pub(super) instance: Option<String>,
    pub(super) epoch: i32,
    pub(super) tasks: Tasks,
}

impl StreamsClient {
    pub(super) fn new(id: &str, process: &str) -> Self {
        Self {
            id: id.to_owned(),
            process: process.to_owned(),
            instance: None,
            epoch: 0,
            tasks: Tasks::default(),
        }
    }

    /// Builds a heartbeat for the group `g`. It includes the topology if the client is joining.
    pub(super) fn request(&self) -> StreamsHeartbeat {
        StreamsHeartbeat {
            group: "g".to_owned(),
            member: self.id.clone(),
            epoch: self.epoch,
            instance: self.instance.clone(),
            rebalance_ms: Some(60_000),
            topology: (self.epoch == 0).then(counting),
            owned: Some(self.tasks.clone()),
            process: Some(self.process.clone()),
            endpoint: Some((self.id.clone(), 1)),
            ..StreamsHeartbeat::default()
        }
    }

    /// Adopts the epoch and any tasks of a heartbeat response.
    pub(super) fn take/*>apply_response*/(&mut self, response: &StreamsBeat) {
        self.epoch = response.epoch;
        if let Some(tasks) = &response.tasks {
            self.tasks.clone_from(tasks);
        }
    }

    /// Sends one heartbeat, and applies the response.
    pub(super) fn beat/*>heartbeat*/(&mut self, harness: &mut Bench) -> Result<StreamsBeat> {
        let response = harness.streams(self.request())?;
        self.take(&response);
        Ok(response)
    }
}

impl Bench {
    /// Sends a Streams heartbeat, and creates the internal topics that the response lists as
    /// missing.
    pub(super) fn streams/*>streams_heartbeat*/(&mut self, request: StreamsHeartbeat) -> Result<StreamsBeat> {
        match self.tell(Request::StreamsHeartbeat(Box::new(request))) {
            Ok(Reply::StreamsBeat(response)) => {
                self.make(&response.missing);
                Ok(*response)
            }
            Ok(other) => panic!("{other:?}"),
            Err(error) => Err(error),
        }
    }

    /// Creates these topics, and notifies the coordinator.
    pub(super) fn make/*>create_internal_topics*/(&mut self, missing: &[InternalTopic]) {
        for topic in missing {
            self.topic(&topic.name, u32::try_from(topic.partitions).unwrap());
        }
        if !missing.is_empty() {
            self.event(Event::TopicsChanged);
        }
    }
}
