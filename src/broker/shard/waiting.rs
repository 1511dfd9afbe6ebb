//! The requests that wait on a core, and the replicas that they wait for.

use std::collections::{BTreeSet, VecDeque};

use corelog_base::{GroupId, Offset};

use super::fetch_waits::Waits;
use crate::api::Produced;
use crate::api::admin::AdminRequest;
use crate::step::effects::Effects;
use crate::step::job::{FlushJob, Flushed, Job};
use crate::step::message::{Reply, ReplyTo};
use crate::step::visits::{ItemId, Visits};
use crate::{Error, Result};

/// The maximum number of postponed topic creations. A connection requests one at a time, so only
/// abandoned requests can reach this limit.
const CREATIONS_MAX/*>POSTPONED_CREATIONS_MAX*/: usize = 16_384;

/// The requests that wait on a core for their outcome, and the replicas that hold them up. Kafka
/// calls this the purgatory.
#[derive(Default)]
pub(super) struct Waiting/*>WaitingRequests*/ {
    /// The produce and transaction marker requests that wait for their batches to commit.
    pub(super) produces: Visits<Produced>,
    /// The DeleteRecords requests that wait for their new log starts.
    pub(super) trims: Visits<Offset>,
    pub(super) fetches: Waits,
    /// The requests to create topics whose names may still be leased. They are retried at each
    /// tick.
    pub(super) creations/*>postponed_creations*/: Vec<(ReplyTo, AdminRequest)>,
    /// The replicas with batches that wait for space in the log, in the order in which they get it.
    pub(super) blocked: VecDeque<GroupId>,
    /// The replicas with committed batches that wait until `min.insync.replicas` members hold them.
    pub(super) spreading/*>awaiting_min_isr*/: BTreeSet<GroupId>,
}

impl Waiting {
    /// Queues a topic creation for the next tick, or fails it with `TimedOut` if the queue is full.
    pub(super) fn postpone/*>postpone_creation*/(&mut self, reply_to: ReplyTo, request: AdminRequest, effects: &mut Effects) {
        if self.creations.len() < CREATIONS_MAX {
            self.creations.push((reply_to, request))
        } else {
            effects.reply(reply_to, Reply::Admin(Err(Error::TimedOut)))
        }
    }

    /// Records the outcome of one batch of a produce request. Replies once all its batches have an
    /// outcome.
    pub(super) fn produced/*>complete_batch*/(&mut self, item: ItemId, outcome: Result<Produced>, effects: &mut Effects) {
        if let Some((reply_to, outcomes)) = self.produces.settle(item, outcome) {
            effects.reply(reply_to, Reply::Produce(outcomes));
        }
    }

    /// Records the outcome of one transaction marker. After the request's last marker, queues a job
    /// that flushes the log and replies.
    pub(super) fn marked/*>complete_marker*/(&mut self, item: ItemId, outcome: Result<Produced>, effects: &mut Effects) {
        if let Some((reply_to, outcomes)) = self.produces.settle(item, outcome) {
            let flushed = Flushed::Markers(outcomes);
            effects.jobs.push(Job::Flush(FlushJob { to: reply_to, flushed }));
        }
    }

    /// Records the outcome of one partition of a DeleteRecords request. After the last one, queues
    /// a job that flushes the log and replies.
    pub(super) fn trimmed/*>complete_trim*/(&mut self, item: ItemId, outcome: Result<Offset>, effects: &mut Effects) {
        if let Some((reply_to, outcomes)) = self.trims.settle(item, outcome) {
            let flushed = Flushed::Starts(outcomes);
            effects.jobs.push(Job::Flush(FlushJob { to: reply_to, flushed }));
        }
    }
}
