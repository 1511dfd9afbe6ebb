//! The two tasks that own a connection's socket, and the calls that wait between them.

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

use crate::network::Socket;
use crate::{Error, Kind, Options};

/// How much room is made for an answer at a time: its claimed length is not believed.
const READ_STEP_BYTES: usize = 1 << 20;
const WRITE_BUFFER_BYTES: usize = 64 << 10;

/// A request on its way to the socket.
#[derive(Debug)]
pub(crate) struct Frame {
    pub parts: Vec<Bytes>,
    pub then: Then,
}

/// Who is told what of a request.
#[derive(Debug)]
pub(crate) enum Then {
    Answer(Answer),
    /// No answer will come (acks=0): that it is written is all that can be known.
    Written(oneshot::Sender<()>),
}

/// Who waits for which answer.
#[derive(Debug)]
pub(crate) struct Answer {
    pub api: ApiKey,
    pub version: i16,
    pub correlation: i32,
    pub to: oneshot::Sender<Result<Bytes, Error>>,
    pub _permit: OwnedSemaphorePermit,
}

/// The calls that wait, in the order of their answers; an error once the connection has ended.
#[derive(Debug, Default)]
pub(crate) struct Waiting(Mutex<Queue>);

#[derive(Debug, Default)]
struct Queue {
    answers: VecDeque<Answer>,
    ended: Option<Error>,
}

impl Waiting {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, answer: Answer) -> Result<(), Error> {
        let mut queue = self.lock();
        if let Some(error) = &queue.ended {
            let error = error.clone();
            let _ = answer.to.send(Err(error.clone()));
            return Err(error);
        }
        queue.answers.push_back(answer);
        Ok(())
    }

    /// Why the connection has ended, if it has.
    pub(crate) fn ended(&self) -> Option<Error> {
        self.lock().ended.clone()
    }

    pub(crate) fn end(&self, error: Error) {
        let mut queue = self.lock();
        let error = queue.ended.get_or_insert(error).clone();
        for answer in queue.answers.drain(..) {
            let _ = answer.to.send(Err(error.clone()));
        }
    }
}

/// Starts the writer and the reader of a socket.
pub(crate) fn start(
    address: &str,
    Socket { read, write }: Socket,
    queue: mpsc::Receiver<Frame>,
    waiting: &Arc<Waiting>,
    options: &Options,
) -> [AbortHandle; 2] {
    let writer = Writer {
        socket: BufWriter::with_capacity(WRITE_BUFFER_BYTES, write),
        queue,
        waiting: Arc::clone(waiting),
        written: Vec::new(),
        time: options.request_timeout,
    };
    let reader = Reader {
        socket: read,
        waiting: Arc::clone(waiting),
        frame_bytes_max: options.frame_bytes_max,
    };
    let name = address.to_string();
    let write_task = tokio::spawn(ending(name.clone(), Arc::clone(waiting), writer.run()));
    let read_task = tokio::spawn(ending(name, Arc::clone(waiting), reader.run()));
    [write_task.abort_handle(), read_task.abort_handle()]
}

pub(crate) fn ended_by(address: &str, error: Option<io::Error>) -> Error {
    let context = format!("the connection to {address} ended");
    match error {
        Some(error) => Error::with(Kind::Disconnected, context, error),
        None => Error::new(Kind::Disconnected, context),
    }
}

/// Runs one half; when it ends, so does the connection.
async fn ending(
    address: String,
    waiting: Arc<Waiting>,
    half: impl Future<Output = Result<(), Error>>,
) {
    let error = match half.await {
        Ok(()) => ended_by(&address, None),
        Err(error) => error.of(address),
    };
    waiting.end(error);
}

struct Writer {
    socket: BufWriter<Box<dyn AsyncWrite + Send + Unpin>>,
    queue: mpsc::Receiver<Frame>,
    waiting: Arc<Waiting>,
    /// Whom to tell once all is flushed.
    written: Vec<oneshot::Sender<()>>,
    /// A broker that takes nothing for so long is given up, also once nobody waits any more.
    time: Duration,
}

impl Writer {
    async fn run(mut self) -> Result<(), Error> {
        while let Some(frame) = self.queue.recv().await {
            let time = self.time;
            let written = timeout(time, self.write_queued(frame)).await;
            written.map_err(|_| broken(io::ErrorKind::TimedOut.into()))??;
            for written in self.written.drain(..) {
                // Nobody may wait for it.
                let _ = written.send(());
            }
        }
        Ok(())
    }

    /// Writes a frame and what waits behind it, as far as the buffer holds them together.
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

    async fn write(&mut self, frame: Frame) -> Result<(), Error> {
        match frame.then {
            // Whoever waits stands in the queue before the broker can answer.
            Then::Answer(answer) => self.waiting.push(answer)?,
            Then::Written(written) => self.written.push(written),
        }
        for part in frame.parts {
            self.socket.write_all(&part).await.map_err(broken)?;
        }
        Ok(())
    }
}

struct Reader {
    socket: Box<dyn AsyncRead + Send + Unpin>,
    waiting: Arc<Waiting>,
    frame_bytes_max: usize,
}

impl Reader {
    async fn run(mut self) -> Result<(), Error> {
        let mut buffer = BytesMut::new();
        loop {
            let mut frame = self.frame(&mut buffer).await?;
            let Some(answer) = self.waiting.lock().answers.pop_front() else {
                return Err(Error::new(Kind::Protocol, "an answer to nothing came"));
            };
            let header = ResponseHeader::decode(answer.api, answer.version, &frame)
                .map(|(header, body)| (header.correlation_id, body.len()));
            let result = match header {
                Ok((correlation, body_bytes)) if correlation == answer.correlation => {
                    frame.advance(frame.len() - body_bytes);
                    Ok(frame)
                }
                Ok(_) => Err(Error::new(Kind::Protocol, "the answers are out of order")),
                Err(error) => Err(error.into()),
            };
            let end = result.as_ref().err().cloned();
            let _ = answer.to.send(result);
            if let Some(error) = end {
                return Err(error);
            }
        }
    }

    /// Reads one whole frame, without its length.
    async fn frame(&mut self, buffer: &mut BytesMut) -> Result<Bytes, Error> {
        self.fill(buffer, 4).await?;
        let mut prefix = [0; 4];
        buffer.copy_to_slice(&mut prefix);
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

    async fn fill(&mut self, buffer: &mut BytesMut, length: usize) -> Result<(), Error> {
        while buffer.len() < length {
            buffer.reserve((length - buffer.len()).min(READ_STEP_BYTES));
            if self.socket.read_buf(buffer).await.map_err(broken)? == 0 {
                let what = "the broker closed the connection";
                return Err(Error::new(Kind::Disconnected, what));
            }
        }
        Ok(())
    }
}

fn broken(error: io::Error) -> Error {
    Error::with(Kind::Disconnected, "the connection broke", error)
}
