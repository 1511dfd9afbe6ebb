//! The partition leaders of the watched topics, merged from the reports of several nodes. No I/O.
//!
//! Any node may lag. So a topic is never replaced by one that was created earlier, nor a leader by
//! one with an older epoch. A report of "no leader" never replaces a known leader, because the
//! reporting node may be cut off.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::topics::{Partition, Topic};

/// How long the client waits for a push after a failure, before it requests metadata. The request
/// is only a fallback for failing pushes.
const PUSH_WAIT: Duration = Duration::from_secs(1);

/// A topic's metadata as one node has reported it.
#[derive(Clone, Debug)]
pub(crate) struct TopicMetadata {
    pub topic: Topic,
    /// Orders topics of the same name: higher if created later.
    pub(super) generation: u64,
    /// Whether all partitions are listed, and not only those that have changed.
    pub(super) is_complete: bool,
}

/// The current partition leaders of each watched topic, by topic name.
#[derive(Default)]
pub(super) struct RouteTable {
    topics: BTreeMap<String, TopicRoutes>,
    /// A counter that increases when a topic is added or removed.
    revision: u64,
}

/// The merged routes of one watched topic, and the state of their refresh.
struct TopicRoutes {
    /// The number of handles that watch this topic. The entry is removed at 0.
    handle_count: usize,
    /// Holds the current routes, and publishes each change to the handles.
    topic: watch::Sender<Topic>,
    /// The creation order of the current topic. See [`TopicMetadata::generation`].
    generation: u64,
    /// Whether a node pushes this topic's changes. If not, the next response is accepted whatever
    /// its epochs, because all nodes may have been restored from a backup meanwhile.
    is_pushed: bool,
    /// The earliest time at which to request metadata. It is set after a failure.
    refresh_after: Option<Instant>,
}

impl RouteTable {
    /// Registers a handle for a topic, and returns the receiver of its routes. `metadata` must be
    /// complete, and have no error.
    pub(super) fn watch_topic(&mut self, metadata: &TopicMetadata) -> watch::Receiver<Topic> {
        let entry = self.topics.entry(metadata.topic.name.clone());
        let entry = entry.or_insert_with(|| {
            self.revision += 1;
            TopicRoutes {
                handle_count: 0,
                topic: watch::Sender::new(metadata.topic.clone()),
                generation: metadata.generation,
                is_pushed: false,
                refresh_after: None,
            }
        });

        entry.handle_count += 1;
        entry.topic.subscribe()
    }

    /// Counts one more handle for a topic that is already watched.
    pub(super) fn add_handle(&mut self, name: &str) {
        if let Some(entry) = self.topics.get_mut(name) {
            entry.handle_count += 1;
        }
    }

    /// Counts one handle less, and stops watching the topic after the last one.
    pub(super) fn remove_handle(&mut self, name: &str) {
        let Some(entry) = self.topics.get_mut(name) else {
            return;
        };

        entry.handle_count -= 1;
        if entry.handle_count == 0 {
            self.topics.remove(name);
            self.revision += 1;
        }
    }

    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    pub(super) fn topic_names(&self) -> Vec<String> {
        self.topics.keys().cloned().collect()
    }

    /// Merges a topic of a Metadata response, if that topic is watched.
    pub(super) fn apply_response(&mut self, metadata: &TopicMetadata) {
        if let Some(entry) = self.topics.get_mut(&metadata.topic.name) {
            entry.merge(metadata);
        }
    }

    /// Merges a pushed topic, if it is watched. After a complete push, the topic counts as kept up
    /// to date by pushes.
    pub(super) fn apply_push(&mut self, metadata: &TopicMetadata, now: Instant) {
        if let Some(entry) = self.topics.get_mut(&metadata.topic.name) {
            entry.merge(metadata);
            entry.is_pushed |= metadata.is_complete && !metadata.topic.has_error();
            // Allow a request at once: only its response gives the caller the topic's error.
            entry.refresh_after = metadata.topic.has_error().then_some(now);
        }
    }

    /// Records that no node pushes updates any more, so that each failure triggers a Metadata
    /// request.
    pub(super) fn mark_unpushed(&mut self) {
        self.topics.values_mut().for_each(|entry| entry.is_pushed = false);
    }

    /// Forgets the generations and the push state, because the client has switched to another
    /// cluster.
    pub(super) fn reset_for_new_cluster(&mut self) {
        self.mark_unpushed();
        self.topics.values_mut().for_each(|entry| entry.generation = 0);
    }

    /// Returns whether a caller that suspects stale routes should request metadata now.
    ///
    /// Without pushes, it always should. With pushes, the first call starts a wait of
    /// [`PUSH_WAIT`], and one request is allowed per such wait.
    pub(super) fn should_refresh(&mut self, name: &str, now: Instant) -> bool {
        let Some(entry) = self.topics.get_mut(name).filter(|entry| entry.is_pushed) else {
            return true;
        };

        let is_due = entry.refresh_after.is_some_and(|from| from <= now);
        if is_due || entry.refresh_after.is_none() {
            entry.refresh_after = Some(now + PUSH_WAIT);
        }
        is_due
    }
}

impl TopicRoutes {
    /// Merges one node's report into the routes. The handles are notified only if something has
    /// changed.
    fn merge(&mut self, metadata: &TopicMetadata) {
        if metadata.topic.has_error() {
            return;
        }
        if metadata.topic.id != self.topic.borrow().id {
            return self.replace_if_newer(metadata);
        }

        self.generation = metadata.generation;
        self.topic.send_if_modified(|current| {
            let partitions = metadata.topic.partitions.iter();
            let changed =
                partitions.filter(|reported| merge_partition(current, **reported, self.is_pushed));
            // `count` visits every partition, whereas `any` would stop merging at the first change.
            changed.count() > 0
        });
    }

    /// Replaces the topic by one with the same name and another id, if that one is newer, complete
    /// and valid.
    fn replace_if_newer(&mut self, metadata: &TopicMetadata) {
        // Two topics have the same generation only if the cluster was restored from a backup in
        // between.
        let is_newer = metadata.generation >= self.generation;
        if is_newer && metadata.is_complete && metadata.topic.validate().is_ok() {
            self.generation = metadata.generation;
            self.topic.send_replace(metadata.topic.clone());
        }
    }
}

/// Merges one reported partition, and returns whether its route has changed. With `keeps_newer`, a
/// leader of an older epoch is ignored.
fn merge_partition(topic: &mut Topic, reported: Partition, keeps_newer: bool) -> bool {
    let Ok(index) = usize::try_from(reported.index.0) else {
        return false;
    };
    if index == topic.partitions.len() {
        topic.partitions.push(reported);
        return true;
    }

    let Some(current) = topic.partitions.get_mut(index) else {
        return false;
    };
    if reported.leader.is_none() {
        if !keeps_newer {
            // A restored cluster may respond before it has elected a leader. The epoch from before
            // the restore must not outrank the coming leader's.
            current.epoch = current.epoch.min(reported.epoch);
        }
        return false;
    }

    let is_older = keeps_newer && current.leader.is_some() && reported.epoch < current.epoch;
    !is_older && std::mem::replace(current, reported) != reported
}

#[cfg(test)]
#[path = "routes_test.rs"]
mod tests;
