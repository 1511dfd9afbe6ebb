//! A producer that records each send and its result in a history.

use std::sync::Arc;
use std::time::Duration;

use corelog_base::{PartitionIndex, Random};
use corelog_client::{Client, Delivery, Error, NewRecord, Producer, ProducerOptions};
use corelog_wire::kafka::ErrorCode;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::value::{LARGE, STREAMED, bytes_of};
use crate::{Acks, Bench, Kind, Op, Place, Style, pause};

const OUTSTANDING_MAX/*>IN_FLIGHT_RECORDS_MAX*/: u32 = 64;
/// The number of keys that large records cycle through.
const KEYS/*>KEY_COUNT*/: u64 = 16;

/// A producer of unique values that records each send and its result in the topic's history.
pub(crate) struct Writer/*>RecordingProducer*/ {
    bench/*>topic*/: Bench,
    producer: Producer,
    style/*>mode*/: Style,
    /// This producer's number in the history.
    process: u32,
    next/*>sent_count*/: u64,
    random: Random,
    /// Limits the number of records in flight.
    room/*>in_flight_permits*/: Arc<Semaphore>,
    /// The queue to the task that records results. That task waits for them in send order, which is
    /// also the order in which the sends to one partition complete.
    sent/*>deliveries*/: mpsc::UnboundedSender<(Place, Delivery, OwnedSemaphorePermit)>,
    /// The task that records results. It returns the number of acknowledged records.
    ends/*>results_task*/: tokio::task::JoinHandle<u32>,
}

impl Writer {
    pub(crate) fn new(topic: Bench, client: &Client, mode: Style, seed: u64) -> Self {
        let acks = match mode {
            Style::Idempotent | Style::Once(Acks::All) => corelog_client::Acks::All,
            Style::Once(Acks::Leader) => corelog_client::Acks::Leader,
        };
        let idempotent = mode == Style::Idempotent;
        let options = ProducerOptions {
            acks,
            idempotent,
            batch_bytes_max: 16 << 10,
            delivery_timeout: Duration::from_secs(if idempotent { 120 } else { 0 }),
            ..ProducerOptions::default()
        };
        let producer = Producer::new(client, options).expect("the options are consistent");
        let process = topic.process();
        let (deliveries, receiver) = mpsc::unbounded_channel();
        let results_task = tokio::spawn(write_ends(topic.clone(), process, mode, receiver));
        Self {
            bench: topic,
            producer,
            style: mode,
            process,
            next: 0,
            random: Random::new(seed),
            room: Arc::new(Semaphore::new(OUTSTANDING_MAX as usize)),
            sent: deliveries,
            ends: results_task,
        }
    }

    /// Sends one record to a random partition, without waiting for its result.
    pub(crate) async fn send(&mut self) {
        let partitions = self.bench.partitions.unsigned_abs();
        let partition = self.random.below(partitions.into());
        let partition = i32::try_from(partition).expect("the partition count fits an i32");
        self.send_to(partition).await;
    }

    /// Sends one record to `partition`, without waiting for its result.
    pub(crate) async fn send_to(&mut self, partition: i32) {
        self.send_marked(partition, 0).await;
    }

    /// Sends a 32 KiB record with one of a few recurring keys.
    pub(crate) async fn send_large(&mut self, partition: i32) {
        self.send_marked(partition, LARGE).await;
    }

    /// Sends a record that is large enough to bypass the journal.
    pub(crate) async fn send_streamed/*>send_bulk*/(&mut self, partition: i32) {
        self.send_marked(partition, STREAMED).await;
    }

    /// Waits until every send so far has a result.
    pub(crate) async fn wait_for_all(&self) {
        drop(self.room.acquire_many(OUTSTANDING_MAX).await);
    }

    /// Waits for an in-flight permit, records the invocation, and sends the next value. `size_flag`
    /// is 0, [`LARGE`] or [`STREAMED`].
    async fn send_marked/*>send_sized*/(&mut self, partition: i32, size_flag: u64) {
        let permit = Arc::clone(&self.room).acquire_owned().await;
        let permit = permit.expect("the semaphore is never closed");
        self.next += 1;
        let value = size_flag | u64::from(self.process) << 32 | self.next;
        let sent_record = Place {
            partition,
            value,
            acks: match self.style {
                Style::Idempotent => Acks::All,
                Style::Once(acks) => acks,
            },
            offset: None,
            transaction: None,
            error: None,
        };
        let invoke = Op::Send(sent_record.clone());
        self.bench.history().add(self.process, Kind::Invoke, invoke);
        let record = NewRecord {
            topic: self.bench.topic.clone(),
            partition: Some(PartitionIndex(sent_record.partition)),
            key: (size_flag == LARGE).then(|| (self.next % KEYS).to_string().into()),
            value: Some(bytes_of(value)),
            ..NewRecord::default()
        };
        match self.producer.send(record).await {
            Ok(delivery) => {
                let _ = self.sent.send((sent_record, delivery, permit));
            }
            // The producer did not accept the record, so the send certainly has no effect.
            Err(error) => {
                let error = Some(error.to_string());
                let op = Op::Send(Place { error, ..sent_record });
                self.bench.history().add(self.process, Kind::Fail, op);
                pause(Duration::from_millis(5)).await;
            }
        }
    }

    /// Waits for the results of all sends, and returns how many were acknowledged.
    pub(crate) async fn finish(self) -> u32 {
        drop(self.sent);
        self.ends.await.expect("the results task does not panic")
    }
}

/// Waits for each delivery in turn, and records its result in the history. Returns the number of
/// acknowledged records once the queue is closed.
async fn write_ends/*>record_results*/(
    topic: Bench,
    process: u32,
    mode: Style,
    mut deliveries: mpsc::UnboundedReceiver<(Place, Delivery, OwnedSemaphorePermit)>,
) -> u32 {
    let mut acknowledged = 0;
    while let Some((sent_record, delivery, _permit)) = deliveries.recv().await {
        let (kind, sent_record) = match delivery.await {
            Ok(delivered) => {
                let offset = delivered.offset.map(|offset| offset.0);
                (Kind::Ok, Place { offset, ..sent_record })
            }
            Err(error) => {
                topic.count_error(&error);
                let kind = match mode {
                    Style::Once(_) if has_no_effect(&error) => Kind::Fail,
                    // This attempt or an earlier one may have written the record.
                    _ => Kind::Info,
                };
                let error = Some(error.to_string());
                (kind, Place { error, ..sent_record })
            }
        };
        let failed = kind != Kind::Ok;
        acknowledged += u32::from(!failed);
        topic.history().add(process, kind, Op::Send(sent_record));
        if failed {
            // Back off: sends to a broker that is down would fail thousands of times per second.
            pause(Duration::from_millis(2)).await;
        }
    }
    acknowledged
}

/// Returns whether a single attempt with this error has certainly written nothing. That does not
/// hold for a storage error: a full disk returns it before the append, but a failing log also
/// returns it afterwards.
fn has_no_effect(error: &Error) -> bool {
    const REFUSED: [ErrorCode; 4] = [
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::MESSAGE_TOO_LARGE,
        ErrorCode::CORRUPT_MESSAGE,
        ErrorCode::INVALID_RECORD,
    ];
    error.kind == corelog_client::Kind::Connect
        || error.code().is_some_and(|code| REFUSED.contains(&code))
}
