//! Produce: at most one message per core, and one reply slot per visit.

use std::rc::Rc;

use corelog_base::{CoreId, Monotonic};
use corelog_rt::local::Receiver;
use corelog_rt::timeout_at;
use smallvec::{SmallVec, smallvec};

use crate::api::items::ProduceItem;
use crate::api::{ProducePart, ProduceRequest, Produced};
use crate::core::{Core, route, spread};
use crate::sample::Timed;
use crate::status::findings::{Finding, FindingKind, Subject};
use crate::step::message::{ProduceVisit, Reply, Request};
use crate::{Broker, Error, Outcomes};

const TAKES_NO_WRITES: FindingKind = FindingKind::problem("takes_no_writes");

/// A produce request whose batches are on their way, in the order of submission.
pub struct SubmittedProduce {
    here: Rc<Core>,
    deadline: Monotonic,
    part_count: usize,
    /// The parts that went to no core, by their places in the request.
    pub(super) refused: Vec<(usize, Error)>,
    /// Which parts each core was asked for, and where its answer comes.
    pub(super) visits: SmallVec<[(Places, Receiver<Reply>); 1]>,
}

pub(super) type Places = SmallVec<[usize; 2]>;

impl Broker {
    /// This core refuses batches, commits and transactions while there is a reason. They and the cluster's health are told why.
    pub fn refuse_writes(&self, why: Option<Finding>) {
        self.put_finding(TAKES_NO_WRITES, Subject::Node, why);
    }

    /// Sends every batch to the core that owns its partition. When this returns, the batches are
    /// behind all that was submitted before and before all that is submitted after, so a
    /// connection awaits this in order and the outcomes side by side. Not cancel-safe: a drop
    /// before it returns may have sent some of the batches.
    pub async fn submit_produce(&self, request: ProduceRequest) -> SubmittedProduce {
        self.submit_timed(request, None).await
    }

    /// The same, and the owners of its partitions time a request that the listener has chosen.
    pub async fn submit_timed(
        &self,
        request: ProduceRequest,
        timed: Option<Box<Timed>>,
    ) -> SubmittedProduce {
        let now = self.0.rt.now();
        let mut submitted =
            SubmittedProduce::new(&self.0, now + request.timeout, request.parts.len());
        let mut waiting = Vec::new();
        submitted.plan(
            request,
            (now, timed),
            |submitted, core, places, visit| match self.0.admit(core) {
                Some(admitted) => submitted
                    .visits
                    .push((places, self.0.send(admitted, Request::Produce(visit)))),
                None => waiting.push((core, places, visit)),
            },
        );
        if !waiting.is_empty() {
            // Boxed, so that the future of each request stays small.
            Box::pin(async {
                for (core, places, visit) in waiting {
                    submitted
                        .visits
                        .push((places, self.0.ask(core, Request::Produce(visit)).await));
                }
            })
            .await;
        }
        submitted
    }

    /// Submits and waits.
    pub async fn produce(&self, request: ProduceRequest) -> Outcomes<Produced> {
        self.submit_produce(request).await.outcomes().await
    }
}

/// See [`Broker::refuse_writes`].
pub(super) fn write_refusal(core: &Core) -> Option<String> {
    core.shard.with(|shard| {
        shard
            .findings_mut()
            .why(TAKES_NO_WRITES, Subject::Node)
            .map(str::to_owned)
    })
}

impl SubmittedProduce {
    pub(super) fn new(here: &Rc<Core>, deadline: Monotonic, part_count: usize) -> Self {
        Self {
            here: Rc::clone(here),
            deadline,
            part_count,
            refused: Vec::new(),
            visits: SmallVec::new(),
        }
    }

    /// Makes one visit for each core that owns some of the parts.
    fn plan(
        &mut self,
        request: ProduceRequest,
        (now, timed): (Monotonic, Option<Box<Timed>>),
        mut send: impl FnMut(&mut Self, CoreId, Places, ProduceVisit),
    ) {
        let refusal = write_refusal(&self.here);
        let acks = request.acks;
        let deadline = self.deadline;
        let visit = |item| ProduceVisit {
            timed: timed.clone(),
            acks,
            wait: now..deadline,
            items: SmallVec::from_buf([item]),
        };
        let mut planned: Vec<(CoreId, Places, ProduceVisit)> = Vec::new();
        for (
            place,
            ProducePart {
                key,
                verified,
                header,
                batch,
            },
        ) in request.parts.into_iter().enumerate()
        {
            let routed = match &refusal {
                Some(why) => Err(Error::ReadOnly(why.clone())),
                None => route(&self.here, key),
            };
            let Ok((group, core)) = routed.map_err(|error| self.refused.push((place, error)))
            else {
                continue;
            };
            let item = ProduceItem {
                group,
                verified,
                header,
                batch,
            };
            match planned.iter_mut().find(|(to, ..)| *to == core) {
                None if self.part_count == 1 => send(self, core, smallvec![place], visit(item)),
                None => planned.push((core, smallvec![place], visit(item))),
                Some((_, places, visit)) => {
                    places.push(place);
                    visit.items.push(item);
                }
            }
        }
        for (core, places, visit) in planned {
            send(self, core, places, visit);
        }
    }

    /// Waits until every batch is committed or refused, at most for the request's timeout.
    /// Dropping it abandons the answers; the batches may still be committed.
    pub async fn outcomes(mut self) -> Outcomes<Produced> {
        let mut outcomes = Vec::new();
        for (places, receiver) in &mut self.visits {
            let reply = match timeout_at(&self.here.rt, self.deadline, receiver).await {
                Ok(Some(Reply::Produce(all))) if places.len() == self.part_count => return all,
                Ok(Some(Reply::Produce(some))) => Ok(some),
                Ok(Some(_)) => unreachable!("a produce visit is answered by its outcomes"),
                Ok(None) => Err(Error::Stopping),
                Err(_) => Err(Error::TimedOut),
            };
            outcomes.resize(self.part_count, None);
            spread(&mut outcomes, places, reply);
        }
        outcomes.resize(self.part_count, None);
        for (place, error) in self.refused {
            outcomes[place] = Some(Err(error));
        }
        outcomes
            .into_iter()
            .map(|one| one.expect("every part was refused or sent"))
            .collect()
    }
}
