//! Reading from the nearest replica (KIP-392).
//!
//! The leader sends a consumer that names its rack to an in-sync replica there. A follower that is out of sync sends it back.

use corelog_base::{Member, NodeId};
use corelog_broker::{Broker, PartitionKey, Route};

/// Where a consumer should read a partition instead.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Redirect {
    /// From the leader to a replica in the consumer's rack.
    Nearer(NodeId),
    /// From a follower that gets no new records.
    Away(NodeId),
}

/// `rack` is the consumer's, and empty if it names none.
pub(super) fn redirect(broker: &Broker, rack: &str, key: PartitionKey) -> Option<Redirect> {
    if rack.is_empty() {
        return None;
    }
    let route = broker.route(key);
    let is_cut_off = broker.is_cut_off();
    broker.image(|image| {
        let partition = image.topic(key.topic)?.partition(key.partition)?;
        let is_near = |node: NodeId| {
            let node = image.node(node);
            image.broker_settings().reads_nearest
                && node.is_some_and(|node| node.rack.as_deref() == Some(rack))
        };
        let here = Here {
            node: broker.node(),
            is_cut_off,
        };
        decide(here, &route, &partition.replicas, is_near)
    })
}

#[derive(Clone, Copy)]
struct Here {
    node: NodeId,
    is_cut_off: bool,
}

fn decide(
    here: Here,
    route: &Route,
    replicas: &[Member],
    is_near: impl Fn(NodeId) -> bool,
) -> Option<Redirect> {
    let nodes = || replicas.iter().map(|replica| replica.node);
    let is_in_sync = |node: &NodeId| !route.out_of_sync.contains(node);
    match route.leadership.leader {
        Some(leader) if leader == here.node => {
            let nearest = nodes().filter(is_in_sync).find(|node| is_near(*node));
            nearest.filter(|_| !is_near(leader)).map(Redirect::Nearer)
        }
        _ if nodes().all(|node| node != here.node) => None,
        Some(leader) => (!is_in_sync(&here.node)).then_some(Redirect::Away(leader)),
        // Another replica leads, follows the leader, or knows where to go. One that is known to be up comes first.
        None if here.is_cut_off => {
            let others = nodes().filter(|node| *node != here.node);
            others
                .min_by_key(|node| route.offline.contains(node))
                .map(Redirect::Away)
        }
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::LeaderEpoch;
    use corelog_broker::Leadership;

    use super::*;

    /// The replicas are on nodes 1, 2 and 3, and the consumer is in the rack of node 3.
    fn ask(
        node: i32,
        leader: Option<i32>,
        out_of_sync: &[i32],
        is_cut_off: bool,
    ) -> Option<Redirect> {
        let route = Route {
            leadership: Leadership {
                leader: leader.map(NodeId),
                epoch: LeaderEpoch(1),
            },
            out_of_sync: out_of_sync.iter().copied().map(NodeId).collect(),
            offline: out_of_sync.iter().copied().map(NodeId).collect(),
        };
        let replicas = [1, 2, 3].map(|node| Member {
            node: NodeId(node),
            id: 1,
        });
        let node = NodeId(node);
        decide(Here { node, is_cut_off }, &route, &replicas, |node| {
            node.0 == 3
        })
    }

    #[test]
    fn a_consumer_reads_only_from_a_follower_that_keeps_up() {
        assert_eq!(
            ask(1, Some(1), &[], false),
            Some(Redirect::Nearer(NodeId(3)))
        );
        assert_eq!(ask(1, Some(1), &[3], false), None);
        assert_eq!(ask(3, Some(3), &[], false), None);
        assert_eq!(ask(3, Some(1), &[2], false), None);
        assert_eq!(
            ask(3, Some(2), &[3], false),
            Some(Redirect::Away(NodeId(2)))
        );
        assert_eq!(ask(3, None, &[], true), Some(Redirect::Away(NodeId(1))));
        assert_eq!(ask(3, None, &[1], true), Some(Redirect::Away(NodeId(2))));
        // An election is short, and a node without a replica names the leader with its error.
        assert_eq!(ask(3, None, &[], false), None);
        assert_eq!(ask(4, Some(1), &[4], false), None);
    }
}
