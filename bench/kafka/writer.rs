//! Producing as an application does: by the client library, which looks for a partition's new leader
//! and tries again. So a node may go while the run lasts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{PartitionIndex, Random};
use corelog_client::{Acks, Client, NewRecord, Options, Producer, ProducerOptions};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::CLIENT_ID;
use crate::payload;
use crate::schedule::Schedule;
use crate::settings::Settings;
use crate::stop::{DRAIN_MAX, Stop};
use crate::tally::{Counts, Published, Sent};
use crate::{Error, clock};

/// Requests without an answer. More are not sent, and make the run invalid.
const IN_FLIGHT_MAX: u32 = 1 << 16;
/// Records that wait for one partition must not hold up those of another.
const BUFFERED_BYTES_MAX: u32 = 512 << 20;
/// How often a writer that waits looks whether it was stopped.
const LOOK: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Writer {
    runtime: Runtime,
    producer: Producer,
    topic: String,
    partitions: i32,
    /// Records of a request.
    batch: usize,
    key: Option<Bytes>,
    value: Bytes,
    in_flight: Arc<Semaphore>,
}

impl Writer {
    /// # Errors
    /// If the cluster cannot be reached.
    pub(crate) fn new(settings: &Settings) -> Result<Self, Error> {
        let (target, load) = (&settings.target, &settings.load);
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .on_thread_start(|| {
                clock::sharpen_timers();
                clock::go_first();
            })
            .enable_all()
            .build()
            .map_err(Error::io("start a runtime"))?;
        let options = Options {
            client_id: CLIENT_ID.to_owned(),
            request_timeout: target.request_timeout,
            ..Options::default()
        };
        let client = Client::connect_secure(&target.bootstrap, options, target.security.clone());
        let client = runtime.block_on(client)?;
        let acks = match load.acks {
            crate::Acks::None => Acks::None,
            crate::Acks::Leader => Acks::Leader,
            crate::Acks::All => Acks::All,
        };
        let options = ProducerOptions {
            acks,
            codec: load.compression,
            idempotent: acks == Acks::All,
            buffered_bytes_max: BUFFERED_BYTES_MAX,
            ..ProducerOptions::default()
        };
        let mut random = Random::new(1);
        let mut letters = |bytes: usize| {
            let mut letters = vec![0; bytes];
            payload::fill(&mut letters, &mut random);
            Bytes::from(letters)
        };
        Ok(Self {
            producer: Producer::new(&client, options)?,
            runtime,
            topic: target.topic.clone(),
            partitions: target.partitions,
            batch: load.batch,
            key: (load.key_bytes > 0).then(|| letters(load.key_bytes)),
            value: letters(load.size),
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
            let (now, intended) = (clock::now(), schedule.peek());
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
        let record = NewRecord {
            topic: self.topic.clone(),
            partition: Some(partition),
            key: self.key.clone(),
            value: Some(self.value.clone()),
            ..NewRecord::default()
        };
        let records = vec![record; self.batch];
        let producer = self.producer.clone();
        self.runtime.spawn(async move {
            let written = write(&producer, records).await;
            request.answered(written);
        });
    }
}

async fn write(producer: &Producer, records: Vec<NewRecord>) -> Result<(), corelog_client::Error> {
    let mut deliveries = Vec::with_capacity(records.len());
    for record in records {
        deliveries.push(producer.send(record).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(())
}

/// One that is on its way. If it is dropped as such, it never got an answer.
struct Request {
    sent: Sent,
    counts: Counts<Published>,
    is_answered: bool,
    _room: OwnedSemaphorePermit,
}

impl Request {
    fn answered(mut self, written: Result<(), corelog_client::Error>) {
        self.is_answered = true;
        let mut counts = self.counts.lock();
        match written {
            Ok(()) => counts.acknowledged(self.sent, clock::now()),
            Err(error) => counts.refused(match error.code() {
                Some(code) => code.to_string(),
                None => format!("{:?}", error.kind),
            }),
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
