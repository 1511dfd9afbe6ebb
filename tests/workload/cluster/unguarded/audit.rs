//! Compares the ledger with the disks.
//!
//! A record is *held* by a disk if its mark is in a file of its topic or in a live entry of a journal. corelog must
//! never remove the last such copy. When the nemesis or an operator does, the claim gets weaker.

use std::collections::BTreeMap;
use std::path::Path;

use corelog_base::NodeId;
use corelog_sim::Removal;

use super::ledger::{Claim, Nodes, Partition};
use super::marks::{Marks, RecordId, files_of, in_file, in_journals, topic_folder};
use super::scene::Scene;
use super::topics::Topic;
use crate::cluster::node::Node;

/// The records on one disk, by where they are.
#[derive(Default)]
struct Holdings {
    journals: Marks,
    segments: Marks,
    /// The ends of segments. A map also has earlier ends, of which the segment has all by now.
    maps: Marks,
    /// In logs that were set aside.
    aside: Marks,
    /// In a log that is being copied, and counts for nothing yet.
    arriving: Marks,
}

impl Holdings {
    fn of(scene: &Scene, machine: &Node) -> Self {
        let mut holdings = Self {
            journals: in_journals(machine, scene.seed),
            ..Self::default()
        };
        let topics = Topic::ALL.into_iter();
        for file in topics.flat_map(|topic| files_of(&machine.host, scene.key(topic).topic)) {
            let ending = |path: &Path| Some(path.extension()?.to_str()?.to_owned());
            let endings = (file.path.parent().and_then(ending), ending(&file.path));
            let place = match (endings.0.as_deref(), endings.1.as_deref()) {
                (None, Some("log")) => &mut holdings.segments,
                (None, Some("map")) => &mut holdings.maps,
                (Some(folder), Some("log")) if folder != "next" => &mut holdings.aside,
                _ => &mut holdings.arriving,
            };
            place.extend(in_file(&file));
        }
        holdings
    }

    fn has(&self, id: RecordId) -> bool {
        let all = [
            &self.journals,
            &self.segments,
            &self.maps,
            &self.aside,
            &self.arriving,
        ];
        all.iter().any(|marks| marks.contains(&id))
    }

    /// What may be asked for a record because of this disk.
    fn supports(&self, id: RecordId, node: NodeId, partition: &Partition) -> Claim {
        if partition
            .quorum
            .rotten
            .get(&id)
            .is_some_and(|rotten| rotten.contains(&node))
        {
            return Claim::Nothing;
        }
        let is_in_journal = self.journals.contains(&id) && !partition.unlinked.contains_key(&node);
        let is_in_log = is_in_journal || self.segments.contains(&id);
        let is_sound = !partition.quorum.corrupt.contains(&node);
        let is_served = is_sound && (is_in_log || self.maps.contains(&id));
        let assignment = &partition.assignment;
        match (assignment.target.contains(&node), is_served) {
            (true, true) => Claim::Served,
            (true, false) if is_in_log || self.aside.contains(&id) => Claim::Kept,
            (false, true) if assignment.members.contains(&node) => Claim::UntilMoved,
            _ => Claim::Nothing,
        }
    }
}

type Disks = BTreeMap<NodeId, Holdings>;

/// # Panics
/// If a record that is owed is on no disk.
fn check_disks(scene: &Scene) -> Disks {
    scene.look();
    let machines = scene.nodes.iter();
    let disks: Disks = machines.map(|m| (m.id, Holdings::of(scene, m))).collect();
    for topic in Topic::ALL {
        let mut gone = scene.ledger.with(|ledger| ledger.owed(topic, Claim::Kept));
        gone.retain(|id| !disks.values().any(|disk| disk.has(*id)));
        let what = || scene.ledger.with(|ledger| ledger.describe(&gone));
        assert!(gone.is_empty(), "destroyed: {} are on no disk", what());
    }
    disks
}

/// # Panics
/// If a record that is owed is on no disk.
pub(super) fn check(scene: &Scene) {
    check_disks(scene);
}

/// Lowers each claim to what these disks support.
fn weaken(scene: &Scene, topics: &[Topic], disks: &Disks) {
    scene.doubt_health();
    scene.ledger.with(|ledger| {
        // They may be committed on the very disks that are gone.
        ledger.release(|record| topics.contains(&record.topic) && record.offset.is_none());
        for topic in topics {
            let partition = ledger.of(*topic).clone();
            for id in ledger.owed(*topic, Claim::Kept) {
                let support =
                    |(node, disk): (&NodeId, &Holdings)| disk.supports(id, *node, &partition);
                let claim = disks.iter().map(support).max();
                ledger.weaken(id, claim.unwrap_or(Claim::Nothing));
            }
        }
        ledger.judge_quorums();
    });
}

/// The nemesis changes one disk by `harm`. What only this disk had is not owed any more.
///
/// # Panics
/// If corelog has destroyed something before.
pub(super) fn destroy(scene: &Scene, machine: &Node, harm: impl FnOnce()) {
    let mut disks = check_disks(scene);
    harm();
    disks.insert(machine.id, Holdings::of(scene, machine));
    weaken(scene, &Topic::ALL, &disks);
}

/// The operator stores the disk of a removed node elsewhere. That meets the claims of records that only have to be kept.
/// Among those is the residual: "a file that is lost on the target of a move may be noticed only after the move has ended".
pub(super) fn archive(scene: &Scene, machine: &Node) {
    scene.tell(format!("keep the disk of {}", machine.id));
    let holdings = Holdings::of(scene, machine);
    scene.ledger.with(|ledger| {
        for id in 0..ledger.records.len() as RecordId {
            let partition = ledger.of(ledger.records[id as usize].topic);
            let is_lost_on_target = partition
                .assignment
                .target
                .is_subset(&partition.quorum.corrupt);
            if holdings.has(id) && (is_lost_on_target || ledger.claim(id) == Claim::Kept) {
                ledger.weaken(id, Claim::Nothing);
            }
        }
    });
    machine.kill();
    machine.host.disk(|disk| disk.replace());
}

/// An operator names nodes as lost: what only they have of a partition is not owed any more. Those that are `away` may
/// go on with the partition until they hear of that.
pub(super) fn give_up(scene: &Scene, topic: Topic, lost: &Nodes, away: &Nodes) {
    let mut disks = check_disks(scene);
    disks.retain(|node, _| !lost.contains(node));
    scene.ledger.with(|ledger| {
        let partition = ledger.of(topic);
        partition.given_up.extend(away);
        partition.quorum.may_wait = true;
        partition.quorum.may_refuse_writes = true;
    });
    weaken(scene, &[topic], &disks);
}

/// corelog has unlinked, replaced or shortened a file.
///
/// # Panics
/// If that file had the last copy of a record that is owed.
pub(super) fn removed(scene: &Scene, node: NodeId, removal: &Removal) {
    let path = &removal.file.path;
    let keys = scene
        .ledger
        .with(|ledger| Vec::from_iter(ledger.partitions.iter().map(|p| p.key)));
    let Some(key) = keys
        .iter()
        .find(|key| path.starts_with(topic_folder(key.topic)))
    else {
        return;
    };
    let mut gone = in_file(&removal.file);
    let keep_owed = |gone: &mut Marks| {
        scene
            .ledger
            .with(|ledger| gone.retain(|id| ledger.claim(*id) >= Claim::Kept));
    };
    keep_owed(&mut gone);
    // Most records are found again at once: in a file of the same segment, on the same disk.
    let mut machines = scene.nodes.to_vec();
    machines.sort_by_key(|machine| machine.id != node);
    for machine in machines.iter() {
        if gone.is_empty() {
            return;
        }
        let mut files = files_of(&machine.host, key.topic);
        files.sort_by_key(|file| file.path.file_prefix() != path.file_prefix());
        for file in files {
            if !gone.is_empty() {
                gone = &gone - &in_file(&file);
            }
        }
    }
    scene.look();
    keep_owed(&mut gone);
    for machine in machines {
        if !gone.is_empty() {
            gone = &gone - &in_journals(&machine, scene.seed);
        }
    }
    let site = removal.site;
    let path = path.display();
    let what = || {
        scene
            .ledger
            .with(|ledger| ledger.describe(&Vec::from_iter(gone.clone())))
    };
    assert!(
        gone.is_empty(),
        "destroyed: node {node} removes the last copy of {} with {path}, at {}:{}",
        what(),
        site.file,
        site.line
    );
}

/// A node with a new disk says that it is ready, so an orchestrator replaces the next disk. `owed` is what was
/// acknowledged before the node started.
///
/// # Panics
/// If the node lacks such records in a partition that needs no person.
pub(super) fn check_ready(scene: &Scene, machine: &Node, owed: RecordId) {
    scene.look();
    let holdings = Holdings::of(scene, machine);
    let may_be_forked = scene.notes.with(|notes| notes.may_be_forked);
    scene.ledger.with(|ledger| {
        // Until all is well again, replicas may have two histories. Those wait for a person.
        if may_be_forked && ledger.metadata.may_wait {
            return;
        }
        for topic in Topic::ALL {
            let mut lacks = ledger.owed(topic, Claim::Served);
            lacks.retain(|id| *id < owed && !holdings.has(*id));
            let partition = ledger.of(topic);
            let assignment = &partition.assignment;
            let node = machine.id;
            let is_here = assignment.replicas.contains(&node) && assignment.target.contains(&node);
            let is_early = is_here && !partition.quorum.may_wait && !lacks.is_empty();
            assert!(
                !is_early,
                "early: node {node} is ready without {}",
                ledger.describe(&lacks)
            );
        }
    });
}
