//! Makes the replicas that the image places on this core: one path at a start and at a creation.

use corelog_base::{
    GroupId, HardState, Key, LogIndex, LogStart, Member, Offset, ProducerId, Term, TimestampMs,
    TopicId,
};
use corelog_cluster::{Cleanup, Durability, Image, Partition, TopicSettings};
use corelog_consensus::{
    Configuration, In, Restored as RestoredMember, Spec, StateLoss, TargetConfiguration,
};
use corelog_log::{CompactionConfig, GroupConfig, JournalId, Position, RestoredGroup};

use super::Boot;
use super::{Deleted, replica_count_in_log, voters_elsewhere};
use crate::api::PartitionKey;
use crate::replica::site::Site;
use crate::replica::{Assignment, Kept, Replica, Restored, bound_producers};
use crate::step::effects::Effects;

/// A partition of which this core has a replica.
pub(crate) struct Placed {
    pub(crate) group: GroupId,
    pub(crate) key: PartitionKey,
    pub(crate) me: Member,
    /// The preferred leader first. This replica may not be one of them yet, or no more.
    pub(crate) replicas: Vec<Member>,
    /// What its members shall be, while they change.
    pub(crate) wish: Option<TargetConfiguration>,
    /// All on other nodes that may be members now.
    pub(crate) others: Vec<Member>,
    /// The id that this replica had before it went on alone: see [`Partition::heir`].
    survives: Option<u64>,
}

impl Placed {
    /// None if no replica of it is on this core.
    pub(crate) fn new(topic: TopicId, partition: &Partition, site: &Site) -> Option<Self> {
        let me = partition
            .members()
            .find(|member| member.node == site.node)?;
        let wish = partition.moving.as_ref().map(|moving| TargetConfiguration {
            voters: moving.target.clone(),
            learners: Vec::new(),
            epoch: moving.epoch,
        });
        site.owns(partition.group).then(|| Self {
            group: partition.group,
            key: PartitionKey {
                topic,
                partition: partition.index,
            },
            me: *me,
            replicas: partition.replicas.clone(),
            wish,
            others: partition.members().filter(|m| *m != me).copied().collect(),
            survives: partition.heir(site.node).and_then(|_| {
                let before = partition.replicas.iter().find(|m| m.node == site.node);
                before.map(|member| member.id)
            }),
        })
    }

    /// Whether this log is of another replica: the partition has left this node and come back, or a fork has used its id.
    pub(crate) fn is_other(&self, found: &RestoredGroup) -> bool {
        let is_it = |id: u64| found.replica == id;
        (found.topic, found.partition) != (self.key.topic, self.key.partition)
            || found.replica != 0 && !is_it(self.me.id) && !self.survives.is_some_and(is_it)
    }

    /// Whether this replica is to go on alone, as another member.
    pub(crate) fn survives(&self) -> bool {
        self.survives.is_some()
    }

    /// What the members shall be, for the replica that is here. None if the metadata has another one in its place: the
    /// group has given it up, and it would send its log to those that have gone on without it.
    pub(crate) fn wish_for(&self, replica: u64) -> Option<TargetConfiguration> {
        self.wish.clone().filter(|_| replica == self.me.id)
    }

    pub(crate) fn spec(&self) -> Spec {
        Spec {
            group: self.group,
            me: self.me.id,
            voters: self.replicas.clone(),
            learners: Vec::new(),
        }
    }

    /// How many replicas there are, as far as its log or the metadata knows. One that is corrupt counts alone while the
    /// others have no vote: no leader would ever give it what it lacks.
    pub(crate) fn replica_count(&self, found: Option<&RestoredGroup>) -> usize {
        if found.is_some_and(|found| self.is_corrupt_voter(found)) {
            return 1;
        }
        let said = found.and_then(replica_count_in_log);
        said.unwrap_or(0).max(1 + self.others.len())
    }

    /// Whether what the log has of this replica is corrupt, and no other one has a vote beside it.
    fn is_corrupt_voter(&self, found: &RestoredGroup) -> bool {
        if found.corruption.is_empty() || !self.is_first_alone() {
            return false;
        }
        // What is lost behind the settled end may have given others a vote. They have every record then, and need this
        // replica's vote to lead.
        let is_settled = found
            .corruption
            .iter()
            .all(|lost| lost.last <= found.settled.index);
        // The log may end before a change of members that is over by now.
        self.others.is_empty() || is_settled && voters_elsewhere(found, self.me.node) == 0
    }

    /// Whether the metadata has no other replica than the one here, but for those that are being added.
    pub(crate) fn is_first_alone(&self) -> bool {
        matches!(self.replicas[..], [only] if only.node == self.me.node)
    }
}

/// The partitions of a topic that have a place on this core.
pub(crate) fn placed(image: &Image, topic: TopicId, site: &Site) -> Vec<Placed> {
    let partitions = image.topic(topic).into_iter().flat_map(|t| t.partitions());
    let here = partitions.filter_map(|partition| Placed::new(topic, partition, site));
    here.collect()
}

/// Brings up a replica, with what its log has. It may have failed already: see
/// [`Replica::check_health`].
pub(crate) fn open_replica(
    placed: &Placed,
    found: Option<&RestoredGroup>,
    forgot: StateLoss,
    image: &Image,
    deleted: &Deleted,
    site: &Site,
) -> Replica {
    let Placed { group, key, me, .. } = placed;
    let assigned = Assignment {
        group: *group,
        key: *key,
        me: me.id,
        replica_count: u32::try_from(placed.replica_count(found)).expect("a group has few members"),
        settings: image.settings(key.topic),
    };
    let config = config(&assigned);
    let log = &site.log;
    let known = match found {
        Some(found) => {
            log.configure(*group, config);
            let kept = match assigned.settings.durability {
                _ if !assigned.is_lone() => Kept::ByOthers,
                Durability::Disk => Kept::Here,
                Durability::Written | Durability::Memory => Kept::Unsure,
            };
            Restored::of(found, kept, site.log.stamp())
        }
        None => {
            let lost = forgot == StateLoss::Everything;
            let made = if lost {
                log.create_corrupt_group(*group, key.topic, key.partition)
            } else {
                log.create_group(*group, key.topic, key.partition, config)
            };
            let corruption =
                lost.then(|| "its journal is corrupt and no longer names it".to_owned());
            let name = image.topic(key.topic).map_or("", |topic| &topic.name);
            let failure = made.err().map(|error| error.to_string());
            Restored::begun(deleted.partition(name), failure.or(corruption))
        }
    };
    if let Some(topic) = image.topic(key.topic) {
        log.set_name(*group, format!("{}-{}", topic.name, key.partition));
    }
    // A log without an id passes for any replica's: also for that of a later one, which a recovery has given another
    // history. The log of a survivor gets its new id with the forced configuration.
    if found.is_none() || !placed.survives() {
        log.set_replica(*group, me.id);
    }
    if forgot == StateLoss::Votes {
        log.set_lost_state(*group, true);
    }
    let log = log.slot(*group).map_or(Key::Id(*group), Key::Slot);
    let mut replica = Replica::new(assigned, known, log);
    bound_producers(&mut replica, ProducerId(image.next_producer()));
    replica
}

/// Above any term that a group has reached, whatever is left of it: a group uses fewer terms than there are seconds.
/// Soon after its last recovery that may not hold, because restarts skip terms.
/// Seconds count from 2024, so that they fit a leader epoch. Version 0.1.0 counted the
/// minutes since 1970, which are fewer by now.
fn term_by_clock(now: TimestampMs) -> Term {
    const SECONDS_UNTIL_2024: i64 = 1_704_067_200;
    /// A clock that is decades ahead leaves terms for later elections.
    const TERM_MAX: i64 = i32::MAX as i64 - (1 << 24);
    let seconds = now.0 / 1_000 - SECONDS_UNTIL_2024;
    Term(
        seconds
            .max(now.0 / 60_000)
            .clamp(0, TERM_MAX)
            .unsigned_abs(),
    )
}

/// The term in which a group goes on without its lost replicas. They may have skipped terms since the one that is `known`.
pub(crate) fn term_of_recovery(now: TimestampMs, known: Term) -> Term {
    term_by_clock(now).max(Term(known.0 + corelog_consensus::SKIPPED_TERMS_MAX))
}

/// The term in which an only replica leads while it is read only.
///
/// Other nodes ignore a leader whose term is older than one that they remember. A log that has lost
/// its end may have lost later terms with it, so it takes a term from the clock. Any other replica
/// keeps its term, because it may take writes in that term again: after it has given up its corrupt
/// batches, or after a restart if its log could not be created.
pub(crate) fn read_only_term(
    now: TimestampMs,
    found: Option<&RestoredGroup>,
    lost: StateLoss,
) -> Term {
    let stored = found.map_or(Term(0), |found| found.hard_state.term);
    let has_lost_end = found.map_or(lost == StateLoss::Everything, |found| {
        let mut corruption = found.corruption.iter();
        corruption.any(|range| range.last == LogIndex(u64::MAX))
    });
    if has_lost_end {
        term_of_recovery(now, stored)
    } else {
        stored
    }
}

/// The log of a group that has nothing but a term.
pub(crate) fn empty_log(group: GroupId, key: PartitionKey, term: Term) -> RestoredGroup {
    RestoredGroup {
        group,
        topic: key.topic,
        partition: key.partition,
        journal: JournalId(0),
        hard_state: HardState {
            term,
            ..HardState::default()
        },
        start: LogStart::default(),
        settled: Position::default(),
        entries: Vec::new(),
        terms: Vec::new(),
        checkpoint: None,
        corruption: Vec::new(),
        has_lost_state: false,
        replica: 0,
        members: None,
        start_said: Offset(0),
        bound_said: Offset(0),
    }
}

/// Starts the group's engine. A new group has a leader at once, and the one that its placement
/// prefers. A group that was here before waits for a leader that may be there already.
pub(crate) fn join(
    spec: Spec,
    wish: Option<TargetConfiguration>,
    (found, forgot): (Option<&RestoredGroup>, StateLoss),
    boot: &mut Boot,
    fx: &mut Effects,
) {
    let group = spec.group;
    let me = spec.me;
    let restored = found.map(|found| match forgot {
        // What its log has is of no use.
        StateLoss::Everything => RestoredMember {
            hard_state: found.hard_state,
            members: found.members.clone(),
            ..RestoredMember::default()
        },
        _ => member(found),
    });
    let restored = RestoredMember {
        forgot,
        is_forked: boot.forked.remove(&group),
        may_be_outdated: restored.is_some(),
        ..restored.unwrap_or_default()
    };
    let is_preferred = spec.voters.first().is_some_and(|first| first.id == me);
    let said = restored.members.as_ref();
    let said = said.and_then(|(_, members)| Configuration::read(members));
    let members = said.map_or_else(|| spec.voters.clone(), |said| said.members());
    let is_lone = members.len() == 1 && members[0].id == me;
    fx.inputs.push(In::Create { spec, restored });
    if is_lone || is_preferred && found.is_none() && forgot == StateLoss::Nothing {
        fx.inputs.push(In::Campaign { group });
    }
    fx.inputs
        .extend(wish.map(|wish| In::TargetConfiguration { group, wish }));
}

fn member(found: &RestoredGroup) -> RestoredMember {
    RestoredMember {
        hard_state: found.hard_state,
        start: found.start,
        settled_index: found.settled.index,
        settled_term: found.settled.term,
        settled_offset: found.settled.next_offset,
        entries: found.entries.clone(),
        terms: found.terms.iter().map(|t| (t.index, t.term)).collect(),
        members: found.members.clone(),
        ..RestoredMember::default()
    }
}

/// The log of the metadata, in a new data directory.
pub(crate) fn create_metadata_log(site: &Site) {
    let config = GroupConfig {
        retention_age: None,
        ..GroupConfig::default()
    };
    let log = &site.log;
    let made = log.create_group(
        GroupId::METADATA,
        TopicId::METADATA,
        Default::default(),
        config,
    );
    made.unwrap_or_else(|error| panic!("the metadata's log cannot be made: {error}"));
}

/// What the log does with a replica. One of several replicas must keep what it has acknowledged when its
/// process is killed, because the others count on it: nothing of it stays in memory only.
pub(crate) fn config(assigned: &Assignment) -> GroupConfig {
    let mut config = group_config(&assigned.settings);
    if !assigned.is_lone() && config.durability == corelog_log::Durability::Memory {
        config.durability = corelog_log::Durability::Written;
    }
    config
}

fn group_config(settings: &TopicSettings) -> GroupConfig {
    // What is only compacted is kept whatever its age and size.
    let Cleanup { delete, compact } = settings.cleanup;
    let compaction = settings.compaction;
    let lag_max = compaction.lag_max.filter(|_| compact);
    GroupConfig {
        durability: match settings.durability {
            Durability::Disk => corelog_log::Durability::Disk,
            Durability::Written => corelog_log::Durability::Written,
            Durability::Memory => corelog_log::Durability::Memory,
        },
        segment_bytes_max: settings.segment_bytes,
        // A segment is compacted once it is sealed.
        segment_age_max: lag_max.map_or(settings.segment_age, |lag| lag.min(settings.segment_age)),
        retention_bytes: settings.retention_bytes.filter(|_| delete),
        retention_age: settings.retention_age.filter(|_| delete),
        compaction: compact.then_some(CompactionConfig {
            lag_min: compaction.lag_min,
            lag_max: compaction.lag_max,
            dirty_ppm_min: compaction.dirty_ppm_min,
            delete_retention: compaction.delete_retention,
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use corelog_base::{NodeId, PartitionIndex};
    use corelog_cluster::Image;
    use corelog_log::CorruptRange;

    #[test]
    fn a_replica_that_was_given_up_takes_no_wish() {
        let member = |id| Member {
            node: NodeId(1),
            id,
        };
        let wish = TargetConfiguration {
            voters: vec![member(101)],
            ..TargetConfiguration::default()
        };
        let placed = Placed {
            group: GroupId(7),
            key: PartitionKey {
                topic: TopicId([1; 16]),
                partition: PartitionIndex(0),
            },
            me: member(101),
            replicas: Vec::new(),
            wish: Some(wish.clone()),
            others: Vec::new(),
            survives: None,
        };
        assert_eq!(placed.wish_for(1), None);
        assert_eq!(placed.wish_for(101), Some(wish));
    }

    /// Others are being added, and wait for records that nobody has. What is sound can be read all the same.
    #[test]
    fn a_damaged_replica_is_alone_until_others_have_a_vote() {
        let member = |id: i32| Member {
            node: NodeId(id),
            id: u64::from(id.unsigned_abs()),
        };
        let key = PartitionKey {
            topic: TopicId([1; 16]),
            partition: PartitionIndex(0),
        };
        let mut placed = Placed {
            group: GroupId(7),
            key,
            me: member(1),
            replicas: vec![member(1)],
            wish: None,
            others: vec![member(2), member(3)],
            survives: None,
        };
        let mut found = empty_log(GroupId(7), key, Term(1));
        found.settled.index = LogIndex(2);
        let say = |found: &mut RestoredGroup, voters: &[i32], before: &[i32]| {
            let members = |nodes: &[i32]| nodes.iter().copied().map(member).collect();
            let configuration = Configuration {
                voters: members(voters),
                before: members(before),
                learners: vec![member(3)],
                ..Configuration::default()
            };
            found.members = Some((LogIndex(1), configuration.encode()));
        };
        say(&mut found, &[1], &[]);
        assert_eq!(placed.replica_count(Some(&found)), 3);
        found.corruption.push(CorruptRange {
            first: LogIndex(2),
            last: LogIndex(2),
            base_offset: Offset(0),
            next_offset: Offset(1),
        });
        assert_eq!(placed.replica_count(Some(&found)), 1);
        // Another one has the vote, or had it in a change that may not be over.
        for (voters, before) in [
            (&[1, 2][..], &[][..]),
            (&[2], &[1]),
            (&[2], &[]),
            (&[1], &[2]),
        ] {
            say(&mut found, voters, before);
            assert_eq!(
                placed.replica_count(Some(&found)),
                3,
                "{voters:?} {before:?}"
            );
        }
        // The entry that gave others their vote may be lost.
        say(&mut found, &[1], &[]);
        found.corruption[0].last = LogIndex(u64::MAX);
        assert_eq!(placed.replica_count(Some(&found)), 3);
        let others = std::mem::take(&mut placed.others);
        assert_eq!(placed.replica_count(Some(&found)), 1);
        placed.replicas = (1..=3).map(member).collect();
        placed.others = others;
        found.corruption[0].last = LogIndex(2);
        assert_eq!(placed.replica_count(Some(&found)), 3);
    }

    #[test]
    fn what_is_only_compacted_is_not_deleted_by_age_or_size() {
        let mut settings = Image::default().settings(TopicId::ZERO);
        settings.retention_bytes = Some(1);
        let kept = |delete, compact| {
            let cleanup = Cleanup { delete, compact };
            let config = group_config(&TopicSettings {
                cleanup,
                ..settings.clone()
            });
            config.retention_age.is_none() && config.retention_bytes.is_none()
        };
        assert!(kept(false, true));
        assert!(!kept(true, true) && !kept(true, false));
    }

    #[test]
    fn only_a_compacted_topic_is_compacted_and_rolls_by_its_lag() {
        let mut settings = Image::default().settings(TopicId::ZERO);
        let lag = Duration::from_secs(5);
        settings.compaction.lag_max = Some(lag);
        let config = group_config(&settings);
        assert!(config.compaction.is_none() && config.segment_age_max == settings.segment_age);
        settings.cleanup.compact = true;
        let config = group_config(&settings);
        assert_eq!(config.segment_age_max, lag);
        let compaction = config.compaction.expect("it is compacted");
        assert_eq!(compaction.dirty_ppm_min, 500_000);
        assert_eq!(compaction.delete_retention, Duration::from_secs(86_400));
        assert_eq!(
            (compaction.lag_min, compaction.lag_max),
            (Duration::ZERO, Some(lag))
        );
    }
}
