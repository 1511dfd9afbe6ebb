//! A topic is *pinned* once a client has assigned nodes to its partitions. The planner then leaves
//! its replicas there, unless their node is drained.
//!
//! A pin is not a topic setting, because tools compare those with their files and copy them to
//! other clusters. Below feature level 5 it must be one, because older nodes support nothing else.

use super::configs::{ConfigChange, ConfigOperation};
use crate::config::BALANCE;
use crate::record::{ConfigScope, ConfigsChanged, LEVEL_OF_SAFETY_RULES, Record};
use crate::{Image, Topic};

/// Returns whether the feature level allows a pin to be stored as a record of its own.
pub(super) fn has_pins/*>supports_pin_records*/(image: &Image) -> bool {
    image.level() >= LEVEL_OF_SAFETY_RULES
}

/// Returns the record that exempts a topic from balancing, or `None` if it is already exempt.
pub(super) fn pin/*>plan_pin*/(image: &Image, topic: &Topic) -> Option<Record> {
    topic.is_balanced().then(|| {
        if has_pins(image) {
            Record::TopicPinned {
                topic: topic.id,
                is_pinned: true,
            }
        } else {
            Record::ConfigsChanged(ConfigsChanged {
                scope: ConfigScope::Topic(topic.id),
                changes: [(BALANCE.to_owned(), Some("false".to_owned()))].into(),
            })
        }
    })
}

/// Returns the record that ends a pin if `changes` set or delete `corelog.balance.enable`. That
/// setting decides from then on.
///
/// A request that `replaces` all settings and only repeats the stored value keeps the pin.
pub(super) fn unpin/*>plan_unpin*/(topic: &Topic, changes: &[ConfigChange], replaces: bool) -> Option<Record> {
    let change = changes.iter().find(|change| change.name == BALANCE)?;
    let stored = topic.configs().get(BALANCE);
    let repeats = change.operation == ConfigOperation::Set && change.value.as_ref() == stored;
    (topic.is_pinned() && !(replaces && repeats)).then_some(Record::TopicPinned {
        topic: topic.id,
        is_pinned: false,
    })
}
