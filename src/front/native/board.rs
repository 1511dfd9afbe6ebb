//! The routes of the topics that clients of one core watch, with the moment at which each last changed.
//!
//! All watches of a topic share one entry. So the broker is asked once per change however many clients there are, and a
//! watch remembers one number per topic however far behind its client is. Moments are counts of
//! [`corelog_broker::RouteChanges`].

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_broker::Broker;
use corelog_rt::Shared;
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v2::Topic;

use super::routes;

/// The rest after a look at a topic. While thousands of partitions elect, news comes at every turn of the core, and the
/// elections must have most of its time. A look takes about a tenth of the rest that follows it.
const REST_MIN: Duration = Duration::from_millis(1);
const REST_PER_PARTITION: Duration = Duration::from_micros(1);

/// Has an entry only while a watch holds it. Clones share it.
#[derive(Clone)]
pub(super) struct Board(Shared<BTreeMap<Rc<str>, Entry>>);

/// A watch's hold on the entry of a topic's name. There may be no such topic.
pub(super) struct Hold {
    board: Board,
    name: Rc<str>,
}

struct Entry {
    holds: usize,
    topic: Topic,
    /// By partition.
    changed: Vec<u64>,
    /// When the topic was created or deleted, as far as this entry has seen.
    replaced: u64,
    looked: Option<u64>,
    rests_until: Monotonic,
}

impl Default for Board {
    fn default() -> Self {
        Self(Shared::new(BTreeMap::new()))
    }
}

impl Board {
    pub(super) fn hold(&self, name: &str) -> Hold {
        let name: Rc<str> = name.into();
        self.0.with(|entries| {
            let entry = entries.entry(Rc::clone(&name));
            entry.or_insert_with(|| Entry::new(&name)).holds += 1;
        });
        let board = self.clone();
        Hold { board, name }
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.0.with(|entries| entries.is_empty())
    }
}

impl Hold {
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// [`Hold::news`] should not be called before this time.
    pub(super) fn rests_until(&self) -> Monotonic {
        self.with(|entry| entry.rests_until)
    }

    /// What has changed after the moment `since`, up to the present moment `now`; everything without a `since`.
    pub(super) fn news(&self, broker: &Broker, since: Option<u64>, now: u64) -> Option<Topic> {
        if self.with(|entry| entry.looked != Some(now)) {
            let id = broker.image(|image| image.topic_named(&self.name).map(|topic| topic.id));
            let found = id.and_then(|id| routes::topic(broker, id));
            let found = found.unwrap_or_else(|| unknown(&self.name));
            let time = broker.runtime().now();
            self.with(|entry| entry.take(found, now, time));
        }
        self.with(|entry| entry.news(since))
    }

    fn with<O>(&self, visit: impl FnOnce(&mut Entry) -> O) -> O {
        self.board.0.with(|entries| {
            let entry = entries.get_mut(&self.name);
            visit(entry.expect("an entry stays while it is held"))
        })
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let holds = self.with(|entry| {
            entry.holds -= 1;
            entry.holds
        });
        if holds == 0 {
            self.board.0.with(|entries| entries.remove(&self.name));
        }
    }
}

impl Entry {
    fn new(name: &str) -> Self {
        Self {
            holds: 0,
            topic: unknown(name),
            changed: Vec::new(),
            replaced: 0,
            looked: None,
            rests_until: Monotonic::default(),
        }
    }

    fn take(&mut self, topic: Topic, now: u64, time: Monotonic) {
        if topic.id != self.topic.id {
            self.replaced = now;
            self.changed.clear();
        }
        self.changed.resize(topic.partitions.len(), now);
        let both = self.topic.partitions.iter().zip(&topic.partitions);
        for (changed, (before, after)) in self.changed.iter_mut().zip(both) {
            if before != after {
                *changed = now;
            }
        }
        self.rests_until = time + REST_MIN.max(REST_PER_PARTITION * topic.partition_count);
        self.looked = Some(now);
        self.topic = topic;
    }

    fn news(&self, since: Option<u64>) -> Option<Topic> {
        let Some(since) = since.filter(|since| *since >= self.replaced) else {
            return Some(self.topic.clone());
        };
        let all = self.topic.partitions.iter().zip(&self.changed);
        let changed = all.filter(|(_, changed)| **changed > since);
        let partitions: Vec<_> = changed.map(|(partition, _)| partition.clone()).collect();
        (!partitions.is_empty()).then(|| Topic {
            name: self.topic.name.clone(),
            partitions,
            ..self.topic
        })
    }
}

fn unknown(name: &str) -> Topic {
    routes::failed(name, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

#[cfg(test)]
mod tests {
    use corelog_wire::native::v1::Partition;

    use super::*;

    /// With one partition per leader.
    fn topic(id: u8, leaders: &[i32]) -> Topic {
        let partitions = (0..).zip(leaders).map(|(index, leader)| Partition {
            index,
            leader: *leader,
            epoch: 1,
            core: 0,
        });
        Topic {
            id: [id; 16],
            error: 0,
            partitions: partitions.collect(),
            ..unknown("t")
        }
    }

    #[test]
    fn each_watch_hears_what_has_changed_since_its_own_last_look() {
        let mut entry = Entry::new("t");
        let mut check = |topic, now, expected: &[(Option<u64>, Option<&[i32]>)]| {
            entry.take(topic, now, Monotonic::default());
            for (since, indexes) in expected {
                let news = entry.news(*since).map(|topic| topic.partitions);
                let news: Option<Vec<i32>> = news.map(|all| all.iter().map(|p| p.index).collect());
                assert_eq!(news.as_deref(), *indexes, "at {now} since {since:?}");
            }
        };
        check(
            topic(1, &[1, 2]),
            3,
            &[(None, Some(&[0, 1])), (Some(3), None)],
        );
        check(
            topic(1, &[1, 3]),
            5,
            &[(Some(3), Some(&[1])), (Some(5), None)],
        );
        let grown = [(Some(3), Some(&[1, 2][..])), (Some(5), Some(&[2]))];
        check(topic(1, &[1, 3, 1]), 6, &grown);
        check(topic(2, &[1]), 7, &[(Some(6), Some(&[0])), (Some(7), None)]);
        check(unknown("t"), 8, &[(Some(7), Some(&[])), (Some(8), None)]);
    }

    #[test]
    fn an_entry_goes_with_its_last_hold() {
        let board = Board::default();
        let one = board.hold("t");
        let other = board.hold("t");
        drop(one);
        assert!(!board.is_empty());
        drop(other);
        assert!(board.is_empty());
    }
}
