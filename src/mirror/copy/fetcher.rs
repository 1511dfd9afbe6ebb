//! Combines the fetches of all partitions of one broker, with one request in flight.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use corelog_base::ColdSort;
use corelog_client::{Error, FetchLimits, Isolation, Kind, RawFetched, Wanted};
use corelog_wire::kafka::ErrorCode;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until};

use super::engine::Side;
use super::link::{Halt, Queue, Reply, fail, gather};
use super::progress::Tracker;
use crate::rules::Stop;

/// The maximum total size of the responses whose batches are waiting to be appended.
const HELD_BYTES_MAX/*>BUFFERED_BYTES_MAX*/: u32 = 48 << 20;
/// The maximum total size of the fetches in flight to all brokers.
const ASKED_BYTES_MAX/*>REQUESTED_BYTES_MAX*/: usize = 32 << 20;
/// The maximum size that one fetch requests.
const FETCH_BYTES_MAX: usize = 8 << 20;
/// The maximum size that one fetch requests per partition.
const PARTITION_BYTES_MAX: i32 = 2 << 20;
/// The approximate size of a partition without batches in a fetch response.
const PARTITION_HEADER_BYTES: usize = 64;
/// The longest wait of a quick fetch. A partition that misses a fetch waits this long for the next.
const WAIT_MAX/*>QUICK_WAIT_MAX*/: Duration = Duration::from_millis(200);
/// The wait of a slow fetch: ten times that of a consumer with default settings.
pub(super) const SLOW_WAIT: Duration = Duration::from_secs(5);

/// Selects one of a broker's two fetchers, which differ in how long the broker may wait.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) enum FetchLane/*>FetchMode*/ {
    /// The normal fetcher, with a short wait.
    #[default]
    Quick,
    /// The fetcher for lagging partitions that got no batch. A broker may abandon a read from its
    /// remote tier when the fetch's wait is over, and a long wait would delay the other partitions.
    Slow,
}

/// One partition's request to a broker's fetcher.
pub(super) struct Want/*>PartitionFetch*/ {
    pub(super) wanted/*>target*/: Wanted,
    /// The time before which an empty result is not delivered, but fetched again.
    pub(super) due/*>wait_until*/: Instant,
    /// The progress that gets the high watermark while other partitions fill the responses.
    pub(super) tracker: Option<Tracker>,
    /// Whether this fetch is for reverse mirroring, which is the same for all partitions of a link.
    /// See [`FetchLimits::is_way_back`].
    pub(super) is_way_back/*>is_reverse*/: bool,
}

/// One partition's data from a fetch response.
pub(super) struct Fetched/*>FetchedPartition*/ {
    pub(super) raw: RawFetched,
    /// The time at which the request was sent. The process may have been paused since.
    pub(super) started/*>requested_at*/: Instant,
    /// The permit for the whole response's memory. It is released when the last of its batches has
    /// been appended.
    pub(super) memory: Option<Arc<OwnedSemaphorePermit>>,
}

/// Limits the memory and the rate of the fetches from all brokers of a cluster.
pub(super) struct Budget/*>FetchBudget*/ {
    /// One permit per byte of buffered responses.
    memory: Arc<Semaphore>,
    /// The limit in bytes per second (`--rate`), if any.
    rate: Option<u64>,
    /// The earliest time at which the rate allows another fetch.
    next_fetch: Mutex<Instant>,
}

/// One partition's fetch, with the channel for its result.
type Asked/*>QueuedFetch*/ = (Want, Reply<Option<Fetched>>);
/// One partition's result in a fetch response, or `None` if there is none for it.
type Outcome/*>FetchOutcome*/ = Option<Result<RawFetched, Error>>;

impl Budget {
    pub(super) fn new(rate: Option<u64>) -> Self {
        Self {
            memory: Arc::new(Semaphore::new(HELD_BYTES_MAX as usize)),
            rate,
            next_fetch: Mutex::new(Instant::now()),
        }
    }

    /// Returns the limits of one fetch, which gets an equal share of the budget of all brokers.
    fn limits(&self, broker_count: usize, wait: Duration) -> FetchLimits {
        // All fetches together request at most half a second's worth of the rate.
        let rate = self.rate.and_then(|rate| usize::try_from(rate / 2).ok());
        let share = rate.unwrap_or(usize::MAX).min(ASKED_BYTES_MAX) / broker_count.max(1);
        FetchLimits {
            wait,
            bytes_min: 1,
            bytes_max: i32::try_from(share.clamp(1, FETCH_BYTES_MAX)).unwrap_or(i32::MAX),
            partition_bytes_max: PARTITION_BYTES_MAX,
            isolation: Isolation::Uncommitted,
            is_way_back: false,
        }
    }

    /// Waits until a response of this size fits the memory budget, and returns its permit.
    async fn hold/*>reserve_memory*/(&self, bytes: usize) -> Option<Arc<OwnedSemaphorePermit>> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(HELD_BYTES_MAX);
        Arc::clone(&self.memory)
            .acquire_many_owned(bytes)
            .await
            .ok()
            .map(Arc::new)
    }

    /// Charges fetched bytes to the rate limit, if there is one, and returns the time at which the
    /// next fetch may start.
    fn spend/*>charge_rate*/(&self, bytes: usize, requested_at: Instant) -> Option<Instant> {
        let time = Duration::from_secs_f64(bytes as f64 / self.rate?.max(1) as f64);
        let mut next = self
            .next_fetch
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        *next = requested_at.max(*next) + time;
        Some(*next)
    }
}

/// Connects to one broker, and fetches for all queued partitions, one request at a time. Ends when
/// a request fails or the queue closes.
pub(super) async fn serve(
    side: Side,
    address: String,
    budget: Arc<Budget>,
    mode: FetchLane,
    mut queue: Queue<Want, Option<Fetched>>,
) {
    let mut queued = Vec::new();
    if !gather(&mut queue, &mut queued).await {
        return;
    }
    let connection = match side.client.open(&address).await {
        Ok(connection) => connection,
        Err(error) => return fail(queue, queued, side.halt(&error)).await,
    };
    let mut last_backlog_at = Instant::now();
    let mut is_by_backlog = false;
    while gather(&mut queue, &mut queued).await {
        let requested_at = Instant::now();
        let wait = match mode {
            // A partition with a backlog fetches again soon, and must not wait behind a long poll.
            FetchLane::Quick => (last_backlog_at.elapsed() / 2).min(WAIT_MAX),
            FetchLane::Slow => SLOW_WAIT,
        };
        // Every second fetch serves small backlogs first, so a first copy doesn't delay partitions
        // that keep up. The other fetches serve all partitions in turn, so none starves.
        let order = if is_by_backlog {
            order_by_backlog(&queued)
        } else {
            Vec::from_iter(0..queued.len())
        };
        let targets = Vec::from_iter(order.iter().map(|index| queued[*index].0.wanted.clone()));
        let limits = FetchLimits {
            is_way_back: queued[0].0.is_way_back,
            ..budget.limits(side.client.known().brokers.len(), wait)
        };
        let response = match connection.fetch_raw(&targets, limits).await {
            Ok(response) => response,
            Err(error) => return fail(queue, queued, side.halt(&error)).await,
        };
        let mut outcomes = vec![None; queued.len()];
        for (index, outcome) in order.iter().zip(response) {
            outcomes[*index] = outcome;
        }
        is_by_backlog = !is_by_backlog
            && queued.iter().zip(&outcomes).any(
                |((fetch, _), outcome)| matches!(outcome, Some(Ok(raw)) if is_unserved(fetch, raw)),
            );
        let fetched = outcomes.iter().flatten().flatten();
        let bytes: usize = fetched.map(|raw| raw.batches.len()).sum();
        if bytes == 0 {
            queued = hand_out(&side, queued, outcomes, order[0], requested_at, None);
            // A broker may respond at once although it has no data, so avoid a busy loop.
            sleep_until(requested_at + wait.min(WAIT_MAX)).await;
            continue;
        }
        let memory = budget
            .hold(bytes + targets.len() * PARTITION_HEADER_BYTES)
            .await;
        if outcomes.iter().flatten().flatten().any(leaves_backlog) {
            last_backlog_at = Instant::now();
        }
        queued = hand_out(&side, queued, outcomes, order[0], requested_at, memory);
        match budget.spend(bytes, requested_at) {
            Some(next) => sleep_until(next).await,
            None => tokio::task::yield_now().await,
        }
    }
}

/// Returns the indexes of the queued fetches, with the smallest backlog first.
fn order_by_backlog(queued: &[Asked]) -> Vec<usize> {
    let rank = |(fetch, _): &Asked| fetch.tracker.as_ref().map(|tracker| tracker.lock().backlog_rank());
    let mut ranked = Vec::from_iter(queued.iter().map(rank).zip(0..));
    ranked.cold_sort();
    ranked.into_iter().map(|(_, index)| index).collect()
}

/// Returns whether a partition got no batch although its fetch offset is below the high watermark.
fn is_unserved(fetch: &Want, raw: &RawFetched) -> bool {
    raw.batches.is_empty() && fetch.wanted.from < raw.high_watermark
}

/// Returns whether there are batches, and they end below the high watermark.
fn leaves_backlog(raw: &RawFetched) -> bool {
    let last = corelog_record::batches(&raw.batches).flatten().last();
    last.is_some_and(|(header, _)| header.next_offset() < raw.high_watermark)
}

/// Delivers a response to the waiting partitions, and returns the fetches to repeat. Those for
/// which the response had no space come first, because only its first batch may exceed the limits.
///
/// `first_index` is the fetch that came first in the request. `memory` is `None` for a response
/// without batches.
fn hand_out/*>deliver_outcomes*/(
    side: &Side,
    queued: Vec<Asked>,
    outcomes: Vec<Outcome>,
    first_index: usize,
    requested_at: Instant,
    memory: Option<Arc<OwnedSemaphorePermit>>,
) -> Vec<Asked> {
    let mut passed_over = Vec::new();
    let mut idle = Vec::new();
    let now = Instant::now();
    for (index, ((fetch, reply), outcome)) in queued.into_iter().zip(outcomes).enumerate() {
        let response = match outcome {
            Some(Err(error)) => refusal(side, &fetch, &error),
            Some(Ok(raw)) if !raw.batches.is_empty() => Ok(Some(Fetched {
                raw,
                started: requested_at,
                memory: memory.clone(),
            })),
            Some(Ok(raw))
                if is_unserved(&fetch, &raw) && memory.is_some() && index != first_index =>
            {
                if let Some(tracker) = &fetch.tracker {
                    tracker.lock().passed_over(&raw, requested_at);
                }
                passed_over.push((fetch, reply));
                continue;
            }
            Some(Ok(raw)) if fetch.due <= now => Ok(Some(Fetched {
                raw,
                started: requested_at,
                memory: None,
            })),
            _ => {
                idle.push((fetch, reply));
                continue;
            }
        };
        let _ = reply.send(response);
    }
    passed_over.append(&mut idle);
    passed_over
}

/// Converts a partition's error into its result. An offset out of range becomes `Ok(None)`.
fn refusal/*>map_fetch_error*/(side: &Side, fetch: &Want, error: &Error) -> Result<Option<Fetched>, Halt> {
    match error.kind {
        Kind::Broker(ErrorCode::OFFSET_OUT_OF_RANGE) => Ok(None),
        Kind::Record(corelog_record::Kind::Magic) => {
            Err(Stop::Unreadable(fetch.wanted.from, error.to_string()).into())
        }
        _ => Err(side.halt(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_share_the_rate_and_idle_time_earns_nothing() {
        let budget = Budget::new(Some(1000));
        let later = Instant::now() + Duration::from_secs(60);
        assert_eq!(
            budget.spend(2000, later),
            Some(later + Duration::from_secs(2))
        );
        assert_eq!(
            budget.spend(1000, later),
            Some(later + Duration::from_secs(3))
        );
        assert_eq!(budget.limits(5, WAIT_MAX).bytes_max, 100);
    }
}
