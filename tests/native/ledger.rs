//! A producer and a consumer that run beside a test, and the check that each record came exactly once and in order.
//!
//! Record *n* of a partition has the value *n*, and there is no other producer. So it must be acknowledged at offset *n*, and
//! be the *n*-th that a consumer gets. A duplicate, a gap or a swap breaks that, in the log or on the way from it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use corelog_native::{Client, Consumer, Offset, PartitionIndex, Position, Producer, Record};
use tokio::task::JoinHandle;

use crate::TOPIC;
use crate::nodes::{soon, until};

/// Batches of a partition that the producer may have under way.
const BURST: i64 = 5;

/// The offset and the value of each record, by partition, in the order in which they came.
#[derive(Clone, Default)]
struct Ledger(Arc<Mutex<Vec<Records>>>);

type Records = Vec<(i64, i64)>;

pub(crate) struct Traffic {
    acknowledged: Ledger,
    consumed: Ledger,
    is_over: Arc<AtomicBool>,
    writers: Vec<JoinHandle<()>>,
    reader: JoinHandle<()>,
}

impl Ledger {
    fn new(partitions: i32) -> Self {
        let each = (0..partitions).map(|_| Vec::new());
        Self(Arc::new(Mutex::new(each.collect())))
    }

    fn note(&self, partition: PartitionIndex, offset: Offset, value: i64) {
        let at = usize::try_from(partition.0).unwrap();
        self.0.lock().unwrap()[at].push((offset.0, value));
    }

    fn counts(&self) -> Vec<usize> {
        self.0.lock().unwrap().iter().map(Vec::len).collect()
    }

    #[track_caller]
    fn check(&self, what: &str, counts: &[usize]) {
        let all = self.0.lock().unwrap();
        for (at, (records, count)) in all.iter().zip(counts).enumerate() {
            assert_eq!(judge(records, *count), Ok(()), "{what}, partition {at}");
        }
    }
}

/// Whether these are the `count` records of a partition.
fn judge(records: &[(i64, i64)], count: usize) -> Result<(), String> {
    match (0..).zip(records).find(|(n, record)| **record != (*n, *n)) {
        Some((n, (offset, value))) => Err(format!("{value} at {offset} came as number {n}")),
        None if records.len() != count => Err(format!("{} of {count} came", records.len())),
        None => Ok(()),
    }
}

impl Traffic {
    pub(crate) async fn start(client: &Client, partitions: i32) -> Self {
        let acknowledged = Ledger::new(partitions);
        let consumed = Ledger::new(partitions);
        // Each record is a batch, so several are under way when a node dies.
        let producer = client.producer(TOPIC).batch_bytes(1);
        let producer = soon("a producer", producer.build()).await.unwrap();
        let is_over = Arc::new(AtomicBool::new(false));
        let writers = (0..partitions).map(PartitionIndex).map(|partition| {
            let producer = producer.clone();
            let is_over = Arc::clone(&is_over);
            tokio::spawn(write(producer, partition, acknowledged.clone(), is_over))
        });
        Self {
            writers: writers.collect(),
            reader: tokio::spawn(read(consumer(client).await, consumed.clone())),
            acknowledged,
            consumed,
            is_over,
        }
    }

    /// Waits until records that were sent after this call have been read from each partition.
    pub(crate) async fn goes_on(&self, what: &str) {
        let before = self.acknowledged.counts();
        until(what, async || {
            let has_failed = self
                .writers
                .iter()
                .chain([&self.reader])
                .any(JoinHandle::is_finished);
            assert!(
                !has_failed,
                "{what}: the producer or the consumer has failed"
            );
            let mut both = self.consumed.counts().into_iter().zip(&before);
            both.all(|(now, before)| now > before + 3 * BURST.unsigned_abs() as usize)
        })
        .await;
    }

    /// Stops, and checks the acknowledgements, what the consumer got, and what the log has now.
    pub(crate) async fn check(self, client: &Client) {
        self.is_over.store(true, Ordering::Relaxed);
        for writer in self.writers {
            soon("the last acknowledgements", writer).await.unwrap();
        }
        let counts = self.acknowledged.counts();
        self.acknowledged.check("acknowledged", &counts);
        let partitions = i32::try_from(counts.len()).unwrap();
        let stored = Ledger::new(partitions);
        let again = tokio::spawn(read(consumer(client).await, stored.clone()));
        for (what, ledger) in [("consumed", &self.consumed), ("stored", &stored)] {
            let has_all = async || {
                ledger
                    .counts()
                    .iter()
                    .zip(&counts)
                    .all(|(has, all)| has >= all)
            };
            until(what, has_all).await;
            ledger.check(what, &counts);
        }
        [again, self.reader].iter().for_each(JoinHandle::abort);
        let latest = (0..partitions).map(|index| (PartitionIndex(index), Position::Latest));
        let ends = client.offsets(TOPIC, &latest.collect()).await.unwrap();
        let ends = ends.values().map(|end| usize::try_from(end.0).unwrap());
        assert_eq!(ends.collect::<Vec<_>>(), counts, "nothing lies behind");
    }
}

async fn consumer(client: &Client) -> Consumer {
    let consumer = client.consumer(TOPIC).start(Position::Offset(Offset(0)));
    soon("a consumer", consumer.build()).await.unwrap()
}

/// Any error fails the test.
async fn write(producer: Producer, to: PartitionIndex, ledger: Ledger, is_over: Arc<AtomicBool>) {
    for first in (0..).map(|round| round * BURST) {
        let mut acks = Vec::new();
        for value in first..first + BURST {
            let record = Record::new(value.to_string()).partition(to);
            acks.push((value, producer.send(record).await.unwrap()));
        }
        for (value, ack) in acks {
            let written = ack.await.unwrap();
            ledger.note(written.partition, written.offset, value);
        }
        if is_over.load(Ordering::Relaxed) {
            return;
        }
        // Leaves the nodes the CPU for their elections.
        corelog_faults::pause(Duration::from_millis(5)).await;
    }
}

async fn read(mut consumer: Consumer, ledger: Ledger) {
    loop {
        let record = consumer.next().await.unwrap();
        let value = std::str::from_utf8(record.value.as_ref().unwrap()).unwrap();
        ledger.note(record.partition, record.offset, value.parse().unwrap());
    }
}

#[test]
fn the_check_finds_duplicates_gaps_and_swaps() {
    assert_eq!(judge(&[(0, 0), (1, 1), (2, 2)], 3), Ok(()));
    for wrong in [
        // In the log.
        &[(0, 0), (1, 1), (2, 1)][..],
        &[(0, 0), (1, 1), (2, 2), (3, 2)],
        &[(0, 0), (1, 2), (2, 3)],
        &[(0, 0), (1, 2), (2, 1)],
        // On the way to the consumer.
        &[(0, 0), (1, 1), (1, 1)],
        &[(0, 0), (2, 2), (3, 3)],
        &[(0, 0), (2, 2), (1, 1)],
        &[(0, 0), (1, 1)],
    ] {
        assert!(judge(wrong, 3).is_err(), "{wrong:?}");
    }
}
