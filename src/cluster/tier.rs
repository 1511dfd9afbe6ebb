//! The metadata of tiered storage, and the records that change it.

use std::collections::BTreeSet;

use corelog_base::{BucketLocation, TopicId};

/// The number of owner tokens that the metadata keeps. A delayed request may store an earlier token
/// again, and the cluster must still recognize it.
const OWNER_TOKENS_MAX: usize = 16;
/// The most deleted topics whose objects wait for their deletion. The objects of further ones stay,
/// and their prefixes are reported as unknown.
const DELETED_TOPICS_MAX: usize = 100_000;

/// A random value that a cluster stores in its metadata and in its bucket. It tells the cluster
/// from its backups and clones, which have the same cluster id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OwnerToken(pub u64);

/// One change to the [`TierMetadata`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TierChange {
    SetLocation(BucketLocation),
    /// Adds the newest token, which displaces the oldest one if there are too many.
    AddOwnerToken(OwnerToken),
    /// Removes the id of a deleted topic whose prefix has stayed empty.
    ForgetDeletedTopic(TopicId),
}

/// The cluster's metadata about tiered storage. Each partition's own log names its objects.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TierMetadata {
    pub(crate) location: Option<BucketLocation>,
    /// The latest owner tokens, oldest first.
    pub(crate) owner_tokens: Vec<OwnerToken>,
    /// The existing topics that have, or once had, `remote.storage.enable=true`.
    pub(crate) tiered_topics: BTreeSet<TopicId>,
    /// The deleted topics that may still have objects.
    pub(crate) deleted_topics: BTreeSet<TopicId>,
}

impl TierMetadata {
    /// Applies a committed change.
    pub(crate) fn apply(&mut self, change: &TierChange) {
        match change {
            TierChange::SetLocation(location) => self.location = Some(location.clone()),
            TierChange::AddOwnerToken(token) => {
                if self.owner_tokens.len() >= OWNER_TOKENS_MAX {
                    self.owner_tokens.remove(0);
                }
                self.owner_tokens.push(*token);
            }
            TierChange::ForgetDeletedTopic(topic) => {
                self.deleted_topics.remove(topic);
            }
        }
    }

    /// Records that a topic was deleted, if it was ever tiered.
    pub(crate) fn delete_topic(&mut self, topic: TopicId) {
        if self.tiered_topics.remove(&topic) && self.deleted_topics.len() < DELETED_TOPICS_MAX {
            self.deleted_topics.insert(topic);
        }
    }
}
