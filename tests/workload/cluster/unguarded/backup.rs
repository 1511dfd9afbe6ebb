//! Backups, and the two excuses that they have in `docs/reliability.md`: a restored one "is not noticed if no peer that
//! it knows and reaches has heard a later value of its counter".
//! And a restored single node "serves until a peer dials it, so offsets may be given twice".

use std::path::Path;
use std::time::Duration;

use bytes::Buf;
use corelog_base::{Monotonic, NodeId};
use corelog_sim::Snapshot;

use super::audit;
use super::scene::Scene;
use crate::cluster::node::Node;
use crate::placement::DIR;

/// A record that was sent so long before a backup may have reached the disk after it.
const UNDER_WAY: Duration = Duration::from_secs(2);
/// The counter of a directory that was found outdated rises by more than this.
const JUMP_MIN: u64 = 1 << 31;

/// A data directory as it was.
pub(super) struct Backup {
    pub node: Node,
    snapshot: Snapshot,
    directory: u64,
    taken: Monotonic,
    /// How many voters the directory knows.
    voters: usize,
    cluster: String,
    /// The members that it knows, and so dials.
    known: Vec<NodeId>,
}

/// A backup that was put back, and doesn't know that yet.
pub(super) struct Unnoticed {
    node: NodeId,
    directory: u64,
    taken: Monotonic,
    counter: u64,
    /// The peers that have a later value on disk, each with the process that has told it.
    witnesses: Vec<(NodeId, u64)>,
    /// Those of them that it dials at its start. None for a single node, which is rebuilt once it is dialled.
    known: Option<Vec<NodeId>>,
    /// It is of a single node, which others have joined since.
    has_grown: bool,
    /// Nothing more is excused for it.
    is_past: bool,
}

/// The file `age`, as `src/peers/age_file.rs` describes it.
#[derive(Default)]
struct Age {
    counter: u64,
    /// Of each peer: the counter, and the process that has told it.
    heard: Vec<(NodeId, u64, u64)>,
}

impl Age {
    fn of(node: &Node) -> Self {
        let bytes = node
            .host
            .disk(|disk| disk.peek(&Path::new(DIR).join("age")));
        let peer = |peer: &[u8]| {
            (
                NodeId((&peer[..4]).get_i32_le()),
                (&peer[12..]).get_u64_le(),
                (&peer[20..]).get_uint_le(3),
            )
        };
        bytes.map_or_else(Self::default, |bytes| Self {
            counter: (&bytes[28..]).get_u64_le(),
            heard: bytes[37..].chunks(23).map(peer).collect(),
        })
    }
}

impl Backup {
    /// Of a running node, this is the snapshot of a virtual machine's disk.
    pub(super) fn take(scene: &Scene, node: &Node) -> Option<Self> {
        let cluster = node.cluster()?;
        let stored = node.stored("member.json")?;
        let lists =
            ["voters", "learners"].map(|list| stored[list].as_array().cloned().unwrap_or_default());
        let known = lists
            .iter()
            .flatten()
            .map(|member| NodeId(member["node"].as_i64().expect("an id") as i32));
        scene.tell(format!("back up {}", node.id));
        Some(Self {
            node: node.clone(),
            snapshot: node.host.disk(|disk| disk.snapshot()),
            directory: node.directory(),
            taken: scene.rt.now(),
            voters: lists[0].len(),
            cluster,
            known: known.collect(),
        })
    }

    /// Puts it in the place of the node's data directory, unless the node has another directory or cluster since.
    pub(super) fn put_back(&self, scene: &Scene) {
        let node = &self.node;
        if node.directory() != self.directory
            || node.cluster().is_some_and(|now| now != self.cluster)
        {
            return;
        }
        scene.tell(format!(
            "restore {}, from a cluster of {}",
            node.id, self.voters
        ));
        audit::destroy(scene, node, || {
            node.kill();
            node.host.disk(|disk| disk.restore(&self.snapshot));
            scene.ledger.with(|ledger| ledger.wound(node.id));
        });
        scene
            .ledger
            .with(|ledger| ledger.forks.extend((self.voters == 1).then_some(node.id)));
        let counter = Age::of(node).counter;
        let witness = |peer: &Node| {
            let mut heard = Age::of(peer).heard.into_iter();
            let (.., process) = heard.find(|(of, heard, _)| *of == node.id && *heard > counter)?;
            Some((peer.id, process))
        };
        let unnoticed = Unnoticed {
            node: node.id,
            directory: self.directory,
            taken: self.taken,
            counter,
            known: (self.voters > 1).then(|| self.known.clone()),
            has_grown: self.voters == 1 && scene.members().iter().any(|other| other.id != node.id),
            is_past: false,
            witnesses: scene.others(node).iter().filter_map(witness).collect(),
        };
        scene.notes.with(|notes| notes.unnoticed.push(unnoticed));
        scene.look();
    }
}

impl Unnoticed {
    /// Excuses what has to be excused now. False once the node has noticed, or never will.
    pub(super) fn follow(&mut self, scene: &Scene) -> bool {
        let goes_on = !self.is_past && self.excuse(scene);
        self.is_past = !goes_on;
        let goes_on = goes_on || self.is_beside_its_cluster(scene);
        // A fork's metadata is given up, and with it the nodes that it has let in.
        if goes_on && self.has_grown && scene.node(self.node).is_serving() {
            let joining = scene.nodes_that(|node| node.is_blank() && node.is_running());
            joining.iter().for_each(Node::allow_to_leave);
        }

        scene
            .ledger
            .with(|ledger| ledger.forks.retain(|node| goes_on || *node != self.node));
        goes_on
    }

    /// A single node still serves alone, though its cluster has grown. No peer need have heard a later counter, for a
    /// full disk stores none.
    fn is_beside_its_cluster(&self, scene: &Scene) -> bool {
        let node = scene.node(self.node);
        let voters = || Some(node.stored("member.json")?["voters"].as_array()?.len());

        self.has_grown
            && node.directory() == self.directory
            && scene.others(node).iter().any(|other| !other.is_blank())
            && voters() == Some(1)
    }

    fn excuse(&mut self, scene: &Scene) -> bool {
        let node = scene.node(self.node);
        if node.directory() != self.directory || Age::of(node).counter > self.counter + JUMP_MIN {
            // A fork serves until it has written that down.
            return node.is_serving()
                && scene.ledger.with(|ledger| ledger.forks.contains(&node.id));
        }
        self.witnesses.retain(|(peer, process)| {
            Age::of(scene.node(*peer))
                .heard
                .iter()
                .any(|(of, heard, by)| (*of, by) == (node.id, process) && *heard > self.counter)
        });
        let is_in_reach = |(peer, _): &(NodeId, u64)| {
            self.known.as_ref().is_none_or(|known| known.contains(peer))
                && scene.are_in_reach(node, scene.node(*peer))
        };
        let takes_part = !node.brokers().is_empty();
        if self.witnesses.is_empty() || takes_part && !self.witnesses.iter().any(is_in_reach) {
            // All that was decided since the backup may be decided otherwise.
            scene.ledger.with(|ledger| {
                ledger.release(|record| record.sent + UNDER_WAY >= self.taken);
                ledger.metadata.may_wait = true;
            });
            scene.metadata_went_back();
            scene.notes.with(|notes| notes.may_be_forked = true);
            // That history may never have had the nodes that joined since.
            let is_new = |other: &Node| {
                !other.is_blank()
                    && self
                        .known
                        .as_ref()
                        .is_some_and(|known| !known.contains(&other.id))
            };
            scene
                .nodes_that(is_new)
                .iter()
                .for_each(Node::allow_to_leave);
        }
        !self.witnesses.is_empty()
    }
}
