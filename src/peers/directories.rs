//! With which data directory each node takes part. All cores of a node share this, so that one that is out
//! is out for all of them at the same moment.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use corelog_base::{NodeId, succeeds, successor};
use corelog_tls::authority::Membership;

use crate::age::Age;
use crate::question::{ClusterView, Introduction, MemberInfo};

/// Clones are the same.
#[derive(Clone, Default)]
pub struct Directories(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    nodes: BTreeMap<NodeId, Directory>,
    /// What questions are answered with.
    about: Option<Introduction>,
    callers: Option<Box<Callers>>,
    /// None until it is read from the disk.
    age: Option<Age>,
    /// Of the last members that are known to include this node.
    members_epoch: Option<u32>,
    /// The first `next_replica` that was told with that epoch. A restored copy gives out the ids of later members again.
    removed_below: Option<u64>,
}

/// Hears the name of a node that wants to become a member, again and again until it is one. Gives why it is none
/// yet, if that is known. It must not block.
pub type Callers = dyn FnMut(&str) -> Option<String> + Send;

#[derive(Default)]
struct Directory {
    /// None if nobody has told it.
    incarnation: Option<u64>,
    /// The id in the metadata's group of the member that has this node id. None until the members are told.
    replica: Option<u64>,
    /// How many connections of this node's cores with it are up.
    connections: u32,
}

impl Directories {
    /// What this node answers to those that ask who it is. Until then they are told to wait.
    pub fn introduce(&self, about: Introduction) {
        self.with(|state| state.about = Some(about));
    }

    /// These are the members from now on, and the answers name them.
    pub fn found(&self, founded: ClusterView) {
        self.admit(&founded.members);
        self.with(|state| {
            if let Some(age) = &mut state.age {
                age.set_voters(founded.members.iter().filter(|m| !m.is_learner).count());
            }
            if founded.next_replica > 0 && state.members_epoch.is_some() {
                state.removed_below.get_or_insert(founded.next_replica);
            }
            if let Some(about) = &mut state.about {
                about.founded = Some(founded);
            }
        });
    }

    /// These members have their node ids, unless later ones are known to have them.
    pub fn admit(&self, members: &[MemberInfo]) {
        self.with(|state| {
            for member in members.iter().filter(|m| m.incarnation != 0) {
                state
                    .nodes
                    .entry(NodeId(member.node))
                    .or_default()
                    .belongs_to(member);
            }
        });
    }

    /// The metadata has this node among the members of this epoch.
    pub fn set_members_epoch(&self, epoch: u32) {
        self.with(|state| {
            if state.members_epoch.replace(epoch) != Some(epoch) {
                state.removed_below = None;
            }
        });
    }

    /// Whether the members that a peer lists have come after this node's. Otherwise the peer may run on a restored copy
    /// from before this node joined. Earlier versions can't tell, and are believed.
    pub fn is_succeeded_by(&self, says: &Introduction) -> bool {
        let Some(history) = says.history else {
            return true;
        };
        self.with(|state| {
            // A node keeps a replica during the first steps of the change that removes it.
            let is_later = state
                .members_epoch
                .is_some_and(|own| history.members_epoch >= own.max(1));
            is_later
                && state
                    .age
                    .as_ref()
                    .is_some_and(|age| !age.outdates(says.incarnation, history))
        })
    }

    /// The members that the answers name.
    pub fn members(&self) -> Vec<MemberInfo> {
        self.with(|state| {
            let founded = state.about.as_ref()?.founded.as_ref()?;
            Some(founded.members.clone())
        })
        .unwrap_or_default()
    }

    /// Who hears those that want to become members. Until then nobody does.
    pub fn attend(&self, callers: impl FnMut(&str) -> Option<String> + Send + 'static) {
        self.with(|state| state.callers = Some(Box::new(callers)));
    }

    pub(crate) fn call(&self, name: &str) -> Option<String> {
        self.with(|state| match &mut state.callers {
            Some(callers) => callers(name),
            None => Some("it is starting".into()),
        })
    }

    /// The answer to a question. A member of a cluster says whom it hears at the moment.
    pub(crate) fn about(&self) -> Option<Introduction> {
        self.with(|state| {
            let mut about = state.about.clone()?;
            about.history = state
                .age
                .as_ref()
                .zip(state.members_epoch)
                .map(|(age, epoch)| age.history(epoch));
            if about.founded.is_some() {
                let heard = state.nodes.iter().filter(|(_, d)| d.connections > 0);
                about.hears = Some(heard.map(|(node, _)| node.0).collect());
            }
            Some(about)
        })
    }

    /// Whether a core of this node has a connection with this one.
    pub fn is_heard(&self, node: NodeId) -> bool {
        self.with(|state| state.nodes.get(&node).is_some_and(|d| d.connections > 0))
    }

    /// From now on the node takes part with this directory, which took the place of the known one. False,
    /// and nothing changes, while the known one is still heard.
    #[must_use]
    pub fn replace(&self, node: NodeId, incarnation: u64) -> bool {
        self.with(|state| {
            let directory = state.nodes.entry(node).or_default();
            if directory.connections == 0 {
                directory.know(incarnation);
            }
            directory.incarnation == Some(incarnation)
        })
    }

    /// A core's metadata says with which directory a node takes part. Gives the one that counts.
    ///
    /// Metadata that is replayed may name an earlier member with this node id, whose incarnation is any number. So of a
    /// known member, only the very next directory is believed.
    pub fn know(&self, node: NodeId, incarnation: u64) -> u64 {
        self.with(|state| {
            let directory = state.nodes.entry(node).or_default();
            let is_next =
                |known| succeeds(incarnation, known) && !succeeds(incarnation, successor(known, 0));
            match directory.replica.and(directory.incarnation) {
                Some(known) if !is_next(known) => known,
                _ => directory.know(incarnation),
            }
        })
    }

    /// False for a member that this node has not heard of yet: the id of its replica was not given out then.
    pub fn has_removed(&self, member: Membership) -> bool {
        self.with(|state| {
            let founded = state
                .about
                .as_ref()
                .and_then(|about| about.founded.as_ref());
            founded.is_some_and(|founded| {
                let is_listed = founded.members.iter().any(|one| one.node == member.node.0);
                !is_listed
                    && member.replica < state.removed_below.unwrap_or(founded.next_replica)
                    && state.members_epoch != Some(0)
            })
        })
    }

    pub(crate) fn incarnation(&self, node: NodeId) -> Option<u64> {
        self.with(|state| state.nodes.get(&node)?.incarnation)
    }

    /// A connection is up. False, and nothing changes, if the directory's place was taken since the greeting.
    #[must_use]
    pub(crate) fn rise(&self, node: NodeId, incarnation: u64) -> bool {
        self.with(|state| {
            let directory = state.nodes.entry(node).or_default();
            let is_known = directory
                .incarnation
                .is_none_or(|known| known == incarnation);
            directory.connections += u32::from(is_known);
            is_known
        })
    }

    /// A connection has ended.
    pub(crate) fn fall(&self, node: NodeId) {
        self.with(|state| {
            let directory = state.nodes.get_mut(&node);
            let directory = directory.expect("it was up");
            directory.connections -= 1;
            if let (0, Some(age)) = (directory.connections, &mut state.age) {
                age.lose_peer();
            }
        });
    }

    /// Whether a core of this node has a connection with any other node.
    pub(crate) fn hears_any(&self) -> bool {
        self.with(|state| state.nodes.values().any(|d| d.connections > 0))
    }

    pub(crate) fn set_age(&self, age: Age) {
        self.with(|state| state.age = Some(age));
    }

    /// None until the age of this node's own directory is known.
    pub(crate) fn age<O>(&self, visit: impl FnOnce(&mut Age) -> O) -> Option<O> {
        self.with(|state| state.age.as_mut().map(visit))
    }

    fn with<O>(&self, look: impl FnOnce(&mut State) -> O) -> O {
        look(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Directory {
    /// Nothing follows from the directory of another member that had this node id.
    fn belongs_to(&mut self, member: &MemberInfo) {
        if Some(member.replica) < self.replica {
            return;
        }
        if self.replica.replace(member.replica) != Some(member.replica) {
            self.incarnation = None;
        }
        self.know(member.incarnation);
    }

    /// Nobody's old news brings back a directory whose place was taken.
    fn know(&mut self, incarnation: u64) -> u64 {
        let later = self
            .incarnation
            .filter(|known| succeeds(*known, incarnation));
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
        let all = Directories::default();
        // Another core shares them.
        let core = all.clone();
        assert_eq!(core.know(NODE, old), old);
        assert!(core.rise(NODE, old) && core.rise(NODE, old));
        core.fall(NODE);
        assert!(all.is_heard(NODE) && !all.replace(NODE, new));
        assert_eq!(core.incarnation(NODE), Some(old));
        core.fall(NODE);
        assert!(!all.is_heard(NODE) && all.replace(NODE, new));
        assert!(!core.rise(NODE, old), "it was greeted just before");
        assert_eq!(
            core.know(NODE, old),
            new,
            "the metadata has not heard of it yet"
        );
        assert!(!all.replace(NODE, old));
        assert!(core.rise(NODE, new) && all.replace(NODE, new));
    }

    #[test]
    fn a_replay_brings_back_no_earlier_owner_of_a_node_id() {
        let all = Directories::default();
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
            all.found(ClusterView {
                cluster: [1; 16],
                members: vec![member],
                next_replica: 0,
            });
        }
        assert_eq!(owners.map(|owner| all.know(NODE, owner)), [7; 3]);
        assert!(all.rise(NODE, 7) && !all.rise(NODE, owners[1]));
        assert_eq!(all.know(NODE, successor(7, 1)), successor(7, 1));
    }

    #[test]
    fn a_member_says_whom_it_hears() {
        let all = Directories::default();
        assert_eq!(all.about(), None);
        let about = r#"{"incarnation":1,"name":"a","join":[],"cores":1,"versions":{"start":1,"end":1},
            "founded":{"cluster":[1,1,1,1,1,1,1,1,1,1,1,1,1,1,1,1],"members":[]}}"#;
        let about: Introduction = serde_json::from_str(about).unwrap();
        assert_eq!(about.hears, None);
        all.introduce(about);
        assert!(all.rise(NODE, 7) && all.rise(NodeId(4), 7));
        all.fall(NodeId(4));
        assert_eq!(all.about().unwrap().hears, Some(vec![3]));
    }
}
