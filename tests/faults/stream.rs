//! A producer of large batches, fast enough for brokers to write them around their journals.

use std::time::{Duration, Instant};

use crate::metrics::figures;
use crate::writer::Writer;
use crate::{Bench, Load, Run, Setup, Style, pause};

/// One of so many rounds has a stream. Each later round reads it again, which takes its time.
const EVERY_ROUNDS: u64 = 5;
/// Of 64 KiB each. The first ones show that a broker takes that way, and the others last about as long as a round's load.
const FIRST_RECORDS: i32 = 64;
const LATER_RECORDS: i32 = 128;
const RECORD_EVERY: Duration = Duration::from_millis(3);
/// Metrics are a second or two old. A broker of an earlier version may never take that way.
const BULK_WITHIN: Duration = Duration::from_secs(5);

/// A setting with which also a broker on a slow machine takes the stream for one.
pub(crate) fn any_rate() -> (&'static str, String) {
    ("log.bulk_bytes_per_second", "0".to_owned())
}

/// Adds a stream to the load of some rounds, the second one first, once a broker writes it around its journal.
///
/// # Errors
/// If a broker cannot be reached.
pub(crate) async fn add_stream(
    run: &mut Run,
    (bench, load): (&Bench, &mut Load),
    brokers: &[&Setup],
) -> Result<(), String> {
    if run.outcome.rounds % EVERY_ROUNDS != 1 {
        return Ok(());
    }
    let client = bench.client(Duration::from_secs(30)).await;
    let client = client.map_err(|e| format!("start the stream: {e}"))?;
    let mut writer = Writer::new(bench.clone(), &client, Style::Idempotent, 0);
    let before = bulk_bytes(brokers).await;
    let partitions = bench.partitions;
    for number in 0..FIRST_RECORDS {
        writer.send_streamed(number % partitions).await;
        if number % partitions == 0 {
            writer.wait_for_all().await;
        }
    }
    let since = Instant::now();
    while since.elapsed() < BULK_WITHIN {
        if bulk_bytes(brokers).await > before {
            run.outcome.bulk_rounds += 1;
            break;
        }
        pause(Duration::from_millis(50)).await;
    }
    load.add(|stopped| async move {
        for number in (0..LATER_RECORDS).take_while(|_| !*stopped.borrow()) {
            writer.send_streamed(number % partitions).await;
            pause(RECORD_EVERY).await;
        }
        writer.finish().await;
        drop(client);
    });
    Ok(())
}

/// Of the brokers that answer.
async fn bulk_bytes(brokers: &[&Setup]) -> u64 {
    let mut bytes = 0;
    for setup in brokers {
        let cores = figures(setup, "corelog_bulk_bytes_total").await;
        bytes += cores.unwrap_or_default().iter().sum::<u64>();
    }
    bytes
}
