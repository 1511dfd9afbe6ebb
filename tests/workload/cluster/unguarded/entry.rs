//! What the housekeeping thread of a node does around its broker: a blank machine joins or takes its place again, and a
//! member keeps up with who else is one. This stands in for `corelog_node`, and follows the rules of its `rejoin.rs`.

use std::time::Duration;

use corelog_base::{Member, NodeId};
use corelog_broker::{AdminReply, AdminRequest};
use corelog_cluster::{Admission, ClusterId, Image};
use corelog_peers::{ClusterView, MemberInfo};
use corelog_rt::Runtime;
use corelog_sim::Simulated;

use super::machine::{Machine, PATIENCE};
use crate::cluster::node::Handle;
use crate::cluster::transport::name;

/// The members of the cluster, as one node knows them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Roll {
    pub cluster: ClusterId,
    pub voters: Vec<Member>,
    pub learners: Vec<Member>,
    /// They are admitted, and have not registered yet.
    new: Vec<NodeId>,
    /// Every replica id below was given out.
    next_replica: u64,
    /// Later rolls have a greater one.
    epoch: u32,
}

impl Roll {
    pub(super) fn of_voters(cluster: ClusterId, voters: Vec<Member>) -> Self {
        Self {
            cluster,
            voters,
            learners: Vec::new(),
            new: Vec::new(),
            next_replica: 0,
            epoch: 0,
        }
    }

    fn of(image: &Image) -> Self {
        Self {
            cluster: image
                .cluster_id()
                .expect("a node that serves has registered"),
            voters: image.voters().to_vec(),
            learners: image.learners().to_vec(),
            new: image.admitted().map(|admitted| admitted.node).collect(),
            next_replica: image.next_replica(),
            epoch: image.members_epoch(),
        }
    }

    pub(super) fn members(&self) -> impl Iterator<Item = Member> {
        self.voters.iter().chain(&self.learners).copied()
    }

    pub(super) fn replica(&self, node: NodeId) -> Option<Member> {
        self.members().find(|member| member.node == node)
    }

    /// As far as the count of voters goes.
    fn founded(&self) -> ClusterView {
        let introduce = |member: Member| MemberInfo {
            node: member.node.0,
            name: name(member.node),
            incarnation: 0,
            replica: member.id,
            is_learner: self.learners.contains(&member),
            is_new: self.new.contains(&member.node),
        };
        ClusterView {
            cluster: self.cluster.0,
            members: self.members().map(introduce).collect(),
            next_replica: self.next_replica,
        }
    }

    /// A roll from before this replica was given out says nothing about it.
    fn has_removed(&self, me: Member) -> bool {
        self.replica(me.node) != Some(me) && self.next_replica > me.id
    }
}

/// What the small files of a data directory say: `member.json`, `placement` and `boot`.
#[derive(Clone, Debug)]
pub(super) struct Papers {
    pub roll: Roll,
    /// The directory has taken the place of a lost one.
    replaces: bool,
    /// The first start has come to its end.
    pub is_finished: bool,
    /// The boot of the machine since which all replicas are known to be complete. None after a planned stop.
    boot: Option<u64>,
    /// The running process has found another boot there.
    is_after_power_loss: bool,
}

impl Papers {
    pub(super) fn new(roll: Roll) -> Self {
        Self {
            roll,
            replaces: false,
            is_finished: false,
            boot: None,
            is_after_power_loss: false,
        }
    }

    pub(super) fn is_replaced(&self) -> bool {
        self.replaces && !self.is_finished
    }

    pub(super) fn has_lost_power(&self, boot: u64) -> bool {
        self.boot.is_some_and(|named| named != boot)
    }

    pub(super) fn start(&mut self, boot: u64) {
        self.is_after_power_loss = self.has_lost_power(boot);
        self.boot.get_or_insert(boot);
    }

    pub(super) fn stop(&mut self) {
        if !self.is_after_power_loss {
            self.boot = None;
        }
    }
}

/// The other machines that would answer a question of this one.
pub(super) fn answering<'a>(rt: &Runtime, me: &Machine, all: &'a [Machine]) -> Vec<&'a Machine> {
    let is_cut = |other: &Machine| {
        let (one, other) = (me.host.index(), other.host.index());
        rt.sim()
            .links(|links| links.is_cut(one, other) || links.is_cut(other, one))
    };
    let answers = |other: &&Machine| other.id != me.id && other.is_running() && !is_cut(other);
    all.iter().filter(answers).collect()
}

/// Waits until a blank machine is a member.
pub(super) async fn enter(rt: &Runtime, me: &Machine, all: &[Machine]) -> Papers {
    loop {
        rt.sleep(Duration::from_millis(rt.random() % 300)).await;
        let others = answering(rt, me, all);
        let rolls = others.iter().filter_map(|other| other.papers());
        let rolls = rolls.map(|papers| papers.roll);
        let latest = rolls.max_by_key(|roll| (roll.epoch, usize::MAX - roll.new.len()));
        let Some(roll) = latest else {
            continue;
        };
        if roll.replica(me.id).is_some() && !roll.new.contains(&me.id) {
            if may_come_back(me.id, &roll, &others) {
                return Papers {
                    replaces: true,
                    ..Papers::new(roll)
                };
            }
        } else if let Some(roll) = call(rt, me, others[rt.random() as usize % others.len()]).await {
            return Papers::new(roll);
        }
    }
}

/// All other members answer, and a majority of the metadata's voters has its data directory.
fn may_come_back(me: NodeId, roll: &Roll, others: &[&Machine]) -> bool {
    let other = |node: NodeId| others.iter().find(|other| other.id == node);
    let mut members = roll.members().map(|member| member.node);
    let all_answer =
        members.all(|node| node == me || roll.new.contains(&node) || other(node).is_some());
    let is_lost = |voter: &&Member| other(voter.node).is_none_or(|other| other.papers().is_none());
    let lost = roll.voters.iter().filter(is_lost).count();
    all_answer && lost < roll.voters.len() / 2 + 1
}

/// Asks a member to let this machine in as a new node.
async fn call(rt: &Runtime, me: &Machine, member: &Machine) -> Option<Roll> {
    let request = AdminRequest::Admit(Admission {
        name: name(me.id),
        incarnation: me.state.with(|state| state.incarnation),
        node: Some(me.id),
    });
    let ask = |broker: Handle| async move { broker.admin(request, PATIENCE).await };
    let Ok(AdminReply::Admitted { replica, .. }) = member.call(rt, PATIENCE, ask).await? else {
        return None;
    };
    // The member may not have heard yet what it has asked for.
    let roll = member.broker()?.image(Roll::of);
    (roll.replica(me.id) == Some(replica)).then_some(roll)
}

/// Tells the transport of the members, and of those that answer with a data directory of this cluster.
pub(super) fn meet(rt: &Runtime, me: &Machine, all: &[Machine]) {
    let (Some(papers), answering) = (me.papers(), answering(rt, me, all)) else {
        return;
    };
    let transports = me.state.with(|state| state.transports.clone());
    for other in all {
        let answers = other.papers().is_some() && answering.iter().any(|one| one.id == other.id);
        if answers || papers.roll.replica(other.id).is_some() {
            let incarnation = other.state.with(|state| state.incarnation);
            transports
                .iter()
                .for_each(|transport| transport.meet(other.id, incarnation));
        }
    }
}

/// A running member writes down what has changed. False if it hears that it was removed.
pub(super) fn keep_up(rt: &Runtime, me: &Machine, all: &[Machine]) -> bool {
    let Some(replica) = me.papers().and_then(|papers| papers.roll.replica(me.id)) else {
        return true;
    };
    meet(rt, me, all);
    if let Some(broker) = me.broker() {
        let roll = broker.image(Roll::of);
        if roll.has_removed(replica) {
            return false;
        }
        me.state
            .with(|state| state.directories.found(roll.founded()));
        let (boot, is_complete) = (me.state.with(|state| state.boot), !me.lacks_state());
        me.change_papers(|papers| {
            if roll.replica(me.id).is_some() {
                papers.roll = roll;
            }
            if is_complete {
                (papers.boot, papers.is_after_power_loss) = (Some(boot), false);
            }
        });
    }
    let mut told = answering(rt, me, all)
        .into_iter()
        .filter_map(Machine::papers);
    !told.any(|papers| papers.roll.has_removed(replica))
}
