//! The topics that clients use, and what each promises.

use corelog_base::Random;
use corelog_cluster::{Durability, TopicSpec};
use corelog_history::{Action, History, Key, Outcome, Process};

use super::short_lived;

/// Partitions of each topic.
pub(super) const PARTITIONS: i32 = 2;

/// What a bounded partition keeps: `retention.bytes`, about as much by `retention.ms`, or as much in its keys.
pub(super) const RETENTION_BYTES: u64 = 128 << 10;
pub(super) const BOUNDED_REPLICAS: usize = 3;

#[derive(Clone, Debug)]
pub(super) struct Topic {
    pub name: &'static str,
    replication: i16,
    pub durability: Durability,
    pub is_compacted: bool,
    /// The setting that bounds its size, if it is to stay small under a steady load.
    pub bound: Option<(&'static str, u64)>,
}

/// What ends a process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// In order: everything is written first.
    Stop,
    Kill,
    PowerLoss,
}

/// Several nodes promise to keep everything; a lone one has topics of all sorts.
pub(super) fn choose(nodes: usize, is_written: bool, random: &mut Random) -> Vec<Topic> {
    let topic = |name, replication| Topic {
        name,
        replication,
        durability: Durability::Disk,
        is_compacted: false,
        bound: None,
    };
    let compacted = |replication| Topic {
        is_compacted: true,
        ..topic("compacted", replication)
    };
    let all = nodes as i16;
    if is_written {
        // A minority of the nodes is one of the copies, too.
        let weaker = |topic, durability| Topic {
            durability,
            ..topic
        };
        return vec![
            weaker(topic("all", all), Durability::Written),
            weaker(topic("some", all), Durability::Memory),
            weaker(compacted(all), Durability::Written),
        ];
    }
    if all > 1 {
        return vec![topic("all", all), topic("some", 3), compacted(3)];
    }
    let durabilities = [Durability::Disk, Durability::Written, Durability::Memory];
    let quick = Topic {
        durability: durabilities[random.below(3) as usize],
        ..topic("quick", 1)
    };
    vec![topic("plain", 1), quick, compacted(1)]
}

/// One topic for each way to bound a partition.
pub(super) fn bounded() -> Vec<Topic> {
    let topic = |name, bound| Topic {
        name,
        replication: BOUNDED_REPLICAS as i16,
        durability: Durability::Disk,
        is_compacted: name == "compacted",
        bound: Some(bound),
    };
    vec![
        topic("sized", ("retention.bytes", RETENTION_BYTES)),
        topic("timed", ("retention.ms", 2_000)),
        // Compaction waits so long for a replica that is away.
        topic("compacted", ("delete.retention.ms", 1_000)),
    ]
}

impl Topic {
    /// One that is not there for long.
    pub(super) fn passing(replication: i16) -> Self {
        Self {
            name: short_lived::NAME,
            replication,
            durability: Durability::Disk,
            is_compacted: false,
            bound: None,
        }
    }

    /// Small limits, so that batches are refused for their size and segments are many.
    pub(super) fn spec(&self, random: &mut Random) -> TopicSpec {
        let mut configs = Vec::new();
        let mut set = |name: &str, value: &str| configs.push((name.into(), Some(value.into())));
        set("durability", self.durability.name());
        // The clocks of nodes jump by days, and those of clients don't.
        set("message.timestamp.after.max.ms", &i64::MAX.to_string());
        match (self.bound, random.below(3)) {
            (Some((name, value)), _) => set(name, &value.to_string()),
            (None, 0) => set("max.message.bytes", "2000"),
            (None, 1) => set("max.message.bytes", "20000"),
            _ => {}
        }
        if self.is_compacted {
            set("cleanup.policy", "compact");
            set("min.cleanable.dirty.ratio", "0");
        }
        if self.is_compacted || self.bound.is_some() || random.chance(700) {
            set("segment.ms", "300");
        }
        TopicSpec {
            name: self.name.into(),
            partitions: PARTITIONS,
            replication: self.replication,
            assignments: Vec::new(),
            configs,
        }
    }

    fn survives(&self, end: End) -> bool {
        match self.durability {
            Durability::Disk => true,
            Durability::Written => end != End::PowerLoss,
            Durability::Memory => end == End::Stop,
        }
    }
}

/// Notes which partitions may have lost their end, or do not know that they have not, now that a lone
/// node's process has ended so.
pub(super) fn note_end(
    topics: &[Topic],
    end: End,
    now: corelog_base::Monotonic,
    history: &mut History,
) {
    let keys = topics.iter().flat_map(|t| (0..PARTITIONS).map(move |_| t));
    for (key, topic) in (0..).map(Key).zip(keys) {
        let action = match topic.durability {
            Durability::Disk => continue,
            _ if topic.survives(end) => Action::Doubt { key },
            _ => Action::Loss { key },
        };
        let id = history.invoke(now, Process(u32::MAX), action);
        history.complete(now, id, Outcome::Done);
    }
}
