//! A client's connection: several requests are in flight, and their responses come in order.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use corelog_base::Monotonic;
use corelog_rt::local::Sender;
use corelog_rt::{Notify, Runtime, Shared, Stream, TcpStream, oneshot};
use corelog_wire::kafka::{Encoder, Message, ResponseHeader};
use futures_lite::future::or;

/// Room for one receive.
const RECEIVE_BYTES: usize = 16 << 10;

/// A future whose code is compiled in this crate.
pub type Task<T> = corelog_rt::backend::Boxed<T>;

/// A request in flight. It gives None if the connection ends first.
pub type Call<T> = Task<Option<Answer<T>>>;

/// A response, and when it arrived. The client may look at it later.
pub struct Answer<T> {
    pub at: Monotonic,
    pub told: T,
}

/// Dropped, it closes. A request is queued when its method is called.
pub struct Connection {
    stream: TcpStream,
    queues: Shared<Queues>,
    queued: Notify,
}

#[derive(Default)]
struct Queues {
    correlation_id: i32,
    unsent: Vec<Bytes>,
    waiting: VecDeque<Sender<Answer<Bytes>>>,
    has_ended: bool,
}

impl Connection {
    /// Waits as long as a kernel does, if the host doesn't answer.
    pub fn open(rt: &Runtime, address: SocketAddr) -> Task<io::Result<Self>> {
        let rt = rt.clone();
        Box::pin(async move {
            let connection = Self {
                stream: rt.connect(address).await?,
                queues: Shared::new(Queues::default()),
                queued: Notify::new(),
            };
            let stream = connection.stream.clone();
            let queues = connection.queues.clone();
            let queued = connection.queued.clone();
            rt.clone().spawn(async move {
                let sending = send(&stream, &queues, &queued);
                or(receive(&rt, &stream, &queues), sending).await;
                let ended = Queues {
                    has_ended: true,
                    ..Queues::default()
                };
                drop(queues.with(|queues| std::mem::replace(queues, ended)));
            });
            Ok(connection)
        })
    }

    pub fn is_up(&self) -> bool {
        !self.queues.with(|queues| queues.has_ended)
    }

    /// The next frame without its length, or None if the stream ends first. `received` keeps the bytes behind the frame.
    /// Cancelling loses a frame that has begun.
    pub async fn read_frame(stream: &TcpStream, received: &mut BytesMut) -> Option<Bytes> {
        let mut begun = fill(stream, std::mem::take(received), 4).await?;
        let bytes = u32::from_be_bytes(*begun.split_to(4).first_chunk()?) as usize;
        *received = fill(stream, begun, bytes).await?;
        Some(received.split_to(bytes).freeze())
    }

    /// Queues a request. `read` gets the body of its response.
    pub(crate) fn call<'m, M: Message<'m>, T: 'static>(
        &self,
        version: i16,
        request: &M,
        read: impl FnOnce(&Bytes) -> T + 'static,
    ) -> Call<T> {
        let api = M::API;
        let (sender, receiver) = oneshot();
        let id = self.queues.with(|queues| {
            queues.correlation_id += 1;
            if !queues.has_ended {
                let mut encoder =
                    Encoder::request(api, version, queues.correlation_id, Some("sim"));
                request.encode(version, &mut encoder);
                queues
                    .unsent
                    .extend(encoder.finish().expect("a request fits"));
                queues.waiting.push_back(sender);
            }
            queues.correlation_id
        });
        self.queued.notify();
        Box::pin(async move {
            let Answer { at, told: frame } = receiver.await?;
            let (header, body) = ResponseHeader::decode(api, version, &frame).expect("a header");
            assert_eq!(header.correlation_id, id, "responses keep their order");
            let told = read(&frame.slice_ref(body));
            Some(Answer { at, told })
        })
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.stream.close();
    }
}

/// After a failed send, responses that are on their way still arrive. So only the receiver ends the connection.
async fn send(stream: &TcpStream, queues: &Shared<Queues>, queued: &Notify) -> Option<Infallible> {
    loop {
        queued.notified().await;
        let parts = queues.with(|queues| std::mem::take(&mut queues.unsent));
        if stream.send(parts).await.is_err() {
            return std::future::pending().await;
        }
    }
}

async fn receive(rt: &Runtime, stream: &TcpStream, queues: &Shared<Queues>) -> Option<Infallible> {
    let mut received = BytesMut::new();
    loop {
        let told = Connection::read_frame(stream, &mut received).await?;
        let answer = Answer { at: rt.now(), told };
        let waiting = queues.with(|queues| queues.waiting.pop_front());
        // The caller may have given up.
        let _ = waiting.expect("a response has its request").send(answer);
    }
}

/// None if the stream ends before it has so many bytes.
async fn fill(stream: &TcpStream, mut received: BytesMut, bytes: usize) -> Option<BytesMut> {
    while received.len() < bytes {
        received.reserve(RECEIVE_BYTES.max(bytes - received.len()));
        let count;
        (count, received) = stream.recv(received).await;
        count.ok().filter(|count| *count > 0)?;
    }
    Some(received)
}
