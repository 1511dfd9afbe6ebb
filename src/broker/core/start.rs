//! Opening a core's broker, in two steps: its log is opened (after which a changed placement may
//! be committed), then its groups are brought up and it serves.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use corelog_base::{GroupId, LogIndex, NodeId, Offset, PartitionIndex, TopicId};
use corelog_cluster::{Image, Local};
use corelog_consensus::Configuration;
use corelog_log::{CorruptRange, Entries, EntriesPlan, Log, Options, RestoredGroup, Share};
use corelog_rt::mesh::MeshEnd;
use corelog_rt::{Credits, Gate, Notify, Runtime, Shared};

use super::core::{Core, LANE_CREDITS};
use super::jobs::{DISK_TURNS, REPLICATION_TURNS};
use super::pending::Pending;
use super::transport::Peers;
use super::{clock_file, effects, inbox, loops};
use crate::metadata::{
    Boot, Deleted, Lost, ProducerIds, Replay, apply_entry, configuration_in_log,
};
use crate::replica::site::Site;
use crate::shard::lifecycle::start_controller;
use crate::shard::{CheckpointSource, Shard};
use crate::step::message::{METADATA_CORE, Message};
use crate::util::turns::Turns;

const METADATA_LOST: &str = "the metadata is lost: nothing of it is left in the journals or in \
    segments; restore the data directory from a backup, or take what is sound out of it with \
    `corelog log salvage`";

/// How much of the metadata's log is read at a time when it is replayed.
const REPLAY_BYTES_MAX: u32 = 4 << 20;

/// A core's ends of the lanes to all others, before it has started.
pub struct Lanes(MeshEnd<Message>);

/// The lanes between `cores` cores, one end a core; each lane holds at most `parcels_max` parcels.
///
/// # Panics
/// If either is 0.
pub fn lanes(cores: u16, parcels_max: usize) -> Vec<Lanes> {
    let ends = corelog_rt::mesh::build(cores, parcels_max);
    ends.into_iter().map(Lanes).collect()
}

/// What a core's broker is made of.
pub struct Setup {
    pub node: NodeId,
    pub cores: u16,
    /// Of the replicas' randomness.
    pub seed: u64,
    pub log: Options,
    pub share: Share,
    pub mesh: Lanes,
    pub peers: Box<dyn Peers>,
    /// This node's own configuration: a layer of every topic's settings.
    pub local: Arc<Local>,
    /// The replicas of the metadata group, in a new cluster.
    pub metadata_voters: Vec<corelog_base::Member>,
    /// All other replicas of it. This node has one in either list.
    pub metadata_learners: Vec<corelog_base::Member>,
    /// `Scan::is_incomplete`: groups may be missing from the shares.
    pub scan_incomplete: bool,
    /// This node has served before: there is metadata, and a start without it must stop.
    pub metadata_expected: bool,
    /// This data directory took the place of one that was lost, and has not served yet: any replica that its log does
    /// not have may have voted and acknowledged before.
    pub is_replaced: bool,
    /// The machine may have lost power since all replicas here were whole: those of topics that acknowledge
    /// before a flush may lack records that they have acknowledged.
    pub lost_power: bool,
}

/// A core whose log is open and that does not serve yet.
pub struct Opened {
    here: Rc<Core>,
    mesh: MeshEnd<Message>,
    /// What the log has of the metadata's group.
    metadata: Option<Box<RestoredGroup>>,
    metadata_expected: bool,
}

impl Opened {
    /// See [`crate::Broker::open`].
    pub(crate) async fn open(rt: Runtime, setup: Setup) -> Result<Self, corelog_log::Error> {
        let restored = setup.share.groups().to_vec();
        let metadata = setup.share.group(GroupId::METADATA);
        let metadata = metadata.map(|found| Box::new(found.clone()));
        let dir = setup.log.dir.clone();
        let disk_reserve_bytes = setup.log.disk_reserve_bytes;
        let clock = clock_file::load(&rt, &dir).await;
        let source = CheckpointSource::default();
        let checkpoints = Box::new(source.clone());
        let log = Log::open(rt.clone(), setup.log, setup.share, checkpoints).await?;
        // Nothing may be awaited from here to `attach`, because the log starts to settle at the first await.
        let site = Site {
            clock,
            rt: rt.clone(),
            log: log.clone(),
            node: setup.node,
            cores: setup.cores,
            dir,
            disk_reserve_bytes,
        };
        let image = Image::new(Arc::clone(&setup.local));
        let lost = Lost {
            names: setup.scan_incomplete,
            all_before: setup.is_replaced,
            is_restored: false,
            power: setup.lost_power,
        };
        let members = (setup.metadata_voters, setup.metadata_learners);
        let mut boot = Boot::new(members, lost);
        // The log settles from now on, and asks for the producers of these groups.
        boot.stash(restored);
        let shard = Shard::new(site, setup.seed, image, boot, setup.peers.redial_interval());
        let shard = Shared::new(shard);
        source.attach(&shard);
        let pending = Pending::new(rt.random());
        let here = Rc::new(Core {
            rt,
            node: setup.node,
            local: setup.local,
            cores: setup.cores,
            log,
            shard,
            mesh: Shared::new(None),
            pending: Shared::new(pending),
            lane_credits: (0..setup.cores)
                .map(|_| Credits::new(LANE_CREDITS))
                .collect(),
            peers: setup.peers,
            told: Shared::new(BTreeSet::new()),
            bulletin: Shared::new(Default::default()),
            producer_ids: Shared::new(ProducerIds::default()),
            proposals: Notify::new(),
            disk_turns: Turns::new(DISK_TURNS),
            replication_turns: Turns::new(REPLICATION_TURNS),
            gate: Gate::new(),
            carry_out: effects::carry_out,
            effects: Default::default(),
        });
        Ok(Opened {
            here,
            mesh: setup.mesh.0,
            metadata,
            metadata_expected: setup.metadata_expected,
        })
    }

    /// The data directory is a restored backup: all of its replicas start as ones that have lost their state. Their logs
    /// remember that once [`crate::Broker::ready`] and then [`crate::Broker::flush`] have returned.
    pub fn lose_state(&self) {
        self.here.shard.with(|shard| shard.boot_mut().lose_state());
    }

    /// On core 0: the last members that the metadata's log names. None if they have never changed, or the log can't say.
    pub fn members_in_log(&self) -> Option<Configuration> {
        let found = self
            .metadata
            .as_deref()
            .filter(|found| found.corruption.is_empty())?;
        configuration_in_log(found, found.last().index)
    }

    /// On core 0: whether this directory decides on the metadata without any other.
    pub fn is_own_quorum(&self) -> bool {
        let is_founded_alone = self.here.view(|view| {
            view.boot
                .metadata_voters
                .iter()
                .all(|voter| voter.node == view.node)
        });
        self.metadata
            .as_deref()
            .is_some_and(|found| self.is_only_voter(found).unwrap_or(is_founded_alone))
    }

    /// None if the log names no members.
    fn is_only_voter(&self, found: &RestoredGroup) -> Option<bool> {
        Some(configuration_in_log(found, found.hard_state.commit)?.is_only_voter(self.here.node))
    }

    /// The directory is a restored copy: marks the logs that it may have continued alone before it knew that. All cores
    /// must have done so before any starts, because the metadata that shows it is replaced then.
    ///
    /// # Errors
    /// A mark could not be written. It can be tried again.
    pub async fn mark_forks(&self, is_own_quorum: bool) -> Result<(), corelog_log::Error> {
        for (_, topic, partition) in
            self.logs_that(|_, found| self.is_only_voter(found).unwrap_or(is_own_quorum))
        {
            self.here.log.mark_forked(topic, partition).await?;
        }
        Ok(())
    }

    /// Tells the start which logs are forked, and whether the metadata's log knows of other nodes.
    async fn read_history(&self) -> Result<(), corelog_log::Error> {
        let mut forked = BTreeSet::new();
        for (group, topic, partition) in self.logs_that(Boot::has_lost_state) {
            forked.extend(
                self.here
                    .log
                    .is_forked(topic, partition)
                    .await?
                    .then_some(group),
            );
        }
        let names_others = self
            .members_in_log()
            .is_some_and(|said| said.members().len() > 1);
        self.here.shard.with(|shard| {
            let boot = shard.boot_mut();
            boot.has_peers_by_log = names_others || forked.contains(&GroupId::METADATA);
            boot.forked = forked;
        });
        Ok(())
    }

    fn logs_that(
        &self,
        matches: impl Fn(&Boot, &RestoredGroup) -> bool,
    ) -> Vec<(GroupId, TopicId, PartitionIndex)> {
        self.here.view(|view| {
            let all = view.boot.stashed().chain(self.metadata.as_deref());
            all.filter(|found| matches(view.boot, found))
                .map(|found| (found.group, found.topic, found.partition))
                .collect()
        })
    }

    /// See [`Opened::start`].
    pub(crate) async fn serve(self) -> Result<Rc<Core>, String> {
        self.read_history().await.map_err(|e| e.to_string())?;
        let Opened {
            here,
            mesh,
            metadata,
            metadata_expected,
        } = self;
        let replay = if here.rt.core() == METADATA_CORE {
            let found = metadata.as_deref();
            let has_peers = here.view(|view| view.boot.has_peers());
            if found.is_none() && metadata_expected && !has_peers {
                // Taken for a new cluster, every topic of the old one would be gone.
                return Err(METADATA_LOST.into());
            }
            Some(match found {
                // The other nodes have it.
                Some(found) if has_peers && !found.corruption.is_empty() => {
                    Replay::nothing_of(found)
                }
                Some(found) if here.view(|view| view.boot.forked.contains(&found.group)) => {
                    Replay::nothing_of(&all_corrupt(found))
                }
                _ => match (replay(&here, found).await, found) {
                    (Err(Unread::Corrupt(why)), Some(found)) if has_peers => {
                        tracing::error!("the metadata is rebuilt from the other nodes: {why}");
                        Replay::nothing_of(&all_corrupt(found))
                    }
                    (Err(Unread::Corrupt(why) | Unread::Refused(why)), _) => return Err(why),
                    (Ok(replay), _) => replay,
                },
            })
        } else {
            None
        };
        let receiver = Rc::clone(&here);
        let mesh = mesh.attach(&here.rt, move |from, parcel| {
            inbox::receive(&receiver, from, parcel)
        });
        here.mesh.with(|slot| *slot = Some(mesh));
        loops::spawn(&here);
        if let Some(replay) = replay {
            here.run(|shard, fx| start_controller(shard, &replay, fx));
        }
        Ok(here)
    }
}

/// Why a start has no metadata.
enum Unread {
    /// Some of it can't be read from the disk.
    Corrupt(String),
    /// It can, and this version can't go on with it.
    Refused(String),
}

/// Nobody looks at the segments of a log before they are read.
fn all_corrupt(found: &RestoredGroup) -> RestoredGroup {
    let all = CorruptRange {
        first: found.start.index,
        last: LogIndex(u64::MAX),
        base_offset: found.start.offset,
        next_offset: Offset(i64::MAX),
    };
    RestoredGroup {
        corruption: vec![all],
        ..found.clone()
    }
}

/// Reads the settled part of the metadata's log; what follows comes again as committed entries.
async fn replay(here: &Rc<Core>, restored: Option<&RestoredGroup>) -> Result<Replay, Unread> {
    let mut image = Image::new(here.local.clone());
    let mut deleted = Deleted::default();
    let Some(group) = restored else {
        return Ok(Replay {
            image,
            deleted,
            applied: LogIndex(0),
            restored: None,
        });
    };
    if let Some(corruption) = group.corruption.first() {
        return Err(Unread::Refused(format!(
            "the metadata is corrupt from index {} on: restore the data directory from a backup",
            corruption.first
        )));
    }
    let end = group.settled.index.next();
    let mut next = group.start.index;
    while next < end {
        let found = here
            .log
            .entries(GroupId::METADATA, next, end, REPLAY_BYTES_MAX);
        let entries = match found.map_err(|e| Unread::Corrupt(e.to_string()))? {
            Entries::Ready(entries) => entries,
            Entries::Disk(plan) => run(plan, &here.log).await?,
        };
        let Some(last) = entries.last() else {
            let why = format!("the metadata's log ends before index {end}");
            return Err(Unread::Corrupt(why));
        };
        next = last.index.next();
        for entry in &entries {
            apply_entry(&mut image, &mut deleted, entry).map_err(Unread::Refused)?;
        }
    }
    Ok(Replay {
        image,
        deleted,
        applied: group.settled.index,
        restored: Some(group.clone()),
    })
}

async fn run(plan: EntriesPlan, log: &Log) -> Result<Vec<corelog_base::Entry>, Unread> {
    let read = plan.run(log).await;
    read.map_err(|error| Unread::Corrupt(error.to_string()))
}

#[cfg(test)]
#[path = "start_test.rs"]
mod tests;
