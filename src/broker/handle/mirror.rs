//! MirrorAppend, which takes a produce's way with many batches per partition, and what leaders know of mirrors.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{CoreId, MirrorStanding, Offset};

use super::produce::{Places, SubmittedProduce, write_refusal};
use crate::api::{MirrorEnds, MirrorHolder, MirrorPart, PartitionKey, TrimPart};
use crate::core::{route, scatter};
use crate::step::message::{MirrorVisit, Reply, Request};
use crate::{Broker, Error, Outcomes};

/// What is left of a part whose batches are on their way.
struct Sent {
    key: PartitionKey,
    outcome_count: usize,
    /// After its last batch.
    end: Option<Offset>,
    log_start: Option<Offset>,
}

/// A MirrorAppend request whose batches are on their way.
pub struct SubmittedMirror {
    batches: SubmittedProduce,
    parts: Vec<Sent>,
}

impl Broker {
    /// Keeps the order of calls, as [`Broker::submit_produce`] does. Not cancel-safe either.
    pub async fn submit_mirror(
        &self,
        holder: MirrorHolder,
        parts: Vec<MirrorPart>,
        timeout: Duration,
    ) -> SubmittedMirror {
        let now = self.0.rt.now();
        let count = parts.iter().map(MirrorPart::outcome_count).sum();
        let mut batches = SubmittedProduce::new(&self.0, now + timeout, count);
        let refusal = write_refusal(&self.0);
        let mut planned: BTreeMap<CoreId, (Places, Vec<_>)> = BTreeMap::new();
        let mut sent = Vec::new();
        let mut next = 0_usize;
        for part in parts {
            let own = next..next + part.outcome_count();
            next = own.end;
            sent.push(Sent {
                key: part.key,
                outcome_count: own.len(),
                end: part.batches.last().map(|(last, _)| last.next_offset()),
                log_start: part.log_start,
            });
            let routed = match &refusal {
                Some(why) => Err(Error::ReadOnly(why.clone())),
                None => route(&self.0, part.key),
            };
            match routed {
                Ok((group, core)) => {
                    let (places, items) = planned.entry(core).or_default();
                    places.extend(own);
                    items.push((group, part));
                }
                Err(error) => batches.refused.extend(own.map(|at| (at, error.clone()))),
            }
        }
        for (core, (places, items)) in planned {
            let visit = MirrorVisit {
                holder: holder.clone(),
                wait: now..now + timeout,
                items,
            };
            let reply = self.0.ask(core, Request::Mirror(visit)).await;
            batches.visits.push((places, reply));
        }
        SubmittedMirror {
            batches,
            parts: sent,
        }
    }

    /// Waits for the commits, and then moves the log starts. A part that fails may have appended its first batches.
    pub async fn finish_mirror(&self, submitted: SubmittedMirror) -> Outcomes<MirrorEnds> {
        let all = submitted.batches.outcomes().await;
        let mut all = all.into_iter();
        let mut outcomes = Vec::new();
        let mut places = Vec::new();
        let mut trims = Vec::new();
        for (place, part) in submitted.parts.into_iter().enumerate() {
            // The first error is the cause of the later ones.
            let last = all.by_ref().take(part.outcome_count).reduce(Result::and);
            let ends = last
                .expect("each part has an outcome")
                .map(|last| MirrorEnds {
                    log_start: last.log_start,
                    end: part.end.unwrap_or(last.base),
                });
            if let (Ok(ends), Some(start)) = (&ends, part.log_start)
                && start.min(ends.end) > ends.log_start
            {
                let key = part.key;
                let before = Some(start.min(ends.end));
                places.push((place, ends.end));
                trims.push(TrimPart { key, before });
            }
            outcomes.push(ends);
        }
        if !trims.is_empty() {
            for ((place, end), start) in places.into_iter().zip(self.trim(trims).await) {
                outcomes[place] = start.map(|log_start| MirrorEnds { log_start, end });
            }
        }
        outcomes
    }

    /// The roles, ends and last reports of partitions that this node leads.
    pub async fn mirror_standings(&self, keys: Vec<PartitionKey>) -> Outcomes<MirrorStanding> {
        let keyed = keys.into_iter().map(|key| (key, |group| group));
        let replied = |reply| match reply {
            Reply::Roles(outcomes) => outcomes,
            _ => unreachable!("a roles request is answered by roles"),
        };
        scatter(&self.0, keyed.collect(), Request::Roles, replied).await
    }
}
