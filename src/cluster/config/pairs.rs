//! Configurations that contradict each other.

use super::{ConfigSource, Layers, broker_definition, find_group_definition, topic_definition};
use super::{Configs, ConnectionLimits};

/// Two configurations of one unit: the first must not be above the second.
#[derive(Debug)]
pub(crate) struct Pair {
    low: &'static str,
    high: &'static str,
    /// Whether they may be equal.
    equal: bool,
}

const fn at_most(low: &'static str, high: &'static str) -> Pair {
    let equal = true;
    Pair { low, high, equal }
}

const fn below(low: &'static str, high: &'static str) -> Pair {
    let equal = false;
    Pair { low, high, equal }
}

static OF_TOPICS: &[Pair] = &[at_most("min.compaction.lag.ms", "max.compaction.lag.ms")];

/// Those that a group has, among each other and with what brokers permit.
static OF_GROUPS: &[Pair] = &[
    below(
        "consumer.heartbeat.interval.ms",
        "consumer.session.timeout.ms",
    ),
    below("share.heartbeat.interval.ms", "share.session.timeout.ms"),
    at_most(
        "group.consumer.min.heartbeat.interval.ms",
        "consumer.heartbeat.interval.ms",
    ),
    at_most(
        "consumer.heartbeat.interval.ms",
        "group.consumer.max.heartbeat.interval.ms",
    ),
    at_most(
        "group.consumer.min.session.timeout.ms",
        "consumer.session.timeout.ms",
    ),
    at_most(
        "consumer.session.timeout.ms",
        "group.consumer.max.session.timeout.ms",
    ),
    at_most(
        "group.share.min.heartbeat.interval.ms",
        "share.heartbeat.interval.ms",
    ),
    at_most(
        "share.heartbeat.interval.ms",
        "group.share.max.heartbeat.interval.ms",
    ),
    at_most(
        "group.share.min.session.timeout.ms",
        "share.session.timeout.ms",
    ),
    at_most(
        "share.session.timeout.ms",
        "group.share.max.session.timeout.ms",
    ),
    at_most(
        "group.share.min.record.lock.duration.ms",
        "share.record.lock.duration.ms",
    ),
    at_most(
        "share.record.lock.duration.ms",
        "group.share.max.record.lock.duration.ms",
    ),
    at_most(
        "group.share.min.delivery.count.limit",
        "share.delivery.count.limit",
    ),
    at_most(
        "share.delivery.count.limit",
        "group.share.max.delivery.count.limit",
    ),
    at_most(
        "group.share.min.partition.max.record.locks",
        "share.partition.max.record.locks",
    ),
    at_most(
        "share.partition.max.record.locks",
        "group.share.max.partition.max.record.locks",
    ),
    below(
        "streams.heartbeat.interval.ms",
        "streams.session.timeout.ms",
    ),
    at_most(
        "group.streams.min.heartbeat.interval.ms",
        "streams.heartbeat.interval.ms",
    ),
    at_most(
        "streams.heartbeat.interval.ms",
        "group.streams.max.heartbeat.interval.ms",
    ),
    at_most(
        "group.streams.min.session.timeout.ms",
        "streams.session.timeout.ms",
    ),
    at_most(
        "streams.session.timeout.ms",
        "group.streams.max.session.timeout.ms",
    ),
    at_most(
        "streams.num.standby.replicas",
        "group.streams.max.standby.replicas",
    ),
];

static OF_BROKERS: &[Pair] = &[
    // A member that is silent for longer than its session loses its partitions.
    below(
        "group.consumer.heartbeat.interval.ms",
        "group.consumer.session.timeout.ms",
    ),
    below(
        "group.share.heartbeat.interval.ms",
        "group.share.session.timeout.ms",
    ),
    below(
        "group.streams.heartbeat.interval.ms",
        "group.streams.session.timeout.ms",
    ),
    at_most(
        "group.min.session.timeout.ms",
        "group.max.session.timeout.ms",
    ),
    at_most(
        "log.cleaner.min.compaction.lag.ms",
        "log.cleaner.max.compaction.lag.ms",
    ),
];

/// What groups get that say nothing, within what groups may say.
static OF_LIMITS: &[Pair] = &[
    at_most(
        "group.consumer.min.heartbeat.interval.ms",
        "group.consumer.heartbeat.interval.ms",
    ),
    at_most(
        "group.consumer.heartbeat.interval.ms",
        "group.consumer.max.heartbeat.interval.ms",
    ),
    at_most(
        "group.consumer.min.session.timeout.ms",
        "group.consumer.session.timeout.ms",
    ),
    at_most(
        "group.consumer.session.timeout.ms",
        "group.consumer.max.session.timeout.ms",
    ),
    at_most(
        "group.share.min.heartbeat.interval.ms",
        "group.share.heartbeat.interval.ms",
    ),
    at_most(
        "group.share.heartbeat.interval.ms",
        "group.share.max.heartbeat.interval.ms",
    ),
    at_most(
        "group.share.min.session.timeout.ms",
        "group.share.session.timeout.ms",
    ),
    at_most(
        "group.share.session.timeout.ms",
        "group.share.max.session.timeout.ms",
    ),
    at_most(
        "group.share.min.record.lock.duration.ms",
        "group.share.record.lock.duration.ms",
    ),
    at_most(
        "group.share.record.lock.duration.ms",
        "group.share.max.record.lock.duration.ms",
    ),
    at_most(
        "group.share.min.delivery.count.limit",
        "group.share.delivery.count.limit",
    ),
    at_most(
        "group.share.delivery.count.limit",
        "group.share.max.delivery.count.limit",
    ),
    at_most(
        "group.share.min.partition.max.record.locks",
        "group.share.partition.max.record.locks",
    ),
    at_most(
        "group.share.partition.max.record.locks",
        "group.share.max.partition.max.record.locks",
    ),
    at_most(
        "group.streams.min.heartbeat.interval.ms",
        "group.streams.heartbeat.interval.ms",
    ),
    at_most(
        "group.streams.heartbeat.interval.ms",
        "group.streams.max.heartbeat.interval.ms",
    ),
    at_most(
        "group.streams.min.session.timeout.ms",
        "group.streams.session.timeout.ms",
    ),
    at_most(
        "group.streams.session.timeout.ms",
        "group.streams.max.session.timeout.ms",
    ),
    at_most(
        "group.streams.num.standby.replicas",
        "group.streams.max.standby.replicas",
    ),
];

/// A pair that is at odds, and a sentence that says so.
pub(crate) type Contradiction = (&'static Pair, String);

impl Pair {
    pub(crate) fn has(&self, name: &str) -> bool {
        self.low == name || self.high == name
    }

    fn judge(&'static self, value: impl Fn(&str) -> Option<String>) -> Option<Contradiction> {
        let number = |name: &str| value(name)?.parse::<i64>().ok();
        let low = number(self.low)?;
        let high = number(self.high)?;
        if low < high || self.equal && low == high {
            return None;
        }
        let must = if self.equal {
            "must not be above"
        } else {
            "must be below"
        };
        let why = format!("{}={low} {must} {}={high}", self.low, self.high);
        Some((self, why))
    }
}

/// If no address may connect, nobody can take the setting back.
fn lockout(value: impl Fn(&str) -> Option<String>) -> Option<Contradiction> {
    static BOTH: Pair = below(ConnectionLimits::PER_ADDRESS, ConnectionLimits::OVERRIDES);
    let overrides = ConnectionLimits::parse_overrides(&value(BOTH.high)?)?;
    let is_closed = value(BOTH.low)? == "0" && overrides.values().all(|count| *count == 0);
    is_closed.then(|| {
        (
            &BOTH,
            format!("{}=0 needs an address in {}", BOTH.low, BOTH.high),
        )
    })
}

impl Layers<'_> {
    /// Of all that counts for a broker.
    pub(crate) fn broker_contradictions(&self) -> Vec<Contradiction> {
        let value = |name: &str| self.broker_value(broker_definition(name)?);
        // A limit that nobody has set gives way: earlier versions had none.
        let is_set = |name: &str| {
            let is_limit = matches!(name.split('.').nth(2), Some("min" | "max"));
            let found = broker_definition(name).and_then(|d| self.broker_values(d).next());
            is_limit && found.is_some_and(|(source, _)| source != ConfigSource::Default)
        };
        let limits = OF_LIMITS
            .iter()
            .filter(|pair| is_set(pair.low) || is_set(pair.high));
        let judged = OF_BROKERS.iter().chain(limits);
        judged
            .filter_map(|pair| pair.judge(value))
            .chain(lockout(value))
            .collect()
    }

    /// Of all that counts for a group that has these configurations.
    pub(crate) fn group_contradictions(&self, configs: &Configs) -> Vec<Contradiction> {
        let value = |name: &str| match find_group_definition(name) {
            Some(definition) => Some(self.topic_value(configs, definition)),
            None => self.broker_value(broker_definition(name)?),
        };
        let judged = OF_GROUPS.iter().filter_map(|pair| pair.judge(value));
        judged.collect()
    }

    /// Of all that counts for a topic that has these configurations.
    pub(crate) fn topic_contradictions(&self, configs: &Configs) -> Vec<Contradiction> {
        let value = |name: &str| Some(self.topic_value(configs, topic_definition(name)));
        let judged = OF_TOPICS.iter().filter_map(|pair| pair.judge(value));
        judged.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_nobody_has_set_goes_together() {
        let layers = Layers::default();
        assert!(layers.broker_contradictions().is_empty());
        assert!(layers.topic_contradictions(&Configs::new()).is_empty());
        assert!(layers.group_contradictions(&Configs::new()).is_empty());
        // The limits came later than these.
        let set = |name: &str, value: &str| {
            let brokers = Configs::from([(name.to_owned(), value.to_owned())]);
            let layers = Layers {
                brokers: Some(&brokers),
                ..Layers::default()
            };
            layers.broker_contradictions().len()
        };
        assert_eq!(set("group.consumer.session.timeout.ms", "30000"), 0);
        assert_eq!(set("group.consumer.min.session.timeout.ms", "100000"), 1);
        assert_eq!(set("max.connections.per.ip", "0"), 1);
        for pair in OF_GROUPS {
            let is_known =
                |name| find_group_definition(name).is_some() || broker_definition(name).is_some();
            assert!(is_known(pair.low) && is_known(pair.high));
        }
        for pair in OF_BROKERS.iter().chain(OF_LIMITS) {
            assert!(
                broker_definition(pair.low).is_some() && broker_definition(pair.high).is_some()
            );
        }
    }
}
