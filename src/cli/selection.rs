//! Topics and partitions on the command line.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use clap::Args;
use corelog_base::PartitionIndex;
use corelog_client::{TopicMetadata, TopicPartition};

use super::common::{Failure, say};
use super::moment::is_number;

/// One topic or more.
#[derive(Args)]
pub(crate) struct Topics {
    /// The topics, by name.
    #[arg(value_name = "TOPIC", required_unless_present = "flagged")]
    topics: Vec<String>,
    /// As Kafka's tools name a topic.
    #[arg(long = "topic", value_name = "TOPIC", hide = true)]
    flagged: Vec<String>,
}

/// Some partitions of each topic, or all.
#[derive(Args)]
pub(crate) struct Partitions {
    /// Only these partitions, such as 0,2-5; all if none is named.
    #[arg(short, long, alias = "partition", value_delimiter = ',', value_name = "N", value_parser = parse_indexes)]
    partitions: Vec<RangeInclusive<i32>>,
}

impl Topics {
    /// In the order in which they were given, each once.
    pub(crate) fn names(&self) -> Vec<String> {
        let mut names: Vec<String> = Vec::new();
        for name in self.topics.iter().chain(&self.flagged) {
            if !names.contains(name) {
                names.push(name.clone());
            }
        }
        names
    }
}

impl Partitions {
    /// The chosen partitions of these topics.
    ///
    /// # Errors
    /// A partition that none of the topics has.
    pub(crate) fn of_topics(
        &self,
        topics: &BTreeMap<String, TopicMetadata>,
    ) -> Result<Vec<TopicPartition>, Failure> {
        let all = topics.iter().flat_map(|(name, topic)| {
            let indexes = topic.partitions.keys();
            indexes.map(move |index| TopicPartition::new(name, *index))
        });
        let chosen = self.choose(all.collect()).map_err(|missing| {
            let counts = topics
                .iter()
                .map(|(name, topic)| match topic.partitions.len() {
                    0 | 1 => format!("topic {name} has only partition 0"),
                    count => format!("topic {name} has partitions 0 to {}", count - 1),
                });
            let counts = counts.collect::<Vec<_>>().join(", ");
            Failure::usage(format!("there is no partition {missing}: {counts}"))
        })?;
        for name in topics.keys() {
            if chosen.iter().all(|partition| partition.topic != *name) {
                say(&format!(
                    "corelog: warning: topic {name} has none of these partitions"
                ));
            }
        }
        Ok(chosen)
    }

    /// # Errors
    /// The first index that is named, and that no partition in `all` has.
    pub(crate) fn choose(&self, mut all: Vec<TopicPartition>) -> Result<Vec<TopicPartition>, i32> {
        let has = |index: &i32| all.iter().any(|one| one.partition.0 == *index);
        if let Some(missing) = self.partitions.iter().cloned().flatten().find(|i| !has(i)) {
            return Err(missing);
        }
        let is_named = |index: i32| self.partitions.iter().any(|named| named.contains(&index));
        all.retain(|one| self.partitions.is_empty() || is_named(one.partition.0));
        Ok(all)
    }
}

/// The number of a partition.
pub(crate) fn parse_index(text: &str) -> Result<PartitionIndex, String> {
    let text = text.trim();
    let index = text.parse().ok().filter(|_| is_number(text));
    let wrong = || format!("'{text}' is not a partition: give a number from 0 on");
    index.map(PartitionIndex).ok_or_else(wrong)
}

/// `orders:3`, or `orders-3` as Kafka and `cluster health` write it. No topic has a colon in its name, and the
/// partition is never left out, so neither has a second reading.
pub(crate) fn parse_topic_partition(text: &str) -> Result<TopicPartition, String> {
    let text = text.trim();
    let parts = text.rsplit_once(':').or_else(|| text.rsplit_once('-'));
    let parts = parts.filter(|(topic, _)| !topic.is_empty());
    let found = parts.and_then(|(topic, index)| Some((topic, parse_index(index).ok()?)));
    let wrong = "give a topic and a partition, such as orders-3 or orders:3";
    let (topic, index) = found.ok_or(wrong)?;
    Ok(TopicPartition::new(topic, index))
}

/// `3`, or `2-5` with both ends.
fn parse_indexes(text: &str) -> Result<RangeInclusive<i32>, String> {
    let ends = text.split_once('-').filter(|(first, _)| !first.is_empty());
    let (first, last) = ends.unwrap_or((text, text));
    let indexes = parse_index(first)?.0..=parse_index(last)?.0;
    if indexes.is_empty() {
        Err(format!("'{text}' runs backwards"))
    } else {
        Ok(indexes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_of_a_topic() {
        for (text, topic) in [
            ("a:3", "a"),
            ("a-3", "a"),
            ("a-1:3", "a-1"),
            ("a-1-3", "a-1"),
        ] {
            let expected = TopicPartition::new(topic, PartitionIndex(3));
            assert_eq!(parse_topic_partition(text), Ok(expected));
        }
        for wrong in ["", "a", "a:", ":3", "-3", "a:-1", "a:x", "a:4294967295"] {
            assert!(parse_topic_partition(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn each_partition_that_is_named_must_exist() {
        let choose = |list: &[&str]| {
            let partitions = list.iter().map(|text| parse_indexes(text).unwrap());
            let partitions = partitions.collect();
            let all = (0..4).map(|index| TopicPartition::new("t", PartitionIndex(index)));
            let chosen = Partitions { partitions }.choose(all.collect())?;
            Ok(chosen.iter().map(|one| one.partition.0).collect::<Vec<_>>())
        };
        assert_eq!(choose(&[]), Ok(vec![0, 1, 2, 3]));
        assert_eq!(choose(&["3", " 0-1", "1"]), Ok(vec![0, 1, 3]));
        assert_eq!(choose(&["0", "7"]), Err(7));
        assert_eq!(choose(&["2-2000000000"]), Err(4));
        for wrong in ["", "-1", "3-1", "1-", "x"] {
            assert!(parse_indexes(wrong).is_err(), "{wrong}");
        }
    }
}
