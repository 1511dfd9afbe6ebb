//! The typed, effective settings of consumer, share and streams groups.

use std::time::Duration;

use crate::config::{Configs, Layers, ShareStart, group_definition};

/// The effective settings of one group, for each group protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupSettings {
    /// The session timeout in the consumer protocol of KIP-848.
    pub consumer_session/*>consumer_session_timeout*/: Duration,
    pub consumer_heartbeat/*>consumer_heartbeat_interval*/: Duration,
    pub share: ShareSettings,
    pub streams: StreamsSettings,
}

/// The effective settings of a share group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareSettings {
    pub session/*>session_timeout*/: Duration,
    pub heartbeat/*>heartbeat_interval*/: Duration,
    /// The time for which a member may hold an acquired record.
    pub lock/*>record_lock_duration*/: Duration,
    /// The maximum number of delivery attempts for a record.
    pub deliveries_max: i16,
    /// The maximum number of in-flight records per partition.
    pub records_max/*>in_flight_records_max*/: u32,
    pub start/*>offset_reset*/: ShareStart,
    /// Whether the isolation level is `read_committed`.
    pub committed/*>read_committed*/: bool,
}

/// The effective settings of a Kafka Streams group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamsSettings {
    pub session/*>session_timeout*/: Duration,
    pub heartbeat/*>heartbeat_interval*/: Duration,
    /// The time that a new group waits for more members before its first assignment.
    pub initial_delay: Duration,
    /// The number of standby replicas per task.
    pub standbys/*>standby_replicas*/: u32,
    /// The interval at which members report how far they have restored the state of their tasks.
    pub offsets_interval/*>task_offset_interval*/: Duration,
    /// The changelog lag, in records, up to which a task's state counts as restored.
    pub lag_max/*>recovery_lag_max*/: i64,
}

impl GroupSettings {
    /// Computes the settings of a group on which `configs` are set, with defaults from `layers`.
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
    fn a_group_begins_where_it_is_told/*>offset_reset_strategies_are_parsed*/() {
        let check = |text: &str, seconds: Option<f64>| {
            let back = |s| ShareStart::Back(Duration::from_secs_f64(s));
            assert_eq!(ShareStart::parse(text), seconds.map(back), "{text}");
        };
        check("by_duration:PT1H", Some(3600.0));
        check("by_duration:P1DT2H3M4.5S", Some(93_784.5));
        check("by_duration:P2D", Some(172_800.0));
        check("by_duration:PT0S", Some(0.0));
        for invalid in [
            "",
            "P1D",
            "by_duration:",
            "by_duration:P",
            "by_duration:PT",
            "by_duration:1h",
        ] {
            check(invalid, None);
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
        let resolve = |configs: &Configs| GroupSettings::resolve(configs, &Layers::default());
        let configured = resolve(&set.into());
        let defaults = resolve(&Configs::new());
        assert_eq!(configured.share.start, ShareStart::Earliest);
        assert_eq!(configured.consumer_session, Duration::from_secs(50));
        assert_eq!(defaults.consumer_session, Duration::from_secs(45));
        assert_eq!(
            (defaults.share.lock, defaults.share.deliveries_max),
            (Duration::from_secs(30), 5)
        );
        assert!(!defaults.share.committed);
    }
}
