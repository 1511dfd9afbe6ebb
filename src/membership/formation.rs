//! Decides which cluster a blank node forms or joins. It does no I/O: the responses of peers go
//! in, and a decision comes out. [`crate::formation_driver`] does the I/O.
//!
//! There is no leader. All nodes in `--join` compute the same cluster from their incarnations, in
//! two steps:
//!
//! 1. Once all others have responded, a node *agrees*: it durably records which cluster it will
//!    form, and reports that in its responses. It never agrees to another one.
//! 2. Once all others have reported their agreement to the same cluster, the node forms it. A node
//!    that is listed in a formed cluster joins that one.
//!
//! So two clusters would need a node that has agreed to both. Responses may be lost, late or
//! repeated, nodes may be killed at any moment, and an operator may empty a directory in between.
//! At worst, no cluster forms.
//!
//! All nodes in `--join` may be members of a larger cluster that have lost their data directories.
//! So each node listens before it agrees: the other members dial its address, and announce
//! themselves once it responds.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use corelog_cluster::ClusterId;
use corelog_peers::{ClusterView, Introduction, MemberInfo};
use sha2::{Digest, Sha256};

use crate::decision::{FormationDecision, format_waits_for};
use crate::reclamation::FormerMembership;
use crate::replacement::{PeerResponses, decide_rejoin, existing_cluster, find_member_by_name};

/// The most announcing members that a blank node remembers. A few are enough, because each lists
/// all other members.
const ANNOUNCERS_MAX: usize = 5;

/// The state machine of a blank node that forms, joins or rejoins a cluster.
#[derive(Clone, Debug)]
pub(crate) struct ClusterFormation {
    /// This node's response to queries.
    local: Introduction,
    /// The cluster that this node has durably agreed to form.
    agreed: Option<ClusterView>,
    /// The names of the peers that have agreed to the same cluster. An agreement is never
    /// withdrawn.
    agreeing_peers: BTreeSet<String>,
    /// The outcome of the latest query to each peer.
    responses: PeerResponses,
    /// Whether the node is rejoining as a member that has lost its data directory.
    is_rejoining: bool,
    /// The members that have announced themselves while no node in `--join` belonged to a cluster.
    announcers: BTreeSet<String>,
    /// The only membership that the node may take, if its directory has data and reclaims it. See
    /// [`crate::reclamation::reclaim`].
    former_membership: Option<FormerMembership>,
    /// The entry for this node's name that each member last reported while it had the metadata. A
    /// starting member can't report whether a node has registered.
    listed_as: BTreeMap<String, MemberInfo>,
}

impl ClusterFormation {
    /// Creates the state machine. `local.join` must contain `local.name`. `agreed` is the agreement
    /// that an earlier start has saved.
    pub(crate) fn new(mut local: Introduction, agreed: Option<ClusterView>) -> Self {
        local.join.sort();
        local.agreed_cluster = agreed.as_ref().map(|view| view.cluster);
        local.membership = None;
        Self {
            local,
            agreed,
            agreeing_peers: BTreeSet::new(),
            responses: PeerResponses::new(),
            is_rejoining: false,
            announcers: BTreeSet::new(),
            former_membership: None,
            listed_as: BTreeMap::new(),
        }
    }

    /// Creates the state machine for a replaced directory that reclaims its membership.
    /// `local.join` has the stored members.
    pub(crate) fn reclaiming(local: Introduction, former: FormerMembership) -> Self {
        Self { former_membership: Some(former), ..Self::new(local, None) }
    }

    /// Returns this node's current response to queries.
    pub(crate) fn introduction(&self) -> &Introduction {
        &self.local
    }

    /// Returns the names to query: those in `--join`, the announcers, and the members of a cluster
    /// that a peer has reported.
    pub(crate) fn peers_to_query(&self) -> BTreeSet<String> {
        let existing = existing_cluster(&self.responses).and_then(Result::ok);
        let members = existing.into_iter().flat_map(|(_, view)| view.members);
        let mut names: BTreeSet<String> = members.map(|member| member.name).collect();
        names.extend(self.local.join.iter().chain(&self.announcers).cloned());
        names.remove(&self.local.name);
        names
    }

    /// Records the response of the peer `name`, or the reason why the query failed.
    pub(crate) fn handle_response(&mut self, name: &str, response: Result<Introduction, String>) {
        let view = response.as_ref().ok().and_then(|peer| peer.membership.as_ref());
        if let Some(view) = view.filter(|view| view.has_metadata())
            && let Some(local_entry) = find_member_by_name(view, &self.local.name)
        {
            self.listed_as.insert(name.to_owned(), local_entry.clone());
        }

        self.responses.insert(name.to_owned(), response);
        self.record_agreements();
    }

    /// Records that the member `name` has announced itself. From now on, this node forms no cluster
    /// without a response from it.
    ///
    /// A cluster that is found through `--join` takes precedence, because the announcer may have
    /// been given up. An ignored member announces itself again.
    pub(crate) fn handle_announcement(&mut self, name: String) {
        let has_no_cluster = |name: &String| match self.responses.get(name) {
            Some(Ok(peer)) => peer.membership.is_none(),
            Some(Err(_)) => true,
            None => *name == self.local.name,
        };
        if self.local.join.iter().all(has_no_cluster) && self.announcers.len() < ANNOUNCERS_MAX {
            self.announcers.insert(name);
        }
    }

    /// Binds this node to the cluster `view`. The caller must have saved the agreement durably.
    pub(crate) fn agree(&mut self, view: ClusterView) {
        self.local.agreed_cluster = Some(view.cluster);
        self.agreed = Some(view);
        self.is_rejoining = false;
        self.record_agreements();
    }

    /// Starts to rejoin `cluster` under a new incarnation, which succeeds that of the lost
    /// directory.
    pub(crate) fn rejoin(&mut self, cluster: [u8; 16], incarnation: u64) {
        self.local.agreed_cluster = Some(cluster);
        self.local.incarnation = incarnation;
        self.is_rejoining = true;
    }

    /// Returns whether the node is rejoining as a member that has lost its data directory.
    pub(crate) fn is_rejoining(&self) -> bool {
        self.is_rejoining
    }

    /// Returns whether the node is to form a new cluster with others, and nothing indicates an
    /// existing one.
    pub(crate) fn is_forming(&self) -> bool {
        let is_new =
            self.former_membership.is_none() && !self.is_rejoining && self.announcers.is_empty();
        let is_listed = self.local.join.len() > 1 && self.local.join.contains(&self.local.name);
        is_new && is_listed && existing_cluster(&self.responses).is_none()
    }

    /// Remembers each peer whose latest response agrees to the same cluster as this node.
    fn record_agreements(&mut self) {
        let Some(agreed) = &self.agreed else {
            return;
        };

        for member in &agreed.members {
            let response = self.responses.get(&member.name);
            if let Some(Ok(other)) = response
                && other.incarnation == member.incarnation
                && other.agreed_cluster == Some(agreed.cluster)
            {
                self.agreeing_peers.insert(member.name.clone());
            }
        }
    }

    /// Returns the next step like [`ClusterFormation::decide`], but waits instead of agreeing while
    /// there is a `defer_reason`.
    pub(crate) fn decide_or_defer(&self, defer_reason: Option<String>) -> FormationDecision {
        match (self.decide(), defer_reason) {
            (FormationDecision::Agree(_), Some(reason)) => FormationDecision::Wait(reason),
            (decision, _) => decision,
        }
    }

    /// Returns the next step, based on the latest responses.
    pub(crate) fn decide(&self) -> FormationDecision {
        // An existing cluster takes precedence over forming a new one.
        match existing_cluster(&self.responses) {
            Some(Ok((first, view))) => {
                return self.decide_for_existing_cluster(
                    self.choose_admitting_member().unwrap_or(first),
                    &view,
                );
            }
            Some(Err(conflict)) => return FormationDecision::Wait(conflict),
            None => {}
        }

        // Check this before the unresponsive peers: an agreement stays valid while its node is
        // down.
        if let Some(agreed) = &self.agreed {
            let mut others = agreed.members.iter().map(|member| &member.name);
            if others.all(|name| *name == self.local.name || self.agreeing_peers.contains(name)) {
                return FormationDecision::BecomeMember(agreed.clone());
            }
        }

        let names = self.peers_to_query();
        let unresponsive = names.iter().filter_map(|name| {
            let reason = match self.responses.get(name) {
                None => "not contacted yet",
                Some(response) => response.as_ref().err()?,
            };
            Some((name, reason))
        });
        if let Some(message) = format_waits_for(unresponsive) {
            return FormationDecision::Wait(match self.announcers.first() {
                Some(announcer) => format!(
                    "{message}: {announcer} has contacted this node as a member of its cluster. If that cluster was given up, \
                     start this node again"
                ),
                None => message,
            });
        }

        // A directory that reclaims its membership never forms a new cluster.
        if self.former_membership.is_some() {
            return FormationDecision::Wait("waits for a member that has its data".into());
        }
        if let Some(conflict) = self.find_conflict() {
            return FormationDecision::Wait(conflict);
        }

        match (self.proposed_cluster(), &self.agreed) {
            (Err(conflict), _) => FormationDecision::Wait(conflict),
            (Ok(view), None) => FormationDecision::Agree(view),
            (Ok(view), Some(agreed)) if view == *agreed => FormationDecision::Wait(
                "waits for the other nodes to agree on forming the cluster".into(),
            ),
            (Ok(_), Some(_)) => FormationDecision::Wait(self.conflicting_agreement_message()),
        }
    }

    /// Returns the member from which to request admission.
    ///
    /// A member that is cut off from the controller responds, but can admit no node. So each member
    /// that has not refused gets a turn, starting with those that are connected to the most others.
    ///
    /// A joining node announces itself to one member repeatedly, and to one more after each
    /// refusal.
    fn choose_admitting_member(&self) -> Option<&str> {
        let members = self.responses.iter().filter_map(|(name, response)| {
            let peer = response.as_ref().ok().filter(|peer| peer.membership.is_some())?;
            let connection_count = peer.connected_nodes.as_ref().map_or(0, Vec::len);
            Some((peer.join_refusal.is_some(), Reverse(connection_count), name.as_str()))
        });
        members.min().map(|(.., name)| name)
    }

    /// Returns the next step when the peer `name` already belongs to the cluster `view`.
    fn decide_for_existing_cluster(&self, name: &str, view: &ClusterView) -> FormationDecision {
        if let Some(reason) =
            self.former_membership.and_then(|former| former.refusal(&self.local.name, view))
        {
            return FormationDecision::Refuse(reason);
        }

        let members = view.members.iter();
        // This incarnation may be listed twice: as a rejoining member, and as a node that was
        // admitted since.
        let entries = members.filter(|member| member.incarnation == self.local.incarnation);
        let local_entry = entries.max_by_key(|member| member.is_new);
        // A rejoining node waits until all members have saved its incarnation, unless it was
        // removed meanwhile and admitted as a new node.
        if let Some(local_entry) =
            local_entry.filter(|local_entry| !self.is_rejoining || local_entry.is_new)
        {
            let mut view = view.clone();
            let is_local = |member: &MemberInfo| member.incarnation == local_entry.incarnation;
            view.members.retain(|member| member == local_entry || !is_local(member));
            return FormationDecision::BecomeMember(view);
        }

        match find_member_by_name(view, &self.local.name) {
            Some(local_entry) if self.has_never_registered(local_entry) => {
                self.request_admission(name, view)
            }
            Some(local_entry) if !local_entry.is_new => {
                match decide_rejoin(&self.local, local_entry, view, &self.responses) {
                    decision if self.former_membership.is_some() => decision,
                    FormationDecision::Wait(reason) if !self.is_rejoining => {
                        self.request_admission_as_fallback(name, reason)
                    }
                    // Don't request admission while rejoining: the node might become a member
                    // twice.
                    FormationDecision::Wait(reason) => FormationDecision::Wait(format!(
                        "{reason}. If this node was removed with `corelog cluster remove`, start this node again"
                    )),
                    decision => decision,
                }
            }
            _ if self.former_membership.is_some() => FormationDecision::Wait(format!(
                "waits for {name} to report that this node was a member"
            )),
            // The node is unknown, or its directory was emptied before it had registered.
            _ => self.request_admission(name, view),
        }
    }

    /// Returns whether all members with the metadata report that this node's earlier directory was
    /// admitted but never registered.
    ///
    /// This node must not take over that membership: it may already have requested a new admission,
    /// which removes the earlier one.
    fn has_never_registered(&self, local_entry: &MemberInfo) -> bool {
        let members = self.listed_as.values();
        let mut entries = members.filter(|m| m.replica == local_entry.replica).peekable();

        let has_no_claim = self.former_membership.is_none() && !self.is_rejoining;
        has_no_claim
            && local_entry.is_learner
            && entries.peek().is_some()
            && entries.all(|m| m.is_new)
    }

    /// Returns the next step of a node that can't rejoin yet because of `reason`.
    ///
    /// The node requests admission meanwhile, so it becomes a new member if an operator removes the
    /// old one.
    fn request_admission_as_fallback(&self, name: &str, reason: String) -> FormationDecision {
        let member = self.responses.get(name).and_then(|response| response.as_ref().ok());
        FormationDecision::RequestAdmission {
            member: name.to_owned(),
            reason: match member.and_then(|member| member.join_refusal.as_ref()) {
                Some(refusal) => {
                    format!("{reason}. It can't join as a new member either: {refusal}")
                }
                None => reason,
            },
        }
    }

    /// Returns the next step of a node that is not a member of `view`, and wants to join through
    /// the peer `name`.
    fn request_admission(&self, name: &str, view: &ClusterView) -> FormationDecision {
        let cluster = ClusterId(view.cluster);
        if self.agreed.is_some() {
            // Other nodes may rely on this node's agreement.
            return FormationDecision::Refuse(format!(
                "this node had begun to form another cluster than {cluster}, to which {name} belongs. \
                 Nothing is stored in its data directory yet: empty it to start over"
            ));
        }

        let member = self.responses.get(name).and_then(|response| response.as_ref().ok());
        if member.is_some_and(|member| member.versions.end() < self.local.versions.start()) {
            return FormationDecision::Wait(format!(
                "{name} runs a version of corelog that is too old to admit this node to cluster {cluster}: \
                 upgrade all of its nodes first, or start their version here"
            ));
        }

        let refusal = member.and_then(|member| member.join_refusal.as_ref());
        FormationDecision::RequestAdmission {
            member: name.to_owned(),
            reason: match refusal {
                Some(reason) => format!("{name} has not admitted this node yet: {reason}"),
                None => format!("waits for {name} to admit this node"),
            },
        }
    }

    /// Returns the first mismatch with a peer that prevents an agreement although all peers
    /// respond.
    fn find_conflict(&self) -> Option<String> {
        let responses = self.responses.iter();
        let responses =
            responses.filter_map(|(name, response)| Some((name, response.as_ref().ok()?)));
        let others = responses.filter(|(name, _)| self.local.join.contains(name));
        others.into_iter().find_map(|(name, other)| {
            if other.name != *name {
                return Some(format!(
                    "{name} is the address of the node that advertises {}: correct the names in --join",
                    other.name
                ));
            }
            if other.incarnation == self.local.incarnation {
                return Some(format!(
                    "{name} has the same data directory as this node, or a copy of that directory: empty one of them"
                ));
            }

            let mut peer_join = other.join.clone();
            peer_join.sort();
            if peer_join != self.local.join {
                return Some(format!(
                    "{name} was started with --join {}, and this node with --join {}: give both the \
                     same names",
                    peer_join.join(","),
                    self.local.join.join(",")
                ));
            }

            // A new cluster gets the highest feature level with its first record.
            if other.versions.end() != self.local.versions.end() {
                return Some(format!(
                    "{name} runs a version of corelog that differs from this node's: start the same \
                     version on both"
                ));
            }

            let local_cluster = match &self.agreed {
                Some(agreed) => Some(agreed.cluster),
                None => self.proposed_cluster().ok().map(|view| view.cluster),
            };
            let differs = other.agreed_cluster.is_some() && local_cluster.is_some() && other.agreed_cluster != local_cluster;
            differs.then(|| self.conflicting_agreement_message())
        })
    }

    /// Returns the message for a formation that is stuck because a node was changed after some had
    /// agreed.
    fn conflicting_agreement_message(&self) -> String {
        format!(
            "the nodes {} had begun to form a cluster when one of them got another data directory or \
             --node-id. Nothing is stored in them yet: stop all, empty their data directories, and start \
             them again",
            self.local.join.join(",")
        )
    }

    /// Computes the cluster of all nodes in `--join`, which must all have responded.
    ///
    /// # Errors
    /// If two nodes request the same node id.
    fn proposed_cluster(&self) -> Result<ClusterView, String> {
        let introduction_of = |name: &String| {
            if *name == self.local.name {
                Some(&self.local)
            } else {
                self.responses.get(name)?.as_ref().ok()
            }
        };
        let nodes: Vec<&Introduction> =
            self.local.join.iter().filter_map(introduction_of).collect();

        let mut requested_ids = BTreeMap::new();
        for node in &nodes {
            if let Some(id) = node.node_id
                && let Some(other) = requested_ids.insert(id, &node.name)
            {
                let name = &node.name;
                return Err(format!("{other} and {name} both have --node-id {id}"));
            }
        }

        // `join` is sorted, so every node assigns the same ids.
        let mut free_ids = (1..).filter(|id| !requested_ids.contains_key(id));
        let member = |node: &&Introduction| MemberInfo {
            node: node.node_id.or_else(|| free_ids.next()).expect("there are more ids than nodes"),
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

        let cluster = derive_cluster_id(&members);
        Ok(ClusterView { cluster, members, next_replica: 0 })
    }
}

/// Derives the cluster id from a hash of the members, so that all of them compute the same id.
pub(crate) fn derive_cluster_id(members: &[MemberInfo]) -> [u8; 16] {
    let mut hash = Sha256::new();
    for member in members {
        hash.update(member.node.to_le_bytes());
        hash.update(member.incarnation.to_le_bytes());
        hash.update((member.name.len() as u64).to_le_bytes());
        hash.update(&member.name);
    }

    let digest = hash.finalize();
    let mut id = [0; 16];
    id.copy_from_slice(&digest[..16]);
    ClusterId::from_random(id).0
}

#[cfg(test)]
#[path = "formation_test.rs"]
mod tests;
