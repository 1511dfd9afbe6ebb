//! A topic is *pinned* once somebody has named nodes for its partitions. The planner then leaves its replicas there,
//! unless their node is drained.
//!
//! A pin is no setting of the topic, because tools compare a topic's settings with their files and copy them to other
//! clusters. Below level 5 it has to be one, because older nodes know no other way.

use super::configs::{ConfigChange, ConfigOperation};
use crate::config::BALANCE;
use crate::record::{ConfigScope, ConfigsChanged, LEVEL_OF_SAFETY_RULES, Record};
use crate::{Image, Topic};

pub(super) fn has_pins(image: &Image) -> bool {
    image.level() >= LEVEL_OF_SAFETY_RULES
}

/// The record that pins a topic; none if it doesn't move by itself anyway.
pub(super) fn pin(image: &Image, topic: &Topic) -> Option<Record> {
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

/// The record that ends a pin, if these changes set `corelog.balance.enable` or delete it: that setting decides from
/// then on. A tool that `replaces` all settings repeats the stored value without meaning anything by it.
pub(super) fn unpin(topic: &Topic, changes: &[ConfigChange], replaces: bool) -> Option<Record> {
    let change = changes.iter().find(|change| change.name == BALANCE)?;
    let stored = topic.configs().get(BALANCE);
    let repeats = change.operation == ConfigOperation::Set && change.value.as_ref() == stored;
    (topic.is_pinned() && !(replaces && repeats)).then_some(Record::TopicPinned {
        topic: topic.id,
        is_pinned: false,
    })
}
