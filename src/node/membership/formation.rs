//! Decides whether and which cluster this node forms with others. Pure: answers of other nodes go in,
//! and what to do next comes out. [`crate::membership::formation_driver`] asks, answers and writes.
//!
//! There is no leader. All nodes that `join` lists compute the same cluster out of their incarnations,
//! in two steps:
//!
//! 1. Once a node has seen all others, it *agrees*: it writes down which cluster it forms, and tells the
//!    others. It never agrees to another one.
//! 2. Once it has heard from all others that they have agreed to the same cluster, it forms it. A node that
//!    finds itself in a formed cluster joins that one.
//!
//! So two clusters would need a node that has agreed to both. Answers may be lost, late or repeated,
//! nodes may be killed at any moment, and somebody may empty a directory in between: at worst nobody forms.
//!
//! All nodes of `join` may be members of a larger cluster that have lost their data directories. So each listens before
//! it agrees: the other members dial its address, and call it once it answers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use corelog_cluster::ClusterId;
use corelog_peers::{ClusterView, Introduction, MemberInfo};
use sha2::{Digest, Sha256};

use crate::membership::decision::{Decision, waits_for};
use crate::membership::reclamation::FormerPlace;
use crate::membership::replacement::{Answers, cluster, named, rejoin};

/// From this version on, a member answers those that call it.
const LETS_NODES_IN: u16 = 3;
/// Any caller names all other members.
const CALLERS_MAX: usize = 5;

/// A node that looks for its cluster.
#[derive(Clone, Debug)]
pub(crate) struct Formation {
    me: Introduction,
    agreed: Option<ClusterView>,
    /// Who has agreed to the same. Nobody ever takes that back.
    others: BTreeSet<String>,
    heard: Answers,
    /// It was a member, and has lost its data directory.
    is_rejoining: bool,
    /// Members that have called this node while `join` led to no cluster.
    callers: BTreeSet<String>,
    /// Its directory has data, and may take this place and no other: see [`crate::reclaim()`].
    former: Option<FormerPlace>,
    /// What each member last reported of this node's name while it had the metadata. A member that
    /// is starting can't tell whether a node has registered.
    listed_as: BTreeMap<String, MemberInfo>,
}

impl Formation {
    /// `me.join` has at least `me.name`. `agreed` is what an earlier start has written down.
    pub(crate) fn new(mut me: Introduction, agreed: Option<ClusterView>) -> Self {
        me.join.sort();
        me.agreed = agreed.as_ref().map(|founded| founded.cluster);
        me.founded = None;
        Self {
            me,
            agreed,
            others: BTreeSet::new(),
            heard: Answers::new(),
            is_rejoining: false,
            callers: BTreeSet::new(),
            former: None,
            listed_as: BTreeMap::new(),
        }
    }

    /// For a directory that reclaims its place. `me.join` has the members that it knows.
    pub(crate) fn reclaiming(me: Introduction, former: FormerPlace) -> Self {
        Self {
            former: Some(former),
            ..Self::new(me, None)
        }
    }

    /// What others are told.
    pub(crate) fn about(&self) -> &Introduction {
        &self.me
    }

    /// Those to ask: there may be more once somebody has answered that belongs to a cluster.
    pub(crate) fn names(&self) -> BTreeSet<String> {
        let known = cluster(&self.heard).and_then(Result::ok);
        let members = known.into_iter().flat_map(|(_, founded)| founded.members);
        let mut names: BTreeSet<String> = members.map(|member| member.name).collect();
        names.extend(self.me.join.iter().chain(&self.callers).cloned());
        names.remove(&self.me.name);
        names
    }

    /// What the node at `name` says, or why it says nothing.
    pub(crate) fn hear(&mut self, name: &str, answer: Result<Introduction, String>) {
        let view = answer.as_ref().ok().and_then(|says| says.founded.as_ref());
        if let Some(view) = view.filter(|view| view.has_metadata())
            && let Some(mine) = named(view, &self.me.name)
        {
            self.listed_as.insert(name.to_owned(), mine.clone());
        }
        self.heard.insert(name.to_owned(), answer);
        self.count();
    }

    /// The node at `name` has called. From now on, this node forms no cluster without its answer.
    ///
    /// A cluster that `join` leads to comes first: the caller may have been given up. A caller that is passed over calls
    /// again.
    pub(crate) fn called_by(&mut self, name: String) {
        let has_no_cluster = |name: &String| match self.heard.get(name) {
            Some(Ok(says)) => says.founded.is_none(),
            Some(Err(_)) => true,
            None => *name == self.me.name,
        };
        if self.me.join.iter().all(has_no_cluster) && self.callers.len() < CALLERS_MAX {
            self.callers.insert(name);
        }
    }

    /// It is written down.
    pub(crate) fn agree(&mut self, founded: ClusterView) {
        self.me.agreed = Some(founded.cluster);
        self.agreed = Some(founded);
        self.is_rejoining = false;
        self.count();
    }

    /// This node takes its place in a cluster again, with this incarnation.
    pub(crate) fn rejoin(&mut self, cluster: [u8; 16], incarnation: u64) {
        self.me.agreed = Some(cluster);
        self.me.incarnation = incarnation;
        self.is_rejoining = true;
    }

    /// Whether it was a member that has lost its data directory.
    pub(crate) fn is_rejoining(&self) -> bool {
        self.is_rejoining
    }

    /// Whether it is to form a cluster with others, and nothing points to an existing one.
    pub(crate) fn is_forming(&self) -> bool {
        let is_new = self.former.is_none() && !self.is_rejoining && self.callers.is_empty();
        let is_listed = self.me.join.len() > 1 && self.me.join.contains(&self.me.name);
        is_new && is_listed && cluster(&self.heard).is_none()
    }

    fn count(&mut self) {
        let Some(agreed) = &self.agreed else {
            return;
        };
        for member in &agreed.members {
            let answer = self.heard.get(&member.name);
            if let Some(Ok(other)) = answer
                && other.incarnation == member.incarnation
                && other.agreed == Some(agreed.cluster)
            {
                self.others.insert(member.name.clone());
            }
        }
    }

    /// As [`Formation::decide`]. `listens` is why this node forms no cluster yet.
    pub(crate) fn decide_unless(&self, listens: Option<String>) -> Decision {
        match (self.decide(), listens) {
            (Decision::Agree(_), Some(why)) => Decision::Wait(why),
            (decision, _) => decision,
        }
    }

    pub(crate) fn decide(&self) -> Decision {
        match cluster(&self.heard) {
            Some(Ok((first, founded))) => {
                return self.join(self.member_to_call().unwrap_or(first), &founded);
            }
            Some(Err(trouble)) => return Decision::Wait(trouble),
            None => {}
        }
        if let Some(agreed) = &self.agreed {
            let mut others = agreed.members.iter().map(|member| &member.name);
            if others.all(|name| *name == self.me.name || self.others.contains(name)) {
                return Decision::Enter(agreed.clone());
            }
        }
        let names = self.names();
        let silent = names.iter().filter_map(|name| {
            let why = match self.heard.get(name) {
                None => "not asked yet",
                Some(answer) => answer.as_ref().err()?,
            };
            Some((name, why))
        });
        if let Some(words) = waits_for(silent) {
            return Decision::Wait(match self.callers.first() {
                Some(caller) => format!(
                    "{words}: {caller} has called this node as a member of its cluster. If that cluster was given up, \
                     start this node again"
                ),
                None => words,
            });
        }
        if self.former.is_some() {
            return Decision::Wait("waits for a member that has its data".into());
        }
        if let Some(trouble) = self.trouble() {
            return Decision::Wait(trouble);
        }
        match (self.cluster(), &self.agreed) {
            (Err(trouble), _) => Decision::Wait(trouble),
            (Ok(founded), None) => Decision::Agree(founded),
            (Ok(founded), Some(agreed)) if founded == *agreed => {
                Decision::Wait("waits for the others to agree".into())
            }
            (Ok(_), Some(_)) => Decision::Wait(self.stuck()),
        }
    }

    /// A member that is cut off from the controller answers, and can let nobody in. So each one that has not refused gets
    /// its turn, first those that hear most other members.
    fn member_to_call(&self) -> Option<&str> {
        let members = self.heard.iter().filter_map(|(name, answer)| {
            let says = answer.as_ref().ok().filter(|says| says.founded.is_some())?;
            let hears = says.hears.as_ref().map_or(0, Vec::len);
            Some((says.refuses.is_some(), Reverse(hears), name.as_str()))
        });
        members.min().map(|(.., name)| name)
    }

    /// `name` belongs to a cluster already.
    fn join(&self, name: &str, founded: &ClusterView) -> Decision {
        if let Some(why) = self
            .former
            .and_then(|former| former.gone(&self.me.name, founded))
        {
            return Decision::Refuse(why);
        }
        let members = founded.members.iter();
        // It may be known as a member that comes back, and have been let in as a new node since.
        let same = members.filter(|member| member.incarnation == self.me.incarnation);
        let mine = same.max_by_key(|member| member.is_new);
        // One that comes back waits until all others have written that down, unless it was removed meanwhile and
        // let in as a new node.
        if let Some(mine) = mine.filter(|mine| !self.is_rejoining || mine.is_new) {
            let mut founded = founded.clone();
            let is_me = |member: &MemberInfo| member.incarnation == mine.incarnation;
            founded
                .members
                .retain(|member| member == mine || !is_me(member));
            return Decision::Enter(founded);
        }
        match named(founded, &self.me.name) {
            Some(mine) if self.has_never_registered(mine) => self.enter(name, founded),
            Some(mine) if !mine.is_new => match rejoin(&self.me, mine, founded, &self.heard) {
                decision if self.former.is_some() => decision,
                Decision::Wait(why) if !self.is_rejoining => self.enter_instead(name, why),
                // It might be let in twice if it asked.
                Decision::Wait(why) => Decision::Wait(format!(
                    "{why}. If somebody has given up its place with `corelog cluster remove`, start this node again"
                )),
                decision => decision,
            },
            _ if self.former.is_some() => Decision::Wait(format!(
                "waits for {name} to learn that this node was a member"
            )),
            // Or its data directory was emptied before it had taken part.
            _ => self.enter(name, founded),
        }
    }

    /// Whether all members that had the metadata report that this node's earlier directory was only
    /// admitted.
    ///
    /// This node must not take that place: it may have requested a new admission already, which
    /// removes the earlier one.
    fn has_never_registered(&self, mine: &MemberInfo) -> bool {
        let members = self.listed_as.values();
        let mut entries = members.filter(|m| m.replica == mine.replica).peekable();
        let has_no_place = self.former.is_none() && !self.is_rejoining;
        has_no_place && mine.is_learner && entries.peek().is_some() && entries.all(|m| m.is_new)
    }

    /// This node can't take its place again yet. If somebody has given up that place, it becomes a new member.
    fn enter_instead(&self, name: &str, why: String) -> Decision {
        let member = self.heard.get(name).and_then(|answer| answer.as_ref().ok());
        let Some(member) = member.filter(|member| *member.versions.end() >= LETS_NODES_IN) else {
            return Decision::Wait(why);
        };
        Decision::Call {
            member: name.to_owned(),
            why: match &member.refuses {
                Some(refuses) => format!("{why}. It is no new member either: {refuses}"),
                None => why,
            },
        }
    }

    /// This node is none of the cluster's members, and wants to become one.
    fn enter(&self, name: &str, founded: &ClusterView) -> Decision {
        let cluster = ClusterId(founded.cluster);
        if self.agreed.is_some() {
            // The others may count on its word.
            return Decision::Refuse(format!(
                "this node had begun to form another cluster than {cluster}, to which {name} belongs. \
                 Nothing is stored in its data directory yet: empty it to start over"
            ));
        }
        let member = self.heard.get(name).and_then(|answer| answer.as_ref().ok());
        if member.is_none_or(|member| *member.versions.end() < LETS_NODES_IN) {
            return Decision::Wait(format!(
                "{name} runs a version of corelog that lets no nodes into cluster {cluster}: start this \
                 version on all of its nodes first"
            ));
        }
        let refuses = member.and_then(|member| member.refuses.as_ref());
        Decision::Call {
            member: name.to_owned(),
            why: match refuses {
                Some(why) => format!("{name} does not let this node in yet: {why}"),
                None => format!("waits for {name} to let this node in"),
            },
        }
    }

    /// What keeps this node from agreeing with the others, though all are there.
    fn trouble(&self) -> Option<String> {
        let answers = self.heard.iter();
        let answers = answers.filter_map(|(name, answer)| Some((name, answer.as_ref().ok()?)));
        let others = answers.filter(|(name, _)| self.me.join.contains(name));
        others.into_iter().find_map(|(name, other)| {
            if other.name != *name {
                return Some(format!(
                    "{name} leads to the node that calls itself {}: correct the names in --join",
                    other.name
                ));
            }
            if other.incarnation == self.me.incarnation {
                return Some(format!(
                    "{name} has the same data directory as this node, or a copy of that directory: empty one of them"
                ));
            }
            let mut theirs = other.join.clone();
            theirs.sort();
            if theirs != self.me.join {
                return Some(format!(
                    "{name} was started with --join {}, and this node with --join {}: give both the \
                     same names",
                    theirs.join(","),
                    self.me.join.join(",")
                ));
            }
            let mine = &self.me.versions;
let theirs = &other.versions;
            if mine.start().max(theirs.start()) > mine.end().min(theirs.end()) {
                return Some(format!(
                    "{name} runs a version of corelog that this node does not understand: start the \
                     same version on both"
                ));
            }
            let ours = match &self.agreed {
                Some(agreed) => Some(agreed.cluster),
                None => self.cluster().ok().map(|founded| founded.cluster),
            };
            let differs = other.agreed.is_some() && ours.is_some() && other.agreed != ours;
            differs.then(|| self.stuck())
        })
    }

    /// Somebody has changed a node between the two steps.
    fn stuck(&self) -> String {
        format!(
            "the nodes {} had begun to form a cluster when one of them got another data directory or \
             --node-id. Nothing is stored in them yet: stop all, empty their data directories, and start \
             them again",
            self.me.join.join(",")
        )
    }

    /// The cluster of all nodes in `join`, each of which has answered.
    ///
    /// # Errors
    /// Two want the same node id.
    fn cluster(&self) -> Result<ClusterView, String> {
        let answered = |name: &String| {
            if *name == self.me.name {
                Some(&self.me)
            } else {
                self.heard.get(name)?.as_ref().ok()
            }
        };
        let nodes: Vec<&Introduction> = self.me.join.iter().filter_map(answered).collect();
        let mut taken = BTreeMap::new();
        for node in &nodes {
            if let Some(id) = node.node_id
                && let Some(other) = taken.insert(id, &node.name)
            {
                let name = &node.name;
                return Err(format!("{other} and {name} both have --node-id {id}"));
            }
        }
        let mut free = (1..).filter(|id| !taken.contains_key(id));
        let member = |node: &&Introduction| MemberInfo {
            node: node
                .node_id
                .or_else(|| free.next())
                .expect("there are more ids than nodes"),
            name: node.name.clone(),
            incarnation: node.incarnation,
            replica: 0,
            is_learner: false,
            is_new: false,
        };
        let mut members: Vec<MemberInfo> = nodes.iter().map(member).collect();
        members.sort_by_key(|member| member.node);
        for (replica, member) in (1..).zip(&mut members) {
            member.replica = replica;
        }
        let cluster = id_of(&members);
        Ok(ClusterView {
            cluster,
            members,
            next_replica: 0,
        })
    }
}

/// The same for the same members, and for no others.
pub(crate) fn id_of(members: &[MemberInfo]) -> [u8; 16] {
    let mut hash = Sha256::new();
    for member in members {
        hash.update(member.node.to_le_bytes());
        hash.update(member.incarnation.to_le_bytes());
        hash.update((member.name.len() as u64).to_le_bytes());
        hash.update(&member.name);
    }
    let sum = hash.finalize();
    let mut id = [0; 16];
    id.copy_from_slice(&sum[..16]);
    ClusterId::from_random(id).0
}

#[cfg(test)]
#[path = "formation_test.rs"]
mod tests;
