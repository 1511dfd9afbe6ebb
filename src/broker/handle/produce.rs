//! Produce: at most one message per core, and one reply slot per visit.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_rt::local::Receiver;
use corelog_rt::{Runtime, timeout};

use crate::api::{ProduceRequest, Produced};
use crate::core::{Core, route, spread};
use crate::findings::{Finding, FindingKind, Subject};
use crate::items::ProduceItem;
use crate::message::{ProduceVisit, Reply, Request};
use crate::{Broker, Error, Outcomes, Result};

const TAKES_NO_WRITES: FindingKind = FindingKind::problem("takes_no_writes");

/// A produce request whose batches are on their way, in the order of submission.
pub struct SubmittedProduce {
    here: Rc<Core>,
    deadline: Monotonic,
    /// One per part. None until the part's visit is answered.
    outcomes: Vec<Option<Result<Produced>>>,
    visits: Vec<Visit>,
}

/// What was asked of one core: which parts, and where the answer comes.
struct Visit {
    parts: Vec<usize>,
    receiver: Receiver<Reply>,
}

impl Broker {
    /// This core refuses all batches of its clients while there is a reason. They and the cluster's health are told why.
    pub fn refuse_writes(&self, why: Option<Finding>) {
        self.put_finding(TAKES_NO_WRITES, Subject::Node, why);
    }

    /// Sends every batch to the core that owns its partition. When this returns, the batches are
    /// behind all that was submitted before and before all that is submitted after, so a
    /// connection awaits this in order and the outcomes side by side. Not cancel-safe: a drop
    /// before it returns may have sent some of the batches.
    pub async fn submit_produce(&self, request: ProduceRequest) -> SubmittedProduce {
        let here = Rc::clone(&self.0);
        let now = here.rt.now();
        let deadline = now + request.timeout;
        let mut outcomes: Vec<Option<Result<Produced>>> = Vec::new();
        let mut planned: Vec<(Vec<usize>, Vec<ProduceItem>)> = Vec::new();
        planned.resize_with(usize::from(here.cores), Default::default);
        let refusal = here.shard.with(|shard| {
            let why = shard.findings_mut().why(TAKES_NO_WRITES, Subject::Node);
            why.map(str::to_owned)
        });
        for (index, part) in request.parts.into_iter().enumerate() {
            let routed = match &refusal {
                Some(why) => Err(Error::ReadOnly(why.clone())),
                None => route(&here, part.key),
            };
            outcomes.push(routed.as_ref().err().cloned().map(Err));
            if let Ok((group, core)) = routed {
                let (parts, items) = &mut planned[usize::from(core.0)];
                parts.push(index);
                items.push(ProduceItem {
                    group,
                    verified: part.verified,
                    header: part.header,
                    batch: part.batch,
                });
            }
        }
        let mut visits = Vec::new();
        for (core, (parts, items)) in (0u16..).zip(planned) {
            if items.is_empty() {
                continue;
            }
            let visit = ProduceVisit {
                acks: request.acks,
                wait: now..deadline,
                items,
            };
            let core = corelog_base::CoreId(core);
            let receiver = here.ask(core, Request::Produce(visit)).await;
            visits.push(Visit { parts, receiver });
        }
        SubmittedProduce {
            here,
            deadline,
            outcomes,
            visits,
        }
    }

    /// Submits and waits.
    pub async fn produce(&self, request: ProduceRequest) -> Outcomes<Produced> {
        self.submit_produce(request).await.outcomes().await
    }
}

impl SubmittedProduce {
    /// Waits until every batch is committed or refused, at most for the request's timeout.
    /// Dropping it abandons the answers; the batches may still be committed.
    pub async fn outcomes(mut self) -> Outcomes<Produced> {
        for visit in self.visits {
            let left = self.deadline.since(self.here.rt.now());
            let reply = wait(&self.here.rt, left, visit.receiver).await;
            spread(&mut self.outcomes, &visit.parts, reply);
        }
        let all = self.outcomes.into_iter();
        all.map(|outcome| outcome.unwrap_or(Err(Error::TimedOut)))
            .collect()
    }
}

async fn wait(
    rt: &Runtime,
    left: Duration,
    receiver: Receiver<Reply>,
) -> Result<Outcomes<Produced>> {
    match timeout(rt, left, receiver).await {
        Ok(Some(Reply::Produce(outcomes))) => Ok(outcomes),
        Ok(Some(_)) => unreachable!("a produce visit is answered by its outcomes"),
        Ok(None) => Err(Error::Stopping),
        Err(_) => Err(Error::TimedOut),
    }
}
