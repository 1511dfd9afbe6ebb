//! Leaders are spread over the nodes, whoever has come or gone.

use std::collections::BTreeMap;

use corelog_base::{ColdSort, CollectTree, NodeId};

use super::layout::Layout;
use crate::record::{MoveReason, Node};
use crate::{Topic, is_internal};

/// What a node leads.
#[derive(Clone, Copy, Default)]
struct Leads {
    cores: u64,
    all: u64,
    /// Of the topic at hand.
    own: u64,
}

/// A topic of which one node leads much is worse than a node that leads much of all.
const OWN_WEIGHT: u64 = 4;

impl Leads {
    /// What it leads, weighted, between now and one partition more.
    fn with_one_more(self) -> u64 {
        2 * (self.all + OWN_WEIGHT * self.own) + OWN_WEIGHT + 1
    }

    /// The same between one partition less and now.
    fn with_one_less(self) -> u64 {
        2 * (self.all + OWN_WEIGHT * self.own) - OWN_WEIGHT - 1
    }
}

/// Nodes with much to lead give some of it to nodes that have a replica in sync. Only the order of a partition's replicas
/// changes, so nothing is copied.
///
/// It ends: each step makes the weighted sum of the squares of what the nodes lead, by their cores, smaller, of each topic
/// and of all together.
pub(super) fn even_out_leaders(layout: &mut Layout<'_>) {
    let image = layout.image();
    let observed = layout.observed();
    // A node that restarts gets back what it led.
    let is_away =
        |node: &Node| !observed.is_reachable(node.id) && !observed.lost.contains(&node.id);
    if image.nodes().any(is_away) {
        return;
    }
    let mut takers = leads_of_takers(layout);
    let cores: u64 = takers.values().map(|leads| leads.cores).sum();
    let leads: u64 = takers.values().map(|leads| leads.all).sum();
    let topics = image.topics().filter(|topic| topic.is_balanced());
    let mut topics: Vec<&Topic> = topics.collect();
    // Coordinators load their state again when they move.
    topics.cold_sort_by_key(|topic| is_internal(&topic.name));
    for topic in topics {
        takers.values_mut().for_each(|leads| leads.own = 0);
        for partition in topic.partitions() {
            if let Some(first) = partition.target().first()
                && let Some(leads) = takers.get_mut(&first.node)
            {
                leads.own += 1;
            }
        }
        for partition in topic.partitions() {
            if !layout.has_slot() {
                return;
            }
            let [first, others @ ..] = partition.target() else {
                continue;
            };
            // What is led on a node that is away or drained is not at issue here.
            let Some(from) = takers.get(&first.node).copied() else {
                continue;
            };
            let known = others
                .iter()
                .filter(|member| observed.is_in_sync(partition.group, member.node))
                .filter_map(|member| Some((member.node, *takers.get(&member.node)?)));
            let least = known.min_by_key(|(_, to)| to.with_one_more() * 1000 / to.cores);
            let Some((node, _)) = least.filter(|(_, to)| {
                let evens_all = to.with_one_more() * from.cores < from.with_one_less() * to.cores;
                let evens_own = (to.own + 1) * from.cores < (from.own - 1) * to.cores;
                // More than a tenth above its share: less is not worth a change.
                let is_busy = from.all * cores * 10 > leads * from.cores * 11;
                layout.is_movable(partition) && evens_all && (evens_own || is_busy)
            }) else {
                continue;
            };
            let mut nodes = partition.target_nodes();
            nodes.retain(|other| *other != node);
            nodes.insert(0, node);
            if !layout.try_move(topic.id, partition, &nodes, MoveReason::Balance) {
                continue;
            }
            for (node, by) in [(first.node, -1), (node, 1)] {
                let leads = takers.get_mut(&node).expect("both are takers");
                leads.all = leads.all.saturating_add_signed(by);
                leads.own = leads.own.saturating_add_signed(by);
            }
        }
    }
}

fn leads_of_takers(layout: &Layout<'_>) -> BTreeMap<NodeId, Leads> {
    let takers = layout.takers().map(|node| {
        let leads = Leads {
            cores: u64::from(node.cores),
            all: u64::from(layout.tasks(node.id).leads),
            own: 0,
        };
        (node.id, leads)
    });
    takers.collect_tree()
}
