//! Producing as an application does: by a client library, which looks for a partition's new leader
//! and tries again. So a node may go while the run lasts.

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

/// Requests without an answer. More are not sent, and make the run invalid.
const IN_FLIGHT_MAX: u32 = 1 << 16;
/// How often a writer that waits looks whether it was stopped.
const LOOK: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Writer {
    runtime: Runtime,
    producer: Arc<Producer>,
    partitions: i32,
    records: Records,
    /// The number by which consumers know the records of this run.
    run: u64,
    in_flight: Arc<Semaphore>,
}

impl Writer {
    /// # Errors
    /// If the cluster cannot be reached.
    pub(crate) fn new(settings: &Settings, run: u64) -> Result<Self, Error> {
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
            run,
            in_flight: Arc::new(Semaphore::new(IN_FLIGHT_MAX as usize)),
        })
    }

    /// Works until all that the schedule has in the window is answered, or given up.
    pub(crate) fn run(self, schedule: Schedule, counts: &Counts<Published>, stop: &Stop) {
        clock::sharpen_timers();
        let niceness = clock::go_first();
        counts.lock().niceness = niceness;
        self.drive(schedule, counts, stop);
        let all = self.in_flight.acquire_many(IN_FLIGHT_MAX);
        // Requests without an answer by then are dropped with the runtime, and counted as such.
        let _ = self
            .runtime
            .block_on(async { timeout(DRAIN_MAX, all).await.is_ok() });
    }

    fn drive(&self, mut schedule: Schedule, counts: &Counts<Published>, stop: &Stop) {
        let end = counts.lock().window.end;
        let mut partitions = (0..self.partitions).map(PartitionIndex).cycle();
        while schedule.peek() < end && !stop.is_requested() {
            let now = clock::now();
            let intended = schedule.peek();
            if now < intended {
                clock::sleep_until(intended.min(now + LOOK));
                continue;
            }
            schedule.advance();
            let room = Arc::clone(&self.in_flight).try_acquire_owned();
            let (Ok(room), Some(partition)) = (room, partitions.next()) else {
                counts.lock().never_started(intended);
                continue;
            };
            let sent = Sent {
                intended,
                started: clock::now(),
            };
            counts.lock().started(sent);
            let request = Request {
                sent,
                counts: counts.clone(),
                is_answered: false,
                _room: room,
            };
            self.start(partition, request);
        }
    }

    fn start(&self, partition: PartitionIndex, request: Request) {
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

/// One that is on its way. If it is dropped as such, it never got an answer.
struct Request {
    sent: Sent,
    counts: Counts<Published>,
    is_answered: bool,
    _room: OwnedSemaphorePermit,
}

impl Request {
    fn answered(mut self, answer: Answer) {
        self.is_answered = true;
        let mut counts = self.counts.lock();
        match answer {
            Answer::Acknowledged => counts.acknowledged(self.sent, clock::now()),
            Answer::Refused(why) => counts.refused(why),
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
