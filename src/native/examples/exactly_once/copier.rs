//! Consumes, produces and commits offsets in one transaction after the other.

use std::time::Duration;

use corelog_native::{
    Builder, Client, Commit, Consumed, Error, Event, GroupConsumer, Isolation, Position, Record,
    TransactionalProducer,
};
use tokio::time::{Instant, timeout_at};

/// A transaction takes records for so long. A longer one costs less per record, and its readers wait longer.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
/// An instance that dies or hangs holds up the readers of committed records for so long at most.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(10);
/// In a row. A record that the broker refuses would fail for ever.
const FAILURES_MAX: u32 = 20;

pub(crate) async fn run(
    mut arguments: impl Iterator<Item = String>,
) -> Result<(), Box<dyn std::error::Error>> {
    let usage = "usage: exactly_once FROM TO GROUP ID [HOST:PORT,…]";
    let mut next = || arguments.next().ok_or(usage);
    let from = next()?;
    let to = next()?;
    let group = next()?;
    let id = next()?;
    let addresses = arguments.next().unwrap_or("127.0.0.1:9192".into());
    let builder = addresses
        .split(',')
        .fold(Client::builder(), Builder::bootstrap);
    let client = builder.connect().await?;

    // The producer comes first: it aborts what the last instance with this id has left open.
    let producer = client.producer(to).transactional(id);
    let mut producer = producer.timeout(TRANSACTION_TIMEOUT).build().await?;
    let group = client.group(group).topics([from]).start(Position::Earliest);
    let group = group.isolation(Isolation::Committed).commit(Commit::Manual);
    let mut consumer = group.build().await?;

    let mut failures = 0;
    loop {
        let copied = async {
            // The committed offsets are right even if the outcome of the last commit is unknown.
            if failures > 0 {
                consumer.rewind().await?;
            }
            transact(&mut consumer, &mut producer).await
        };
        match copied.await {
            Ok(count) => {
                println!("copied {count}");
                failures = 0;
            }
            Err(error) if error.is_fatal() || failures == FAILURES_MAX => return Err(error.into()),
            Err(error) => {
                eprintln!("trying again: {error}");
                failures += 1;
            }
        }
    }
}

/// Returns the number of records. An early return drops the transaction, which aborts it.
async fn transact(
    consumer: &mut GroupConsumer,
    producer: &mut TransactionalProducer,
) -> Result<usize, Error> {
    let mut messages = consumer.next_batch().await?;
    let mut transaction = producer.begin().await?;
    let deadline = Instant::now() + COMMIT_INTERVAL;
    let mut count = 0;
    loop {
        count += messages.len();
        for message in messages {
            // The commit waits for the acknowledgements.
            transaction.send(transform(message.into_record())).await?;
        }
        if Instant::now() >= deadline {
            break;
        }
        messages = match timeout_at(deadline, consumer.next_event()).await {
            Ok(Ok(Event::Records(more))) => more,
            Ok(Err(error)) => return Err(error),
            // The time is up, or the assignment changes. Revoked partitions are ours until the next poll, so the
            // commit succeeds. After lost ones, `send_offsets` fails.
            _ => break,
        };
    }
    transaction.send_offsets(&consumer.offsets()).await?;
    transaction.commit().await?;
    Ok(count)
}

fn transform(read: Consumed) -> Record {
    Record {
        key: read.key,
        value: read.value,
        headers: read.headers,
        partition: Some(read.partition),
        timestamp: Some(read.timestamp),
    }
}
