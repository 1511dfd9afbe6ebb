//! The topics, each with one partition, and the configuration files of the nodes.

use std::time::Duration;

use corelog_cluster::TopicSpec;

use crate::cluster::settings;

pub(super) const DAY_MS: i64 = 24 * 3_600_000;

/// Each topic depends on another source of the settings that decide what is kept.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Topic {
    /// Keeps everything for ever.
    Kept,
    /// The operator lowers its retention or has it compacted, and takes that back.
    Altered,
    Compacted,
    /// Keeps records for a week, so it depends on the clocks.
    Aged,
    /// Has no settings of its own, and records that are a month old. So it depends on the nodes' files.
    Inherited,
}

impl Topic {
    pub(super) const ALL: [Self; 5] = [
        Self::Kept,
        Self::Altered,
        Self::Compacted,
        Self::Aged,
        Self::Inherited,
    ];

    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// How old its records say that they are when they are sent.
    pub(super) fn age_ms(self) -> i64 {
        match self {
            Self::Inherited => 30 * DAY_MS,
            _ => 0,
        }
    }

    pub(super) fn spec(self, replication: i16, segment_age: Duration) -> TopicSpec {
        let own: &[(&str, &str)] = match self {
            Self::Kept | Self::Altered => &[("retention.ms", "-1"), ("cleanup.policy", "delete")],
            Self::Compacted => &[("cleanup.policy", "compact")],
            Self::Aged => &[("retention.ms", "604800000"), ("cleanup.policy", "delete")],
            Self::Inherited => &[],
        };
        let segment_ms = segment_age.as_millis().to_string();
        let common = [
            ("segment.ms", segment_ms.as_str()),
            ("min.cleanable.dirty.ratio", "0"),
        ];
        let configs = own.iter().chain(&common);
        let config = |(name, value): &(&str, &str)| ((*name).into(), Some((*value).into()));
        TopicSpec {
            name: self.name(),
            partitions: 1,
            replication,
            assignments: Vec::new(),
            configs: configs.map(config).collect(),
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
        ];
        settings::flags(own.iter().chain(&common))
    }
}
