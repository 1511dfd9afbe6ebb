//! What listens while the node recovers. On the housekeeping thread, before any core serves: what
//! is answered, each listener says.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_rt::Stream;
use corelog_tls_stream::MaybeTls;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::audit::Audit;
use crate::housekeeping::Housekeeping;
use crate::socket::{Socket, SocketListener};
use crate::tls::ListenerTls;

/// Connections at a time, and what each may send at once: the node has not yet set aside memory.
const CONNECTIONS_MAX: usize = 64;
pub(crate) const FRAME_BYTES_MAX: usize = 2 << 20;

/// What a listener says meanwhile.
pub(crate) trait Answers: Send + Sync + 'static {
    /// As much of a frame as tells its length.
    const PREFIX_BYTES: usize;

    /// The whole frame's length, prefix included; None if the prefix is no request's.
    fn frame_bytes(&self, prefix: &[u8]) -> Option<usize>;

    /// None if the connection is to be closed.
    fn reply(&self, frame: &[u8]) -> Option<Vec<Bytes>>;
}

/// Answers until it is dropped; every connection ends with it. `wait` is how long a client may take
/// for the next frame, and to receive its answer.
pub(crate) fn answer<A: Answers>(
    answers: A,
    listener: SocketListener,
    tls: Option<ListenerTls>,
    wait: Duration,
) -> impl Future<Output = ()> + Send {
    let answers = Arc::new(answers);
    let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    async move {
        let mut connections = JoinSet::new();
        loop {
            let Ok(permit) = Arc::clone(&room).acquire_owned().await else {
                return;
            };
            let Ok(stream) = listener.accept().await else {
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            while connections.try_join_next().is_some() {}
            let (answers, tls) = (Arc::clone(&answers), tls.clone());
            connections.spawn(async move {
                if let Some(stream) = secure(stream, tls, wait).await {
                    // A client that goes is no news.
                    let _ = serve(&*answers, stream, wait).await;
                }
                drop(permit);
            });
        }
    }
}

/// Nothing is served yet, so there is no login to audit.
async fn secure(
    socket: Socket,
    tls: Option<ListenerTls>,
    wait: Duration,
) -> Option<MaybeTls<Socket>> {
    let Some(tls) = tls else {
        return Some(MaybeTls::Plain(socket));
    };
    let accepted = tls
        .accept(&Housekeeping, socket, wait, &Audit::default())
        .await;
    accepted.map(|accepted| accepted.stream)
}

async fn serve<A: Answers>(answers: &A, stream: impl Stream, wait: Duration) -> io::Result<()> {
    loop {
        let Some(frame) = timeout(wait, next(answers, &stream)).await?? else {
            return Ok(());
        };
        let Some(parts) = answers.reply(&frame) else {
            return Ok(());
        };
        // Who reads nothing would keep one of the few places until the node serves.
        timeout(wait, stream.send(parts)).await??;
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
