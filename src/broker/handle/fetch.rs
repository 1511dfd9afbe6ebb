//! Fetches from the partitions of several cores.
//!
//! Each owning core reads its partitions. If it has too few bytes, it *arms* a wait in the same
//! step, and sends a wake-up once more records arrive. The requesting core adds up the bytes, and
//! decides when the fetch is complete.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::Poll;

use corelog_base::{CoreId, Offset};
use corelog_rt::local::Receiver;

use crate::api::items::{FetchItem, SmallList};
use crate::api::{FetchRequest, FetchedPartition};
use crate::core::{Core, route, store_outcomes};
use crate::step::message::{
    FetchWatch, MeshMessage, ReplyTo, ShardFetchRequest, ShardReply, ShardRequest,
};
use crate::{Broker, Error, Outcomes, Result};

impl Broker {
    /// Reads records from the requested partitions. If fewer than `bytes_min` are available, first
    /// waits for more records, an error, or the end of `wait_max`.
    ///
    /// Cancel-safe: dropping the future cancels the waits on all cores.
    pub async fn fetch(&self, request: FetchRequest) -> Outcomes<FetchedPartition> {
        let mut fetch = FetchOperation::plan(Rc::clone(&self.0), request);
        fetch.wait().await;
        fetch.read_again().await;
        fetch.finish()
    }

    /// Waits like [`Broker::fetch`], but returns no records. It lets a caller reserve the memory
    /// for a response only once there are records.
    pub async fn wait_for_bytes(&self, request: FetchRequest) {
        FetchOperation::plan(Rc::clone(&self.0), request)
            .wait()
            .await;
    }
}

/// The part of a fetch that one core serves.
struct CoreFetch {
    core: CoreId,
    /// The index in the request of each partition that this core owns.
    part_indexes: SmallList<usize>,
    /// The reads to send to the core, one per partition.
    items: SmallList<FetchItem>,
    /// The slot at which the core signals new records, and its receiver. `None` if no wait is
    /// armed.
    wakeup: Option<(ReplyTo, Receiver<ShardReply>)>,
    /// The number of new bytes after which the core sends its wake-up.
    wakeup_bytes: u64,
    /// The size of the batches that the last read returned. A waiting fetch keeps only this number.
    available_bytes: u64,
    /// Whether the batches of the last read were released, and must be read again.
    needs_reread: bool,
}

/// A fetch in progress across the cores of this node. Dropping it cancels its waits.
struct FetchOperation {
    core: Rc<Core>,
    request: FetchRequest,
    /// The latest result for each partition, in the order of the request. `None` before its first
    /// read.
    outcomes: Vec<Option<Result<FetchedPartition>>>,
    /// The state of the fetch on each owning core, sorted by core.
    core_fetches: SmallList<CoreFetch>,
}

/// Returns how many new bytes must arrive at one of `core_count` cores before it wakes a fetch that
/// lacks `missing_bytes`.
///
/// The threshold is so low that the unreported bytes of all cores together cannot complete the
/// fetch. It is still a fair part of the missing bytes, so a core does not send a wake-up for every
/// batch.
fn wakeup_threshold(missing_bytes: u64, core_count: usize) -> u64 {
    match core_count {
        ..=1 => missing_bytes,
        _ => (missing_bytes / (2 * core_count as u64)).max(1),
    }
}

impl FetchOperation {
    /// Groups the partitions of `request` by their owning cores. A partition that cannot be routed
    /// gets its error at once.
    fn plan(core: Rc<Core>, request: FetchRequest) -> Self {
        let mut outcomes = Vec::with_capacity(request.parts.len());
        let mut core_fetches: SmallList<CoreFetch> = SmallList::new();
        for (index, part) in request.parts.iter().enumerate() {
            match route(&core, part.key) {
                Ok((group, owner)) => {
                    outcomes.push(None);
                    let position = core_fetches
                        .binary_search_by_key(&owner.0, |core_fetch| core_fetch.core.0)
                        .unwrap_or_else(|position| {
                            core_fetches.insert(position, CoreFetch::new(owner));
                            position
                        });
                    let core_fetch = &mut core_fetches[position];
                    core_fetch.part_indexes.push(index);
                    core_fetch.items.push(FetchItem {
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
            core,
            request,
            outcomes,
            core_fetches,
        }
    }

    /// Reads and waits until the fetch has enough bytes, cannot gain from waiting, or times out.
    async fn wait(&mut self) {
        let core = Rc::clone(&self.core);
        let mut deadline = pin!(core.rt.sleep(self.request.wait_max));
        let mut due: SmallList<usize> = (0..self.core_fetches.len()).collect();
        loop {
            let may_wait = !self.request.wait_max.is_zero() && !self.has_error();
            let arm_bytes =
                may_wait.then(|| wakeup_threshold(self.missing_bytes(), self.core_fetches.len()));
            self.read_from_cores(&due, arm_bytes).await;
            if self.is_done() {
                return;
            }
            self.release_batches();
            due = self.cores_to_rearm();
            if due.is_empty() {
                match self.wait_for_wakeup(deadline.as_mut()).await {
                    Some(index) => due.push(index),
                    None => return,
                }
            }
        }
    }

    /// Does the final read on each core whose batches were released, or that may have new records
    /// below its wake-up threshold.
    async fn read_again(&mut self) {
        let core_fetches = self.core_fetches.iter().enumerate();
        let due = core_fetches.filter(|(_, fetch)| {
            fetch.needs_reread || fetch.wakeup.is_some() && fetch.wakeup_bytes > 1
        });
        let due: SmallList<usize> = due.map(|(index, _)| index).collect();
        if !due.is_empty() {
            self.read_from_cores(&due, None).await;
        }
    }

    /// Reads from the cores at the indexes `due`, and stores their outcomes. With `arm_bytes`, a
    /// core that has too few records also arms a wait for that many more bytes. All requests are
    /// sent before the first reply is awaited.
    async fn read_from_cores(&mut self, due: &[usize], arm_bytes: Option<u64>) {
        let mut pending = SmallList::new();
        for index in due {
            self.disarm(*index);
            let wakeup = arm_bytes.map(|_| self.core.open_slot());
            let wakeup_to = wakeup.as_ref().map(|(reply_to, _)| *reply_to);
            let core_fetch = &mut self.core_fetches[*index];
            let request = ShardFetchRequest {
                source: self.request.source,
                isolation: self.request.isolation,
                bytes_min: self.request.bytes_min,
                bytes_max: self.request.bytes_max,
                items: core_fetch.items.clone(),
                watch: wakeup_to
                    .zip(arm_bytes)
                    .map(|(wakeup_to, bytes)| FetchWatch {
                        notify_to: wakeup_to,
                        bytes,
                    }),
            };
            core_fetch.wakeup = wakeup;
            core_fetch.wakeup_bytes = arm_bytes.unwrap_or(0);
            let owner = core_fetch.core;
            let receiver = self
                .core
                .send_request(owner, ShardRequest::Fetch(request))
                .await;
            pending.push((*index, receiver));
        }
        for (index, receiver) in pending {
            let (reply, is_armed) = match receiver.await {
                Some(ShardReply::Fetch(reply)) => (Ok(reply.outcomes), reply.has_watch),
                Some(_) => unreachable!("a fetch request gets a fetch reply"),
                None => (Err(Error::Stopping), false),
            };
            if !is_armed {
                self.disarm(index);
            }
            let core_fetch = &mut self.core_fetches[index];
            let fetched = reply.iter().flatten().flatten();
            core_fetch.available_bytes = fetched.map(FetchedPartition::bytes).sum();
            core_fetch.needs_reread = false;
            store_outcomes(&mut self.outcomes, &core_fetch.part_indexes, reply);
        }
    }

    /// Returns whether any partition has failed, which completes the fetch at once.
    fn has_error(&self) -> bool {
        self.outcomes
            .iter()
            .any(|outcome| matches!(outcome, Some(Err(_))))
    }

    /// Returns how many bytes the fetch still lacks to reach `bytes_min`.
    fn missing_bytes(&self) -> u64 {
        let available_bytes = self
            .core_fetches
            .iter()
            .map(|core_fetch| core_fetch.available_bytes)
            .sum();
        self.request.bytes_min.saturating_sub(available_bytes)
    }

    /// Returns whether the fetch should respond now, without further waiting.
    fn is_done(&self) -> bool {
        let mut partitions = self.outcomes.iter().flatten().flatten();
        // A batch that was left out for its size will not fit later either.
        let is_cut = partitions.any(|fetched| fetched.has_more);
        is_cut || self.has_error() || self.missing_bytes() == 0 || self.request.wait_max.is_zero()
    }

    /// Drops the batches read so far, so that a waiting fetch holds no records. They are read again
    /// at the end.
    fn release_batches(&mut self) {
        for fetched in self.outcomes.iter_mut().flatten().flatten() {
            fetched.batches = Vec::new();
        }
        for core_fetch in &mut self.core_fetches {
            core_fetch.needs_reread = core_fetch.available_bytes > 0;
        }
    }

    /// Returns the indexes of the cores whose wake-up threshold is too high for the bytes that are
    /// still missing. Returns none as long as the unreported bytes of all cores cannot complete the
    /// fetch.
    fn cores_to_rearm(&self) -> SmallList<usize> {
        let missing_bytes = self.missing_bytes();
        let unreported_max = self
            .core_fetches
            .iter()
            .map(|fetch| fetch.wakeup_bytes.saturating_sub(1));
        if unreported_max.sum::<u64>() < missing_bytes {
            return SmallList::new();
        }
        let threshold = wakeup_threshold(missing_bytes, self.core_fetches.len());
        let core_fetches = self.core_fetches.iter().enumerate();
        let due = core_fetches.filter(|(_, core_fetch)| core_fetch.wakeup_bytes > threshold);
        due.map(|(index, _)| index).collect()
    }

    /// Waits until a core signals new records, and returns its index. Returns `None` if `deadline`
    /// completes first.
    async fn wait_for_wakeup(
        &mut self,
        mut deadline: Pin<&mut impl Future<Output = ()>>,
    ) -> Option<usize> {
        let core_fetches = &mut self.core_fetches;
        let woken = poll_fn(|cx| {
            for (index, core_fetch) in core_fetches.iter_mut().enumerate() {
                if let Some((_, receiver)) = &mut core_fetch.wakeup
                    && Pin::new(receiver).poll(cx).is_ready()
                {
                    return Poll::Ready(Some(index));
                }
            }
            deadline.as_mut().poll(cx).map(|()| None)
        })
        .await;
        if let Some(index) = woken {
            self.core_fetches[index].wakeup = None;
        }
        woken
    }

    /// Cancels the wait that is armed on the core at `index`, if any.
    fn disarm(&mut self, index: usize) {
        let core_fetch = &mut self.core_fetches[index];
        let Some((reply_to, _)) = core_fetch.wakeup.take() else {
            return;
        };
        self.core.close_slot(reply_to.slot);
        let wait = reply_to.wait_id();
        if core_fetch.core == self.core.rt.core() {
            self.core.cancel_fetch_wait(wait);
        } else {
            self.core
                .post(core_fetch.core, MeshMessage::CancelFetchWatch { wait });
        }
    }

    /// Returns the outcomes, truncated to the request's `bytes_max`. The first batch of the
    /// response is returned whatever its size. Batches that do not fit are left for the next
    /// request.
    fn finish(mut self) -> Outcomes<FetchedPartition> {
        let mut bytes_left = self.request.bytes_max;
        let mut has_batch = false;
        let outcomes = std::mem::take(&mut self.outcomes).into_iter();
        outcomes
            .map(|outcome| {
                let mut outcome = outcome
                    .unwrap_or(Err(Error::Stopping))
                    .and_then(FetchedPartition::require_high_watermark);
                if let Ok(fetched) = &mut outcome {
                    let batch_count = fetched.batches.len();
                    truncate_to_fit(&mut fetched.batches, &mut bytes_left, &mut has_batch);
                    if fetched.batches.len() < batch_count {
                        fetched.has_more = true;
                        // List only the aborted transactions that overlap the remaining batches.
                        let end = fetched.next_offset().unwrap_or(Offset(0));
                        fetched.aborted.retain(|aborted| aborted.first_offset < end);
                    }
                }
                outcome
            })
            .collect()
    }
}

/// Truncates `batches` to those that fit into `bytes_left`, and deducts their size. `has_batch`
/// tracks whether the response has a batch yet: the first one is kept even if it is too large.
fn truncate_to_fit(batches: &mut Vec<bytes::Bytes>, bytes_left: &mut u64, has_batch: &mut bool) {
    let mut keep_count = 0;
    for batch in batches.iter() {
        let bytes = batch.len() as u64;
        if bytes > *bytes_left && *has_batch {
            *bytes_left = 0;
            break;
        }
        *bytes_left = bytes_left.saturating_sub(bytes);
        *has_batch = true;
        keep_count += 1;
    }
    batches.truncate(keep_count);
}

impl CoreFetch {
    fn new(owner: CoreId) -> Self {
        Self {
            core: owner,
            part_indexes: SmallList::new(),
            items: SmallList::new(),
            wakeup: None,
            wakeup_bytes: 0,
            available_bytes: 0,
            needs_reread: false,
        }
    }
}

impl Drop for FetchOperation {
    fn drop(&mut self) {
        for index in 0..self.core_fetches.len() {
            self.disarm(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{truncate_to_fit, wakeup_threshold};
    use bytes::Bytes;
    use corelog_base::Random;

    fn check(sizes: &[usize], bytes_left: u64, has_batch: bool, expected: usize) {
        let mut batches: Vec<Bytes> = sizes.iter().map(|n| Bytes::from(vec![0; *n])).collect();
        truncate_to_fit(
            &mut batches,
            &mut bytes_left.clone(),
            &mut has_batch.clone(),
        );
        assert_eq!(batches.len(), expected);
    }

    #[test]
    fn truncation_keeps_one_batch_at_least_and_no_more_than_fits() {
        check(&[10, 10], 5, false, 1);
        check(&[10, 10], 5, true, 0);
        check(&[10, 10], 20, true, 2);
        check(&[10, 10], 19, false, 1);
    }
    /// However new records spread over the cores, one core sends a wake-up once there are enough.
    #[test]
    fn unreported_bytes_never_complete_a_fetch() {
        let mut random = Random::new(7);
        for _ in 0..10_000 {
            let cores = 1 + random.below(64) as usize;
            let bound = 1 << random.below(24);
            let missing = 1 + random.below(bound);
            let unreported_max = (wakeup_threshold(missing, cores) - 1) * cores as u64;
            assert!(unreported_max < missing, "{missing} from {cores}");
        }
    }
}
