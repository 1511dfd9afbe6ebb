//! Sends the batches of a produce request to their owning cores, with at most one message and one
//! reply per core.

use std::rc::Rc;

use corelog_base::{CoreId, Monotonic, TypedRequest};
use corelog_metrics::{Finding, FindingKind, FindingSubject};
use corelog_rt::ReusableTimer;
use smallvec::{SmallVec, smallvec};

use crate::api::items::ProduceItem;
use crate::api::{ProduceRequest, ProducedBatch};
use crate::core::{Core, PendingReply, route, store_outcomes};
use crate::sample::RequestTiming;
use crate::step::message::ShardProduceRequest;
use crate::step::shard_requests;
use crate::{Broker, Error, Outcomes};

/// The finding that makes a core refuse all writes for as long as it is set.
const TAKES_NO_WRITES: FindingKind = FindingKind::problem("takes_no_writes");

/// A produce request whose batches have been sent to their cores, in the order of submission.
/// [`SubmittedProduce::outcomes`] waits for the results.
pub struct SubmittedProduce {
    core: Rc<Core>,
    deadline: Monotonic,
    /// The number of batches in the request.
    part_count: usize,
    /// The batches that were refused without being sent, each with its index in the request.
    pub(super) refused: Vec<(usize, Error)>,
    /// One entry per owning core: the indexes of the batches sent to it, and the receiver of its
    /// reply.
    pub(super) pending_replies: SmallVec<[(PartIndexes, PendingReply); 1]>,
}

/// The indexes, within a request, of the batches that go to one core.
pub(super) type PartIndexes = SmallVec<[usize; 2]>;

impl Broker {
    /// Makes this core refuse batches, offset commits and transactions, or accept them again if
    /// `reason` is `None`. The reason appears in the errors of batches and in the cluster's health.
    pub fn refuse_writes(&self, reason: Option<Finding>) {
        self.put_finding(TAKES_NO_WRITES, FindingSubject::Node, reason);
    }

    /// Sends each batch to the core that owns its partition, without waiting for the commits.
    ///
    /// On return, the batches are ordered after all earlier submissions and before all later ones.
    /// So a connection awaits its submissions in order, and their outcomes concurrently.
    ///
    /// Not cancel-safe: a dropped call may have sent some of the batches.
    pub async fn submit_produce(&self, request: ProduceRequest) -> SubmittedProduce {
        self.submit_timed(request, None).await
    }

    /// Submits a produce request like [`Broker::submit_produce`]. With `timing`, the owning cores
    /// also measure its latency for metrics.
    pub async fn submit_timed(
        &self,
        request: ProduceRequest,
        timing: Option<RequestTiming>,
    ) -> SubmittedProduce {
        let now = self.0.rt.turn_time();
        let mut submitted =
            SubmittedProduce::new(&self.0, now + request.timeout, request.parts.len());

        // Send at once where the mesh has a credit, and wait for the other cores afterwards.
        let mut blocked = Vec::new();
        submitted.split_by_core(request, now, timing, |submitted, owner, indexes, core_request| {
            match self.0.try_reserve(owner) {
                Some(permit) => {
                    let core_request = shard_requests::Produce(core_request).into_enum();
                    let receiver = self.0.send_reserved(permit, core_request);
                    submitted.pending_replies.push((indexes, receiver));
                }
                None => blocked.push((owner, indexes, core_request)),
            }
        });

        if !blocked.is_empty() {
            // Boxed, so that the future of each request stays small.
            Box::pin(async {
                for (owner, indexes, core_request) in blocked {
                    let core_request = shard_requests::Produce(core_request).into_enum();
                    let receiver = self.0.send_request(owner, core_request).await;
                    submitted.pending_replies.push((indexes, receiver));
                }
            })
            .await;
        }

        submitted
    }

    /// Submits a produce request, and waits until each batch is committed, refused or timed out.
    pub async fn produce(&self, request: ProduceRequest) -> Outcomes<ProducedBatch> {
        self.submit_produce(request).await.outcomes().await
    }
}

/// Returns the reason why this core refuses writes, if it does. See [`Broker::refuse_writes`].
pub(super) fn write_refusal(core: &Core) -> Option<String> {
    core.shard.with(|shard| {
        shard.findings_mut().message(TAKES_NO_WRITES, FindingSubject::Node).map(str::to_owned)
    })
}

impl SubmittedProduce {
    pub(super) fn new(core: &Rc<Core>, deadline: Monotonic, part_count: usize) -> Self {
        Self {
            core: Rc::clone(core),
            deadline,
            part_count,
            refused: Vec::new(),
            pending_replies: SmallVec::new(),
        }
    }

    /// Splits `request` into one request per owning core, and passes each to `send`. Batches that
    /// cannot be routed are recorded as refused.
    fn split_by_core(
        &mut self,
        request: ProduceRequest,
        now: Monotonic,
        timing: Option<RequestTiming>,
        mut send: impl FnMut(&mut Self, CoreId, PartIndexes, ShardProduceRequest),
    ) {
        let refusal = write_refusal(&self.core);
        let acks = request.acks;
        let deadline = self.deadline;
        let new_request = |item| ShardProduceRequest {
            timing,
            acks,
            wait: now..deadline,
            items: SmallVec::from_buf([item]),
        };

        let mut by_core: Vec<(CoreId, PartIndexes, ShardProduceRequest)> = Vec::new();
        for (index, part) in request.parts.into_iter().enumerate() {
            let routed = match &refusal {
                Some(reason) => Err(Error::ReadOnly(reason.clone())),
                None => route(&self.core, part.key),
            };
            let (group, owner) = match routed {
                Ok(destination) => destination,
                Err(error) => {
                    self.refused.push((index, error));
                    continue;
                }
            };

            let item = ProduceItem {
                group,
                verified: part.verified,
                header: part.header,
                batch: part.batch,
            };
            match by_core.iter_mut().find(|(to, ..)| *to == owner) {
                // A single batch is sent directly, which saves the allocation of `by_core`.
                None if self.part_count == 1 => {
                    send(self, owner, smallvec![index], new_request(item))
                }
                None => by_core.push((owner, smallvec![index], new_request(item))),
                Some((_, indexes, core_request)) => {
                    indexes.push(index);
                    core_request.items.push(item);
                }
            }
        }

        for (owner, indexes, core_request) in by_core {
            send(self, owner, indexes, core_request);
        }
    }

    /// Waits until every batch is committed or refused, at most for the request's timeout. Dropping
    /// the future discards the outcomes, but the batches may still be committed.
    pub async fn outcomes(self) -> Outcomes<ProducedBatch> {
        let timer = ReusableTimer::new(&self.core.rt);
        self.outcomes_with(&timer).await
    }

    /// Waits like [`SubmittedProduce::outcomes`], with the timer that the requests of a connection
    /// share.
    pub async fn outcomes_with(mut self, timer: &ReusableTimer) -> Outcomes<ProducedBatch> {
        let mut outcomes = Vec::new();
        for (indexes, receiver) in &mut self.pending_replies {
            let reply = match timer.timeout_at(self.deadline, receiver).await {
                Ok(Some(reply)) => {
                    let received = shard_requests::Produce::unpack_reply(reply);
                    // If one core had all batches, its reply is in the order of the request.
                    if indexes.len() == self.part_count {
                        return received;
                    }
                    Ok(received)
                }
                Ok(None) => Err(Error::Stopping),
                Err(_) => Err(Error::TimedOut),
            };

            // Allocate only now, so that a request for a single core needs no second list.
            outcomes.resize(self.part_count, None);
            store_outcomes(&mut outcomes, indexes, reply);
        }

        outcomes.resize(self.part_count, None);
        for (index, error) in self.refused {
            outcomes[index] = Some(Err(error));
        }

        outcomes
            .into_iter()
            .map(|outcome| outcome.expect("every part was refused or sent"))
            .collect()
    }
}
