//! Fetch: read or arm at each owning core, sum here, wait for the first that has more.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::Poll;

use corelog_base::{CoreId, Offset};
use corelog_rt::local::Receiver;

use crate::api::items::{FetchItem, Few};
use crate::api::{FetchRequest, Fetched};
use crate::core::{Core, route, spread};
use crate::step::message::{Arm, FetchVisit, Message, Reply, ReplyTo, Request};
use crate::{Broker, Error, Outcomes, Result};

impl Broker {
    /// Reads what is there; if that is less than `bytes_min`, waits for more, for an error, or
    /// for `wait_max`, and reads what is there then. Cancel-safe: a drop disarms what waits.
    pub async fn fetch(&self, request: FetchRequest) -> Outcomes<Fetched> {
        let mut fetch = Fetch::plan(Rc::clone(&self.0), request);
        fetch.wait().await;
        fetch.read_again().await;
        fetch.finish()
    }

    /// Waits as [`Broker::fetch`] does and gives nothing: for who has the memory for an answer only
    /// once there is one.
    pub async fn wait_for_bytes(&self, request: FetchRequest) {
        Fetch::plan(Rc::clone(&self.0), request).wait().await;
    }
}

/// One core's share of a fetch.
struct Visit {
    core: CoreId,
    parts: Few<usize>,
    items: Few<FetchItem>,
    /// Where the core says that there is more, while it waits.
    armed: Option<(ReplyTo, Receiver<Reply>)>,
    /// It says so once this much has come.
    armed_bytes: u64,
    /// What the last read found. A waiting fetch keeps this number only.
    bytes: u64,
    /// The batches of that read were let go.
    is_let_go: bool,
}

struct Fetch {
    here: Rc<Core>,
    request: FetchRequest,
    outcomes: Vec<Option<Result<Fetched>>>,
    visits: Few<Visit>,
}

/// How much must come to one of so many cores before it says so. What all of them keep to themselves
/// is less than what is missing, and none is asked for each batch: a core that speaks has brought a
/// fair part of it.
fn share(missing: u64, cores: usize) -> u64 {
    match cores {
        ..=1 => missing,
        _ => (missing / (2 * cores as u64)).max(1),
    }
}

impl Fetch {
    fn plan(here: Rc<Core>, request: FetchRequest) -> Self {
        let mut outcomes = Vec::with_capacity(request.parts.len());
        let mut visits: Few<Visit> = Few::new();
        for (index, part) in request.parts.iter().enumerate() {
            match route(&here, part.key) {
                Ok((group, core)) => {
                    outcomes.push(None);
                    let at = visits
                        .binary_search_by_key(&core.0, |visit| visit.core.0)
                        .unwrap_or_else(|at| {
                            visits.insert(at, Visit::new(core));
                            at
                        });
                    let visit = &mut visits[at];
                    visit.parts.push(index);
                    visit.items.push(FetchItem {
                        group,
                        offset: part.offset,
                        leader_epoch: part.leader_epoch,
                        bytes_max: part.bytes_max,
                    });
                }
                Err(error) => outcomes.push(Some(Err(error))),
            }
        }

        Self {
            here,
            request,
            outcomes,
            visits,
        }
    }

    /// Until there is enough, or waiting for it makes no sense, or the time is up.
    async fn wait(&mut self) {
        let here = Rc::clone(&self.here);
        let mut deadline = pin!(here.rt.sleep(self.request.wait_max));
        let mut due: Few<usize> = (0..self.visits.len()).collect();
        loop {
            let waits = !self.request.wait_max.is_zero() && !self.is_final();
            let arm_bytes = waits.then(|| share(self.missing(), self.visits.len()));
            self.visit(&due, arm_bytes).await;
            if self.is_done() {
                return;
            }
            self.let_go();
            due = self.too_patient();
            if due.is_empty() {
                match self.fired(deadline.as_mut()).await {
                    Some(visit) => due.push(visit),
                    None => return,
                }
            }
        }
    }

    /// What was let go, and what came to cores that did not say so.
    async fn read_again(&mut self) {
        let visits = self.visits.iter().enumerate();
        let due = visits.filter(|(_, v)| v.is_let_go || v.armed.is_some() && v.armed_bytes > 1);
        let due: Few<usize> = due.map(|(index, _)| index).collect();
        if !due.is_empty() {
            self.visit(&due, None).await;
        }
    }

    /// Asks the cores of these visits, all of them before the first answer is awaited.
    async fn visit(&mut self, due: &[usize], arm_bytes: Option<u64>) {
        let mut asked = Few::new();
        for index in due {
            self.disarm(*index);
            let armed = arm_bytes.map(|_| self.here.open_slot());
            let fire = armed.as_ref().map(|(reply_to, _)| *reply_to);
            let visit = &mut self.visits[*index];
            let request = FetchVisit {
                source: self.request.source,
                isolation: self.request.isolation,
                bytes_min: self.request.bytes_min,
                bytes_max: self.request.bytes_max,
                items: visit.items.clone(),
                arm: fire.zip(arm_bytes).map(|(fire, bytes)| Arm { fire, bytes }),
            };
            visit.armed = armed;
            visit.armed_bytes = arm_bytes.unwrap_or(0);
            let core = visit.core;
            let receiver = self.here.ask(core, Request::Fetch(request)).await;
            asked.push((*index, receiver));
        }
        for (index, receiver) in asked {
            let (reply, armed) = match receiver.await {
                Some(Reply::Fetch(reply)) => (Ok(reply.outcomes), reply.armed),
                Some(_) => unreachable!("a fetch visit is answered by what was fetched"),
                None => (Err(Error::Stopping), false),
            };
            if !armed {
                self.disarm(index);
            }
            let visit = &mut self.visits[index];
            let found = reply.iter().flatten().flatten();
            visit.bytes = found.map(Fetched::bytes).sum();
            visit.is_let_go = false;
            spread(&mut self.outcomes, &visit.parts, reply);
        }
    }

    /// An error answers at once.
    fn is_final(&self) -> bool {
        self.outcomes.iter().any(|o| matches!(o, Some(Err(_))))
    }

    /// How much is still to come.
    fn missing(&self) -> u64 {
        let found = self.visits.iter().map(|visit| visit.bytes).sum();
        self.request.bytes_min.saturating_sub(found)
    }

    fn is_done(&self) -> bool {
        let mut found = self.outcomes.iter().flatten().flatten();
        // What was left out for its size will not fit later either.
        let is_cut = found.any(|fetched| fetched.is_cut);
        is_cut || self.is_final() || self.missing() == 0 || self.request.wait_max.is_zero()
    }

    /// A waiting fetch holds no records: they are read again at the end.
    fn let_go(&mut self) {
        for fetched in self.outcomes.iter_mut().flatten().flatten() {
            fetched.batches = Vec::new();
        }
        for visit in &mut self.visits {
            visit.is_let_go = visit.bytes > 0;
        }
    }

    /// The visits whose cores wait for more than their share of what is missing now, if what they all
    /// keep to themselves could be enough.
    fn too_patient(&self) -> Few<usize> {
        let missing = self.missing();
        let kept = self.visits.iter().map(|v| v.armed_bytes.saturating_sub(1));
        if kept.sum::<u64>() < missing {
            return Few::new();
        }
        let share = share(missing, self.visits.len());
        let visits = self.visits.iter().enumerate();
        let due = visits.filter(|(_, visit)| visit.armed_bytes > share);
        due.map(|(index, _)| index).collect()
    }

    /// The visit whose core has more, or None when the time is up.
    async fn fired(&mut self, mut deadline: Pin<&mut impl Future<Output = ()>>) -> Option<usize> {
        let visits = &mut self.visits;
        let fired = poll_fn(|cx| {
            for (index, visit) in visits.iter_mut().enumerate() {
                if let Some((_, receiver)) = &mut visit.armed
                    && Pin::new(receiver).poll(cx).is_ready()
                {
                    return Poll::Ready(Some(index));
                }
            }
            deadline.as_mut().poll(cx).map(|()| None)
        })
        .await;
        if let Some(index) = fired {
            self.visits[index].armed = None;
        }
        fired
    }

    fn disarm(&mut self, index: usize) {
        let visit = &mut self.visits[index];
        let Some((reply_to, _)) = visit.armed.take() else {
            return;
        };
        self.here.close_slot(reply_to.slot);
        let wait = reply_to.wait_id();
        if visit.core == self.here.rt.core() {
            self.here.disarm(wait);
        } else {
            self.here.post(visit.core, Message::Disarm { wait });
        }
    }

    /// Cuts the answer to the request's `bytes_max`: what does not fit is left for the next
    /// request, but the first batch of all is given whatever its size.
    fn finish(mut self) -> Outcomes<Fetched> {
        let mut left = self.request.bytes_max;
        let mut given = false;
        let outcomes = std::mem::take(&mut self.outcomes).into_iter();
        outcomes
            .map(|outcome| {
                let mut outcome = outcome
                    .unwrap_or(Err(Error::Stopping))
                    .and_then(Fetched::known);
                if let Ok(fetched) = &mut outcome {
                    let whole = fetched.batches.len();
                    cut(&mut fetched.batches, &mut left, &mut given);
                    if fetched.batches.len() < whole {
                        fetched.is_cut = true;
                        let end = fetched.end().unwrap_or(Offset(0));
                        fetched.aborted.retain(|aborted| aborted.first < end);
                    }
                }
                outcome
            })
            .collect()
    }
}

fn cut(batches: &mut Vec<bytes::Bytes>, left: &mut u64, given: &mut bool) {
    let mut keep = 0;
    for batch in batches.iter() {
        let bytes = batch.len() as u64;
        if bytes > *left && *given {
            *left = 0;
            break;
        }
        *left = left.saturating_sub(bytes);
        *given = true;
        keep += 1;
    }
    batches.truncate(keep);
}

impl Visit {
    fn new(core: CoreId) -> Self {
        Self {
            core,
            parts: Few::new(),
            items: Few::new(),
            armed: None,
            armed_bytes: 0,
            bytes: 0,
            is_let_go: false,
        }
    }
}

impl Drop for Fetch {
    fn drop(&mut self) {
        for index in 0..self.visits.len() {
            self.disarm(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{cut, share};
    use bytes::Bytes;
    use corelog_base::Random;

    fn check(sizes: &[usize], left: u64, given: bool, expected: usize) {
        let mut batches: Vec<Bytes> = sizes.iter().map(|n| Bytes::from(vec![0; *n])).collect();
        cut(&mut batches, &mut left.clone(), &mut given.clone());
        assert_eq!(batches.len(), expected);
    }

    #[test]
    fn cut_gives_one_batch_at_least_and_no_more_than_fits() {
        check(&[10, 10], 5, false, 1);
        check(&[10, 10], 5, true, 0);
        check(&[10, 10], 20, true, 2);
        check(&[10, 10], 19, false, 1);
    }
    /// Whatever comes to which core: once it is enough, one of them has said so.
    #[test]
    fn cores_keep_less_to_themselves_than_is_missing() {
        let mut random = Random::new(7);
        for _ in 0..10_000 {
            let cores = 1 + random.below(64) as usize;
            let bound = 1 << random.below(24);
            let missing = 1 + random.below(bound);
            let kept = (share(missing, cores) - 1) * cores as u64;
            assert!(kept < missing, "{missing} from {cores}");
        }
    }
}
