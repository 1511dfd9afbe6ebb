//! Rebuilds a replica whose log is gone, corrupt or too old from its leader's snapshot.
//!
//! A snapshot holds no records. It names the leader's log start or the end of its sealed segments, and has the producers' state at that point.
//!
//! 1. Consensus on the leader finds that a follower cannot be continued, and the leader [`send`]s a snapshot.
//! 2. The follower fetches the segments below that point (`segments.rs`). Its old log still serves.
//! 3. It leaves consensus, and the new log replaces the old one.
//! 4. The shard starts the replica again, and the rest of the records comes by catch-up.

use std::time::Duration;

use corelog_base::{GroupId, Offset, TopicId};
use corelog_consensus::{In, LogSnapshot, StateLoss};
use corelog_log::{Checkpoint, JournalId, Kind, Log, RestoredGroup};

use super::batches;
use super::cx::{Cx, Driver, News};
use super::segments::{self, Missed, is_over};
use crate::api::PartitionKey;
use crate::step::job::{InstallSnapshotJob, Job, SendSnapshotJob};

/// After a try that failed. It takes twice as long each time, up to the last.
const RETRY: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// While the disk stays full. The snapshot may be outdated by then, and its segments take space.
const STUCK_RETRY: Duration = Duration::from_secs(600);

/// Sends a snapshot to a follower. If it gets lost, consensus asks for another one.
pub(crate) async fn send(core: &impl Driver, job: SendSnapshotJob) {
    let SendSnapshotJob { group, to } = job;
    let found = match core.log().behind_sealed(group).await {
        Some(found) => Ok(found),
        None => core.log().offset_at_start(group).await,
    };
    let (start, next_offset) = match found {
        Ok(found) => found,
        Err(error) => {
            let partition = core.repair(|cx| cx.view.label(group));
            return tracing::warn!(partition, "cannot make a snapshot for a follower: {error}");
        }
    };
    core.repair(|cx| {
        let state = match cx.view.replicas.get(&group) {
            _ if group == GroupId::METADATA => Default::default(),
            Some(replica) => {
                let producers = replica.partition().producers();
                producers.checkpoint_at(start.offset, next_offset)
            }
            None => return,
        };
        cx.fx.inputs.push(In::SendSnapshot {
            group,
            to,
            beginning: LogSnapshot {
                start,
                next_offset,
                state,
                members: None,
            },
        });
        // The log begins with a whole batch, and some of its records may have been deleted.
        if start.offset > next_offset {
            cx.news.push(News::StartInsideBatch(group));
        }
    });
}

/// Consensus goes on with the old log until the new one is there.
pub(crate) fn receive(cx: &mut Cx<'_>, job: InstallSnapshotJob) {
    let partition = cx.view.label(job.group);
    let index = job.beginning.start.index;
    tracing::info!(
        partition,
        "installing a snapshot from the leader at index {index}"
    );
    cx.fx.jobs.push(Job::InstallSnapshot(job));
}

/// Takes the group out of consensus until its new log is in place. False if the snapshot is of no use any more.
fn detach(core: &impl Driver, job: &mut InstallSnapshotJob) -> bool {
    if job.is_detached {
        return true;
    }
    let Some(kept) = core.detach(job) else {
        return false;
    };
    (job.hard_state, job.forgot) = kept;
    job.is_detached = true;
    let group = job.group;
    core.repair(|cx| {
        if let Some(ranges) = cx.state.corrupt.get_mut(&group) {
            ranges.clear();
        }
        cx.log.set_lost_state(group, job.forgot == StateLoss::Votes);
        cx.log.set_members(group, job.beginning.members.clone());
        cx.news.push(News::Suspended(group, job.forgot));
    });
    true
}

/// Puts the new log in the place of the old one, and joins the group again. The old log stays until then.
pub(crate) async fn install(core: &impl Driver, mut job: InstallSnapshotJob) {
    let group = job.group;
    let label = || core.repair(|cx| cx.view.label(group));
    let mut told = String::new();
    let mut pause = RETRY;
    batches::first_tries(core, group).await;
    while !core.is_stopping() {
        match replace_log(core, &mut job).await {
            Ok(()) => return core.repair(|cx| finish(cx, &job)),
            Err(Missed::Gone) => return,
            Err(Missed::Moved) => {
                // The next snapshot has no use for these segments, and doesn't start before this one has ended.
                if !core.repair(|cx| is_over(&cx.view, &job)) {
                    drop(core.log().begin_copy(group).await);
                }
                return core.repair(|cx| give_up(cx, &job));
            }
            Err(Missed::Refused(why)) => {
                if why != told {
                    let partition = label();
                    let leader = job.leader;
                    tracing::warn!(
                        partition,
                        "node {leader} can't give all of its segments, and is asked again: {why}"
                    );
                    told = why;
                }
            }
            Err(Missed::Failed(error)) => {
                let why = error.to_string();
                if why != told {
                    let partition = label();
                    tracing::error!(partition, "cannot install the snapshot yet: {why}");
                    told = why;
                }
                wait_for_disk(core, &job).await;
            }
        }
        core.rt().sleep(pause).await;
        pause = RETRY_MAX.min(pause * 2);
    }
}

/// A full disk would fetch the same segments again and again, and each try delays the leader's compaction.
async fn wait_for_disk(core: &impl Driver, job: &InstallSnapshotJob) {
    let until = core.rt().now() + STUCK_RETRY;
    let asks_for_segments = job.beginning.start.offset < job.beginning.next_offset;
    let is_wanted = || !core.is_stopping() && !core.repair(|cx| is_over(&cx.view, job));
    while asks_for_segments && core.log().is_stuck() && is_wanted() && core.rt().now() < until {
        core.rt().sleep(RETRY).await;
    }
}

async fn replace_log(core: &impl Driver, job: &mut InstallSnapshotJob) -> Result<(), Missed> {
    let group = job.group;
    let start = job.beginning.start;
    let next_offset = job.beginning.next_offset;
    if start.offset < next_offset {
        segments::fetch(core, job).await?;
    }
    if core.repair(|cx| is_over(&cx.view, job)) {
        return Err(Missed::Gone);
    }
    if !core.log().has_copied(group, &job.copied) {
        job.copied.clear();
        return Err(Missed::Refused("something else was copied".to_owned()));
    }
    if !detach(core, job) {
        return Err(Missed::Moved);
    }
    let state = (group != GroupId::METADATA).then(|| job.beginning.state.clone());
    let begun = core
        .log()
        .install_snapshot(group, start, next_offset, job.hard_state, state);
    let begun = begun.await;
    // If that has failed, it has taken along what was copied.
    job.copied.clear();
    begun.map_err(|error| match error.kind {
        Kind::NoSuchGroup | Kind::Closed => Missed::Gone,
        _ => Missed::Failed(error),
    })
}

/// The snapshot is outdated. The leader has to send another one.
fn give_up(cx: &mut Cx<'_>, job: &InstallSnapshotJob) {
    let news = if job.is_detached {
        new_log(cx, job).map(News::Abandoned)
    } else {
        Some(News::Postponed(job.group, job.number))
    };
    cx.news.extend(news);
}

fn finish(cx: &mut Cx<'_>, job: &InstallSnapshotJob) {
    let key = PartitionKey {
        topic: TopicId::METADATA,
        partition: Default::default(),
    };
    let found = if job.group == GroupId::METADATA {
        Some(Box::new(restored(cx.log, job, key)))
    } else {
        new_log(cx, job)
    };
    cx.news
        .extend(found.map(|found| News::Installed(found, job.forgot)));
}

/// The new log of a partition. None if the replica that it was meant for has left.
fn new_log(cx: &Cx<'_>, job: &InstallSnapshotJob) -> Option<Box<RestoredGroup>> {
    let key = cx.view.replicas.get(&job.group)?.assigned.key;
    (!is_over(&cx.view, job)).then(|| Box::new(restored(cx.log, job, key)))
}

/// The new log, as a start would find it.
fn restored(log: &Log, job: &InstallSnapshotJob, key: PartitionKey) -> RestoredGroup {
    let group = job.group;
    let settled = job.settled();

    RestoredGroup {
        group,
        topic: key.topic,
        partition: key.partition,
        journal: JournalId(0),
        hard_state: job.hard_state,
        start: log.log_start(group).unwrap_or(job.beginning.start),
        settled,
        entries: Vec::new(),
        terms: log.terms(group),
        checkpoint: Some(Checkpoint {
            index: settled.index,
            data: job.beginning.state.clone(),
        }),
        corruption: Vec::new(),
        has_lost_state: job.forgot == StateLoss::Votes,
        // The replica was started before, so nothing compares its id again.
        replica: 0,
        members: job.beginning.members.clone(),
        start_said: Offset(0),
        bound_said: Offset(0),
    }
}
