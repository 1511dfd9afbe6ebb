//! What configurations of groups mean.

use std::time::Duration;

use crate::config::{Configs, Layers, ShareStart, group_definition};

/// What the members of one group obey.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupSettings {
    /// Of members of KIP-848.
    pub consumer_session: Duration,
    pub consumer_heartbeat: Duration,
    pub share: ShareSettings,
    pub streams: StreamsSettings,
}

/// What share groups obey.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareSettings {
    pub session: Duration,
    pub heartbeat: Duration,
    /// How long a member may hold a record.
    pub lock: Duration,
    /// After so many deliveries, a record is given up.
    pub deliveries_max: i16,
    /// Records of a partition that are under way.
    pub records_max: u32,
    pub start: ShareStart,
    /// Only what is committed is given.
    pub committed: bool,
}

/// What groups of Kafka Streams obey.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamsSettings {
    pub session: Duration,
    pub heartbeat: Duration,
    /// How long a new group waits for more members.
    pub initial_delay: Duration,
    /// Standby replicas of each task's state.
    pub standbys: u32,
    /// How often members say how far they have restored the state of their tasks.
    pub offsets_interval: Duration,
    /// Of the end of its changelogs, in records: so near, a state counts as restored.
    pub lag_max: i64,
}

impl GroupSettings {
    pub(crate) fn resolve(configs: &Configs, layers: &Layers<'_>) -> Self {
        let text = |name| layers.topic_value(configs, group_definition(name));
        let number = |name| text(name).parse::<u32>().unwrap_or(0);
        let time = |name| Duration::from_millis(u64::from(number(name)));
        Self {
            consumer_session: time("consumer.session.timeout.ms"),
            consumer_heartbeat: time("consumer.heartbeat.interval.ms"),
            share: ShareSettings {
                session: time("share.session.timeout.ms"),
                heartbeat: time("share.heartbeat.interval.ms"),
                lock: time("share.record.lock.duration.ms"),
                deliveries_max: i16::try_from(number("share.delivery.count.limit"))
                    .unwrap_or(i16::MAX),
                records_max: number("share.partition.max.record.locks"),
                start: ShareStart::parse(&text("share.auto.offset.reset")).unwrap_or_default(),
                committed: text("share.isolation.level") == "read_committed",
            },
            streams: StreamsSettings {
                session: time("streams.session.timeout.ms"),
                heartbeat: time("streams.heartbeat.interval.ms"),
                initial_delay: time("streams.initial.rebalance.delay.ms"),
                standbys: number("streams.num.standby.replicas"),
                offsets_interval: time("streams.task.offset.interval.ms"),
                lag_max: i64::from(number("streams.acceptable.recovery.lag")),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_begins_where_it_is_told() {
        let check = |text: &str, seconds: Option<f64>| {
            let back = |s| ShareStart::Back(Duration::from_secs_f64(s));
            assert_eq!(ShareStart::parse(text), seconds.map(back), "{text}");
        };
        check("by_duration:PT1H", Some(3600.0));
        check("by_duration:P1DT2H3M4.5S", Some(93_784.5));
        check("by_duration:P2D", Some(172_800.0));
        check("by_duration:PT0S", Some(0.0));
        for wrong in [
            "",
            "P1D",
            "by_duration:",
            "by_duration:P",
            "by_duration:PT",
            "by_duration:1h",
        ] {
            check(wrong, None);
        }
        check("by_duration:PT-1H", None);
        assert_eq!(ShareStart::parse("earliest"), Some(ShareStart::Earliest));
    }

    #[test]
    fn a_group_has_what_is_set_for_it() {
        let set = [
            ("share.auto.offset.reset".to_owned(), "earliest".to_owned()),
            ("consumer.session.timeout.ms".to_owned(), "50000".to_owned()),
        ];
        let of = |configs: &Configs| GroupSettings::resolve(configs, &Layers::default());
        let own = of(&set.into());
        let none = of(&Configs::new());
        assert_eq!(own.share.start, ShareStart::Earliest);
        assert_eq!(own.consumer_session, Duration::from_secs(50));
        assert_eq!(none.consumer_session, Duration::from_secs(45));
        assert_eq!(
            (none.share.lock, none.share.deliveries_max),
            (Duration::from_secs(30), 5)
        );
        assert!(!none.share.committed);
    }
}
