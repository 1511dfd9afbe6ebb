//! A set of partitions, as assigned to a member.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::TopicId;

use crate::TopicCatalog;
use crate::groups::TopicPartitions;
use crate::groups::reconciliation::AssignmentSet;

/// A set of partitions, grouped by topic. It has no topic without partitions.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(in super::super) struct Assignment(BTreeMap<TopicId, BTreeSet<i32>>);

impl Assignment {
    pub(in super::super) fn insert(&mut self, topic: TopicId, partition: i32) {
        self.0.entry(topic).or_default().insert(partition);
    }

    pub(in super::super) fn contains(&self, topic: TopicId, partition: i32) -> bool {
        let partitions = self.0.get(&topic);
        partitions.is_some_and(|partitions| partitions.contains(&partition))
    }

    /// Returns every partition, in order.
    pub(in super::super) fn iter(&self) -> impl Iterator<Item = (TopicId, i32)> + '_ {
        self.0
            .iter()
            .flat_map(|(topic, partitions)| partitions.iter().map(|p| (*topic, *p)))
    }

    /// Returns each topic with its partitions.
    pub(in super::super) fn topics(&self) -> impl Iterator<Item = (TopicId, &BTreeSet<i32>)> {
        self.0
            .iter()
            .map(|(topic, partitions)| (*topic, partitions))
    }

    /// Returns the partitions by topic, in the form of a heartbeat's reply.
    pub(in super::super) fn to_topic_list(&self) -> Vec<(TopicId, Vec<i32>)> {
        self.topics()
            .map(|(topic, partitions)| (topic, partitions.iter().copied().collect()))
            .collect()
    }

    /// Returns the partitions by topic, with the topics' names, for the description of a group.
    pub(in super::super) fn describe(&self, topics: &dyn TopicCatalog) -> Vec<TopicPartitions> {
        self.topics()
            .map(|(id, partitions)| {
                let name = topics.by_id(id).map_or("", |(name, _)| name);
                (id, name.to_owned(), partitions.iter().copied().collect())
            })
            .collect()
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.iter().count()
    }
}

impl AssignmentSet for Assignment {
    type Element = (TopicId, i32);

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn intersection(&self, other: &Assignment) -> Assignment {
        self.iter()
            .filter(|(t, p)| other.contains(*t, *p))
            .collect()
    }

    fn difference(&self, other: &Assignment) -> Assignment {
        self.iter()
            .filter(|(t, p)| !other.contains(*t, *p))
            .collect()
    }

    fn union(&self, other: &Assignment) -> Assignment {
        self.iter().chain(other.iter()).collect()
    }

    fn tracked_elements(&self) -> impl Iterator<Item = (TopicId, i32)> {
        self.iter()
    }
}

impl FromIterator<(TopicId, i32)> for Assignment {
    fn from_iter<I: IntoIterator<Item = (TopicId, i32)>>(iter: I) -> Self {
        let mut assignment = Assignment::default();
        for (topic, partition) in iter {
            assignment.insert(topic, partition);
        }
        assignment
    }
}
