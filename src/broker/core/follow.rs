//! A core follows the metadata: its image first, and then its replicas.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{CoreId, GroupId, Member, PartitionIndex, ProducerId, TopicId};
use corelog_cluster::{Change, Durability, Image};
use corelog_consensus::{Forgot, In, Spec, Wish};
use corelog_coordinator::Kind;
use corelog_log::RestoredGroup;
use corelog_rt::Runtime;

use super::survive::survive;
use super::{only_voter, rescue};
use crate::Error;
use crate::api::PartitionKey;
use crate::coordinators::label;
use crate::effects::Effects;
use crate::job::{Job, RemoveJob};
use crate::message::{METADATA_CORE, MetadataUpdate, Step};
use crate::metadata::{
    Controller, Placed, Published, Replay, config, create_metadata_log, empty_log, join, placed,
    raise, term_by_clock,
};
use crate::replica::{Assignment, Replica, bound_producers, followed, lead_read_only};
use crate::shard::Shard;

/// How long a change waits for leaders of the partitions that it makes. Nodes that would elect them
/// may be down; whoever made the partitions learns of the leaders as everybody else does.
const RAISE_WAIT_MAX: Duration = Duration::from_secs(3);

/// Core 0 at a start: takes the replayed image and brings up the metadata's group. The other cores
/// learn the image as the first update.
pub(crate) fn control<R: Runtime>(shard: &mut Shard<R>, replay: &Replay, fx: &mut Effects) {
    let (node, cores) = (shard.site.node, shard.site.cores);
    let voters = shard.boot.metadata_voters.clone();
    let (controller, first) = Controller::new(node, cores, voters, replay);
    shard.controller = Some(controller);
    publish(shard, first, fx);
    let found = replay.restored.as_ref();
    let (spec, wish) = metadata_spec(shard);
    let copies = spec.voters.len() + spec.learners.len();
    let forgot = shard.boot.forgot(copies, found, || true);
    if found.is_none() {
        create_metadata_log(&shard.site);
        shard
            .site
            .log
            .set_forgetful(GroupId::METADATA, forgot != Forgot::Nothing);
    }
    join_with(shard, spec, wish, (found, forgot), fx);
}

/// Who has the metadata, as far as this node knows, and what its group's members shall be.
pub(super) fn metadata_spec<R: Runtime>(shard: &Shard<R>) -> (Spec, Option<Wish>) {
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

/// None as long as the founders are alone.
fn metadata_wish(image: &Image) -> Option<Wish> {
    let epoch = image.members_epoch();
    (epoch > 0).then(|| Wish {
        voters: image.voters().to_vec(),
        learners: image.learners().to_vec(),
        epoch,
    })
}

/// Starts the group's engine. A damaged log takes nothing, not even a vote, until another one is in its place.
pub(super) fn join_with<R: Runtime>(
    shard: &mut Shard<R>,
    spec: Spec,
    wish: Option<Wish>,
    known: (Option<&RestoredGroup>, Forgot),
    fx: &mut Effects,
) {
    // What its log has refused before was another replica's, or lies in a log that is gone.
    shard.refused.remove(&spec.group);
    if known.1 == Forgot::Everything {
        shard.refused.insert(spec.group, true);
    }
    join(spec, wish, known, fx);
}

/// This node follows, and has what its leader had when it was asked.
pub(crate) fn caught_up<R: Runtime>(shard: &mut Shard<R>, fx: &mut Effects) {
    if let Some(controller) = &mut shard.controller {
        let updates = controller.caught_up();
        publish(shard, updates, fx);
    }
}

/// Every core takes these updates, this one first.
pub(crate) fn publish<R: Runtime>(shard: &mut Shard<R>, updates: Vec<Published>, fx: &mut Effects) {
    for Published { version, fresh } in updates {
        let step = fresh.step(&shard.image);
        let update = Arc::new(MetadataUpdate { version, step });
        fx.metadata.push(Arc::clone(&update));
        follow(shard, METADATA_CORE, &update, fx);
    }
}

/// What is committed reaches this core.
pub(crate) fn follow<R: Runtime>(
    shard: &mut Shard<R>,
    from: CoreId,
    update: &MetadataUpdate,
    fx: &mut Effects,
) {
    let mut raising = BTreeSet::new();
    match &update.step {
        Step::Image(image, news) => {
            let members_epoch = shard.image.members_epoch();
            shard.image = Arc::clone(image);
            for (topic, name) in &news.deleted {
                shard.deleted.note(*topic, name);
            }
            fx.nodes.extend(news.nodes.iter().cloned());
            fx.removed.extend(news.removed.iter().copied());
            for change in &news.changes {
                take_change(shard, change, &mut raising, fx);
            }
            if shard.image.members_epoch() != members_epoch && shard.site.core() == METADATA_CORE {
                let group = GroupId::METADATA;
                let wish = metadata_wish(&shard.image);
                fx.inputs.extend(wish.map(|wish| In::Wish { group, wish }));
            }
        }
        Step::Deleted(topics) => {
            for (topic, name) in topics {
                shard.deleted.note(*topic, name);
            }
        }
        Step::Complete => {
            if shard.site.core() == METADATA_CORE && !shard.boot.is_complete() {
                for doubt in shard.image.doubts() {
                    tracing::warn!("{doubt}: it was set before this was refused, and still counts");
                }
            }
            shard.boot.know();
            raise_left_out(shard, fx);
            for gone in shard.boot.complete(shard.image.next_group()) {
                // It may be here again, as another replica.
                shard.leaving.insert(gone.group);
                fx.jobs.push(Job::Remove(gone));
            }
            // Before producers come: whose id was not given out yet is none that was forgotten.
            let next = ProducerId(shard.image.next_producer());
            for replica in shard.replicas.values_mut() {
                bound_producers(replica, next);
            }
        }
    }
    if raising.is_empty() {
        fx.applied.push((from, update.version));
    } else {
        let until = shard.site.rt.now() + RAISE_WAIT_MAX;
        shard.boot.wait_for(update.version, raising, until);
    }
    shard.boot.check_ready();
}

fn take_change<R: Runtime>(
    shard: &mut Shard<R>,
    change: &Change,
    raising: &mut BTreeSet<GroupId>,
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
            let (topics, here) = (all(), shard.replicas.keys().copied().collect());
            lower_moved(shard, here, fx);
            for topic in topics {
                raise_topic(shard, topic, raising, fx);
            }
            let moves = shard.image.moves();
            let moves: Vec<_> = moves.map(|(t, p, _)| (t.id, p.index)).collect();
            for (topic, partition) in moves {
                wish(shard, topic, partition, fx);
            }
            configure_all(shard);
        }
        Change::TopicCreated { topic } | Change::PartitionsAdded { topic } => {
            raise_topic(shard, *topic, raising, fx);
        }
        Change::PartitionMoved { topic, partition } => {
            let key = PartitionKey {
                topic: *topic,
                partition: *partition,
            };
            let group = shard.group_of(key).into_iter().collect();
            lower_moved(shard, group, fx);
            raise_partition(shard, key, raising, fx);
            wish(shard, *topic, *partition, fx);
        }
        Change::TopicDeleted { topic, groups } => {
            for (partition, group) in groups {
                let key = PartitionKey {
                    topic: *topic,
                    partition: *partition,
                };
                lower(shard, *group, key, &Error::UnknownPartition, fx);
                shard.leaders.remove(group);
                fx.deleted.push(*group);
            }
        }
        Change::TopicConfigured { topic } => configure(shard, *topic),
        Change::BrokersConfigured => configure_all(shard),
        Change::Nothing => {}
    }
    shard.coordinators.note(change);
}

/// Brings up the replicas of a topic that this core owns and does not have yet.
fn raise_topic<R: Runtime>(
    shard: &mut Shard<R>,
    topic: TopicId,
    raising: &mut BTreeSet<GroupId>,
    fx: &mut Effects,
) {
    for placed in placed(&shard.image, topic, &shard.site) {
        raise_placed(shard, &placed, raising, fx);
    }
}

/// The same for one partition.
fn raise_partition<R: Runtime>(
    shard: &mut Shard<R>,
    key: PartitionKey,
    raising: &mut BTreeSet<GroupId>,
    fx: &mut Effects,
) {
    if let Some(placed) = placed_at(shard, key) {
        raise_placed(shard, &placed, raising, fx);
    }
}

/// The place of a partition on this core, if it has one.
pub(super) fn placed_at<R: Runtime>(shard: &Shard<R>, key: PartitionKey) -> Option<Placed> {
    let partition = shard.image.topic(key.topic)?.partition(key.partition)?;
    Placed::new(key.topic, partition, &shard.site)
}

fn raise_placed<R: Runtime>(
    shard: &mut Shard<R>,
    placed: &Placed,
    raising: &mut BTreeSet<GroupId>,
    fx: &mut Effects,
) {
    let (group, topic) = (placed.group, placed.key.topic);
    if shard.replicas.contains_key(&group) || shard.leaving.contains(&group) {
        return;
    }
    let name = shard.image.topic(topic).map(|topic| topic.name.as_str());
    let is_coordinated = name.is_some_and(|name| Kind::of_topic(name).is_some());
    if is_coordinated && !shard.boot.is_complete() {
        shard.coordinators.rescues.expect_file(group);
    }
    let found = shard.boot.take_stashed(group);
    let is_late = shard.boot.may_be_late();
    if let Some(found) = found.as_ref().filter(|f| placed.must_wait(f, is_late)) {
        shard.boot.put_back(found.clone());
        return;
    }
    if found.is_none() && is_late {
        return;
    }
    // Whether partitions with peers have a leader is not in this node's hands, so a start doesn't
    // wait for them. A change does, for a while.
    let copies = placed.copies(found.as_ref());
    let may_wait = copies == 1 || shard.boot.is_complete();
    let is_flushed = || shard.image.settings(topic).durability == Durability::Disk;
    let forgot = shard.boot.forgot(copies, found.as_ref(), is_flushed);
    if bring_up(shard, placed, (found.as_ref(), forgot), fx) && may_wait {
        raising.insert(group);
    }
}

/// Once the metadata is known: replicas that the log doesn't have, and that are here all the same; and those that
/// have left.
fn raise_left_out<R: Runtime>(shard: &mut Shard<R>, fx: &mut Effects) {
    let here = shard.replicas.keys().copied().collect();
    lower_moved(shard, here, fx);
    let topics: Vec<TopicId> = shard.image.topics().map(|topic| topic.id).collect();
    for topic in topics {
        // Nobody waits for them: they have others.
        raise_topic(shard, topic, &mut BTreeSet::new(), fx);
    }
}

/// The members of a partition shall be others.
fn wish<R: Runtime>(
    shard: &mut Shard<R>,
    topic: TopicId,
    partition: PartitionIndex,
    fx: &mut Effects,
) {
    let placed = placed_at(shard, PartitionKey { topic, partition });
    if let Some(placed) = placed
        && shard.replicas.contains_key(&placed.group)
    {
        let group = placed.group;
        survive(shard, &placed, fx);
        let wish = rescue::wish_for(shard, &placed, shard.replicas[&group].assigned.me);
        fx.inputs.extend(wish.map(|wish| In::Wish { group, wish }));
        // Nodes that have lost their replica have nobody else to tell them.
        let leadership = shard.leadership(group);
        if leadership.leader == Some(shard.site.node) {
            fx.leaders.push((group, leadership));
        }
    }
}

/// Whether the metadata still has this replica here. A later move may have brought its partition back, as a new
/// one.
fn stays<R: Runtime>(shard: &Shard<R>, replica: &Replica) -> bool {
    let Assignment { key, me, .. } = replica.assigned;
    let topic = shard.image.topic(key.topic);
    let partition = topic.and_then(|topic| topic.partition(key.partition));
    let is_it = |member: &Member| member.node == shard.site.node && member.id == me;
    // One that goes on alone may not know yet that it has another id.
    partition.is_some_and(|p| p.replicas.iter().chain(p.members()).any(is_it))
}

/// Partitions of these groups may have moved to other nodes.
fn lower_moved<R: Runtime>(shard: &mut Shard<R>, groups: Vec<GroupId>, fx: &mut Effects) {
    if shard.boot.may_be_late() {
        return;
    }
    for group in groups {
        let replica = shard.replicas.get(&group);
        let Some(replica) = replica.filter(|replica| !stays(shard, replica)) else {
            continue;
        };
        let (key, before) = (replica.assigned.key, followed(replica));
        let known = shard.leadership(group);
        if before.epoch == known.epoch && before.leader != Some(shard.site.node) {
            shard.leaders.insert(group, before);
            fx.leaders.push((group, before));
        }
        let elsewhere = shard.leadership(group).not_leader(shard.site.node);
        lower(shard, group, key, &elsewhere, fx);
    }
}

/// Brings up a replica with what its log has, and what it has forgotten. False if it leads at once, because
/// nobody else can.
pub(super) fn bring_up<R: Runtime>(
    shard: &mut Shard<R>,
    placed: &Placed,
    (found, forgot): (Option<&RestoredGroup>, Forgot),
    fx: &mut Effects,
) -> bool {
    let (group, node) = (placed.group, shard.site.node);
    let copies = placed.copies(found);
    let known = (&shard.boot, &shard.deleted);
    let mut replica = raise(placed, found, forgot, &shard.image, known, &shard.site);
    if let Err(why) = replica.check_health()
        && replica.assigned.is_lone()
    {
        // No consensus can go on over a hole, and nobody has what is lost.
        tracing::error!(group = group.0, "partition is read only: {why}");
        let wall = shard.site.rt.wall();
        let leadership = lead_read_only(&mut replica, found, node, wall);
        shard.replicas.insert(group, Box::new(replica));
        shard.failed.insert(group);
        shard.leaders.insert(group, leadership);
        fx.leaders.push((group, leadership));
        rescue::begin(shard, group, found, None, fx);
        return false;
    }
    shard.replicas.insert(group, Box::new(replica));
    if let Some(found) = found.filter(|found| placed.may_be_only_voter(found)) {
        only_voter::begin(shard, placed, found, fx);
        return true;
    }
    let is_lost = found.is_none() && copies == 1 && shard.boot.may_be_replaced();
    let anew = is_lost.then(|| {
        let partition = label(&shard.image, placed.key);
        tracing::error!(
            partition,
            "its only copy was lost with a data directory: it begins anew"
        );
        empty_log(group, placed.key, term_by_clock(shard.site.rt.wall()))
    });
    let known = (found.or(anew.as_ref()), forgot);
    let wish = rescue::wish_for(shard, placed, placed.me.id);
    join_with(shard, placed.spec(), wish, known, fx);
    survive(shard, placed, fx);
    true
}

/// A topic is deleted, or the partition is on other nodes now: its group leaves this core, and its files go.
fn lower<R: Runtime>(
    shard: &mut Shard<R>,
    id: GroupId,
    key: PartitionKey,
    gone: &Error,
    fx: &mut Effects,
) {
    let here = shard.with(id, fx, |replica, cx| replica.turn_away(gone, cx));
    if here.is_none() && shard.boot.take_stashed(id).is_none() {
        return;
    }
    shard.replicas.remove(&id);
    shard.leaving.insert(id);
    shard.forgetful.remove(&id);
    shard.failed.remove(&id);
    fx.inputs.push(In::Remove { group: id });
    fx.jobs.push(Job::Remove(RemoveJob { group: id, key }));
    shard.raised(id, fx);
}

/// The files of a partition are gone. It may have come back meanwhile, as a new replica.
pub(super) fn left<R: Runtime>(
    shard: &mut Shard<R>,
    group: GroupId,
    key: PartitionKey,
    fx: &mut Effects,
) {
    shard.leaving.remove(&group);
    raise_partition(shard, key, &mut BTreeSet::new(), fx);
}

fn configure<R: Runtime>(shard: &mut Shard<R>, topic: TopicId) {
    let settings = shard.image.settings(topic);
    for (id, replica) in &mut shard.replicas {
        if replica.assigned.key.topic == topic {
            replica.assigned.settings = settings.clone();
            shard.site.log.configure(*id, config(&replica.assigned));
        }
    }
}

/// The same for every topic.
fn configure_all<R: Runtime>(shard: &mut Shard<R>) {
    for (id, replica) in &mut shard.replicas {
        let settings = shard.image.settings(replica.assigned.key.topic);
        if settings != replica.assigned.settings {
            replica.assigned.settings = settings;
            shard.site.log.configure(*id, config(&replica.assigned));
        }
    }
}

/// Changes that have waited long enough for leaders count as applied.
pub(crate) fn end_raises<R: Runtime>(shard: &mut Shard<R>, fx: &mut Effects) {
    if !shard.boot.is_ready() {
        let overdue = shard.boot.overdue(shard.site.rt.now());
        shard.updates_applied(overdue, fx);
    }
}

/// A core has applied an update and brought up its replicas.
pub(crate) fn applied<R: Runtime>(
    shard: &mut Shard<R>,
    core: CoreId,
    version: u64,
    fx: &mut Effects,
) {
    if let Some(controller) = &mut shard.controller {
        controller.core_applied(core, version, fx);
    }
}
