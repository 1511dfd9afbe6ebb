//! Keeps one fetch under way to one broker.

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

/// Of the answers whose batches wait for their appends.
const HELD_BYTES_MAX: u32 = 48 << 20;
/// Of the fetches under way to all brokers together.
const ASKED_BYTES_MAX: usize = 32 << 20;
const FETCH_BYTES_MAX: usize = 8 << 20;
const PARTITION_BYTES_MAX: i32 = 2 << 20;
/// About what a partition without batches takes in an answer.
const PARTITION_HEADER_BYTES: usize = 64;
/// A partition that misses a fetch waits so long for the next.
const WAIT_MAX: Duration = Duration::from_millis(200);
/// Ten times the wait of a consumer with default settings.
pub(super) const SLOW_WAIT: Duration = Duration::from_secs(5);

/// One of the two fetches that may be under way to a broker.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) enum FetchLane {
    #[default]
    Quick,
    /// For partitions that are behind and got no batch. A broker may give up a read from its remote
    /// tier when the fetch's wait is over, and a long wait would delay the other partitions.
    Slow,
}

pub(super) struct Want {
    pub(super) wanted: Wanted,
    /// An answer without batches is given only from then on.
    pub(super) due: Instant,
    /// It learns the high watermark while other partitions fill the answers.
    pub(super) tracker: Option<Tracker>,
    /// The same for all partitions of a link. See [`FetchLimits::is_way_back`].
    pub(super) is_way_back: bool,
}

pub(super) struct Fetched {
    pub(super) raw: RawFetched,
    /// When the request was sent. The process may have been paused since.
    pub(super) started: Instant,
    /// The batches of one answer share their memory, which is free when the last of them is appended.
    pub(super) memory: Option<Arc<OwnedSemaphorePermit>>,
}

/// Memory and `--rate`, for all brokers of a cluster.
pub(super) struct Budget {
    memory: Arc<Semaphore>,
    rate: Option<u64>,
    next_fetch: Mutex<Instant>,
}

type Asked = (Want, Reply<Option<Fetched>>);
type Outcome = Option<Result<RawFetched, Error>>;

impl Budget {
    pub(super) fn new(rate: Option<u64>) -> Self {
        Self {
            memory: Arc::new(Semaphore::new(HELD_BYTES_MAX as usize)),
            rate,
            next_fetch: Mutex::new(Instant::now()),
        }
    }

    fn limits(&self, broker_count: usize, wait: Duration) -> FetchLimits {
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

    async fn hold(&self, bytes: usize) -> Option<Arc<OwnedSemaphorePermit>> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(HELD_BYTES_MAX);
        Arc::clone(&self.memory)
            .acquire_many_owned(bytes)
            .await
            .ok()
            .map(Arc::new)
    }

    /// When the rate allows the next fetch, after one that has brought so many bytes.
    fn spend(&self, bytes: usize, started: Instant) -> Option<Instant> {
        let time = Duration::from_secs_f64(bytes as f64 / self.rate?.max(1) as f64);
        let mut next = self
            .next_fetch
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        *next = started.max(*next) + time;
        Some(*next)
    }
}

pub(super) async fn serve(
    side: Side,
    address: String,
    budget: Arc<Budget>,
    lane: FetchLane,
    mut queue: Queue<Want, Option<Fetched>>,
) {
    let mut asked = Vec::new();
    if !gather(&mut queue, &mut asked).await {
        return;
    }
    let connection = match side.client.open(&address).await {
        Ok(connection) => connection,
        Err(error) => return fail(queue, asked, side.halt(&error)).await,
    };
    let mut busy = Instant::now();
    let mut is_by_backlog = false;
    while gather(&mut queue, &mut asked).await {
        let started = Instant::now();
        let wait = match lane {
            // A partition with a backlog is back soon, and must not wait behind a long poll.
            FetchLane::Quick => (busy.elapsed() / 2).min(WAIT_MAX),
            FetchLane::Slow => SLOW_WAIT,
        };
        // Every second fetch serves small backlogs first, so a first copy doesn't delay partitions
        // that keep up. The other fetches serve all partitions in turn, so none starves.
        let order = if is_by_backlog {
            order_by_backlog(&asked)
        } else {
            Vec::from_iter(0..asked.len())
        };
        let wanted = Vec::from_iter(order.iter().map(|index| asked[*index].0.wanted.clone()));
        let limits = FetchLimits {
            is_way_back: asked[0].0.is_way_back,
            ..budget.limits(side.client.known().brokers.len(), wait)
        };
        let answer = match connection.fetch_raw(&wanted, limits).await {
            Ok(answer) => answer,
            Err(error) => return fail(queue, asked, side.halt(&error)).await,
        };
        let mut outcomes = vec![None; asked.len()];
        for (index, outcome) in order.iter().zip(answer) {
            outcomes[*index] = outcome;
        }
        is_by_backlog = !is_by_backlog
            && asked.iter().zip(&outcomes).any(
                |((want, _), outcome)| matches!(outcome, Some(Ok(raw)) if is_unserved(want, raw)),
            );
        let fetched = outcomes.iter().flatten().flatten();
        let bytes: usize = fetched.map(|raw| raw.batches.len()).sum();
        if bytes == 0 {
            asked = hand_out(&side, asked, outcomes, order[0], started, None);
            // A broker may answer at once although it has nothing.
            sleep_until(started + wait.min(WAIT_MAX)).await;
            continue;
        }
        let memory = budget
            .hold(bytes + wanted.len() * PARTITION_HEADER_BYTES)
            .await;
        if outcomes.iter().flatten().flatten().any(leaves_backlog) {
            busy = Instant::now();
        }
        asked = hand_out(&side, asked, outcomes, order[0], started, memory);
        match budget.spend(bytes, started) {
            Some(next) => sleep_until(next).await,
            None => tokio::task::yield_now().await,
        }
    }
}

/// The indexes of the questions, with the smallest backlog first.
fn order_by_backlog(asked: &[Asked]) -> Vec<usize> {
    let rank = |(want, _): &Asked| want.tracker.as_ref().map(|of| of.lock().backlog_rank());
    let mut ranked = Vec::from_iter(asked.iter().map(rank).zip(0..));
    ranked.cold_sort();
    ranked.into_iter().map(|(_, index)| index).collect()
}

fn is_unserved(want: &Want, raw: &RawFetched) -> bool {
    raw.batches.is_empty() && want.wanted.from < raw.high_watermark
}

fn leaves_backlog(raw: &RawFetched) -> bool {
    let last = corelog_record::batches(&raw.batches).flatten().last();
    last.is_some_and(|(header, _)| header.next_offset() < raw.high_watermark)
}

/// Gives back the questions that stay. Those for which the answer had no space come first, because only the first batch of
/// an answer may exceed the limits. `memory` is None for an answer without batches.
/// `first_index` is the question that came first in the request.
fn hand_out(
    side: &Side,
    asked: Vec<Asked>,
    outcomes: Vec<Outcome>,
    first_index: usize,
    started: Instant,
    memory: Option<Arc<OwnedSemaphorePermit>>,
) -> Vec<Asked> {
    let mut passed_over = Vec::new();
    let mut idle = Vec::new();
    let now = Instant::now();
    for (place, ((want, reply), outcome)) in asked.into_iter().zip(outcomes).enumerate() {
        let answer = match outcome {
            Some(Err(error)) => refusal(side, &want, &error),
            Some(Ok(raw)) if !raw.batches.is_empty() => Ok(Some(Fetched {
                raw,
                started,
                memory: memory.clone(),
            })),
            Some(Ok(raw))
                if is_unserved(&want, &raw) && memory.is_some() && place != first_index =>
            {
                if let Some(tracker) = &want.tracker {
                    tracker.lock().passed_over(&raw, started);
                }
                passed_over.push((want, reply));
                continue;
            }
            Some(Ok(raw)) if want.due <= now => Ok(Some(Fetched {
                raw,
                started,
                memory: None,
            })),
            _ => {
                idle.push((want, reply));
                continue;
            }
        };
        let _ = reply.send(answer);
    }
    passed_over.append(&mut idle);
    passed_over
}

fn refusal(side: &Side, want: &Want, error: &Error) -> Result<Option<Fetched>, Halt> {
    match error.kind {
        Kind::Broker(ErrorCode::OFFSET_OUT_OF_RANGE) => Ok(None),
        Kind::Record(corelog_record::Kind::Magic) => {
            Err(Stop::Unreadable(want.wanted.from, error.to_string()).into())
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
