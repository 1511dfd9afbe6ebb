//! A topic is *pinned* once a client has assigned nodes to its partitions. The planner then leaves
//! its replicas there, unless their node is drained.
//!
//! A pin is not a topic setting, because tools compare those with their files and copy them to
//! other clusters. `corelog.balance.enable` of a pinned topic still shows `true`.

use super::configs::{ConfigChange, ConfigOperation};
use crate::TopicImage;
use crate::config::BALANCE_ENABLE;
use crate::record::MetadataRecord;

/// Returns the record that exempts a topic from balancing, or `None` if it is already exempt.
pub(super) fn plan_pin(topic: &TopicImage) -> Option<MetadataRecord> {
    let pin = MetadataRecord::TopicPinned { topic: topic.id, is_pinned: true };
    topic.allows_balancing().then_some(pin)
}

/// Returns the record that ends a pin if `changes` set or delete `corelog.balance.enable`. That
/// setting decides from then on.
///
/// A request that `replaces` all settings and only repeats the stored value keeps the pin.
pub(super) fn plan_unpin(
    topic: &TopicImage,
    changes: &[ConfigChange],
    replaces: bool,
) -> Option<MetadataRecord> {
    let change = changes.iter().find(|change| change.name == BALANCE_ENABLE)?;
    let stored = topic.configs().get(BALANCE_ENABLE);
    let repeats = change.operation == ConfigOperation::Set && change.value.as_ref() == stored;

    (topic.is_pinned() && !(replaces && repeats))
        .then_some(MetadataRecord::TopicPinned { topic: topic.id, is_pinned: false })
}
