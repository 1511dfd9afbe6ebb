//! Clients of both protocols, for tests.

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

/// A client of KIP-848: it does what it is told, and says so.
pub(super) struct Client848 {
    pub(super) id: String,
    pub(super) epoch: i32,
    pub(super) instance: Option<String>,
    pub(super) topics: Vec<String>,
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

    /// One heartbeat, of which it takes the answer.
    pub(super) fn beat(&mut self, bench: &mut Bench) -> Result<()> {
        self.send(bench, self.request())
    }

    pub(super) fn send(&mut self, bench: &mut Bench, request: ConsumerHeartbeat) -> Result<()> {
        beat(bench, request).map(|told| self.take(told))
    }

    pub(super) fn take(&mut self, told: Beat) {
        self.epoch = told.epoch;
        if let Some(assignment) = told.assignment {
            let all = assignment.iter();
            self.owned = all
                .flat_map(|(topic, partitions)| partitions.iter().map(|p| (*topic, *p)))
                .collect();
        }
    }
}

pub(super) fn beat(bench: &mut Bench, request: ConsumerHeartbeat) -> Result<Beat> {
    match bench.tell(Request::ConsumerHeartbeat(Box::new(request))) {
        Ok(Reply::Beat(told)) => Ok(told),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Err(error),
    }
}

pub(super) fn describe(bench: &mut Bench) -> DescribedConsumer {
    match bench.tell(Request::DescribeConsumer("g".to_owned())) {
        Ok(Reply::DescribedConsumer(described)) => described,
        other => panic!("{other:?}"),
    }
}

pub(super) fn words(topics: &[&str], owned: Option<(&str, &[i32])>) -> Bytes {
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

pub(super) fn all_of_t(partitions: &[i32]) -> Bytes {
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

pub(super) fn classic_join(member: &str, owned: &[i32]) -> Join {
    Join {
        protocols: vec![("range".to_owned(), words(&["t"], Some(("t", owned))))],
        ..join("g", member, &[])
    }
}

pub(super) fn partitions_in(bytes: &[u8]) -> Vec<i32> {
    let words = ConsumerProtocolAssignment::decode(bytes).unwrap();
    let topics = words.assigned_partitions.iter();
    topics
        .flat_map(|topic| topic.partitions.iter().collect::<Vec<_>>())
        .collect()
}

impl Bench {
    /// A stable group of one classic consumer, which has all of `t`.
    pub(super) fn classic_alone(&mut self, join: Join, partitions: &[i32]) -> Joined {
        let token = self.ask(Request::Join(join));
        self.pass_ms(3_000);
        let joined = self.joined(token);
        let everything = Sync {
            group: "g".to_owned(),
            membership: membership(joined.generation, &joined.member),
            protocol_type: None,
            protocol: None,
            assignments: vec![(joined.member.clone(), all_of_t(partitions))],
        };
        let token = self.ask(Request::Sync(everything));
        assert!(self.answer(token).is_some());
        joined
    }
}

fn internal(name: &str) -> InternalTopic {
    InternalTopic {
        name: name.to_owned(),
        ..InternalTopic::default()
    }
}

/// An application that counts what is in `t`: the first part gives it new keys, the second has the counts.
pub(super) fn counting() -> Topology {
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

/// A thread of an application of Kafka Streams: it does what it is told, and says so.
pub(super) struct StreamsClient {
    pub(super) id: String,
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

    pub(super) fn take(&mut self, told: &StreamsBeat) {
        self.epoch = told.epoch;
        if let Some(tasks) = &told.tasks {
            self.tasks.clone_from(tasks);
        }
    }

    /// One heartbeat, of which it takes the answer.
    pub(super) fn beat(&mut self, bench: &mut Bench) -> Result<StreamsBeat> {
        let told = bench.streams(self.request())?;
        self.take(&told);
        Ok(told)
    }
}

impl Bench {
    /// A heartbeat; the topics that it asks for are made.
    pub(super) fn streams(&mut self, request: StreamsHeartbeat) -> Result<StreamsBeat> {
        match self.tell(Request::StreamsHeartbeat(Box::new(request))) {
            Ok(Reply::StreamsBeat(told)) => {
                self.make(&told.missing);
                Ok(*told)
            }
            Ok(other) => panic!("{other:?}"),
            Err(error) => Err(error),
        }
    }

    pub(super) fn make(&mut self, missing: &[InternalTopic]) {
        for topic in missing {
            self.topic(&topic.name, u32::try_from(topic.partitions).unwrap());
        }
        if !missing.is_empty() {
            self.event(Event::TopicsChanged);
        }
    }
}
