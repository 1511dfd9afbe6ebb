//! What listens while the node recovers. On the housekeeping thread, before any core serves: what
//! is answered, each listener says.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_rt::{Listener, Runtime, Stream, TcpStream, timeout};
use corelog_tls_stream::MaybeTls;

use crate::audit::Audit;
use crate::tls::ListenerTls;

/// Connections at a time, and what each may send at once: the node has not yet set aside memory.
const CONNECTIONS_MAX: u64 = 64;
pub(crate) const FRAME_BYTES_MAX: usize = 2 << 20;

/// What a listener says meanwhile.
pub(crate) trait Answers: Clone + 'static {
    /// As much of a frame as tells its length.
    const PREFIX_BYTES: usize;

    /// The whole frame's length, prefix included; None if the prefix is no request's.
    fn frame_bytes(&self, prefix: &[u8]) -> Option<usize>;

    /// None if the connection is to be closed.
    fn reply(&self, frame: &[u8]) -> Option<Vec<Bytes>>;
}

/// Answers until it is dropped; every connection ends with it. `wait` is how long a client may take
/// for the next frame, and to receive its answer.
pub(crate) async fn answer<A: Answers>(
    rt: &Runtime,
    answers: A,
    listener: Listener,
    tls: Option<ListenerTls>,
    wait: Duration,
) {
    let serving = listener.serve(rt, CONNECTIONS_MAX, async move |rt, stream| {
        if let Some(stream) = secure(rt, stream, tls, wait).await {
            serve(rt, &answers, stream, wait).await;
        }
    });
    serving.await;
}

/// Nothing is served yet, so there is no login to audit.
async fn secure(
    rt: &Runtime,
    socket: TcpStream,
    tls: Option<ListenerTls>,
    wait: Duration,
) -> Option<MaybeTls<TcpStream>> {
    let Some(tls) = tls else {
        return Some(MaybeTls::Plain(socket));
    };
    let accepted = tls.accept(rt, socket, wait, &Audit::default()).await;
    accepted.map(|accepted| accepted.stream)
}

async fn serve<A: Answers>(rt: &Runtime, answers: &A, stream: impl Stream, wait: Duration) {
    while let Ok(Ok(Some(frame))) = timeout(rt, wait, next(answers, &stream)).await
        && let Some(parts) = answers.reply(&frame)
    {
        // A client that reads nothing would keep one of the few places until the node serves.
        if !matches!(timeout(rt, wait, stream.send(parts)).await, Ok(Ok(()))) {
            return;
        }
    }
}

/// The next frame; None if its prefix is no request's.
async fn next<A: Answers>(answers: &A, stream: &impl Stream) -> io::Result<Option<Vec<u8>>> {
    let mut frame = Vec::new();
    fill(stream, &mut frame, A::PREFIX_BYTES).await?;
    let bytes = answers.frame_bytes(&frame);
    let Some(bytes) = bytes.filter(|n| *n >= A::PREFIX_BYTES) else {
        return Ok(None);
    };
    fill(stream, &mut frame, bytes).await?;
    Ok(Some(frame))
}

/// Receives until `frame` has so many bytes, and nothing of the next frame.
async fn fill(stream: &impl Stream, frame: &mut Vec<u8>, bytes: usize) -> io::Result<()> {
    while frame.len() < bytes {
        let (received, part) = stream
            .recv(BytesMut::with_capacity(bytes - frame.len()))
            .await;
        if received? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        frame.extend_from_slice(&part);
    }
    Ok(())
}
