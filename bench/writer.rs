//! Produces as an application does: through a client library, which finds a partition's new leader
//! and retries. So a run survives the loss of a node.

use std::sync::Arc;
use std::time::Duration;

use corelog_base::PartitionIndex;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::driver::Producer;
use crate::payload::{Records, Stamp};
use crate::protocol::Answer;
use crate::schedule::Schedule;
use crate::settings::Settings;
use crate::stop::{DRAIN_MAX, Stop};
use crate::tally::{Counts, Published, Sent};
use crate::{Error, clock};

/// The most requests in flight. Further requests are not sent, and make the run invalid.
const IN_FLIGHT_MAX: u32 = 1 << 16;
/// How often the waiting worker checks whether the run was stopped.
const LOOK/*>STOP_CHECK_INTERVAL*/: Duration = Duration::from_millis(100);

/// Produces on a schedule through a client library, with one task per request.
#[derive(Debug)]
pub(crate) struct Writer/*>LibraryWorker*/ {
    runtime: Runtime,
    producer: Arc<Producer>,
    partitions/*>partition_count*/: i32,
    /// The records that every request sends, before they are stamped.
    records: Records,
    /// The id by which consumers recognize the records of this run.
    run/*>run_id*/: u64,
    /// Limits the requests in flight. Each holds one permit.
    in_flight: Arc<Semaphore>,
}

impl Writer {
    /// Starts a runtime with one thread, and connects the library's producer.
    ///
    /// # Errors
    /// If the cluster cannot be reached.
    pub(crate) fn new(settings: &Settings, run_id: u64) -> Result<Self, Error> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .on_thread_start(|| {
                clock::sharpen_timers();
                clock::go_first();
            })
            .enable_all()
            .build()
            .map_err(Error::io("start a runtime"))?;
        Ok(Self {
            producer: Arc::new(runtime.block_on(Producer::connect(settings))?),
            runtime,
            partitions: settings.target.partitions,
            records: Records::new(&settings.load),
            run: run_id,
            in_flight: Arc::new(Semaphore::new(IN_FLIGHT_MAX as usize)),
        })
    }

    /// Produces until every request that is scheduled in the window has a response or is given up.
    pub(crate) fn run(self, schedule: Schedule, stats: &Counts<Published>, stop: &Stop) {
        clock::sharpen_timers();
        let niceness = clock::go_first();
        stats.lock().niceness = niceness;
        self.drive(schedule, stats, stop);
        let all_permits = self.in_flight.acquire_many(IN_FLIGHT_MAX);
        // Requests that have no response by then are dropped with the runtime, and count as
        // unanswered.
        let _ = self
            .runtime
            .block_on(async { timeout(DRAIN_MAX, all_permits).await.is_ok() });
    }

    /// Starts each request at its intended time, until the window ends or the run is stopped. The
    /// partitions take turns.
    fn drive/*>follow_schedule*/(&self, mut schedule: Schedule, stats: &Counts<Published>, stop: &Stop) {
        let end = stats.lock().window.end;
        let mut partitions = (0..self.partitions).map(PartitionIndex).cycle();
        while schedule.peek() < end && !stop.is_requested() {
            let now = clock::now();
            let intended = schedule.peek();
            if now < intended {
                clock::sleep_until(intended.min(now + LOOK));
                continue;
            }
            schedule.advance();
            let permit = Arc::clone(&self.in_flight).try_acquire_owned();
            let (Ok(permit), Some(partition)) = (permit, partitions.next()) else {
                stats.lock().never_started(intended);
                continue;
            };
            let start = Sent {
                intended,
                started: clock::now(),
            };
            stats.lock().started(start);
            let request = Request {
                sent: start,
                counts: stats.clone(),
                is_answered: false,
                _room: permit,
            };
            self.start(partition, request);
        }
    }

    /// Spawns a task that produces the stamped records to `partition` and records the outcome.
    fn start/*>spawn_request*/(&self, partition: PartitionIndex, request: Request) {
        let records = self.records.stamped(Stamp {
            run: self.run,
            intended: request.sent.intended,
        });
        let producer = Arc::clone(&self.producer);
        self.runtime.spawn(async move {
            request.answered(producer.write(partition, &records).await);
        });
    }
}

/// A request that awaits its response. If it is dropped before that, it counts as unanswered.
struct Request/*>InFlightRequest*/ {
    sent/*>start*/: Sent,
    counts/*>stats*/: Counts<Published>,
    is_answered/*>is_complete*/: bool,
    /// The request's share of the in-flight limit, released on drop.
    _room/*>_permit*/: OwnedSemaphorePermit,
}

impl Request {
    /// Records the request as acknowledged or refused.
    fn answered/*>complete*/(mut self, outcome: Answer) {
        self.is_answered = true;
        let mut stats = self.counts.lock();
        match outcome {
            Answer::Acknowledged => stats.acknowledged(self.sent, clock::now()),
            Answer::Refused(reason) => stats.refused(reason),
        }
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        if !self.is_answered {
            self.counts.lock().unanswered(self.sent, clock::now());
        }
    }
}
