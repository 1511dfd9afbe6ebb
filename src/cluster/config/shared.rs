//! The cluster-wide broker configs. All nodes must use the same values, because they determine
//! which data is retained or acknowledged.

use corelog_base::CollectTree;

use super::Configs;
use super::layers::scale;
use super::{Layers, broker_definition};

/// A broker setting that has one value for the whole cluster. It may have several config names.
pub(crate) struct Shared/*>ClusterWideSetting*/ {
    /// The config name with the highest precedence. Values are converted to its unit.
    pub(crate) name: &'static str,
    /// The other config names, each with the factor that converts its value.
    synonyms: &'static [(&'static str, i64)],
    keeps/*>safer*/: Keeps,
}

/// The rule that decides which of two values retains more data.
#[derive(Clone, Copy)]
enum Keeps/*>SaferValue*/ {
    /// The larger number is safer. A negative number means no limit.
    Larger,
    /// The value that comes later in this list is safer.
    Later/*>LaterInList*/(&'static [&'static str]),
    /// The values are lists, and their intersection is safest.
    Common/*>Intersection*/,
}

/// Defines a cluster-wide setting without synonyms.
const fn one/*>setting*/(name: &'static str, safer: Keeps) -> Shared {
    Shared {
        name,
        synonyms: &[],
        keeps: safer,
    }
}

pub(crate) static SHARED/*>CLUSTER_WIDE_SETTINGS*/: &[Shared] = &[
    one(
        "corelog.durability",
        Keeps::Later(&["memory", "written", "disk"]),
    ),
    one("default.replication.factor", Keeps::Larger),
    one("log.cleaner.delete.retention.ms", Keeps::Larger),
    one("log.cleaner.max.compaction.lag.ms", Keeps::Larger),
    one("log.cleaner.min.compaction.lag.ms", Keeps::Larger),
    one("log.cleanup.policy", Keeps::Common),
    // A producer's timestamp may be far in the past, so retention may delete the record earlier.
    one(
        "log.message.timestamp.type",
        Keeps::Later(&["CreateTime", "LogAppendTime"]),
    ),
    one("log.retention.bytes", Keeps::Larger),
    Shared {
        name: "log.retention.ms",
        synonyms: &[
            ("log.retention.minutes", 60_000),
            ("log.retention.hours", 3_600_000),
        ],
        keeps: Keeps::Larger,
    },
    one("min.insync.replicas", Keeps::Larger),
    one("mirror.hold.ms", Keeps::Larger),
    one("offsets.retention.minutes", Keeps::Larger),
    one("offsets.topic.replication.factor", Keeps::Larger),
    one("producer.id.expiration.ms", Keeps::Larger),
    one("transaction.state.log.replication.factor", Keeps::Larger),
    one("transactional.id.expiration.ms", Keeps::Larger),
];

/// Returns whether a broker config has one value for the whole cluster.
pub(crate) fn is_shared/*>is_cluster_wide*/(name: &str) -> bool {
    SHARED.iter().any(|setting| setting.has(name))
}

impl Shared {
    /// Returns all config names of this setting in order of precedence, each with its conversion
    /// factor.
    fn names(&self) -> impl Iterator<Item = (&'static str, i64)> {
        std::iter::once((self.name, 1)).chain(self.synonyms.iter().copied())
    }

    /// Returns whether `name` is this setting's name or one of its synonyms.
    pub(crate) fn has/*>has_name*/(&self, name: &str) -> bool {
        self.names().any(|(candidate, _)| candidate == name)
    }

    /// Returns the entries of `configs` that set this setting, under any of its names.
    pub(crate) fn part/*>entries_in*/(&self, configs: &Configs) -> Configs {
        let entries = configs.iter().filter(|(name, _)| self.has(name));
        entries.map(|(name, value)| (name.clone(), value.clone()))
            .collect_tree()
    }

    /// Returns the normalized value that `configs` give this setting, or `None` if they don't set
    /// it.
    pub(crate) fn named/*>value_in*/(&self, configs: &Configs) -> Option<String> {
        let mut names = self.names();
        names.find_map(|(name, factor)| Some(in_unit(configs.get(name)?, factor)))
    }

    /// Returns the normalized value that results from `layers`, including the default.
    pub(crate) fn value/*>effective_value*/(&self, layers: &Layers<'_>) -> String {
        let value = self.names().find_map(|(name, factor)| {
            let value = layers.broker_value(broker_definition(name)?)?;
            Some(in_unit(&value, factor))
        });
        value.expect("one of its names has a default")
    }

    /// Returns a value that retains all data that any of `values` retains, or `None` if `values` is
    /// empty.
    pub(crate) fn keeping_most/*>safest_value*/(&self, values: impl Iterator<Item = String>) -> Option<String> {
        match self.keeps {
            Keeps::Larger => values.max_by_key(|value| value.parse::<u64>().unwrap_or(u64::MAX)),
            Keeps::Later(order) => {
                values.max_by_key(|value| order.iter().position(|candidate| candidate == value))
            }
            Keeps::Common => values.reduce(|left, right| {
                let common = left
                    .split(',')
                    .filter(|part| right.split(',').any(|element| element == *part));
                common.collect::<Vec<_>>().join(",")
            }),
        }
    }
}

/// Converts a number by `factor`, or sorts a list, so that equal values have the same text.
fn in_unit/*>normalize*/(value: &str, factor: i64) -> String {
    let mut parts: Vec<&str> = value.split(',').collect();
    parts.sort_unstable();
    scale(&parts.join(","), factor)
}
