//! Tracks which data directory (incarnation) is valid for each node id. All cores of a node share
//! this state, so a replaced directory is refused by all of them at the same moment.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use corelog_base::{NodeId, succeeds, successor};
use corelog_tls::authority::Membership;

use crate::age::Age;
use crate::question::{ClusterView, Introduction, MemberInfo};

/// The node-wide record of the cluster's members: their valid incarnations, their open connections,
/// and this node's response to queries. Clones share the state.
#[derive(Clone, Default)]
pub struct Directories/*>MemberRegistry*/(Arc<Mutex<State>>);

/// The contents of [`Directories`], behind its mutex.
#[derive(Default)]
struct State/*>RegistryState*/ {
    nodes: BTreeMap<NodeId, Directory>,
    /// The response to identity queries. `None` while the node starts.
    about/*>introduction*/: Option<Introduction>,
    callers/*>join_handler*/: Option<Box<Callers>>,
    /// The age counters. `None` until they are read from the disk.
    age: Option<Age>,
    /// The epoch of the latest membership that is known to include this node.
    members_epoch: Option<u32>,
    /// The first `next_replica` reported in that epoch. Only lower replica ids can count as
    /// removed, because a restored backup assigns the ids of later members again.
    removed_below: Option<u64>,
}

/// Receives the name of a node that wants to join, repeatedly until that node is a member. Returns
/// the reason why it is not a member yet, if known. It must not block.
pub type Callers/*>JoinHandler*/ = dyn FnMut(&str) -> Option<String> + Send;

/// The data directory that currently owns one node id.
#[derive(Default)]
struct Directory/*>RegistryEntry*/ {
    /// The valid incarnation. `None` until it is reported.
    incarnation: Option<u64>,
    /// The member's replica id in the metadata group. `None` until the members are reported.
    replica: Option<u64>,
    /// The number of open connections with that node, over all local cores.
    connections/*>connection_count*/: u32,
}

impl Directories {
    /// Sets this node's response to identity queries. Until then, queries are refused with
    /// [`crate::Refusal::Starting`].
    pub fn introduce/*>set_introduction*/(&self, introduction: Introduction) {
        self.with(|state| state.about = Some(introduction));
    }

    /// Replaces the list of members, which responses to queries include from now on.
    pub fn found/*>set_cluster*/(&self, cluster: ClusterView) {
        self.admit(&cluster.members);
        self.with(|state| {
            if let Some(age) = &mut state.age {
                age.set_voters(cluster.members.iter().filter(|member| !member.is_learner).count());
            }
            if cluster.next_replica > 0 && state.members_epoch.is_some() {
                state.removed_below.get_or_insert(cluster.next_replica);
            }
            if let Some(introduction) = &mut state.about {
                introduction.founded = Some(cluster);
            }
        });
    }

    /// Records each member as the owner of its node id, unless a later member is known to own it.
    pub fn admit/*>admit_members*/(&self, members: &[MemberInfo]) {
        self.with(|state| {
            for member in members.iter().filter(|member| member.incarnation != 0) {
                state
                    .nodes
                    .entry(NodeId(member.node))
                    .or_default()
                    .belongs_to(member);
            }
        });
    }

    /// Records that the metadata lists this node among the members of `epoch`.
    pub fn set_members_epoch(&self, epoch: u32) {
        self.with(|state| {
            if state.members_epoch.replace(epoch) != Some(epoch) {
                state.removed_below = None;
            }
        });
    }

    /// Returns whether a peer's member list is at least as recent as this node's. Otherwise the
    /// peer may run on a backup from before this node joined. Earlier versions send no history, and
    /// are trusted.
    pub fn is_succeeded_by/*>is_peer_membership_current*/(&self, peer: &Introduction) -> bool {
        let Some(history) = peer.history else {
            return true;
        };
        self.with(|state| {
            // A node keeps a replica during the first steps of the change that removes it.
            let is_later = state
                .members_epoch
                .is_some_and(|local_epoch| history.members_epoch >= local_epoch.max(1));
            is_later
                && state
                    .age
                    .as_ref()
                    .is_some_and(|age| !age.outdates(peer.incarnation, history))
        })
    }

    /// Returns the members that this node lists in its responses.
    pub fn members(&self) -> Vec<MemberInfo> {
        self.with(|state| {
            let cluster = state.about.as_ref()?.founded.as_ref()?;
            Some(cluster.members.clone())
        })
        .unwrap_or_default()
    }

    /// Sets the handler for nodes that want to join. Until then, their announcements have no
    /// effect.
    pub fn attend/*>set_join_handler*/(&self, handler: impl FnMut(&str) -> Option<String> + Send + 'static) {
        self.with(|state| state.callers = Some(Box::new(handler)));
    }

    /// Passes the name of a joining node to the handler. Returns why it is not a member yet, if
    /// known.
    pub(crate) fn call/*>handle_announcement*/(&self, name: &str) -> Option<String> {
        self.with(|state| match &mut state.callers {
            Some(handler) => handler(name),
            None => Some("it is starting".into()),
        })
    }

    /// Builds the response to an identity query. A member includes the nodes that are connected
    /// right now. `None` while the node starts.
    pub(crate) fn about/*>introduction*/(&self) -> Option<Introduction> {
        self.with(|state| {
            let mut introduction = state.about.clone()?;
            introduction.history = state
                .age
                .as_ref()
                .zip(state.members_epoch)
                .map(|(age, epoch)| age.history(epoch));
            if introduction.founded.is_some() {
                let connected = state.nodes.iter().filter(|(_, entry)| entry.connections > 0);
                introduction.hears = Some(connected.map(|(node, _)| node.0).collect());
            }
            Some(introduction)
        })
    }

    /// Returns whether any local core has a connection with `node`.
    pub fn is_heard/*>is_connected*/(&self, node: NodeId) -> bool {
        self.with(|state| state.nodes.get(&node).is_some_and(|entry| entry.connections > 0))
    }

    /// Makes `incarnation` the valid data directory of `node`. Returns false and changes nothing
    /// while the previous one is still connected, or if a later one is known.
    #[must_use]
    pub fn replace/*>replace_incarnation*/(&self, node: NodeId, incarnation: u64) -> bool {
        self.with(|state| {
            let entry = state.nodes.entry(node).or_default();
            if entry.connections == 0 {
                entry.know(incarnation);
            }
            entry.incarnation == Some(incarnation)
        })
    }

    /// Records the incarnation that a core's metadata has for `node`, and returns the valid one.
    ///
    /// Replayed metadata may name an earlier member with this node id, whose incarnation is an
    /// unrelated number. So for a known member, only the direct successor is accepted.
    pub fn know/*>update_incarnation*/(&self, node: NodeId, incarnation: u64) -> u64 {
        self.with(|state| {
            let entry = state.nodes.entry(node).or_default();
            let is_next =
                |current| succeeds(incarnation, current) && !succeeds(incarnation, successor(current, 0));
            match entry.replica.and(entry.incarnation) {
                Some(current) if !is_next(current) => current,
                _ => entry.know(incarnation),
            }
        })
    }

    /// Returns whether `member` was removed from the cluster. It is false for a member that joined
    /// later than this node's view, because its replica id is not assigned there yet.
    pub fn has_removed/*>is_removed*/(&self, member: Membership) -> bool {
        self.with(|state| {
            let cluster = state
                .about
                .as_ref()
                .and_then(|introduction| introduction.founded.as_ref());
            cluster.is_some_and(|cluster| {
                let is_listed = cluster.members.iter().any(|listed| listed.node == member.node.0);
                !is_listed
                    && member.replica < state.removed_below.unwrap_or(cluster.next_replica)
                    && state.members_epoch != Some(0)
            })
        })
    }

    /// Returns the valid incarnation of `node`, if known.
    pub(crate) fn incarnation(&self, node: NodeId) -> Option<u64> {
        self.with(|state| state.nodes.get(&node)?.incarnation)
    }

    /// Counts a new connection. Returns false and changes nothing if the incarnation was replaced
    /// since the handshake.
    #[must_use]
    pub(crate) fn rise/*>add_connection*/(&self, node: NodeId, incarnation: u64) -> bool {
        self.with(|state| {
            let entry = state.nodes.entry(node).or_default();
            let is_valid = entry
                .incarnation
                .is_none_or(|current| current == incarnation);
            entry.connections += u32::from(is_valid);
            is_valid
        })
    }

    /// Stops counting a connection that has closed.
    pub(crate) fn fall/*>remove_connection*/(&self, node: NodeId) {
        self.with(|state| {
            let entry = state.nodes.get_mut(&node);
            let entry = entry.expect("a closed connection was counted when it opened");
            entry.connections -= 1;
            if let (0, Some(age)) = (entry.connections, &mut state.age) {
                age.lose_peer();
            }
        });
    }

    /// Returns whether any local core has a connection with any other node.
    pub(crate) fn hears_any/*>has_connections*/(&self) -> bool {
        self.with(|state| state.nodes.values().any(|entry| entry.connections > 0))
    }

    pub(crate) fn set_age(&self, age: Age) {
        self.with(|state| state.age = Some(age));
    }

    /// Calls `visit` with the age counters. `None` until they are loaded.
    pub(crate) fn age/*>with_age*/<O>(&self, visit: impl FnOnce(&mut Age) -> O) -> Option<O> {
        self.with(|state| state.age.as_mut().map(visit))
    }

    fn with<O>(&self, visit: impl FnOnce(&mut State) -> O) -> O {
        visit(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Directory {
    /// Makes `member` the owner of this node id, unless a later member owns it. The incarnation of
    /// a previous owner is discarded, because the two are unrelated.
    fn belongs_to/*>assign_to*/(&mut self, member: &MemberInfo) {
        if Some(member.replica) < self.replica {
            return;
        }
        if self.replica.replace(member.replica) != Some(member.replica) {
            self.incarnation = None;
        }
        self.know(member.incarnation);
    }

    /// Stores `incarnation` unless a successor of it is known, and returns the valid one. So a
    /// stale update never brings back a replaced directory.
    fn know/*>advance_incarnation*/(&mut self, incarnation: u64) -> u64 {
        let later = self
            .incarnation
            .filter(|current| succeeds(*current, incarnation));
        *self.incarnation.insert(later.unwrap_or(incarnation))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(3);

    #[test]
    fn a_directory_is_replaced_once_it_is_silent_and_never_comes_back() {
        let old = 7;
        let new = successor(7, 1);
        let registry = Directories::default();
        // Another core shares them.
        let core = registry.clone();
        assert_eq!(core.know(NODE, old), old);
        assert!(core.rise(NODE, old) && core.rise(NODE, old));
        core.fall(NODE);
        assert!(registry.is_heard(NODE) && !registry.replace(NODE, new));
        assert_eq!(core.incarnation(NODE), Some(old));
        core.fall(NODE);
        assert!(!registry.is_heard(NODE) && registry.replace(NODE, new));
        assert!(!core.rise(NODE, old), "it was greeted just before");
        assert_eq!(
            core.know(NODE, old),
            new,
            "the metadata doesn't have it yet"
        );
        assert!(!registry.replace(NODE, old));
        assert!(core.rise(NODE, new) && registry.replace(NODE, new));
    }

    #[test]
    fn a_replay_brings_back_no_earlier_owner_of_a_node_id() {
        let registry = Directories::default();
        // The numbers of the earlier owners look like later ones.
        let owners = [300 << 48, 200 << 48, 7];
        for (replica, incarnation) in (1..).zip(owners).chain([(2, owners[1])]) {
            let member = MemberInfo {
                node: NODE.0,
                name: "a:1".into(),
                incarnation,
                replica,
                is_learner: false,
                is_new: false,
            };
            registry.found(ClusterView {
                cluster: [1; 16],
                members: vec![member],
                next_replica: 0,
            });
        }
        assert_eq!(owners.map(|owner| registry.know(NODE, owner)), [7; 3]);
        assert!(registry.rise(NODE, 7) && !registry.rise(NODE, owners[1]));
        assert_eq!(registry.know(NODE, successor(7, 1)), successor(7, 1));
    }

    #[test]
    fn a_member_says_whom_it_hears/*>a_member_reports_which_nodes_are_connected*/() {
        let registry = Directories::default();
        assert_eq!(registry.about(), None);
        let introduction = r#"{"incarnation":1,"name":"a","join":[],"cores":1,"versions":{"start":1,"end":1},
            "founded":{"cluster":[1,1,1,1,1,1,1,1,1,1,1,1,1,1,1,1],"members":[]}}"#;
        let introduction: Introduction = serde_json::from_str(introduction).unwrap();
        assert_eq!(introduction.hears, None);
        registry.introduce(introduction);
        assert!(registry.rise(NODE, 7) && registry.rise(NodeId(4), 7));
        registry.fall(NodeId(4));
        assert_eq!(registry.about().unwrap().hears, Some(vec![3]));
    }
}
