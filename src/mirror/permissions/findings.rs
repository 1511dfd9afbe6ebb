//! Joins equal findings about many topics, because one ACL may cover thousands.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Difference, DifferenceKind, Severity};

/// A message names so many topics, and counts the others.
const NAMED_TOPICS_MAX: usize = 3;

/// Differences of permissions, each with the topics that it concerns.
#[derive(Default)]
pub(super) struct Findings(BTreeMap<Difference, BTreeSet<String>>);

/// A difference of permissions.
pub(super) fn finding(severity: Severity, message: impl Into<String>) -> Difference {
    Difference::new(DifferenceKind::Permissions, severity, message)
}

impl Findings {
    pub(super) fn add(&mut self, difference: Difference) {
        self.0.entry(difference).or_default();
    }

    /// Adds a difference whose message gets the names of its topics in front.
    pub(super) fn add_for_topic(&mut self, topic: &str, difference: Difference) {
        self.0
            .entry(difference)
            .or_default()
            .insert(topic.to_owned());
    }

    pub(super) fn into_differences(self) -> Vec<Difference> {
        let all = self.0.into_iter();
        all.map(|(difference, topics)| with_topics(difference, &Vec::from_iter(topics)))
            .collect()
    }
}

pub(super) fn with_topics(mut difference: Difference, topics: &[String]) -> Difference {
    let (named, others) = topics.split_at(topics.len().min(NAMED_TOPICS_MAX));
    let subject = match (named, others.len()) {
        ([], _) => return difference,
        ([topic], _) => {
            difference.topic = Some(topic.clone());
            format!("topic '{topic}'")
        }
        (_, 0) => format!("topics '{}'", named.join("', '")),
        (_, count) => format!("topics '{}' and {count} more", named.join("', '")),
    };
    difference.message = format!("{subject}: {}", difference.message);
    difference
}
