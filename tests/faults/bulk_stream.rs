//! A producer of large batches, which brokers write in bulk: directly to segments, bypassing the
//! journal.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::host::run_checked;
use crate::metrics::metric_values;
use crate::writer::RecordingProducer;
use crate::{BrokerSetup, CheckedTopic, ClientLoad, ProducerMode, ScenarioRun, pause};

/// One in this many rounds has a stream. Each later round reads the stream again, which is slow.
const STREAM_INTERVAL_ROUNDS: u64 = 5;
/// The number of 64 KiB records that are sent first, to see that a broker writes them in bulk.
const WARMUP_RECORDS: i32 = 64;
/// The number of 64 KiB records that follow. They last about as long as a round's load.
const LOAD_RECORDS: i32 = 128;
const RECORD_INTERVAL: Duration = Duration::from_millis(3);
/// How long to wait for bulk writes to appear in the metrics, which lag by a second or two. An
/// earlier version of the broker may never write in bulk.
const BULK_TIMEOUT: Duration = Duration::from_secs(5);
const BULK_RATE_SETTING: &str = "log.bulk_bytes_per_second";

/// Returns the setting that enables bulk writes at any throughput, for slow machines.
pub(crate) fn bulk_at_any_rate() -> (&'static str, String) {
    (BULK_RATE_SETTING, "0".to_owned())
}

/// Returns whether a broker accepts [`bulk_at_any_rate`]. The earliest releases don't.
///
/// # Errors
/// If the binary cannot be run.
pub(crate) fn has_bulk_rate_setting(binary: &Path) -> Result<bool, String> {
    let help = run_checked(Command::new(binary).args(["serve", "--help"]))?;
    Ok(String::from_utf8_lossy(&help.stdout).contains(BULK_RATE_SETTING))
}

/// Adds a stream of large records to the load of every fifth round, starting with the second.
/// Returns once a broker writes the stream in bulk, or after [`BULK_TIMEOUT`].
///
/// `power` and the cluster scenarios with rounds of load call this before the round's fault. The
/// report counts the rounds with bulk writes.
///
/// # Errors
/// If a broker cannot be reached.
pub(crate) async fn add_bulk_stream(
    run: &mut ScenarioRun,
    topic: &CheckedTopic,
    load: &mut ClientLoad,
    brokers: &[&BrokerSetup],
) -> Result<(), String> {
    if run.outcome.rounds % STREAM_INTERVAL_ROUNDS != 1 {
        return Ok(());
    }

    let client = topic.connect(Duration::from_secs(30)).await;
    let client = client.map_err(|e| format!("start the stream: {e}"))?;
    let mut writer = RecordingProducer::new(topic.clone(), &client, ProducerMode::Idempotent, 0);

    let bulk_bytes_before = bulk_bytes(brokers).await;
    let partitions = topic.partition_count;
    for number in 0..WARMUP_RECORDS {
        writer.send_bulk(number % partitions).await;
        if number % partitions == 0 {
            writer.wait_for_all().await;
        }
    }

    let started = Instant::now();
    while started.elapsed() < BULK_TIMEOUT {
        if bulk_bytes(brokers).await > bulk_bytes_before {
            run.outcome.bulk_rounds += 1;
            break;
        }
        pause(Duration::from_millis(50)).await;
    }

    load.spawn(|stopped| async move {
        for number in (0..LOAD_RECORDS).take_while(|_| !*stopped.borrow()) {
            writer.send_bulk(number % partitions).await;
            pause(RECORD_INTERVAL).await;
        }
        writer.finish().await;
        drop(client);
    });

    Ok(())
}

/// Returns the total bytes written in bulk by the brokers that respond.
async fn bulk_bytes(brokers: &[&BrokerSetup]) -> u64 {
    let mut bytes = 0;
    for setup in brokers {
        let per_core = metric_values(setup, "corelog_bulk_bytes_total").await;
        bytes += per_core.unwrap_or_default().iter().sum::<u64>();
    }
    bytes
}
