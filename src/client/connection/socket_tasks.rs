//! The writer and reader tasks that own a connection's socket, and the queue of pending calls.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use corelog_connect::Mismatch;
use corelog_wire::kafka::{ApiKey, ResponseHeader, frame_bytes};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufWriter};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::timeout;

use super::network::Socket;
use crate::{Error, Kind, Options};

/// The most by which the read buffer grows at a time. A frame's length prefix is not trusted.
const READ_STEP_BYTES: usize = 1 << 20;
/// The size of the buffer in which small requests are combined into one write.
const WRITE_BUFFER_BYTES: usize = 64 << 10;

/// The size of the length that precedes each frame.
const LENGTH_PREFIX_BYTES: usize = 4;

/// An encoded request that waits for the writer task.
#[derive(Debug)]
pub(crate) struct Frame/*>QueuedRequest*/ {
    /// The pieces of the frame, to be written in order.
    pub parts: Vec<Bytes>,
    pub then/*>completion*/: Then,
}

/// The event that completes a request, with the channel that notifies its caller.
#[derive(Debug)]
pub(crate) enum Then/*>RequestCompletion*/ {
    /// The caller waits for the broker's response.
    Answer/*>Response*/(Answer),
    /// The caller only waits for the write, because no response will come (`acks=0`).
    Written(oneshot::Sender<()>),
}

/// A call that waits for its response.
#[derive(Debug)]
pub(crate) struct Answer/*>PendingCall*/ {
    pub api: ApiKey,
    pub version: i16,
    pub correlation/*>correlation_id*/: i32,
    /// Delivers the response's body to the caller.
    pub to/*>response_sender*/: oneshot::Sender<Result<Bytes, Error>>,
    /// The call's share of the connection's limit on requests in flight.
    pub _permit: OwnedSemaphorePermit,
}

/// The calls that wait for a response on one connection, in the order of their requests.
#[derive(Debug, Default)]
pub(crate) struct Waiting/*>PendingCalls*/(Mutex<Queue>);

/// The contents of [`Waiting`], behind its lock.
#[derive(Debug, Default)]
struct Queue/*>PendingCallsState*/ {
    answers/*>calls*/: VecDeque<Answer>,
    /// The first error that closed the connection, or `None` while it is open.
    ended/*>close_reason*/: Option<Error>,
}

impl Waiting {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a call. If the connection is closed, fails the call and returns the same error.
    fn push(&self, call: Answer) -> Result<(), Error> {
        let mut queue = self.lock();
        if let Some(error) = &queue.ended {
            let error = error.clone();
            let _ = call.to.send(Err(error.clone()));
            return Err(error);
        }
        queue.answers.push_back(call);
        Ok(())
    }

    /// Returns the error that closed the connection, or `None` while it is open.
    pub(crate) fn ended/*>close_reason*/(&self) -> Option<Error> {
        self.lock().ended.clone()
    }

    /// Marks the connection as closed, and fails all pending calls. The first error is kept.
    pub(crate) fn end/*>close*/(&self, error: Error) {
        let mut queue = self.lock();
        let error = queue.ended.get_or_insert(error).clone();
        for call in queue.answers.drain(..) {
            let _ = call.to.send(Err(error.clone()));
        }
    }
}

/// Spawns the writer and the reader of a socket, and returns their handles in this order.
pub(crate) fn start/*>spawn_tasks*/(
    address: &str,
    Socket { read, write }: Socket,
    queue: mpsc::Receiver<Frame>,
    pending_calls: &Arc<Waiting>,
    options: &Options,
) -> [AbortHandle; 2] {
    let writer = Writer {
        socket: BufWriter::with_capacity(WRITE_BUFFER_BYTES, write),
        queue,
        waiting: Arc::clone(pending_calls),
        written: Vec::new(),
        time: options.request_timeout,
    };
    let reader = Reader {
        socket: read,
        waiting: Arc::clone(pending_calls),
        frame_bytes_max: options.frame_bytes_max,
    };
    let name = address.to_string();
    let write_task = tokio::spawn(ending(name.clone(), Arc::clone(pending_calls), writer.run()));
    let read_task = tokio::spawn(ending(name, Arc::clone(pending_calls), reader.run()));
    [write_task.abort_handle(), read_task.abort_handle()]
}

/// Creates the `Disconnected` error for the connection to `address`.
pub(crate) fn ended_by/*>connection_ended_error*/(address: &str, error: Option<io::Error>) -> Error {
    let context = format!("the connection to {address} ended");
    match error {
        Some(error) => Error::with(Kind::Disconnected, context, error),
        None => Error::new(Kind::Disconnected, context),
    }
}

/// Runs the writer or the reader, and closes the connection when that task ends.
async fn ending/*>run_then_close*/(
    address: String,
    pending_calls: Arc<Waiting>,
    task: impl Future<Output = Result<(), Error>>,
) {
    let error = match task.await {
        Ok(()) => ended_by(&address, None),
        Err(error) => error.of(address),
    };
    pending_calls.end(error);
}

/// The task that writes queued requests to the socket.
struct Writer/*>RequestWriter*/ {
    socket: BufWriter<Box<dyn AsyncWrite + Send + Unpin>>,
    queue: mpsc::Receiver<Frame>,
    waiting/*>pending_calls*/: Arc<Waiting>,
    /// The callers with `acks=0` to notify after the next flush.
    written/*>flush_waiters*/: Vec<oneshot::Sender<()>>,
    /// The time limit of one write. It ends the task for a broker that has stopped reading, even if
    /// no caller waits any more.
    time/*>write_timeout*/: Duration,
}

impl Writer {
    /// Writes requests until the queue is closed or a write fails.
    async fn run(mut self) -> Result<(), Error> {
        while let Some(frame) = self.queue.recv().await {
            let write_timeout = self.time;
            let written = timeout(write_timeout, self.write_queued(frame)).await;
            written.map_err(|_| broken(io::ErrorKind::TimedOut.into()))??;
            for waiter in self.written.drain(..) {
                // The caller may have stopped waiting.
                let _ = waiter.send(());
            }
        }
        Ok(())
    }

    /// Writes `first` and the requests queued behind it, up to about one buffer, and flushes.
    async fn write_queued(&mut self, first: Frame) -> Result<(), Error> {
        let mut next = Some(first);
        let mut bytes = 0;
        while let Some(frame) = next {
            bytes += frame.parts.iter().map(Bytes::len).sum::<usize>();
            self.write(frame).await?;
            next = if bytes < WRITE_BUFFER_BYTES {
                self.queue.try_recv().ok()
            } else {
                None
            };
        }
        self.socket.flush().await.map_err(broken)
    }

    /// Registers the request's caller, and writes the request without flushing.
    async fn write(&mut self, frame: Frame) -> Result<(), Error> {
        match frame.then {
            // Register the call before the write, so that the response cannot arrive first.
            Then::Answer(call) => self.waiting.push(call)?,
            Then::Written(written) => self.written.push(written),
        }
        for part in frame.parts {
            self.socket.write_all(&part).await.map_err(broken)?;
        }
        Ok(())
    }
}

/// The task that reads responses from the socket, and passes each to the oldest pending call.
struct Reader/*>ResponseReader*/ {
    socket: Box<dyn AsyncRead + Send + Unpin>,
    waiting/*>pending_calls*/: Arc<Waiting>,
    frame_bytes_max: usize,
}

impl Reader {
    /// Delivers responses until the socket fails or the broker violates the protocol.
    async fn run(mut self) -> Result<(), Error> {
        let mut buffer = BytesMut::new();
        loop {
            let mut frame = self.frame(&mut buffer).await?;
            let Some(call) = self.waiting.lock().answers.pop_front() else {
                return Err(Error::new(Kind::Protocol, "received a response without a request"));
            };
            let header = ResponseHeader::decode(call.api, call.version, &frame)
                .map(|(header, body)| (header.correlation_id, body.len()));
            let result = match header {
                Ok((correlation_id, body_bytes)) if correlation_id == call.correlation => {
                    frame.advance(frame.len() - body_bytes);
                    Ok(frame)
                }
                Ok(_) => Err(Error::new(Kind::Protocol, "the responses are out of order")),
                Err(error) => Err(error.into()),
            };
            let failure = result.as_ref().err().cloned();
            let _ = call.to.send(result);
            if let Some(error) = failure {
                return Err(error);
            }
        }
    }

    /// Reads one complete frame, and returns it without its length prefix.
    async fn frame/*>read_frame*/(&mut self, buffer: &mut BytesMut) -> Result<Bytes, Error> {
        self.fill(buffer, LENGTH_PREFIX_BYTES).await?;
        let mut prefix = [0; LENGTH_PREFIX_BYTES];
        buffer.copy_to_slice(&mut prefix);
        // A TLS listener responds to plaintext with an alert, which would pass for a huge length.
        if corelog_tls::is_alert(&prefix) {
            return Err(Error::mismatched(
                Mismatch::NeedsTls,
                "the listener speaks only TLS",
            ));
        }
        let length = frame_bytes(prefix, self.frame_bytes_max)?;
        self.fill(buffer, length).await?;
        Ok(buffer.split_to(length).freeze())
    }

    /// Reads from the socket until `buffer` holds at least `length` bytes.
    async fn fill/*>fill_buffer*/(&mut self, buffer: &mut BytesMut, length: usize) -> Result<(), Error> {
        while buffer.len() < length {
            buffer.reserve((length - buffer.len()).min(READ_STEP_BYTES));
            if self.socket.read_buf(buffer).await.map_err(broken)? == 0 {
                let message = "the broker closed the connection";
                return Err(Error::new(Kind::Disconnected, message));
            }
        }
        Ok(())
    }
}

/// Converts an I/O error of the socket to a `Disconnected` error.
fn broken/*>socket_error*/(error: io::Error) -> Error {
    Error::with(Kind::Disconnected, "the connection broke", error)
}
