//! The topics, each with one partition, and the configuration files of the nodes.

use corelog_simkafka::NewTopic;

use crate::cluster::nemesis::DAY_MS;
use crate::cluster::settings;
use crate::cluster::testbed::Testbed;

/// Each topic depends on another source of the settings that decide what is kept.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Topic {
    /// Keeps everything for ever.
    Kept,
    /// The operator lowers its retention or has it compacted, and takes that back.
    Altered,
    Compacted,
    /// Keeps records for a week, so it depends on the clocks. In half of the seeds, its leader stamps them.
    Aged,
    /// Has no settings of its own, and records that are a month old. So it depends on the nodes' files.
    Inherited,
    /// Acknowledges records before they are flushed.
    Written,
    /// Of the groups' coordinator.
    Offsets,
    /// Of the transactions' coordinator.
    Transactions,
    /// The operator deletes it, and makes it again.
    Renewed,
}

impl Topic {
    pub(super) const ALL: [Self; 9] = [
        Self::Kept,
        Self::Altered,
        Self::Compacted,
        Self::Aged,
        Self::Inherited,
        Self::Written,
        Self::Offsets,
        Self::Transactions,
        Self::Renewed,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Kept => "kept",
            Self::Altered => "altered",
            Self::Compacted => "compacted",
            Self::Aged => "aged",
            Self::Inherited => "inherited",
            Self::Written => "written",
            Self::Offsets => "__consumer_offsets",
            Self::Transactions => "__transaction_state",
            Self::Renewed => "renewed",
        }
    }

    pub(super) fn named(name: &str) -> Self {
        let found = Self::ALL.into_iter().find(|topic| topic.name() == name);
        found.expect("nobody makes other topics")
    }

    pub(super) fn is_internal(self) -> bool {
        matches!(self, Self::Offsets | Self::Transactions)
    }

    /// How old its records say that they are when they are sent.
    pub(super) fn age_ms(self) -> i64 {
        match self {
            Self::Inherited => 30 * DAY_MS,
            _ => 0,
        }
    }

    pub(super) fn spec(self, bed: &Testbed, nodes: usize) -> NewTopic {
        let keeps = "retention.ms=-1 cleanup.policy=delete";
        let stamps = bed.one_of(["CreateTime", "LogAppendTime"]);
        let own = match self {
            Self::Compacted => "cleanup.policy=compact".into(),
            Self::Aged => format!(
                "retention.ms=604800000 cleanup.policy=delete message.timestamp.type={stamps}"
            ),
            Self::Inherited => String::new(),
            Self::Written => format!("{keeps} durability=written"),
            _ => keeps.into(),
        };
        let segment_ms = bed.one_of([700, 700, 700, 60_000]) + bed.below(2500);
        let all = format!("{own} segment.ms={segment_ms} min.cleanable.dirty.ratio=0");
        let configs = all.split(' ').filter_map(|one| one.split_once('='));
        let replicas = bed.one_of([1, 2, 3, 3, 3, 3, 3, 3, 3, 5]).min(nodes as i16);
        bed.tell(format!("create {self:?} with {replicas} replicas: {all}"));
        NewTopic {
            name: self.name().into(),
            partitions: Some(1),
            replicas: Some(replicas),
            configs: configs
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
        }
    }
}

/// What a node's configuration file says about topics without settings of their own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum File {
    /// For ever. All founders have this one.
    Keeps,
    /// Nothing, as the documented line that adds a node. The default is a week.
    Silent,
    Expires,
    Compacts,
}

impl File {
    pub(super) const ALL: [Self; 4] = [Self::Keeps, Self::Silent, Self::Expires, Self::Compacts];

    pub(super) fn flags(self) -> String {
        let own: &[(&str, &str)] = match self {
            Self::Keeps => &[("log.retention.ms", "-1"), ("log.cleanup.policy", "delete")],
            Self::Silent => &[],
            Self::Expires => &[("log.retention.ms", "500")],
            Self::Compacts => &[("log.cleanup.policy", "compact")],
        };
        // Retention and compaction act within seconds.
        let common = [
            ("log.retention.check.interval.ms", "500"),
            ("log.cleaner.backoff.ms", "0"),
            ("offsets.topic.num.partitions", "1"),
            ("transaction.state.log.num.partitions", "1"),
        ];
        settings::flags(own.iter().chain(&common))
    }
}
