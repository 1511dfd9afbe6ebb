//! The requests that wait on a core, and the replicas that they wait for.

use std::collections::{BTreeSet, VecDeque};

use corelog_base::{GroupId, Offset};

use crate::api::ProducedBatch;
use crate::api::admin::AdminRequest;
use crate::step::effects::Effects;
use crate::step::job::{DurableReply, FlushAndReplyJob, Job};
use crate::step::message::{ReplyTo, ShardReply};
use crate::step::open_requests::{OpenRequests, RequestItemId};
use crate::{Error, Result};

/// The maximum number of postponed topic creations. A connection requests one at a time, so only
/// abandoned requests can reach this limit.
const POSTPONED_CREATIONS_MAX: usize = 16_384;

/// The requests that wait on a core for their outcome, and the replicas that hold them up. Kafka
/// calls this the purgatory.
#[derive(Default)]
pub(super) struct WaitingRequests {
    /// The produce and transaction marker requests that wait for their batches to commit.
    pub(super) produces: OpenRequests<ProducedBatch>,
    /// The DeleteRecords requests that wait for their new log starts.
    pub(super) trims: OpenRequests<Offset>,
    /// The requests to create topics whose names may still be leased. They are retried at each
    /// tick.
    pub(super) postponed_creations: Vec<(ReplyTo, AdminRequest)>,
    /// The replicas with batches that wait for space in the log, in the order in which they get it.
    pub(super) blocked: VecDeque<GroupId>,
    /// The replicas with committed batches that wait until `min.insync.replicas` members hold them.
    pub(super) awaiting_min_isr: BTreeSet<GroupId>,
}

impl WaitingRequests {
    /// Queues a topic creation for the next tick, or fails it with `TimedOut` if the queue is full.
    pub(super) fn postpone_creation(
        &mut self,
        reply_to: ReplyTo,
        request: AdminRequest,
        effects: &mut Effects,
    ) {
        if self.postponed_creations.len() < POSTPONED_CREATIONS_MAX {
            self.postponed_creations.push((reply_to, request))
        } else {
            effects.reply(reply_to, ShardReply::Admin(Err(Error::TimedOut)))
        }
    }

    /// Records the outcome of one batch of a produce request. Replies once all its batches have an
    /// outcome.
    pub(super) fn complete_batch(
        &mut self,
        item: RequestItemId,
        outcome: Result<ProducedBatch>,
        effects: &mut Effects,
    ) {
        if let Some((reply_to, outcomes)) = self.produces.complete_item(item, outcome) {
            effects.reply(reply_to, ShardReply::Produce(outcomes));
        }
    }

    /// Records the outcome of one transaction marker. After the request's last marker, queues a job
    /// that flushes the log and replies.
    pub(super) fn complete_marker(
        &mut self,
        item: RequestItemId,
        outcome: Result<ProducedBatch>,
        effects: &mut Effects,
    ) {
        if let Some((reply_to, outcomes)) = self.produces.complete_item(item, outcome) {
            effects.jobs.push(Job::FlushAndReply(FlushAndReplyJob {
                reply_to,
                reply: DurableReply::Markers(outcomes),
            }));
        }
    }

    /// Records the outcome of one partition of a DeleteRecords request. After the last one, queues
    /// a job that flushes the log and replies.
    pub(super) fn complete_trim(
        &mut self,
        item: RequestItemId,
        outcome: Result<Offset>,
        effects: &mut Effects,
    ) {
        if let Some((reply_to, outcomes)) = self.trims.complete_item(item, outcome) {
            effects.jobs.push(Job::FlushAndReply(FlushAndReplyJob {
                reply_to,
                reply: DurableReply::LogStarts(outcomes),
            }));
        }
    }
}
