//! The leaders of the topics that are followed, merged from what several nodes say. No I/O.
//!
//! Any node may be behind, so a topic never gives way to one that was created before it, nor a leader to one of an older
//! epoch. "No leader" replaces no leader's name: the node that says so may be cut off.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::topics::{Partition, Topic};

/// While nodes push, a failure must last this long before a node is asked. Asking is only the way out if pushes fail.
const PUSH_WAIT: Duration = Duration::from_secs(1);

/// What one node says of a topic.
#[derive(Clone, Debug)]
pub(crate) struct Told {
    pub topic: Topic,
    /// Higher for a topic that was created later. None from a broker before 0.2.0.
    pub(super) generation: Option<u64>,
    /// It has all partitions, and not only those that have changed.
    pub(super) is_whole: bool,
}

#[derive(Default)]
pub(super) struct Routes {
    topics: BTreeMap<String, Entry>,
    /// Rises when a topic is added or removed.
    revision: u64,
}

struct Entry {
    followers: usize,
    topic: watch::Sender<Topic>,
    generation: Option<u64>,
    /// A node keeps it up to date. Otherwise the next answer counts whatever its epochs: all nodes may have been restored
    /// from a backup meanwhile.
    is_pushed: bool,
    /// After a failure: from when on a node may be asked.
    ask_from: Option<Instant>,
}

impl Routes {
    /// `told` is whole, and has no error.
    pub(super) fn follow(&mut self, told: &Told) -> watch::Receiver<Topic> {
        let entry = self.topics.entry(told.topic.name.clone());
        let entry = entry.or_insert_with(|| {
            self.revision += 1;
            Entry {
                followers: 0,
                topic: watch::Sender::new(told.topic.clone()),
                generation: told.generation,
                is_pushed: false,
                ask_from: None,
            }
        });
        entry.followers += 1;
        entry.topic.subscribe()
    }

    /// The topic is followed already.
    pub(super) fn add_follower(&mut self, name: &str) {
        if let Some(entry) = self.topics.get_mut(name) {
            entry.followers += 1;
        }
    }

    pub(super) fn unfollow(&mut self, name: &str) {
        let Some(entry) = self.topics.get_mut(name) else {
            return;
        };
        entry.followers -= 1;
        if entry.followers == 0 {
            self.topics.remove(name);
            self.revision += 1;
        }
    }

    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.topics.keys().cloned().collect()
    }

    pub(super) fn hear_answer(&mut self, told: &Told) {
        if let Some(entry) = self.topics.get_mut(&told.topic.name) {
            entry.merge(told);
        }
    }

    pub(super) fn hear_push(&mut self, told: &Told, now: Instant) {
        if let Some(entry) = self.topics.get_mut(&told.topic.name) {
            entry.merge(told);
            entry.is_pushed |= told.is_whole && !told.topic.has_error();
            // Only the answer to a question tells the caller why the topic is gone.
            entry.ask_from = told.topic.has_error().then_some(now);
        }
    }

    /// No node pushes any more.
    pub(super) fn lose_pushes(&mut self) {
        let entries = self.topics.values_mut();
        entries.for_each(|entry| entry.is_pushed = false);
    }

    /// Another cluster answers now, whose topics have other generations.
    pub(super) fn change_cluster(&mut self) {
        self.lose_pushes();
        let entries = self.topics.values_mut();
        entries.for_each(|entry| entry.generation = None);
    }

    /// A follower doubts a topic's routes. Whether a node is to be asked now.
    pub(super) fn must_ask(&mut self, name: &str, now: Instant) -> bool {
        let Some(entry) = self.topics.get_mut(name).filter(|entry| entry.is_pushed) else {
            return true;
        };
        let is_due = entry.ask_from.is_some_and(|from| from <= now);
        if is_due || entry.ask_from.is_none() {
            entry.ask_from = Some(now + PUSH_WAIT);
        }
        is_due
    }
}

impl Entry {
    /// Followers are woken only if something has changed.
    fn merge(&mut self, told: &Told) {
        if told.topic.has_error() {
            return;
        }
        if told.topic.id != self.topic.borrow().id {
            return self.replace(told);
        }
        self.generation = self.generation.or(told.generation);
        self.topic.send_if_modified(|known| {
            let each = told.topic.partitions.iter();
            let changed = each.filter(|told| merge_partition(known, **told, self.is_pushed));
            changed.count() > 0
        });
    }

    /// The name belongs to another topic, or did so before.
    fn replace(&mut self, told: &Told) {
        let is_newer = match (told.generation, self.generation) {
            // Two topics have the same generation only if the cluster was restored from a backup in between.
            (Some(told), Some(known)) => told >= known,
            (None, _) => !self.is_pushed,
            (Some(_), None) => true,
        };
        if is_newer && told.is_whole && told.topic.check().is_ok() {
            self.generation = told.generation;
            self.topic.send_replace(told.topic.clone());
        }
    }
}

/// Whether it was news.
fn merge_partition(topic: &mut Topic, told: Partition, keeps_newer: bool) -> bool {
    let Ok(at) = usize::try_from(told.index.0) else {
        return false;
    };
    if at == topic.partitions.len() {
        topic.partitions.push(told);
        return true;
    }
    let Some(known) = topic.partitions.get_mut(at) else {
        return false;
    };
    if told.leader.is_none() {
        if !keeps_newer {
            // A restored cluster may answer before it has elected. The old epoch must not outrank the leader to come.
            known.epoch = known.epoch.min(told.epoch);
        }
        return false;
    }
    let is_older = keeps_newer && known.leader.is_some() && told.epoch < known.epoch;
    !is_older && std::mem::replace(known, told) != told
}

#[cfg(test)]
#[path = "routes_test.rs"]
mod tests;
