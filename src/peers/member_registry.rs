//! Tracks which data directory (incarnation) is valid for each node id. All cores of a node share
//! this state, so a replaced directory is refused by all of them at the same moment.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use corelog_base::{NodeId, is_later_incarnation, next_incarnation};
use corelog_tls::authority::CertifiedMember;

use crate::age::AgeTracker;
use crate::query::{ClusterView, Introduction, MemberInfo};

/// The node-wide record of the cluster's members: their valid incarnations, their open connections,
/// and this node's response to queries. Clones share the state.
#[derive(Clone, Default)]
pub struct MemberRegistry(Arc<Mutex<RegistryState>>);

/// The contents of [`MemberRegistry`], behind its mutex.
#[derive(Default)]
struct RegistryState {
    nodes: BTreeMap<NodeId, RegistryEntry>,
    /// The response to identity queries. `None` while the node starts.
    introduction: Option<Introduction>,
    join_handler: Option<Box<JoinHandler>>,
    /// The age counters. `None` until they are read from the disk.
    age: Option<AgeTracker>,
    /// The epoch of the latest membership that is known to include this node.
    members_epoch: Option<u32>,
    /// The first `next_replica` reported in that epoch. Only lower replica ids can count as
    /// removed, because a restored backup assigns the ids of later members again.
    removed_below: Option<u64>,
}

/// Receives the name of a node that wants to join, repeatedly until that node is a member. Returns
/// the reason why it is not a member yet, if known. It must not block.
pub type JoinHandler = dyn FnMut(&str) -> Option<String> + Send;

/// The data directory that currently owns one node id.
#[derive(Default)]
struct RegistryEntry {
    /// The valid incarnation. `None` until it is reported.
    incarnation: Option<u64>,
    /// The member's replica id in the metadata group. `None` until the members are reported.
    replica: Option<u64>,
    /// The number of open connections with that node, over all local cores.
    connection_count: u32,
}

impl MemberRegistry {
    /// Sets this node's response to identity queries. Until then, queries are refused with
    /// [`crate::PeerRefusal::Starting`].
    pub fn set_introduction(&self, introduction: Introduction) {
        self.with(|state| state.introduction = Some(introduction));
    }

    /// Replaces the list of members, which responses to queries include from now on.
    pub fn set_cluster(&self, cluster: ClusterView) {
        self.admit_members(&cluster.members);
        self.with(|state| {
            if let Some(age) = &mut state.age {
                age.set_voter_count(
                    cluster.members.iter().filter(|member| !member.is_learner).count(),
                );
            }
            if cluster.next_replica > 0 && state.members_epoch.is_some() {
                state.removed_below.get_or_insert(cluster.next_replica);
            }
            if let Some(introduction) = &mut state.introduction {
                introduction.membership = Some(cluster);
            }
        });
    }

    /// Records each member as the owner of its node id, unless a later member is known to own it.
    pub fn admit_members(&self, members: &[MemberInfo]) {
        self.with(|state| {
            for member in members.iter().filter(|member| member.incarnation != 0) {
                state.nodes.entry(NodeId(member.node)).or_default().assign_to(member);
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
    /// peer may run on a backup from before this node joined. A peer without a history is trusted.
    pub fn is_peer_membership_current(&self, peer: &Introduction) -> bool {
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
                    .is_some_and(|age| !age.is_peer_outdated(peer.incarnation, history))
        })
    }

    /// Returns the members that this node lists in its responses.
    pub fn members(&self) -> Vec<MemberInfo> {
        self.with(|state| {
            let cluster = state.introduction.as_ref()?.membership.as_ref()?;
            Some(cluster.members.clone())
        })
        .unwrap_or_default()
    }

    /// Sets the handler for nodes that want to join. Until then, their announcements have no
    /// effect.
    pub fn set_join_handler(&self, handler: impl FnMut(&str) -> Option<String> + Send + 'static) {
        self.with(|state| state.join_handler = Some(Box::new(handler)));
    }

    /// Passes the name of a joining node to the handler. Returns why it is not a member yet, if
    /// known.
    pub(crate) fn handle_announcement(&self, name: &str) -> Option<String> {
        self.with(|state| match &mut state.join_handler {
            Some(handler) => handler(name),
            None => Some("it is starting".into()),
        })
    }

    /// Builds the response to an identity query. A member includes the nodes that are connected
    /// right now. `None` while the node starts.
    pub(crate) fn introduction(&self) -> Option<Introduction> {
        self.with(|state| {
            let mut introduction = state.introduction.clone()?;
            introduction.history =
                state.age.as_ref().zip(state.members_epoch).map(|(age, epoch)| age.history(epoch));
            if introduction.membership.is_some() {
                let connected = state.nodes.iter().filter(|(_, entry)| entry.connection_count > 0);
                introduction.connected_nodes = Some(connected.map(|(node, _)| node.0).collect());
            }
            Some(introduction)
        })
    }

    /// Returns whether any local core has a connection with `node`.
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.with(|state| state.nodes.get(&node).is_some_and(|entry| entry.connection_count > 0))
    }

    /// Makes `incarnation` the valid data directory of `node`. Returns false and changes nothing
    /// while the previous one is still connected, or if a later one is known.
    #[must_use]
    pub fn replace_incarnation(&self, node: NodeId, incarnation: u64) -> bool {
        self.with(|state| {
            let entry = state.nodes.entry(node).or_default();
            if entry.connection_count == 0 {
                entry.advance_incarnation(incarnation);
            }
            entry.incarnation == Some(incarnation)
        })
    }

    /// Records the incarnation that a core's metadata has for `node`, and returns the valid one.
    ///
    /// Replayed metadata may name an earlier member with this node id, whose incarnation is an
    /// unrelated number. So for a known member, only the direct successor is accepted.
    pub fn update_incarnation(&self, node: NodeId, incarnation: u64) -> u64 {
        self.with(|state| {
            let entry = state.nodes.entry(node).or_default();
            let is_next = |current| {
                is_later_incarnation(incarnation, current)
                    && !is_later_incarnation(incarnation, next_incarnation(current, 0))
            };
            match entry.replica.and(entry.incarnation) {
                Some(current) if !is_next(current) => current,
                _ => entry.advance_incarnation(incarnation),
            }
        })
    }

    /// Returns whether `member` was removed from the cluster. It is false for a member that joined
    /// later than this node's view, because its replica id is not assigned there yet.
    pub fn is_removed(&self, member: CertifiedMember) -> bool {
        self.with(|state| {
            let cluster = state
                .introduction
                .as_ref()
                .and_then(|introduction| introduction.membership.as_ref());
            cluster.is_some_and(|cluster| {
                let is_listed = cluster.members.iter().any(|listed| listed.node == member.node.0);
                !is_listed
                    && member.replica < state.removed_below.unwrap_or(cluster.next_replica)
                    && state.members_epoch != Some(0)
            })
        })
    }

    /// Returns the valid incarnation of `node`, if known.
    pub fn incarnation(&self, node: NodeId) -> Option<u64> {
        self.with(|state| state.nodes.get(&node)?.incarnation)
    }

    /// Counts a new connection. Returns false and changes nothing if the incarnation was replaced
    /// since the handshake.
    #[must_use]
    pub(crate) fn add_connection(&self, node: NodeId, incarnation: u64) -> bool {
        self.with(|state| {
            let entry = state.nodes.entry(node).or_default();
            let is_valid = entry.incarnation.is_none_or(|current| current == incarnation);
            entry.connection_count += u32::from(is_valid);
            is_valid
        })
    }

    /// Stops counting a connection that has closed.
    pub(crate) fn remove_connection(&self, node: NodeId) {
        self.with(|state| {
            let entry = state.nodes.get_mut(&node);
            let entry = entry.expect("a closed connection was counted when it opened");
            entry.connection_count -= 1;
            if let (0, Some(age)) = (entry.connection_count, &mut state.age) {
                age.on_peer_disconnected();
            }
        });
    }

    /// Returns whether any local core has a connection with any other node.
    pub(crate) fn has_connections(&self) -> bool {
        self.with(|state| state.nodes.values().any(|entry| entry.connection_count > 0))
    }

    pub(crate) fn set_age(&self, age: AgeTracker) {
        self.with(|state| state.age = Some(age));
    }

    /// Calls `visit` with the age counters. `None` until they are loaded.
    pub(crate) fn with_age<O>(&self, visit: impl FnOnce(&mut AgeTracker) -> O) -> Option<O> {
        self.with(|state| state.age.as_mut().map(visit))
    }

    fn with<O>(&self, visit: impl FnOnce(&mut RegistryState) -> O) -> O {
        visit(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl RegistryEntry {
    /// Makes `member` the owner of this node id, unless a later member owns it. The incarnation of
    /// a previous owner is discarded, because the two are unrelated.
    fn assign_to(&mut self, member: &MemberInfo) {
        if Some(member.replica) < self.replica {
            return;
        }
        if self.replica.replace(member.replica) != Some(member.replica) {
            self.incarnation = None;
        }
        self.advance_incarnation(member.incarnation);
    }

    /// Stores `incarnation` unless a successor of it is known, and returns the valid one. So a
    /// stale update never brings back a replaced directory.
    fn advance_incarnation(&mut self, incarnation: u64) -> u64 {
        let later = self.incarnation.filter(|current| is_later_incarnation(*current, incarnation));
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
        let new = next_incarnation(7, 1);
        let registry = MemberRegistry::default();
        // Another core shares them.
        let core = registry.clone();

        assert_eq!(core.update_incarnation(NODE, old), old);
        assert!(core.add_connection(NODE, old) && core.add_connection(NODE, old));
        core.remove_connection(NODE);
        assert!(registry.is_connected(NODE) && !registry.replace_incarnation(NODE, new));
        assert_eq!(core.incarnation(NODE), Some(old));

        core.remove_connection(NODE);
        assert!(!registry.is_connected(NODE) && registry.replace_incarnation(NODE, new));

        assert!(!core.add_connection(NODE, old), "it was greeted just before");
        assert_eq!(core.update_incarnation(NODE, old), new, "the metadata doesn't have it yet");
        assert!(!registry.replace_incarnation(NODE, old));
        assert!(core.add_connection(NODE, new) && registry.replace_incarnation(NODE, new));
    }

    #[test]
    fn a_replay_brings_back_no_earlier_owner_of_a_node_id() {
        let registry = MemberRegistry::default();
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
            registry.set_cluster(ClusterView {
                cluster: [1; 16],
                members: vec![member],
                next_replica: 0,
            });
        }

        assert_eq!(owners.map(|owner| registry.update_incarnation(NODE, owner)), [7; 3]);
        assert!(registry.add_connection(NODE, 7) && !registry.add_connection(NODE, owners[1]));
        assert_eq!(
            registry.update_incarnation(NODE, next_incarnation(7, 1)),
            next_incarnation(7, 1)
        );
    }

    #[test]
    fn a_member_reports_which_nodes_are_connected() {
        let registry = MemberRegistry::default();
        assert_eq!(registry.introduction(), None);

        let introduction = r#"{"incarnation":1,"name":"a","join":[],"cores":1,"versions":{"start":1,"end":1},
            "founded":{"cluster":[1,1,1,1,1,1,1,1,1,1,1,1,1,1,1,1],"members":[]}}"#;
        let introduction: Introduction = serde_json::from_str(introduction).unwrap();
        assert_eq!(introduction.connected_nodes, None);

        registry.set_introduction(introduction);
        assert!(registry.add_connection(NODE, 7) && registry.add_connection(NodeId(4), 7));
        registry.remove_connection(NodeId(4));
        assert_eq!(registry.introduction().unwrap().connected_nodes, Some(vec![3]));
    }
}
