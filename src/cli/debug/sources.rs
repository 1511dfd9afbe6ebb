//! Reads programs, files and HTTP endpoints, each with a bound on the size.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tokio::sync::oneshot;

use super::bundle::within;
use crate::connection::node_http::get_from_node;
use crate::output::error::CommandError;

/// The most bytes of a node's metrics that are read.
const METRICS_BYTES_MAX: usize = 64 << 20;
/// The most bytes of a program's standard error that are kept.
const ERRORS_BYTES_MAX: usize = 64 << 10;
/// The pause between two checks whether a program that has closed its output has ended.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The result of a program that has ended.
pub(super) struct ProgramOutput {
    /// The last lines of standard output.
    pub(super) text: String,
    /// The last lines of standard error, if the program has failed. A check also fails when it has
    /// something to report.
    pub(super) failure: Option<String>,
}

/// Runs a program for at most `limit`, and keeps up to `bytes_max` of its standard output.
pub(super) async fn read_program(
    mut command: Command,
    bytes_max: usize,
    limit: Duration,
) -> Result<ProgramOutput, CommandError> {
    let spawned =
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = spawned.map_err(|error| {
        CommandError::refused(format!("cannot run {}: {error}", command.get_program().display()))
    })?;

    let output = within(limit, wait_for_output(&mut child, bytes_max)).await;

    // Both calls fail only if the program has ended. One that waits for a failed disk may not end
    // at all, so don't wait for it.
    let _ = child.kill();
    let _ = child.try_wait();
    output
}

/// Reads both outputs of a program to their ends, and waits for its exit.
async fn wait_for_output(
    child: &mut Child,
    bytes_max: usize,
) -> Result<ProgramOutput, CommandError> {
    let stdout = child.stdout.take().expect("the output is piped");
    let stderr = child.stderr.take().expect("the errors are piped");
    let (text, errors) = tokio::try_join!(
        read_on_thread(move || read_tail(stdout, bytes_max)),
        read_on_thread(move || read_tail(stderr, ERRORS_BYTES_MAX)),
    )?;

    loop {
        if let Some(status) = child.try_wait().map_err(CommandError::refused)? {
            let failure = (!status.success()).then(|| errors.trim().to_owned());
            return Ok(ProgramOutput { text, failure });
        }
        tokio::time::sleep(EXIT_POLL_INTERVAL).await;
    }
}

/// Returns the last lines of a file or a pipe.
pub(super) async fn read_file_tail(path: &Path, bytes_max: usize) -> Result<String, CommandError> {
    let path = path.to_owned();
    read_on_thread(move || {
        let mut file = File::open(path)?;
        // With one byte more than the limit, `read_tail` notices that the first line is cut.
        let start = file.metadata()?.len().saturating_sub(bytes_max as u64).saturating_sub(1);
        if start > 0 {
            file.seek(SeekFrom::Start(start))?;
        }
        read_tail(file, bytes_max)
    })
    .await
}

/// Fetches `/metrics` from `address`, without TLS or a login.
pub(super) async fn fetch_metrics(address: &str) -> Result<String, CommandError> {
    // The caller limits the time, as for every section.
    let reason = match get_from_node(address, "/metrics", METRICS_BYTES_MAX, Duration::MAX).await {
        Ok((200, body)) => return Ok(body),
        Ok((status, _)) => format!("HTTP status {status}"),
        Err(reason) => reason,
    };
    Err(CommandError::refused(format!(
        "{reason}: give --http an address that needs no login, such as a node's metrics.listen"
    )))
}

/// Runs a read that may block for ever. The process can exit without it, which is not so with
/// tokio's blocking threads.
async fn read_on_thread(
    read: impl FnOnce() -> io::Result<String> + Send + 'static,
) -> Result<String, CommandError> {
    let (sender, receiver) = oneshot::channel();
    std::thread::spawn(move || sender.send(read()));
    receiver.await.map_err(CommandError::refused)?.map_err(CommandError::refused)
}

/// Reads to the end, and returns the whole lines among the last `bytes_max` bytes. A cut line is
/// dropped, because it may have a secret without the key that marks it.
fn read_tail(mut reader: impl Read, bytes_max: usize) -> io::Result<String> {
    const CHUNK_BYTES: u64 = 64 << 10;

    let mut tail = VecDeque::new();
    let mut last_dropped = b'\n';
    while io::copy(&mut reader.by_ref().take(CHUNK_BYTES), &mut tail)? > 0 {
        let excess = tail.len().saturating_sub(bytes_max);
        last_dropped = tail.drain(..excess).next_back().unwrap_or(last_dropped);
    }

    while last_dropped != b'\n' {
        last_dropped = tail.pop_front().unwrap_or(b'\n');
    }
    Ok(String::from_utf8_lossy(tail.make_contiguous()).into_owned())
}
