//! Starts, configures and stops replicas as the metadata says. A core takes the new image first, and then its replicas.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{CoreId, GroupId, PartitionIndex, TopicId};
use corelog_cluster::{Change, Image};
use corelog_consensus::{In, Spec, StateLoss, TargetConfiguration};
use corelog_coordinator::Kind;
use corelog_log::RestoredGroup;

use super::removal::{stop_moved, stop_replica};
use super::repairs::repair;
use super::rescue;
use super::shard::Shard;
use crate::Error;
use crate::api::PartitionKey;
use crate::coordinators::label;
use crate::metadata::{
    Case, Controller, Directory, Placed, Published, Replay, config, create_metadata_log,
    open_replica, placed, read_only_term,
};
use crate::repair::{batches, force};
use crate::replica::condition::{Condition, Event};
use crate::replica::{follow_target, lead_read_only};
use crate::step::effects::Effects;
use crate::step::job::{Job, RemoveJob};
use crate::step::message::{METADATA_CORE, MetadataUpdate, Step};

/// How long a change waits for leaders of the partitions that it makes. Nodes that would elect them
/// may be down; the client that made the partitions learns of the leaders as all others do.
const START_WAIT_MAX: Duration = Duration::from_secs(3);

/// Core 0 at a start: takes the replayed image and brings up the metadata's group. The other cores
/// learn the image as the first update.
pub(crate) fn start_controller(shard: &mut Shard, replay: &Replay, fx: &mut Effects) {
    let node = shard.site.node;
    let cores = shard.site.cores;
    let voters = shard.boot.metadata_voters.clone();
    let (controller, first) = Controller::new(node, cores, voters, replay);
    shard.controller = Some(controller);
    publish(shard, first, fx);
    let found = replay.restored.as_ref();
    let (spec, wish) = metadata_spec(shard);
    let forgot = if shard.boot.has_peers() {
        shard
            .boot
            .case((spec.me, TopicId::METADATA), found, 2)
            .forgot()
    } else {
        // A cluster of one has nobody to wait for: it has refused the start, or somebody has recovered it.
        StateLoss::Nothing
    };
    if found.is_none() {
        create_metadata_log(&shard.site);
    }
    if forgot != StateLoss::Everything {
        let log = &shard.site.log;
        log.set_lost_state(GroupId::METADATA, forgot.is_state());
    }
    shard.start_engine(spec, wish, (found, forgot), fx);
}

/// The members of the metadata's group as far as this node knows, and their target if they are changing.
pub(super) fn metadata_spec(shard: &Shard) -> (Spec, Option<TargetConfiguration>) {
    let voters = shard.boot.metadata_voters.clone();
    let learners = shard.boot.metadata_learners.clone();
    let mut all = voters.iter().chain(&learners);
    let me = all.find(|member| member.node == shard.site.node);
    let me = me.expect("each node has a replica of the metadata").id;
    let group = GroupId::METADATA;
    let spec = Spec {
        group,
        me,
        voters,
        learners,
    };
    (spec, metadata_wish(&shard.image))
}

/// None until the members have changed for the first time.
fn metadata_wish(image: &Image) -> Option<TargetConfiguration> {
    let epoch = image.members_epoch();
    (epoch > 0).then(|| TargetConfiguration {
        voters: image.voters().to_vec(),
        learners: image.learners().to_vec(),
        epoch,
    })
}

/// This node follows, and has what its leader had when it was asked.
pub(crate) fn caught_up(shard: &mut Shard, fx: &mut Effects) {
    if let Some(controller) = &mut shard.controller {
        let updates = controller.caught_up();
        publish(shard, updates, fx);
    }
}

/// Every core takes these updates, this one first.
pub(crate) fn publish(shard: &mut Shard, updates: Vec<Published>, fx: &mut Effects) {
    for Published { version, fresh } in updates {
        let step = fresh.step(&shard.image);
        let update = Arc::new(MetadataUpdate { version, step });
        fx.metadata.push(Arc::clone(&update));
        apply_metadata(shard, METADATA_CORE, &update, fx);
    }
}

/// What is committed reaches this core.
pub(crate) fn apply_metadata(
    shard: &mut Shard,
    from: CoreId,
    update: &MetadataUpdate,
    fx: &mut Effects,
) {
    let mut starting = BTreeSet::new();
    match &update.step {
        Step::Image(image, news) => {
            let members_epoch = shard.image.members_epoch();
            if shard.image.acls().revision() != image.acls().revision() {
                shard.coordinators.note_acls();
            }
            shard.image = Arc::clone(image);
            shard.leaders.changes().note();
            for (topic, name) in &news.deleted {
                shard.deleted.note(*topic, name);
            }
            fx.nodes.extend(news.nodes.iter().cloned());
            fx.removed.extend(news.removed.iter().copied());
            for change in &news.changes {
                if shard.boot.is_complete() {
                    take_change(shard, change, &mut starting, fx)
                } else {
                    replay_change(shard, change, fx)
                }
                shard.coordinators.note(change);
            }
            if shard.image.members_epoch() != members_epoch && shard.site.core() == METADATA_CORE {
                let group = GroupId::METADATA;
                let wish = metadata_wish(&shard.image);
                fx.inputs
                    .extend(wish.map(|wish| In::TargetConfiguration { group, wish }));
            }
        }
        Step::Deleted(topics) => {
            for (topic, name) in topics {
                shard.deleted.note(*topic, name);
            }
        }
        Step::Complete if !shard.boot.is_complete() => start_replicas(shard, &mut starting, fx),
        Step::Complete => {}
    }
    if starting.is_empty() {
        fx.applied.push((from, update.version));
    } else {
        let until = shard.site.rt.now() + START_WAIT_MAX;
        shard.boot.wait_for(update.version, starting, until);
    }
    if matches!(update.step, Step::Complete) {
        for gone in shard.boot.complete(&shard.image) {
            // It may be here again, as another replica.
            shard.conditions.note(gone.group, Event::Left);
            fx.jobs.push(Job::Remove(gone));
        }
    }
    shard.boot.check_ready();
}

/// The metadata that a start reads may be old, so no replica starts, stops or is configured by it.
fn replay_change(shard: &mut Shard, change: &Change, fx: &mut Effects) {
    let image = &shard.image;
    match change {
        Change::Everything | Change::BrokersConfigured => {
            let all = image.topics().map(|topic| topic.id);
            shard.boot.note_settings(image, all);
        }
        Change::TopicCreated { topic } | Change::TopicConfigured { topic } => {
            shard.boot.note_settings(image, [*topic].into_iter());
        }
        Change::TopicDeleted { groups, .. } => forget_groups(shard, groups, fx),
        _ => {}
    }
}

/// Nobody leads these groups any more: their topic is deleted.
fn forget_groups(shard: &mut Shard, groups: &[(PartitionIndex, GroupId)], fx: &mut Effects) {
    for (_, group) in groups {
        shard.leaders.remove(*group);
        shard.deleted.note_group(*group);
        fx.deleted.push(*group);
    }
}

/// The metadata is current for the first time: all replicas of this core start, once.
fn start_replicas(shard: &mut Shard, starting: &mut BTreeSet<GroupId>, fx: &mut Effects) {
    if shard.site.core() == METADATA_CORE {
        for doubt in shard.image.doubts() {
            tracing::warn!("{doubt}: it was set before this was refused, and still counts");
        }
    }
    let topics: Vec<TopicId> = shard.image.topics().map(|topic| topic.id).collect();
    for topic in topics {
        start_topic(shard, topic, starting, fx);
    }
    // The next start would not know that they have lost their state.
    starting.extend(shard.boot.stray_forks());
}

fn take_change(
    shard: &mut Shard,
    change: &Change,
    starting: &mut BTreeSet<GroupId>,
    fx: &mut Effects,
) {
    let all = || {
        shard
            .image
            .topics()
            .map(|topic| topic.id)
            .collect::<Vec<_>>()
    };
    match change {
        Change::Everything => {
            let topics = all();
            let here = shard.replicas.keys().copied().collect();
            stop_moved(shard, here, fx);
            for topic in topics {
                start_topic(shard, topic, starting, fx);
                change_roles(shard, topic, fx);
            }
            let moves = shard.image.moves();
            let moves: Vec<_> = moves.map(|(t, p, _)| (t.id, p.index)).collect();
            for (topic, partition) in moves {
                reassign(shard, topic, partition, fx);
            }
            configure_all(shard);
        }
        Change::TopicCreated { topic } | Change::PartitionsAdded { topic } => {
            start_topic(shard, *topic, starting, fx);
        }
        Change::PartitionMoved { topic, partition } => {
            let key = PartitionKey {
                topic: *topic,
                partition: *partition,
            };
            let group = shard.view().group_of(key).into_iter().collect();
            stop_moved(shard, group, fx);
            start_partition(shard, key, starting, fx);
            reassign(shard, *topic, *partition, fx);
        }
        Change::TopicDeleted { topic, groups } => {
            for (partition, group) in groups {
                let key = PartitionKey {
                    topic: *topic,
                    partition: *partition,
                };
                stop_replica(shard, *group, key, &Error::UnknownPartition, fx);
            }
            forget_groups(shard, groups, fx);
        }
        Change::TopicConfigured { topic } => {
            configure(shard, *topic);
            change_roles(shard, *topic, fx);
        }
        Change::BrokersConfigured => configure_all(shard),
        Change::Nothing => {}
    }
}

/// Starts the replicas of a topic that this core owns and does not have yet.
fn start_topic(
    shard: &mut Shard,
    topic: TopicId,
    starting: &mut BTreeSet<GroupId>,
    fx: &mut Effects,
) {
    for placed in placed(&shard.image, topic, &shard.site) {
        start_placed(shard, &placed, starting, fx);
    }
}

/// The same for one partition.
fn start_partition(
    shard: &mut Shard,
    key: PartitionKey,
    starting: &mut BTreeSet<GroupId>,
    fx: &mut Effects,
) {
    if let Some(placed) = shard.placed_at(key) {
        start_placed(shard, &placed, starting, fx);
    }
}

fn start_placed(
    shard: &mut Shard,
    placed: &Placed,
    starting: &mut BTreeSet<GroupId>,
    fx: &mut Effects,
) {
    let group = placed.group;
    let topic = placed.key.topic;
    if shard.replicas.contains_key(&group) || shard.conditions.of(group) == Condition::Removing {
        return;
    }
    let name = shard.image.topic(topic).map(|topic| topic.name.as_str());
    let is_coordinated = name.is_some_and(|name| Kind::of_topic(name).is_some());
    if is_coordinated && !shard.boot.is_complete() {
        shard.coordinators.rescues.expect_file(group);
    }
    let found = shard.boot.take_stashed(group);
    let is_lost = shard
        .boot
        .directory(placed.me.id, topic)
        .has_lost_promises();
    if let Some(found) = found.as_ref().filter(|found| placed.is_other(found)) {
        shard.boot.put_back(found.clone());
        // The next start doesn't know what this directory has lost. So this one lasts until the new log says it.
        starting.extend(is_lost.then_some(group));
        return;
    }
    if found.is_none() && shard.boot.may_have_stray_forks() {
        starting.insert(group);
        return await_folder(shard, group, placed.key, fx);
    }
    let copies = placed.replica_count(found.as_ref());
    let case = shard
        .boot
        .case((placed.me.id, topic), found.as_ref(), copies);
    tracing::debug!(group = group.0, ?case, "a replica starts");
    if is_lost && placed.survives() {
        shard.site.log.set_replica(group, placed.me.id);
    }
    if let Some(found) = found.as_ref().filter(|_| case == Case::Corrupt) {
        // The only replica of a coordinator's partition gets a new log instead.
        let directory = shard.boot.directory(placed.me.id, topic);
        let is_intact = directory == Directory::Intact
            || directory == Directory::Unflushed && placed.others.is_empty();
        let may_go_on = is_intact && !(is_coordinated && copies == 1);
        repair(shard, fx, |cx| batches::start(cx, placed, found, may_go_on));
    }
    if !start_replica(shard, placed, (found.as_ref(), case.forgot()), fx) {
        return;
    }
    // An operator's word is for the log that was looked at, and not for what a later loss has left of it.
    let was_chosen = !is_lost && found.is_none_or(|found| found.replica != placed.me.id);
    if case != Case::LostState || was_chosen {
        force_reconfigure(shard, placed, fx);
    }
    // Whether other partitions get a leader is not in this node's hands, so a start doesn't wait for them. A change
    // does, for a while.
    if copies == 1 && case != Case::LostState || shard.boot.is_complete() {
        starting.insert(group);
    }
}

/// Gives consensus the target of a partition's reassignment.
fn reassign(shard: &mut Shard, topic: TopicId, partition: PartitionIndex, fx: &mut Effects) {
    let placed = shard.placed_at(PartitionKey { topic, partition });
    if let Some(placed) = placed
        && shard.replicas.contains_key(&placed.group)
    {
        let group = placed.group;
        if shard.replicas[&group].assigned.me != placed.me.id {
            force_reconfigure(shard, &placed, fx);
        }
        let wish = rescue::wish_for(shard, &placed, shard.replicas[&group].assigned.me);
        fx.inputs
            .extend(wish.map(|wish| In::TargetConfiguration { group, wish }));
        // Nodes that have lost their replica have nobody else to tell them.
        let leadership = shard.leadership(group);
        if leadership.leader == Some(shard.site.node) {
            fx.leaders.push((group, leadership));
        }
    }
}

/// Starts a replica from what its log has, and what it may have lost. False if it leads at once without consensus,
/// because it is corrupt and the only voter.
pub(super) fn start_replica(
    shard: &mut Shard,
    placed: &Placed,
    (found, forgot): (Option<&RestoredGroup>, StateLoss),
    fx: &mut Effects,
) -> bool {
    let group = placed.group;
    let node = shard.site.node;
    let mut replica = open_replica(
        placed,
        found,
        forgot,
        &shard.image,
        &shard.deleted,
        &shard.site,
    );
    if let Err(why) = replica.check_health()
        && replica.assigned.is_lone()
    {
        // No consensus can go on over a hole, and nobody has what is lost.
        let partition = label(&shard.image, placed.key);
        tracing::error!(partition, "partition is read only: {why}");
        let wall = shard.site.log.stamp();
        let term = read_only_term(shard.site.rt.wall(), found, forgot);
        let leadership = lead_read_only(&mut replica, found, node, term, wall);
        shard.replicas.insert(group, Box::new(replica));
        shard.conditions.note(group, Event::StartedReadOnly);
        shard.leaders.set(group, leadership);
        fx.leaders.push((group, leadership));
        rescue::begin(shard, group, found, None, fx);
        return false;
    }
    shard.replicas.insert(group, Box::new(replica));
    let wish = rescue::wish_for(shard, placed, placed.me.id);
    shard.start_engine(placed.spec(), wish, (found, forgot), fx);
    true
}

/// The files of a partition are gone. It may have come back meanwhile, as a new replica.
pub(super) fn removed(shard: &mut Shard, group: GroupId, key: PartitionKey, fx: &mut Effects) {
    shard.conditions.note(group, Event::Removed);
    // A fork may have had another partition under this id.
    if shard.boot.forked.remove(&group)
        && let Some(key) = shard.view().key_in_image(group)
    {
        return await_folder(shard, group, key, fx);
    }
    start_partition(shard, key, &mut BTreeSet::new(), fx);
    shard.started(group, fx);
}

fn await_folder(shard: &mut Shard, group: GroupId, key: PartitionKey, fx: &mut Effects) {
    shard.conditions.note(group, Event::Left);
    fx.jobs.push(Job::AwaitFolder(RemoveJob { group, key }));
}

fn configure(shard: &mut Shard, topic: TopicId) {
    let settings = shard.image.settings(topic);
    for (id, replica) in &mut shard.replicas {
        if replica.assigned.key.topic == topic {
            replica.assigned.settings = settings.clone();
            shard.site.log.configure(*id, config(&replica.assigned));
        }
    }
}

/// The same for every topic.
fn configure_all(shard: &mut Shard) {
    for (id, replica) in &mut shard.replicas {
        let settings = shard.image.settings(replica.assigned.key.topic);
        if settings != replica.assigned.settings {
            replica.assigned.settings = settings;
            shard.site.log.configure(*id, config(&replica.assigned));
        }
    }
}

/// The leaders of a topic follow its target in mirroring, if it has one.
fn change_roles(shard: &mut Shard, topic: TopicId, fx: &mut Effects) {
    let image = Arc::clone(&shard.image);
    if let Some(topic) = image.topic(topic).filter(|topic| topic.mirror().is_some()) {
        for partition in topic.partitions() {
            shard.with(partition.group, fx, follow_target);
        }
    }
}

/// Changes that have waited long enough for leaders count as applied.
pub(super) fn end_overdue_starts(shard: &mut Shard, fx: &mut Effects) {
    if !shard.boot.is_ready() {
        let overdue = shard.boot.overdue(shard.site.rt.now());
        shard.updates_applied(overdue, fx);
    }
}

/// A core has applied an update and brought up its replicas.
pub(crate) fn applied(shard: &mut Shard, core: CoreId, version: u64, fx: &mut Effects) {
    if let Some(controller) = &mut shard.controller {
        controller.core_applied(core, version, fx);
    }
}

fn force_reconfigure(shard: &mut Shard, placed: &Placed, fx: &mut Effects) {
    let known = shard.leadership(placed.group).epoch;
    if let Some(replica) = shard.replicas.get_mut(&placed.group) {
        fx.inputs
            .extend(force::reconfigure(replica, placed, known, &shard.site));
    }
}
