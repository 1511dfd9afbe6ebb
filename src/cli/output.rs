//! Writes to standard output on a separate thread, so that a slow reader doesn't block the caller.

use std::io::{self, Write};
use std::sync::mpsc::{Sender, channel};
use std::thread;

use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

/// The handle of a thread that writes to standard output. No runtime waits for the thread, so the
/// process can exit while a write is blocked.
pub(super) struct Output/*>StdoutWriter*/ {
    /// The channel of chunks to write.
    to/*>chunks*/: Sender<Vec<u8>>,
    /// The result of each chunk's write.
    written/*>results*/: UnboundedReceiver<io::Result<()>>,
}

impl Output {
    /// Starts the writer thread.
    pub(super) fn start/*>spawn*/() -> Self {
        let (chunk_sender, chunk_receiver) = channel::<Vec<u8>>();
        let (result_sender, result_receiver) = unbounded_channel();
        thread::spawn(move || {
            for chunk in chunk_receiver {
                let mut stdout = io::stdout().lock();
                let outcome = stdout.write_all(&chunk).and_then(|()| stdout.flush());
                // The handle may have been dropped.
                let _ = result_sender.send(outcome);
            }
        });
        Self { to: chunk_sender, written: result_receiver }
    }

    /// Queues a chunk. Await its result with [`Output::written`] before submitting the next one.
    pub(super) fn write/*>submit*/(&self, chunk: Vec<u8>) {
        // If the thread has ended, the wait for the result reports that.
        let _ = self.to.send(chunk);
    }

    /// Waits until the submitted chunk is written and flushed. Cancel-safe.
    pub(super) async fn written/*>wait_written*/(&mut self) -> io::Result<()> {
        let outcome = self.written.recv().await;
        outcome.unwrap_or_else(|| Err(io::ErrorKind::BrokenPipe.into()))
    }
}
