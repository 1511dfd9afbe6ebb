//! The server-side assignors, which compute a consumer group's target assignment.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{CollectTree, TopicId};

use super::Assignment;

/// The names of the supported assignors, with the default first.
pub(super) const ASSIGNOR_NAMES: [&str; 2] = ["uniform", "range"];

/// The most passes over all partitions when subscriptions differ. Each move evens out two loads, so
/// few passes are needed.
const BALANCING_PASSES_MAX: usize = 64;

/// The subscriptions, the topic sizes and the previous target from which an assignment is computed.
pub(super) struct AssignorInput<'a> {
    /// The existing topics to which each member subscribes, by member id.
    pub(super) subscriptions: &'a BTreeMap<String, BTreeSet<TopicId>>,
    /// The number of partitions of each topic.
    pub(super) partition_counts: &'a BTreeMap<TopicId, u32>,
    /// The previous target assignment of each member.
    pub(super) previous_target: &'a BTreeMap<String, Assignment>,
}

/// Computes each member's target assignment with the assignor `name`. An unknown name selects
/// `uniform`.
pub(super) fn assign(name: &str, input: &AssignorInput<'_>) -> BTreeMap<String, Assignment> {
    match name {
        "range" => input.assign_range(),
        _ => input.assign_uniform(),
    }
}

fn partition_indexes(count: u32) -> impl Iterator<Item = i32> {
    (0..count).filter_map(|index| i32::try_from(index).ok())
}

impl<'a> AssignorInput<'a> {
    /// Returns the ids of the members that subscribe to a topic.
    fn subscribers_of(&self, topic: TopicId) -> impl Iterator<Item = &'a String> {
        self.subscriptions
            .iter()
            .filter(move |(_, topics)| topics.contains(&topic))
            .map(|(id, _)| id)
    }

    /// Assigns a contiguous range of each topic to each subscriber. Topics with the same size and
    /// subscribers are divided in the same way.
    fn assign_range(&self) -> BTreeMap<String, Assignment> {
        let mut target = self.empty_target();
        for (topic, count) in self.partition_counts {
            let subscribers: Vec<&String> = self.subscribers_of(*topic).collect();
            if subscribers.is_empty() {
                continue;
            }

            // If the partitions don't divide evenly, the first subscribers get one more.
            let quota = *count as usize / subscribers.len();
            let remainder = *count as usize % subscribers.len();
            let mut unassigned = partition_indexes(*count);
            for (index, subscriber) in subscribers.into_iter().enumerate() {
                let share = quota + usize::from(index < remainder);
                for partition in unassigned.by_ref().take(share) {
                    if let Some(assignment) = target.get_mut(subscriber) {
                        assignment.insert(*topic, partition);
                    }
                }
            }
        }

        target
    }

    /// Returns an empty assignment for each member.
    fn empty_target(&self) -> BTreeMap<String, Assignment> {
        self.subscriptions
            .keys()
            .map(|id| (id.clone(), Assignment::default()))
            .collect_tree()
    }

    /// Spreads the partitions evenly over the members, and moves as few as possible.
    fn assign_uniform(&self) -> BTreeMap<String, Assignment> {
        // Start from the previous target, as far as it is still valid.
        let mut owners: BTreeMap<(TopicId, i32), &String> = BTreeMap::new();
        for (id, topics) in self.subscriptions {
            let Some(previous) = self.previous_target.get(id) else {
                continue;
            };
            for (topic, partition) in previous.iter() {
                let count = self.partition_counts.get(&topic).copied().unwrap_or(0);
                let exists = u32::try_from(partition).is_ok_and(|index| index < count);
                if exists && topics.contains(&topic) {
                    owners.entry((topic, partition)).or_insert(id);
                }
            }
        }

        let mut loads: BTreeMap<&String, usize> =
            self.subscriptions.keys().map(|id| (id, 0)).collect_tree();
        for owner in owners.values() {
            *loads.entry(owner).or_default() += 1;
        }

        let mut subscriptions = self.subscriptions.values();
        let first = subscriptions.next();
        let is_homogeneous = subscriptions.all(|topics| Some(topics) == first);
        if is_homogeneous {
            self.balance_homogeneous(&mut owners, &loads)
        } else {
            self.balance_heterogeneous(&mut owners, &mut loads)
        }

        let mut target = self.empty_target();
        for ((topic, partition), owner) in owners {
            if let Some(assignment) = target.get_mut(owner) {
                assignment.insert(topic, partition);
            }
        }
        target
    }

    /// Balances members that all have the same subscription. The least loaded gets the unassigned
    /// partitions, and then partitions of the most loaded.
    fn balance_homogeneous(
        &self,
        owners: &mut BTreeMap<(TopicId, i32), &'a String>,
        loads: &BTreeMap<&'a String, usize>,
    ) {
        let mut by_load: BTreeSet<(usize, &String)> =
            loads.iter().map(|(id, n)| (*n, *id)).collect_tree();

        let subscription = self.subscriptions.values().next();
        for (topic, count) in self.partition_counts {
            if !subscription.is_some_and(|topics| topics.contains(topic)) {
                continue;
            }
            for partition in partition_indexes(*count) {
                if !owners.contains_key(&(*topic, partition))
                    && let Some((load, id)) = by_load.pop_first()
                {
                    owners.insert((*topic, partition), id);
                    by_load.insert((load + 1, id));
                }
            }
        }

        let mut owned: BTreeMap<&String, Vec<(TopicId, i32)>> = BTreeMap::new();
        for (partition, owner) in owners.iter() {
            owned.entry(owner).or_default().push(*partition);
        }

        // A move between loads that differ by one would only swap them.
        while let Some(&(min_load, to)) = by_load.first()
            && let Some(&(max_load, from)) = by_load.last()
            && max_load > min_load + 1
        {
            let Some(partition) = owned.get_mut(from).and_then(Vec::pop) else {
                break;
            };
            owned.entry(to).or_default().push(partition);
            owners.insert(partition, to);

            by_load.remove(&(min_load, to));
            by_load.remove(&(max_load, from));
            by_load.insert((min_load + 1, to));
            by_load.insert((max_load - 1, from));
        }
    }

    /// Balances members with different subscriptions, by moving each partition to the least loaded
    /// subscriber of its topic.
    fn balance_heterogeneous(
        &self,
        owners: &mut BTreeMap<(TopicId, i32), &'a String>,
        loads: &mut BTreeMap<&'a String, usize>,
    ) {
        for _ in 0..BALANCING_PASSES_MAX {
            let mut moved = false;
            for (topic, count) in self.partition_counts {
                let subscribers: Vec<&String> = self.subscribers_of(*topic).collect();
                for partition in partition_indexes(*count) {
                    let candidates = subscribers
                        .iter()
                        .map(|&id| (loads.get(id).copied().unwrap_or(0), id));
                    let Some((min_load, least_loaded)) = candidates.min() else {
                        continue;
                    };

                    if let Some(&owner) = owners.get(&(*topic, partition)) {
                        // A move between loads that differ by one would only swap them.
                        let owner_load = loads.entry(owner).or_default();
                        if *owner_load <= min_load + 1 {
                            continue;
                        }
                        *owner_load -= 1;
                    }

                    *loads.entry(least_loaded).or_default() += 1;
                    owners.insert((*topic, partition), least_loaded);
                    moved = true;
                }
            }

            if !moved {
                return;
            }
        }
    }
}
