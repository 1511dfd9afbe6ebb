//! Produces as an application does: through a client library, which finds a partition's new leader
//! and retries. So a run survives the loss of a node.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::PartitionIndex;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::schedule::RequestSchedule;
use crate::driver::dispatch::LibraryProducer;
use crate::measure::stats::{ProducerStats, RequestStart, SharedStats};
use crate::payload::{RequestRecords, SendStamp};
use crate::protocol::ProduceOutcome;
use crate::settings::RunSettings;
use crate::stop::{DRAIN_TIMEOUT, StopSignal};
use crate::{Error, clock};

/// The most requests in flight. Further requests are not sent, and make the run invalid.
const IN_FLIGHT_MAX: u32 = 1 << 16;
/// How often the waiting worker checks whether the run was stopped.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Produces on a schedule through a client library, with one task per request.
#[derive(Debug)]
pub(crate) struct LibraryWorker {
    runtime: Runtime,
    producer: Arc<LibraryProducer>,
    partitions: Range<i32>,
    /// The records that every request sends, before they are stamped.
    records: RequestRecords,
    /// The id by which consumers recognize the records of this run.
    run_id: u64,
    /// Limits the requests in flight. Each holds one permit.
    in_flight: Arc<Semaphore>,
}

impl LibraryWorker {
    /// Starts a runtime with one thread, and connects the library's producer.
    ///
    /// # Errors
    /// If the cluster cannot be reached.
    pub(crate) fn new(
        settings: &RunSettings,
        partitions: Range<i32>,
        run_id: u64,
    ) -> Result<Self, Error> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .on_thread_start(|| {
                clock::minimize_timer_slack();
                clock::raise_priority();
            })
            .enable_all()
            .build()
            .map_err(Error::io("start a runtime"))?;

        Ok(Self {
            producer: Arc::new(runtime.block_on(LibraryProducer::connect(settings))?),
            runtime,
            partitions,
            records: RequestRecords::new(&settings.load),
            run_id,
            in_flight: Arc::new(Semaphore::new(IN_FLIGHT_MAX as usize)),
        })
    }

    /// Produces until every request that is scheduled in the window has a response or is given up.
    pub(crate) fn run(
        self,
        schedule: RequestSchedule,
        stats: &SharedStats<ProducerStats>,
        stop: &StopSignal,
    ) {
        clock::minimize_timer_slack();
        let niceness = clock::raise_priority();
        stats.lock().niceness = niceness;

        self.follow_schedule(schedule, stats, stop);

        let all_permits = self.in_flight.acquire_many(IN_FLIGHT_MAX);
        // Requests that have no response by then are dropped with the runtime, and count as
        // unanswered.
        let _ = self.runtime.block_on(async { timeout(DRAIN_TIMEOUT, all_permits).await.is_ok() });
    }

    /// Starts each request at its intended time, until the window ends or the run is stopped. The
    /// partitions take turns.
    fn follow_schedule(
        &self,
        mut schedule: RequestSchedule,
        stats: &SharedStats<ProducerStats>,
        stop: &StopSignal,
    ) {
        let end = stats.lock().window.end;
        let mut partitions = self.partitions.clone().map(PartitionIndex).cycle();

        while schedule.peek() < end && !stop.is_requested() {
            let now = clock::now();
            let intended = schedule.peek();
            if now < intended {
                clock::sleep_until(intended.min(now + STOP_CHECK_INTERVAL));
                continue;
            }

            schedule.advance();
            let permit = Arc::clone(&self.in_flight).try_acquire_owned();
            let (Ok(permit), Some(partition)) = (permit, partitions.next()) else {
                stats.lock().record_unsent(intended);
                continue;
            };

            let start = RequestStart { intended, started: clock::now() };
            stats.lock().record_started(start);
            let request = InFlightRequest {
                start,
                stats: stats.clone(),
                is_complete: false,
                _permit: permit,
            };
            self.spawn_request(partition, request);
        }
    }

    /// Spawns a task that produces the stamped records to `partition` and records the outcome.
    fn spawn_request(&self, partition: PartitionIndex, request: InFlightRequest) {
        let records = self
            .records
            .stamped(SendStamp { run_id: self.run_id, intended: request.start.intended });
        let producer = Arc::clone(&self.producer);
        self.runtime.spawn(async move {
            request.complete(producer.produce(partition, &records).await);
        });
    }
}

/// A request that awaits its response. If it is dropped before that, it counts as unanswered.
struct InFlightRequest {
    start: RequestStart,
    stats: SharedStats<ProducerStats>,
    is_complete: bool,
    /// The request's share of the in-flight limit, released on drop.
    _permit: OwnedSemaphorePermit,
}

impl InFlightRequest {
    /// Records the request as acknowledged or refused.
    fn complete(mut self, outcome: ProduceOutcome) {
        self.is_complete = true;
        let mut stats = self.stats.lock();
        match outcome {
            ProduceOutcome::Acknowledged => stats.record_acknowledged(self.start, clock::now()),
            ProduceOutcome::Refused(reason) => stats.record_refused(reason),
        }
    }
}

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        if !self.is_complete {
            self.stats.lock().record_unanswered(self.start, clock::now());
        }
    }
}
