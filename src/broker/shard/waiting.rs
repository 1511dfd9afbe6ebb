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

/// A connection asks for one at a time, so only those whose askers have given up can fill this.
const CREATIONS_MAX: usize = 16_384;

#[derive(Default)]
pub(super) struct Waiting {
    /// Produce requests, and requests for transaction markers.
    pub(super) produces: Visits<Produced>,
    /// DeleteRecords.
    pub(super) trims: Visits<Offset>,
    pub(super) fetches: Waits,
    /// Creations of topics whose names may still be leased. They are tried again at each tick.
    pub(super) creations: Vec<(ReplyTo, AdminRequest)>,
    /// Replicas with batches that wait for room in the log, in the order in which they get it.
    pub(super) blocked: VecDeque<GroupId>,
    /// Replicas with committed batches that wait until `min.insync.replicas` members hold them.
    pub(super) spreading: BTreeSet<GroupId>,
}

impl Waiting {
    pub(super) fn postpone(&mut self, to: ReplyTo, request: AdminRequest, fx: &mut Effects) {
        if self.creations.len() < CREATIONS_MAX {
            self.creations.push((to, request))
        } else {
            fx.reply(to, Reply::Admin(Err(Error::TimedOut)))
        }
    }

    /// The request is answered once all of its batches have an outcome.
    pub(super) fn produced(&mut self, item: ItemId, outcome: Result<Produced>, fx: &mut Effects) {
        if let Some((to, outcomes)) = self.produces.settle(item, outcome) {
            fx.reply(to, Reply::Produce(outcomes));
        }
    }

    /// The same for markers, whose answer also waits for a flush.
    pub(super) fn marked(&mut self, item: ItemId, outcome: Result<Produced>, fx: &mut Effects) {
        if let Some((to, outcomes)) = self.produces.settle(item, outcome) {
            let flushed = Flushed::Markers(outcomes);
            fx.jobs.push(Job::Flush(FlushJob { to, flushed }));
        }
    }

    /// The same for new log starts.
    pub(super) fn trimmed(&mut self, item: ItemId, outcome: Result<Offset>, fx: &mut Effects) {
        if let Some((to, outcomes)) = self.trims.settle(item, outcome) {
            let flushed = Flushed::Starts(outcomes);
            fx.jobs.push(Job::Flush(FlushJob { to, flushed }));
        }
    }
}
