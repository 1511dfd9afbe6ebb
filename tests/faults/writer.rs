//! A producer that writes down what it sends, and how that ends.

use std::sync::Arc;
use std::time::Duration;

use corelog_base::{PartitionIndex, Random};
use corelog_client::{Client, Delivery, Error, NewRecord, Producer, ProducerOptions};
use corelog_wire::kafka::ErrorCode;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::value::{LARGE, STREAMED, bytes_of};
use crate::{Acks, Bench, Kind, Op, Place, Style, pause};

/// Records that a producer has under way.
const OUTSTANDING_MAX: u32 = 64;
/// Large records take so many keys in turn.
const KEYS: u64 = 16;

/// One producer, with what it has under way.
pub(crate) struct Writer {
    bench: Bench,
    producer: Producer,
    style: Style,
    process: u32,
    next: u64,
    random: Random,
    room: Arc<Semaphore>,
    /// To the task that writes the ends down, in the order of the sends: sends of one partition
    /// end in their order.
    sent: mpsc::UnboundedSender<(Place, Delivery, OwnedSemaphorePermit)>,
    ends: tokio::task::JoinHandle<u32>,
}

impl Writer {
    pub(crate) fn new(bench: Bench, client: &Client, style: Style, seed: u64) -> Self {
        let acks = match style {
            Style::Idempotent | Style::Once(Acks::All) => corelog_client::Acks::All,
            Style::Once(Acks::Leader) => corelog_client::Acks::Leader,
        };
        let idempotent = style == Style::Idempotent;
        let options = ProducerOptions {
            acks,
            idempotent,
            batch_bytes_max: 16 << 10,
            delivery_timeout: Duration::from_secs(if idempotent { 120 } else { 0 }),
            ..ProducerOptions::default()
        };
        let producer = Producer::new(client, options).expect("the options agree");
        let process = bench.process();
        let (sent, ends) = mpsc::unbounded_channel();
        let ends = tokio::spawn(write_ends(bench.clone(), process, style, ends));
        Self {
            bench,
            producer,
            style,
            process,
            next: 0,
            random: Random::new(seed),
            room: Arc::new(Semaphore::new(OUTSTANDING_MAX as usize)),
            sent,
            ends,
        }
    }

    /// Sends one record to any partition.
    pub(crate) async fn send(&mut self) {
        let partitions = self.bench.partitions.unsigned_abs();
        let partition = self.random.below(partitions.into());
        let partition = i32::try_from(partition).expect("it is below an i32");
        self.send_to(partition).await;
    }

    pub(crate) async fn send_to(&mut self, partition: i32) {
        self.send_marked(partition, 0).await;
    }

    /// Sends a large record with a key that comes again.
    pub(crate) async fn send_large(&mut self, partition: i32) {
        self.send_marked(partition, LARGE).await;
    }

    pub(crate) async fn send_streamed(&mut self, partition: i32) {
        self.send_marked(partition, STREAMED).await;
    }

    /// Waits until each send so far has ended.
    pub(crate) async fn wait_for_all(&self) {
        drop(self.room.acquire_many(OUTSTANDING_MAX).await);
    }

    async fn send_marked(&mut self, partition: i32, mark: u64) {
        let room = Arc::clone(&self.room).acquire_owned().await;
        let room = room.expect("it is never closed");
        self.next += 1;
        let value = mark | u64::from(self.process) << 32 | self.next;
        let place = Place {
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
        let invoke = Op::Send(place.clone());
        self.bench.history().add(self.process, Kind::Invoke, invoke);
        let record = NewRecord {
            topic: self.bench.topic.clone(),
            partition: Some(PartitionIndex(place.partition)),
            key: (mark == LARGE).then(|| (self.next % KEYS).to_string().into()),
            value: Some(bytes_of(value)),
            ..NewRecord::default()
        };
        match self.producer.send(record).await {
            Ok(delivery) => {
                let _ = self.sent.send((place, delivery, room));
            }
            // It was never handed over.
            Err(error) => {
                let error = Some(error.to_string());
                let op = Op::Send(Place { error, ..place });
                self.bench.history().add(self.process, Kind::Fail, op);
                pause(Duration::from_millis(5)).await;
            }
        }
    }

    /// Waits for all ends; gives how many are ok.
    pub(crate) async fn finish(self) -> u32 {
        drop(self.sent);
        self.ends.await.expect("it does not panic")
    }
}

async fn write_ends(
    bench: Bench,
    process: u32,
    style: Style,
    mut sent: mpsc::UnboundedReceiver<(Place, Delivery, OwnedSemaphorePermit)>,
) -> u32 {
    let mut delivered = 0;
    while let Some((place, delivery, _room)) = sent.recv().await {
        let (kind, place) = match delivery.await {
            Ok(delivered) => {
                let offset = delivered.offset.map(|offset| offset.0);
                (Kind::Ok, Place { offset, ..place })
            }
            Err(error) => {
                bench.count_error(&error);
                let kind = match style {
                    Style::Once(_) if has_no_effect(&error) => Kind::Fail,
                    // An earlier try may have had its effect.
                    _ => Kind::Info,
                };
                let error = Some(error.to_string());
                (kind, Place { error, ..place })
            }
        };
        let failed = kind != Kind::Ok;
        delivered += u32::from(!failed);
        bench.history().add(process, kind, Op::Send(place));
        if failed {
            // A broker that is away refuses thousands of times a second.
            pause(Duration::from_millis(2)).await;
        }
    }
    delivered
}

/// Whether a single try that ended like this has certainly written nothing. A storage error is not
/// among them: a full disk answers it before it appends, a log that fails also after.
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
