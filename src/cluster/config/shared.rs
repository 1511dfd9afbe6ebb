//! The broker configurations that belong to the cluster, because they decide what is kept or acknowledged.

use corelog_base::CollectTree;

use super::Configs;
use super::layers::scale;
use super::{Layers, broker_definition};

/// One thing that the cluster decides. It may have several names.
pub(crate) struct Shared {
    /// The name that counts first, whose unit values have here.
    pub(crate) name: &'static str,
    /// Other names, and what their values are multiplied with.
    synonyms: &'static [(&'static str, i64)],
    keeps: Keeps,
}

/// Which of two values keeps more.
#[derive(Clone, Copy)]
enum Keeps {
    /// The larger number. A negative one is no bound.
    Larger,
    /// The later one in this list.
    Later(&'static [&'static str]),
    /// Of two lists, what is in both.
    Common,
}

const fn one(name: &'static str, keeps: Keeps) -> Shared {
    Shared {
        name,
        synonyms: &[],
        keeps,
    }
}

pub(crate) static SHARED: &[Shared] = &[
    one(
        "corelog.durability",
        Keeps::Later(&["memory", "written", "disk"]),
    ),
    one("default.replication.factor", Keeps::Larger),
    one("log.cleaner.delete.retention.ms", Keeps::Larger),
    one("log.cleaner.max.compaction.lag.ms", Keeps::Larger),
    one("log.cleaner.min.compaction.lag.ms", Keeps::Larger),
    one("log.cleanup.policy", Keeps::Common),
    // A producer's own time may be long ago.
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

/// Whether a broker configuration belongs to the cluster.
pub(crate) fn is_shared(name: &str) -> bool {
    SHARED.iter().any(|shared| shared.has(name))
}

impl Shared {
    fn names(&self) -> impl Iterator<Item = (&'static str, i64)> {
        std::iter::once((self.name, 1)).chain(self.synonyms.iter().copied())
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.names().any(|(own, _)| own == name)
    }

    /// The entries that are about this.
    pub(crate) fn part(&self, configs: &Configs) -> Configs {
        let own = configs.iter().filter(|(name, _)| self.has(name));
        own.map(|(name, value)| (name.clone(), value.clone()))
            .collect_tree()
    }

    /// None if these configurations don't name it.
    pub(crate) fn named(&self, configs: &Configs) -> Option<String> {
        let mut names = self.names();
        names.find_map(|(name, factor)| Some(in_unit(configs.get(name)?, factor)))
    }

    /// What counts through these layers.
    pub(crate) fn value(&self, layers: &Layers<'_>) -> String {
        let value = self.names().find_map(|(name, factor)| {
            let value = layers.broker_value(broker_definition(name)?)?;
            Some(in_unit(&value, factor))
        });
        value.expect("one of its names has a default")
    }

    /// The value that keeps whatever one of these keeps. None if there is none.
    pub(crate) fn keeping_most(&self, values: impl Iterator<Item = String>) -> Option<String> {
        match self.keeps {
            Keeps::Larger => values.max_by_key(|value| value.parse::<u64>().unwrap_or(u64::MAX)),
            Keeps::Later(order) => {
                values.max_by_key(|value| order.iter().position(|one| one == value))
            }
            Keeps::Common => values.reduce(|one, other| {
                let common = one
                    .split(',')
                    .filter(|part| other.split(',').any(|it| it == *part));
                common.collect::<Vec<_>>().join(",")
            }),
        }
    }
}

/// Equal lists are equal texts, too.
fn in_unit(value: &str, factor: i64) -> String {
    let mut parts: Vec<&str> = value.split(',').collect();
    parts.sort_unstable();
    scale(&parts.join(","), factor)
}
