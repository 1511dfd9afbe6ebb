//! Repairs large batches that a start has found corrupt before they were settled.
//!
//! Consensus and the producers' state need every unsettled entry, so such a replica starts as a corrupt one. It fetches
//! the batches from the other replicas, and starts again with all of its state. That needs no leader, and the others may
//! be corrupt in other batches. A leader's snapshot replaces the log only if the first tries have failed.
//!
//! An only voter gives the batches up instead. They become a corrupt part of their segment, and the partition goes on.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::BytesMut;
use corelog_base::{ColdSort, Entry, GroupId, NodeId};
use corelog_log::{CorruptBatch, Position, RestoredGroup};

use super::blocks::{RETRY, TRIES_MAX, ask};
use super::cx::{Cx, Driver, News};
use crate::metadata::{Placed, voters_elsewhere};
use crate::remote::SegmentPart;
use crate::replica::checkpoint_without;
use crate::replica::condition::Condition;
use crate::step::job::{Job, RepairBatchesJob};

/// How often a snapshot looks whether it has to wait any longer.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// A replica starts with a corrupt log. `may_go_on` says that it would simply start if that log were sound.
pub(crate) fn start(cx: &mut Cx<'_>, placed: &Placed, found: &RestoredGroup, may_go_on: bool) {
    let corrupt = cx.log.corrupt_batches(found.group);
    if corrupt.is_empty() {
        return;
    }
    if !may_go_on || found.has_lost_state || placed.survives() {
        // The next start may not know any more what else this replica has lost.
        return cx.log.forbid_batch_repair(found.group);
    }
    let has_only_learners = placed.is_first_alone() && voters_elsewhere(found, cx.view.node) == 0;
    cx.state.fetching_batches.insert(found.group);
    cx.fx
        .jobs
        .push(Job::RepairBatches(Box::new(RepairBatchesJob {
            found: found.clone(),
            corrupt,
            others: placed.others.iter().map(|member| member.node).collect(),
            is_only_voter: placed.others.is_empty() || has_only_learners,
        })));
}

/// Waits until the first tries to fetch a group's batches have ended. A snapshot costs the whole log and its votes.
pub(super) async fn first_tries(core: &impl Driver, group: GroupId) {
    while !core.is_stopping() && core.repair(|cx| cx.state.fetching_batches.contains(&group)) {
        core.rt().sleep(LOOK_EVERY).await;
    }
}

/// Until the replica goes on, has another log, or has left.
pub(crate) async fn run(core: &impl Driver, job: &RepairBatchesJob) {
    let group = job.found.group;
    let partition = core.repair(|cx| cx.view.label(group));
    let mut fetched = BTreeMap::new();
    let mut tries = 0;
    while !core.is_stopping() && core.repair(|cx| is_wanted(cx, job)) {
        for node in &job.others {
            for batch in &job.corrupt {
                if fetched.contains_key(&batch.index) {
                    continue;
                }
                match fetch(core, *node, group, batch).await {
                    Fetched::Sound(entry) => drop(fetched.insert(batch.index, entry)),
                    Fetched::Missing => {}
                    Fetched::NoAnswer => break,
                }
            }
        }
        if fetched.len() == job.corrupt.len() {
            core.repair(|cx| restore(cx, job, fetched.into_values().collect()));
            break;
        }
        // A learner may have them, and may not answer while this node starts.
        if job.is_only_voter && (job.others.is_empty() || tries >= 3 * TRIES_MAX) {
            give_up(core, job, &partition).await;
            break;
        }
        tries += 1;
        if tries == TRIES_MAX {
            tracing::warn!(
                partition,
                "no other replica has given the corrupt batches yet"
            );
            core.repair(|cx| cx.state.fetching_batches.remove(&group));
        }
        core.rt().sleep(RETRY).await;
    }
    core.repair(|cx| cx.state.fetching_batches.remove(&group));
}

/// Whether the replica is as it has started. One that has left consensus is getting a snapshot.
fn is_waiting(cx: &Cx<'_>, group: GroupId) -> bool {
    match cx.view.conditions.of(group) {
        Condition::ReadOnly => true,
        Condition::Corrupt => cx.view.consensus.configuration(group).is_some(),
        _ => false,
    }
}

fn is_wanted(cx: &Cx<'_>, job: &RepairBatchesJob) -> bool {
    let group = job.found.group;
    is_waiting(cx, group) && cx.log.corrupt_batches(group) == job.corrupt
}

enum Fetched {
    Sound(Entry),
    /// That replica lacks it, has it corrupt, or has another batch there.
    Missing,
    NoAnswer,
}

async fn fetch(core: &impl Driver, node: NodeId, group: GroupId, batch: &CorruptBatch) -> Fetched {
    let mut data = BytesMut::new();
    while (data.len() as u64) < batch.bytes {
        if core.is_stopping() {
            return Fetched::NoAnswer;
        }
        let from = batch.offsets.start;
        let skip = data.len() as u64;
        let bytes = u32::try_from(batch.bytes - skip).unwrap_or(u32::MAX);
        match ask(
            core,
            node,
            group,
            SegmentPart::Records { from, skip, bytes },
        )
        .await
        {
            Ok(Some(piece)) if !piece.is_empty() => data.extend_from_slice(&piece),
            Ok(None) => return Fetched::NoAnswer,
            _ => return Fetched::Missing,
        }
    }
    batch
        .entry(data.freeze())
        .map_or(Fetched::Missing, Fetched::Sound)
}

fn restore(cx: &mut Cx<'_>, job: &RepairBatchesJob, entries: Vec<Entry>) {
    let mut found = job.found.clone();
    if !is_waiting(cx, found.group) || !cx.log.restore_batches(found.group, &entries) {
        return;
    }
    let partition = cx.view.label(found.group);
    for range in std::mem::take(&mut found.corruption) {
        let from = range.base_offset;
        let upto = range.next_offset;
        tracing::info!(partition, "offsets {from} to {upto} are repaired");
    }
    found.entries.extend(entries);
    found.entries.cold_sort_by_key(|entry| entry.index);
    cx.news.push(News::Repaired(Box::new(found)));
}

/// All that an only voter has flushed counts as committed, because nobody could have decided otherwise.
async fn give_up(core: &impl Driver, job: &RepairBatchesJob, partition: &str) {
    let group = job.found.group;
    let mut found = job.found.clone();
    let lost = job.corrupt.iter().map(|batch| {
        let end = Position {
            index: batch.index,
            term: batch.term,
            next_offset: batch.offsets.end,
        };
        (end, batch.bytes)
    });
    let lost: Vec<(Position, u64)> = lost.collect();
    let (Some(checkpoint), Some(&(last, _))) = (
        checkpoint_without(&found, &lost, core.rt().wall()),
        lost.last(),
    ) else {
        return tracing::error!(
            partition,
            "partition takes no writes: the end of a transaction may be lost"
        );
    };
    let mut is_told = false;
    while let Err(error) = core.log().give_up_batches(group, checkpoint.clone()).await {
        if core.is_stopping() || !core.repair(|cx| is_wanted(cx, job)) {
            return;
        }
        if !std::mem::replace(&mut is_told, true) {
            tracing::warn!(
                partition,
                "cannot go on behind the corrupt batches yet: {error}"
            );
        }
        core.rt().sleep(RETRY).await;
    }
    (found.settled, found.checkpoint) = (last, Some(checkpoint));
    found.hard_state.commit = found.hard_state.commit.max(last.index);
    found.entries.retain(|entry| entry.index > last.index);
    found.corruption.clear();
    core.repair(|cx| {
        if is_waiting(cx, group) {
            tracing::info!(
                partition,
                "partition takes writes again: only its corrupt offsets are refused"
            );
            cx.news.push(News::Repaired(Box::new(found)));
        }
    });
}
