//! Where clients are sent: a partition's leader and ISR as this node tells them.
//!
//! A node that can't reach another one doesn't know that it is down, because only the link between the two may be cut.
//! Clients may still reach both. So the node asks the others, its *witnesses*, and repeats what they know. Nothing but
//! answers to clients rests on that: elections, health and plans go by what a node sees itself. The one exception is
//! `replication/controller_move.rs`.

use corelog_base::{GroupId, NodeId};

use crate::api::{Leadership, PartitionKey, Route};
use crate::status::witness::{LedThere, Testimony};
use crate::view::View;

/// This node's answer as a witness. It tells only what it has heard itself, so no rumour goes in a circle.
pub(crate) fn testify(view: &View<'_>, lost: &[NodeId]) -> Testimony {
    let reached = lost.iter().copied().filter(|node| view.can_reach(*node));
    let reached: Vec<NodeId> = reached.collect();
    let led = view.leaders.led_by(&reached).map(|(group, leadership)| {
        let behind = view.status.behind(group).iter();
        LedThere {
            group,
            leadership,
            out_of_sync: behind.map(|behind| behind.node).collect(),
        }
    });
    let last = view.consensus.last(GroupId::METADATA);
    Testimony {
        led: led.collect(),
        reached,
        metadata_end: last.map_or(-1, |(_, index)| i64::try_from(index.0 + 1).unwrap_or(-1)),
    }
}

/// Whether this node or a witness reaches a node.
pub(crate) fn is_up(view: &View<'_>, node: NodeId) -> bool {
    view.can_reach(node) || view.leaders.witnessed().reaches(node)
}

/// What the witnesses say of a group, if that is more than this node knows.
fn witnessed<'v>(view: &View<'v>, group: GroupId) -> Option<&'v LedThere> {
    let led = view.leaders.witnessed().led(group)?;
    let own = view.leadership(group);
    let knows_leader = own.leader.is_some_and(|node| view.can_reach(node));
    let epoch = led.leadership.epoch;
    (epoch > own.epoch || epoch == own.epoch && !knows_leader).then_some(led)
}

/// The leader to which clients are sent.
pub(crate) fn leadership(view: &View<'_>, group: GroupId) -> Leadership {
    if let Some(led) = witnessed(view, group) {
        return led.leadership;
    }
    let own = view.leadership(group);
    let leader = own.leader.filter(|node| view.can_reach(*node));
    Leadership { leader, ..own }
}

pub(crate) fn route(view: &View<'_>, key: PartitionKey) -> Route {
    let mut route = Route {
        leadership: Leadership::UNKNOWN,
        out_of_sync: Vec::new(),
        offline: Vec::new(),
    };
    let Ok(group) = view.group_of(key) else {
        return route;
    };
    let missing = view.missing(key).into_iter().map(|behind| behind.node);
    (route.offline, route.out_of_sync) = missing.partition(|node| !is_up(view, *node));
    route.leadership = leadership(view, group);
    match witnessed(view, group) {
        Some(led) => {
            route.out_of_sync.clone_from(&led.out_of_sync);
            // A replica on this node gets no records from that leader.
            route.out_of_sync.push(view.node);
        }
        None => {
            if route.leadership.leader != Some(view.node) {
                // A replica that this node can't reach may follow its leader all the same.
                let told = view.status.behind(group);
                let is_told = |node: &NodeId| told.iter().any(|behind| behind.node == *node);
                route.out_of_sync.retain(is_told);
            }
        }
    }
    route.out_of_sync.extend(&route.offline);
    route
}

/// The group of a partition that has several replicas, if this node reaches a quorum of them.
pub(crate) fn electable(view: &View<'_>, key: PartitionKey) -> Option<GroupId> {
    let partition = view.image.topic(key.topic)?.partition(key.partition)?;
    let replicas = &partition.replicas;
    let reached = replicas.iter().filter(|one| view.can_reach(one.node));
    (replicas.len() > 1 && 2 * reached.count() > replicas.len()).then_some(partition.group)
}

/// The node to which admin clients send changes. Any node passes them on to the controller, if it reaches that.
pub(crate) fn controller(view: &View<'_>) -> NodeId {
    let led = witnessed(view, GroupId::METADATA);
    led.and_then(|led| led.leadership.leader)
        .unwrap_or(view.node)
}

/// Whether other nodes may know more than this one can learn: it reaches no quorum of the controllers, or not the active
/// one.
pub(crate) fn is_cut_off(view: &View<'_>) -> bool {
    let voters = view.image.voters();
    let lost = voters.iter().filter(|voter| !view.can_reach(voter.node));
    let lost = lost.count();
    lost > 0 && 2 * lost >= voters.len() || controller(view) != view.node
}
