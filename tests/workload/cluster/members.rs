//! Machines that join the cluster and leave it: what the housekeeping of a node does around its broker.
//!
//! A blank machine calls one node after the other until it is let in. A node writes down who has the metadata, each
//! time that this changes. One that was removed hears so from others, and ends; its machine is blank then.

use std::time::Duration;

use corelog_base::{Member, NodeId, Random};
use corelog_broker::{AdminReply, AdminRequest};
use corelog_cluster::{Admission, Image};
use corelog_rt::Runtime;
use corelog_sim::Simulated;

use super::node::{Handle, Node};
use super::transport::{incarnation, name};

/// An answer that takes longer is not waited for.
const PATIENCE: Duration = Duration::from_secs(3);
/// Between two looks at what others say.
const LOOK_MS_MAX: u64 = 600;

/// The nodes with a replica of the metadata, as a data directory names them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Membership {
    pub voters: Vec<Member>,
    pub learners: Vec<Member>,
}

impl Membership {
    pub(super) fn founders(count: usize) -> Self {
        let voters = (0..count as i32).map(|node| Member {
            node: NodeId(node),
            id: node as u64 + 1,
        });
        Self {
            voters: voters.collect(),
            learners: Vec::new(),
        }
    }

    fn of(image: &Image) -> Self {
        Self {
            voters: image.voters().to_vec(),
            learners: image.learners().to_vec(),
        }
    }

    fn replica(&self, node: NodeId) -> Option<Member> {
        let mut all = self.voters.iter().chain(&self.learners);
        all.find(|member| member.node == node).copied()
    }
}

impl Node {
    /// Writes down who has the metadata, and ends if it is no member any more. It hears that from any node that it
    /// reaches.
    fn keep_up(&self, nodes: &[Node], rt: &Runtime) {
        let known = self.membership();
        let me = known.and_then(|known| known.replica(self.id));
        let Some(me) = me.filter(|_| self.is_started()) else {
            return;
        };
        let is_cut = |other: &Node| {
            let (one, other) = (self.host.index(), other.host.index());
            rt.sim()
                .links(|links| links.is_cut(one, other) || links.is_cut(other, one))
        };
        let reached = nodes.iter().filter(|other| !is_cut(other));
        for broker in reached.filter_map(|other| other.broker(0)) {
            let (told, next) = broker.image(|image| (Membership::of(image), image.next_replica()));
            match told.replica(self.id) {
                Some(member) if member == me => {
                    if broker.node() == self.id {
                        self.join(told);
                    }
                }
                // One that has not heard of this replica yet says nothing about it.
                _ if next <= me.id => {}
                _ => return self.leave(),
            }
        }
    }
}

/// Does for all nodes what each one's housekeeping does.
pub(super) async fn keep_house(rt: Runtime, nodes: Vec<Node>, mut random: Random) {
    loop {
        let ms = random.below(LOOK_MS_MAX);
        rt.sleep(Duration::from_millis(ms)).await;
        nodes.iter().for_each(|node| node.keep_up(&nodes, &rt));
    }
}

/// A blank machine becomes a member, with the node id that it had or would have had.
pub(super) async fn enter(rt: &Runtime, node: &Node, nodes: &[Node], mut random: Random) {
    loop {
        let ms = random.below(LOOK_MS_MAX);
        rt.sleep(Duration::from_millis(ms)).await;
        let other = &nodes[random.below(nodes.len() as u64) as usize];
        let request = AdminRequest::Admit(Admission {
            name: name(node.id),
            incarnation: incarnation(node.id),
            node: Some(node.id),
        });
        let ask = |broker: Handle| async move { broker.admin(request, PATIENCE).await };
        let told = other.call(rt, PATIENCE, ask).await;
        let Some(Ok(AdminReply::Admitted { replica, .. })) = told else {
            continue;
        };
        // The node that was asked may not have heard yet what it has asked for.
        let broker = other.broker(0);
        let told = broker.map(|broker| broker.image(Membership::of));
        if let Some(told) = told.filter(|told| told.replica(node.id) == Some(replica)) {
            node.join(told);
            return node.start(1 + random.below(3) as u16, rt);
        }
    }
}
