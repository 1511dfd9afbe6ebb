//! The table of configurations of groups: all of Kafka 4.4's.

use super::types::find;
use super::{Access, Check, ConfigType, Definition};
use ConfigType::{Boolean, Int, List, Long, String};

pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

const INT_MAX: i64 = i32::MAX as i64;
const AT_ONCE: &str = "Accepted without effect: partitions are assigned at once.";
const TASKS_AT_ONCE: &str = "Accepted without effect: tasks are assigned at once.";
const NO_WARMUPS: &str =
    "Accepted without effect: as with Kafka 4.4, tasks move without a warm-up.";

const fn row(
    name: &'static str,
    kind: ConfigType,
    default: &'static str,
    check: Check,
    synonyms: &'static [(&'static str, i64)],
    documentation: &'static str,
) -> Definition {
    Definition {
        name,
        kind,
        default: Some(default),
        check,
        access: Access::Group,
        synonyms,
        documentation,
    }
}

const fn idle(
    name: &'static str,
    kind: ConfigType,
    default: &'static str,
    documentation: &'static str,
) -> Definition {
    row(name, kind, default, Check::Any, &[], documentation)
}

/// Sorted by name.
static DEFINITIONS: &[Definition] = &[
    idle("consumer.assignment.interval.ms", Int, "1000", AT_ONCE),
    idle("consumer.assignor.offload.enable", Boolean, "true", AT_ONCE),
    row(
        "consumer.heartbeat.interval.ms",
        Int,
        "5000",
        Check::Range(1, INT_MAX),
        &[("group.consumer.heartbeat.interval.ms", 1)],
        "How often members of a consumer group of the new protocol beat.",
    ),
    row(
        "consumer.session.timeout.ms",
        Int,
        "45000",
        Check::Range(1, INT_MAX),
        &[("group.consumer.session.timeout.ms", 1)],
        "After so much silence, a member of a consumer group of the new protocol is lost.",
    ),
    row(
        "errors.deadletterqueue.copy.record.enable",
        Boolean,
        "false",
        Check::Any,
        &[],
        "Whether a dead letter has the key and value of its record. Otherwise it has only the headers that say where the record is.",
    ),
    row(
        DEAD_LETTER_TOPIC,
        String,
        "",
        Check::Any,
        &[],
        "The dead-letter topic of a share group: it gets a record for each one that is rejected or delivered too often. Empty: there is none.",
    ),
    idle("share.assignment.interval.ms", Int, "1000", AT_ONCE),
    idle("share.assignor.offload.enable", Boolean, "true", AT_ONCE),
    row(
        "share.auto.offset.reset",
        String,
        "latest",
        Check::Start,
        &[],
        "Where a share group begins in a partition: latest, earliest, or by_duration: and how far back, such as PT1H.",
    ),
    row(
        "share.delivery.count.limit",
        Int,
        "5",
        Check::Range(2, 25),
        &[("group.share.delivery.count.limit", 1)],
        "After so many deliveries, a record is given up.",
    ),
    row(
        "share.heartbeat.interval.ms",
        Int,
        "5000",
        Check::Range(1, INT_MAX),
        &[("group.share.heartbeat.interval.ms", 1)],
        "How often members of a share group beat.",
    ),
    row(
        "share.isolation.level",
        String,
        "read_uncommitted",
        Check::OneOf(&["read_committed", "read_uncommitted"]),
        &[],
        "Whether a share group gets records of transactions before they are committed.",
    ),
    row(
        "share.partition.max.record.locks",
        Int,
        "2000",
        Check::Range(100, 10_000),
        &[("group.share.partition.max.record.locks", 1)],
        "How many records of a partition may be under way in a share group.",
    ),
    row(
        "share.record.lock.duration.ms",
        Int,
        "30000",
        Check::Range(1000, 3_600_000),
        &[("group.share.record.lock.duration.ms", 1)],
        "How long a member of a share group may hold a record.",
    ),
    row(
        "share.renew.acknowledge.enable",
        Boolean,
        "true",
        Check::Only("true", "members may always hold a record for longer"),
        &[],
        "Whether a member may hold a record for longer: always.",
    ),
    row(
        "share.session.timeout.ms",
        Int,
        "45000",
        Check::Range(1, INT_MAX),
        &[("group.share.session.timeout.ms", 1)],
        "After so much silence, a member of a share group is lost.",
    ),
    idle("streams.acceptable.recovery.lag", Long, "10000", NO_WARMUPS),
    idle("streams.assignment.interval.ms", Int, "1000", TASKS_AT_ONCE),
    row(
        "streams.assignor.name",
        String,
        "",
        Check::OneOf(&["", "sticky"]),
        &[],
        "What gives tasks to the members of a streams group: there is one way, sticky.",
    ),
    idle(
        "streams.assignor.offload.enable",
        Boolean,
        "true",
        TASKS_AT_ONCE,
    ),
    row(
        "streams.heartbeat.interval.ms",
        Int,
        "5000",
        Check::Range(1, INT_MAX),
        &[("group.streams.heartbeat.interval.ms", 1)],
        "How often members of a streams group beat.",
    ),
    row(
        "streams.initial.rebalance.delay.ms",
        Int,
        "3000",
        Check::Range(0, INT_MAX),
        &[("group.streams.initial.rebalance.delay.ms", 1)],
        "How long a streams group without members waits for more of them once the first one joins.",
    ),
    row(
        "streams.num.standby.replicas",
        Int,
        "0",
        Check::Range(0, INT_MAX),
        &[("group.streams.num.standby.replicas", 1)],
        "How many standby replicas of the state of each task other instances of the application keep.",
    ),
    idle("streams.num.warmup.replicas", Int, "2", NO_WARMUPS),
    idle(
        "streams.rack.aware.assignment.tags",
        List,
        "",
        "Accepted without effect: replicas go to the instances with the least to do.",
    ),
    row(
        "streams.session.timeout.ms",
        Int,
        "45000",
        Check::Range(1, INT_MAX),
        &[("group.streams.session.timeout.ms", 1)],
        "After so much silence, a member of a streams group is lost.",
    ),
    idle("streams.task.offset.interval.ms", Int, "60000", NO_WARMUPS),
];

/// Every configuration that a group has, sorted by name.
pub fn group_definitions() -> &'static [Definition] {
    DEFINITIONS
}

pub(crate) fn find_group_definition(name: &str) -> Option<&'static Definition> {
    find(DEFINITIONS, name)
}

/// # Panics
/// If the table does not have the name.
pub(crate) fn group_definition(name: &str) -> &'static Definition {
    find_group_definition(name).expect("a name of the table")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::broker_definition;

    #[test]
    fn sorted_and_with_the_default_of_their_synonyms() {
        assert!(DEFINITIONS.is_sorted_by(|a, b| a.name < b.name));
        for definition in DEFINITIONS {
            let default = definition.default.expect("a default");
            let parsed = definition.parse(default);
            assert_eq!(parsed.as_deref(), Ok(default), "{}", definition.name);
            for (name, _) in definition.synonyms {
                let synonym = broker_definition(name).expect("a broker's configuration");
                assert_eq!(synonym.default, definition.default, "{}", definition.name);
                assert!(synonym.is_obeyed(), "{name}");
            }
        }
    }
}
