//! A copy whose log is gone, damaged or too old gets a new one, which begins where its leader's does. See
//! `begin.rs` in consensus.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::{GroupId, LogStart, Offset, TopicId};
use corelog_consensus::{Beginning, Forgot, In};
use corelog_log::{Checkpoint, JournalId, Kind, RestoredGroup};
use corelog_rt::Runtime;

use super::follow::{bring_up, join_with, metadata_spec, placed_at};
use super::history::Missed;
use super::{Core, history};
use crate::api::PartitionKey;
use crate::condition::Event;
use crate::effects::Effects;
use crate::job::{BeginJob, Job, OfferJob};
use crate::metadata::Placed;
use crate::replica::{rest, say_start};
use crate::shard::Shard;

/// After a try that failed. It takes twice as long each time, up to the last.
const RETRY: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// This leader tells a member where its log begins, and what was known of producers there. A member that
/// hears nothing is offered it again.
pub(crate) async fn offer<R: Runtime>(here: &Rc<Core<R>>, job: OfferJob) {
    let OfferJob { group, to } = job;
    let (start, next_offset) = match here.log.offset_at_start(group).await {
        Ok(found) => found,
        Err(error) => {
            let partition = here.shard.with(|shard| shard.label(group));
            return tracing::warn!(partition, "a copy waits for where the log begins: {error}");
        }
    };
    here.run(|shard, fx| {
        let state = match shard.replicas.get(&group) {
            _ if group == GroupId::METADATA => Default::default(),
            Some(replica) => {
                let producers = replica.partition().producers();
                producers.checkpoint_at(start.offset, next_offset)
            }
            None => return,
        };
        fx.inputs.push(In::Offer {
            group,
            to,
            beginning: Beginning {
                start,
                next_offset,
                state,
                members: None,
            },
        });
        // The log begins with a whole batch, and some of its records may have been deleted.
        if start.offset > next_offset {
            shard.with(group, fx, |replica, cx| say_start(replica, cx));
        }
    });
}

/// Consensus goes on with the old log until the new one is there.
pub(super) fn begin<R: Runtime>(shard: &Shard<R>, job: BeginJob, fx: &mut Effects) {
    let partition = shard.label(job.group);
    let index = job.beginning.start.index;
    tracing::info!(
        partition,
        "this copy begins anew, at index {index}, and gets its records from its leader"
    );
    fx.jobs.push(Job::Begin(job));
}

/// Consensus lets go of the group until its new log is in its place. False if the new log is of no use any more.
fn end<R: Runtime>(shard: &mut Shard<R>, job: &mut BeginJob, fx: &mut Effects) -> bool {
    if job.has_ended {
        return true;
    }
    let (group, settled) = (job.group, job.settled());
    let offered = (job.hard_state.term, settled.index);
    let Some(kept) = shard.consensus.end(group, offered, settled.term) else {
        return false;
    };
    (job.hard_state, job.forgot) = kept;
    job.has_ended = true;
    shard.conditions.note(group, Event::Started(job.forgot));
    if let Some(places) = shard.damaged.get_mut(&group) {
        places.clear();
    }
    shard
        .site
        .log
        .set_forgetful(group, job.forgot == Forgot::Votes);
    shard
        .site
        .log
        .set_members(group, job.beginning.members.clone());
    shard.with(group, fx, |replica, cx| {
        rest(replica, "its log begins anew".to_owned(), cx)
    });
    true
}

/// Puts the new log in the place of the old one, and joins the group again. The old log stays until then.
pub(crate) async fn run<R: Runtime>(here: &Rc<Core<R>>, mut job: BeginJob) {
    let group = job.group;
    let label = || here.shard.with(|shard| shard.label(group));
    let (mut told, mut pause) = (String::new(), RETRY);
    while !here.stopping() {
        match begin_log(here, &mut job).await {
            Ok(()) => return here.run(|shard, fx| go_on(shard, &job, fx)),
            Err(Missed::Gone) => return,
            Err(Missed::Moved) => {
                // What was copied is of no use to the next begin, which doesn't come before this one has ended.
                if !here.shard.with(|shard| is_over(shard, &job)) {
                    drop(here.log.begin_copy(group).await);
                }
                return here.run(|shard, fx| join_again(shard, &job, fx));
            }
            Err(Missed::Refused(why)) => {
                if why != told {
                    let (partition, leader) = (label(), job.leader);
                    tracing::warn!(
                        partition,
                        "node {leader} can't give all of its compacted records, and is asked again: {why}"
                    );
                    told = why;
                }
            }
            Err(Missed::Failed(error)) => {
                let why = error.to_string();
                if why != told {
                    let partition = label();
                    tracing::error!(partition, "this copy cannot begin anew yet: {why}");
                    told = why;
                }
            }
        }
        here.rt.sleep(pause).await;
        pause = RETRY_MAX.min(pause * 2);
    }
}

async fn begin_log<R: Runtime>(here: &Rc<Core<R>>, job: &mut BeginJob) -> Result<(), Missed> {
    let group = job.group;
    let (start, next_offset) = (job.beginning.start, job.beginning.next_offset);
    if start.offset < next_offset {
        history::copy(here, job).await?;
    }
    if here.shard.with(|shard| is_over(shard, job)) {
        return Err(Missed::Gone);
    }
    if !here.log.has_copied(group, &job.copied) {
        job.copied.clear();
        return Err(Missed::Refused("something else was copied".to_owned()));
    }
    if !here.run(|shard, fx| end(shard, job, fx)) {
        return Err(Missed::Moved);
    }
    let state = (group != GroupId::METADATA).then(|| job.beginning.state.clone());
    let begun = here
        .log
        .begin_at(group, start, next_offset, job.hard_state, state);
    let begun = begun.await;
    // If that has failed, it has taken along what was copied.
    job.copied.clear();
    begun.map_err(|error| match error.kind {
        Kind::NoSuchGroup | Kind::Closed => Missed::Gone,
        _ => Missed::Failed(error),
    })
}

/// Whether nobody waits for this log any more. The partition may have left this node meanwhile, and come back as
/// another replica.
pub(super) fn is_over<R: Runtime>(shard: &Shard<R>, job: &BeginJob) -> bool {
    match job.has_ended {
        true => shard.consensus.roster(job.group).is_some(),
        false => shard.consensus.begins(job.group) != Some(job.number),
    }
}

/// The place of a group that this core has.
fn place<R: Runtime>(shard: &Shard<R>, job: &BeginJob) -> Option<Placed> {
    let key = shard.replicas.get(&job.group)?.assigned.key;
    placed_at(shard, key).filter(|_| !is_over(shard, job))
}

/// The beginning is of no use any more. The leader has to say again where its log begins.
fn join_again<R: Runtime>(shard: &mut Shard<R>, job: &BeginJob, fx: &mut Effects) {
    if !job.has_ended {
        return shard.consensus.begin_later(job.group, job.number);
    }
    if let Some(placed) = place(shard, job) {
        let found = restored(shard, job, placed.key);
        let known = (Some(&found), Forgot::Everything);
        join_with(shard, placed.spec(), placed.wish.clone(), known, fx);
    }
}

fn go_on<R: Runtime>(shard: &mut Shard<R>, job: &BeginJob, fx: &mut Effects) {
    let group = job.group;
    if group == GroupId::METADATA {
        let index = job.beginning.start.index;
        let controller = shard.controller.as_ref();
        if controller.is_some_and(|controller| controller.applied() >= index) {
            let why =
                "this node had metadata that the others do not have: its next start reads it anew";
            fx.fatal = Some(why.to_owned());
        }
        let key = PartitionKey {
            topic: TopicId::METADATA,
            partition: Default::default(),
        };
        let found = restored(shard, job, key);
        let (spec, wish) = metadata_spec(shard);
        return join_with(shard, spec, wish, (Some(&found), job.forgot), fx);
    }
    if let Some(placed) = place(shard, job) {
        let found = restored(shard, job, placed.key);
        bring_up(shard, &placed, (Some(&found), job.forgot), fx);
    }
}

/// The new log, as a start would find it.
fn restored<R: Runtime>(shard: &Shard<R>, job: &BeginJob, key: PartitionKey) -> RestoredGroup {
    let group = job.group;
    let settled = job.settled();
    let log = &shard.site.log;
    let first = log.stats(group).map(|stats| stats.start);
    RestoredGroup {
        group,
        topic: key.topic,
        partition: key.partition,
        journal: JournalId(0),
        hard_state: job.hard_state,
        start: LogStart {
            offset: first.unwrap_or(settled.next_offset),
            ..job.beginning.start
        },
        settled,
        entries: Vec::new(),
        terms: log.terms(group),
        checkpoint: Some(Checkpoint {
            index: settled.index,
            data: job.beginning.state.clone(),
        }),
        damage: Vec::new(),
        is_forgetful: job.forgot == Forgot::Votes,
        // It was raised already.
        replica: 0,
        members: job.beginning.members.clone(),
        start_said: Offset(0),
        bound_said: Offset(0),
    }
}
