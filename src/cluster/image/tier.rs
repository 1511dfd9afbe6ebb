//! The image's part for tiered storage: the bucket, the owner tokens, and the topics with objects.

use std::sync::Arc;

use corelog_base::{BucketLocation, TopicId};

use super::{MetadataChange, MetadataImage, TopicImage};
use crate::{OwnerToken, TierChange};

impl MetadataImage {
    /// Returns the location of the cluster's objects, or `None` before `corelog tier init`.
    pub fn tier_location(&self) -> Option<&BucketLocation> {
        self.tier.location.as_ref()
    }

    /// Returns the cluster's latest owner tokens, oldest first.
    pub fn owner_tokens(&self) -> &[OwnerToken] {
        &self.tier.owner_tokens
    }

    /// Returns whether this topic exists, and has or once had `remote.storage.enable=true`.
    pub fn was_ever_tiered(&self, topic: TopicId) -> bool {
        self.tier.tiered_topics.contains(&topic)
    }

    /// Returns the deleted topics that may still have objects, ordered by id.
    pub fn deleted_tiered_topics(&self) -> impl Iterator<Item = TopicId> {
        self.tier.deleted_topics.iter().copied()
    }

    /// Returns whether this topic is among [`MetadataImage::deleted_tiered_topics`].
    pub fn is_deleted_tiered_topic(&self, topic: TopicId) -> bool {
        self.tier.deleted_topics.contains(&topic)
    }

    pub(super) fn apply_tier_change(&mut self, change: &TierChange) -> MetadataChange {
        Arc::make_mut(&mut self.tier).apply(change);
        MetadataChange::Nothing
    }

    /// Records that a new or reconfigured topic may have objects from now on, if it is tiered.
    pub(super) fn track_tiered_topic(&mut self, topic: &TopicImage) {
        if topic.settings.tiering.is_enabled {
            Arc::make_mut(&mut self.tier).tiered_topics.insert(topic.id);
        }
    }
}
