//! What an application of Kafka Streams reads and writes, as its members say it.

use std::collections::BTreeSet;

use corelog_base::{ColdSort, CollectTree};
use corelog_wire::kafka::{Array, KeyValue, StreamsSubtopology, StreamsTopicInfo, StreamsTopology};

/// Topics that a topology names, and places in its copartition groups.
const NAMES_MAX: usize = 10_000;
/// Of the id of a part, of which each task has a copy. Kafka's client numbers them.
const ID_BYTES_MAX: usize = 100;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Topology {
    pub epoch: i32,
    pub parts: Vec<Subtopology>,
}

/// A part of the topology: what one task works on.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Subtopology {
    pub id: String,
    /// Topics of the user.
    pub sources: Vec<String>,
    /// Where its state is written to.
    pub changelogs: Vec<InternalTopic>,
    /// Topics between parts that it writes to.
    pub sinks: Vec<String>,
    /// Topics between parts that it reads.
    pub repartitions: Vec<InternalTopic>,
    pub copartitioned: Vec<Copartitioned>,
}

/// Topics that need as many partitions as each other: places in lists of the part.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Copartitioned {
    pub sources: Vec<i16>,
    pub repartitions: Vec<i16>,
}

/// A topic of the application's own, which the broker makes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct InternalTopic {
    pub name: String,
    /// 0 if it follows from other topics.
    pub partitions: i32,
    /// 0 for the broker's default.
    pub replication: i16,
    pub configs: Vec<(String, String)>,
}

impl Topology {
    /// What an invalid topology lacks; None if nothing is wrong with it.
    pub(crate) fn flaw(&self) -> Option<&'static str> {
        if self.parts.iter().map(Subtopology::names).sum::<usize>() > NAMES_MAX {
            return Some("the topology names more than 10,000 topics");
        }
        let mut ids: Vec<&String> = self.parts.iter().map(|part| &part.id).collect();
        ids.cold_sort();
        ids.dedup();
        if ids.len() < self.parts.len() {
            return Some("two subtopologies have the same id");
        }
        self.parts.iter().find_map(Subtopology::flaw)
    }

    /// Every topic that it works with.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &String> {
        self.parts.iter().flat_map(|part| {
            let own = part.changelogs.iter().map(|topic| &topic.name);
            part.inputs().chain(own)
        })
    }
}

impl Subtopology {
    /// How much there is to look at: one for the part, and one per name or place in its lists.
    fn names(&self) -> usize {
        let groups = self.copartitioned.iter();
        let places = groups.map(|group| 1 + group.sources.len() + group.repartitions.len());
        let internal = self.changelogs.len() + self.repartitions.len();
        1 + self.sources.len() + self.sinks.len() + internal + places.sum::<usize>()
    }

    fn flaw(&self) -> Option<&'static str> {
        let groups = self.copartitioned.iter();
        let lists = groups.flat_map(|group| {
            [
                (&group.sources, self.sources.len()),
                (&group.repartitions, self.repartitions.len()),
            ]
        });
        let mut places = lists.flat_map(|(list, len)| list.iter().map(move |place| (*place, len)));
        if self.id.len() > ID_BYTES_MAX {
            Some("the id of a subtopology is longer than 100 bytes")
        } else if self.changelogs.iter().any(|topic| topic.partitions != 0) {
            Some("a changelog topic says how many partitions it has: that follows from the input")
        } else if self.repartitions.iter().any(|topic| topic.partitions < 0) {
            Some("a repartition topic has less than no partitions")
        } else if places
            .any(|(place, len)| usize::try_from(place).map_or(true, |place| place >= len))
        {
            Some("a copartition group names a topic that the subtopology does not read")
        } else {
            None
        }
    }

    /// What it reads, of the user and of other parts.
    pub(crate) fn inputs(&self) -> impl Iterator<Item = &String> {
        let between = self.repartitions.iter().map(|topic| &topic.name);
        self.sources.iter().chain(between)
    }

    /// The names in a copartition group, each once.
    pub(crate) fn together<'a>(&'a self, group: &'a Copartitioned) -> BTreeSet<&'a String> {
        let at = |place: &i16| usize::try_from(*place).ok();
        let sources = group.sources.iter();
        let sources = sources.filter_map(|place| self.sources.get(at(place)?));
        let between = group.repartitions.iter();
        let between = between.filter_map(|place| self.repartitions.get(at(place)?));
        sources
            .chain(between.map(|topic| &topic.name))
            .collect_tree()
    }
}

impl From<&StreamsTopology<'_>> for Topology {
    fn from(topology: &StreamsTopology<'_>) -> Self {
        let parts = topology.subtopologies.iter();
        Self {
            epoch: topology.epoch,
            parts: parts.map(|part| Subtopology::from(&part)).collect(),
        }
    }
}

impl From<&StreamsSubtopology<'_>> for Subtopology {
    fn from(part: &StreamsSubtopology<'_>) -> Self {
        let topics = |topics: &Array<'_, StreamsTopicInfo<'_>>| {
            topics
                .iter()
                .map(|topic| InternalTopic::from(&topic))
                .collect()
        };
        let groups = part.copartition_groups.iter();
        Self {
            id: part.subtopology_id.to_owned(),
            sources: part.source_topics.iter().map(str::to_owned).collect(),
            changelogs: topics(&part.state_changelog_topics),
            sinks: part
                .repartition_sink_topics
                .iter()
                .map(str::to_owned)
                .collect(),
            repartitions: topics(&part.repartition_source_topics),
            copartitioned: groups
                .map(|group| Copartitioned {
                    sources: group.source_topics.iter().collect(),
                    repartitions: group.repartition_source_topics.iter().collect(),
                })
                .collect(),
        }
    }
}

impl<'a> From<&'a InternalTopic> for StreamsTopicInfo<'a> {
    fn from(topic: &'a InternalTopic) -> Self {
        let configs = topic.configs.iter();
        Self {
            name: &topic.name,
            partitions: topic.partitions,
            replication_factor: topic.replication,
            topic_configs: configs
                .map(|(key, value)| KeyValue { key, value })
                .collect(),
        }
    }
}

impl From<&StreamsTopicInfo<'_>> for InternalTopic {
    fn from(topic: &StreamsTopicInfo<'_>) -> Self {
        let configs = topic.topic_configs.iter();
        Self {
            name: topic.name.to_owned(),
            partitions: topic.partitions,
            replication: topic.replication_factor,
            configs: configs
                .map(|config| (config.key.to_owned(), config.value.to_owned()))
                .collect(),
        }
    }
}
