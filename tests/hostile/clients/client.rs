//! One connection that sends requests and reads responses, each at its own pace.

use std::future::pending;
use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_wire::kafka::ErrorCode;

use super::pace::Pace;
use super::requests::{Protocol, Request};

/// The error of a request whose connection has ended.
const CLOSED: ErrorCode = ErrorCode::NETWORK_EXCEPTION;

/// The way to one broker, and the clock. Both may be real or simulated.
pub(crate) trait Network: Clone {
    type Socket: Socket;

    /// Connects to a listener of this protocol, and completes the TLS handshake if there is one.
    async fn connect(&self, protocol: Protocol) -> io::Result<Self::Socket>;

    /// Returns the time since a fixed instant.
    fn now(&self) -> Duration;

    async fn sleep(&self, duration: Duration);
}

/// A stream of bytes to the broker. Dropping it closes it.
pub(crate) trait Socket {
    async fn send(&mut self, bytes: Bytes) -> io::Result<()>;

    /// Receives up to `bytes_max` bytes. Returns none if the broker has closed the connection.
    async fn receive(&mut self, bytes_max: usize) -> io::Result<Bytes>;
}

/// A connection of either protocol. It reads only while it awaits a response, and reports its end
/// as `NETWORK_EXCEPTION`.
pub(super) struct Client<N: Network> {
    pub(super) network: N,
    pub(super) protocol: Protocol,
    pub(super) send_pace: Pace,
    pub(super) read_pace: Pace,
    socket: N::Socket,
    /// The bytes that were received after the last complete frame.
    received: BytesMut,
}

impl<N: Network> Client<N> {
    /// Opens a connection that is fast in both directions.
    pub(super) async fn connect(network: &N, protocol: Protocol) -> Result<Self, ErrorCode> {
        Ok(Self {
            socket: network.connect(protocol).await.map_err(|_| CLOSED)?,
            network: network.clone(),
            protocol,
            send_pace: Pace::FAST,
            read_pace: Pace::FAST,
            received: BytesMut::new(),
        })
    }

    /// Sends a request, and waits for its response.
    pub(super) async fn call<T>(&mut self, request: &Request<T>) -> Result<T, ErrorCode> {
        self.send(request.frame.clone()).await?;
        self.read_response(request).await
    }

    /// Sends frames, or a part of one.
    pub(super) async fn send(&mut self, mut bytes: Bytes) -> Result<(), ErrorCode> {
        while !bytes.is_empty() {
            let slice_bytes = await_slice(&self.network, self.send_pace).await;
            let slice = bytes.split_to(slice_bytes.min(bytes.len()));
            let sent_bytes = slice.len();

            self.socket.send(slice).await.map_err(|_| CLOSED)?;
            self.send_pace.record_slice(sent_bytes, self.network.now());
        }
        Ok(())
    }

    /// Reads the next frame, and decodes it as a response to `request`.
    pub(super) async fn read_response<T>(&mut self, request: &Request<T>) -> Result<T, ErrorCode> {
        loop {
            if let Some(frame_bytes) = self.protocol.frame_bytes(&self.received)
                && self.received.len() >= frame_bytes
            {
                let rest = BytesMut::from(&self.received[frame_bytes..]);
                let mut frame = std::mem::replace(&mut self.received, rest);
                frame.truncate(frame_bytes);
                return (request.decode)(&frame.freeze());
            }

            let slice_bytes = await_slice(&self.network, self.read_pace).await;
            let slice = self.socket.receive(slice_bytes).await;
            let slice = slice.ok().filter(|slice| !slice.is_empty()).ok_or(CLOSED)?;
            self.read_pace.record_slice(slice.len(), self.network.now());
            self.received.extend_from_slice(&slice);
        }
    }
}

/// Waits until the pace allows another slice, and returns the slice's size.
async fn await_slice(network: &impl Network, pace: Pace) -> usize {
    let Some((pause, bytes)) = pace.next_slice(network.now()) else {
        return pending().await;
    };
    if !pause.is_zero() {
        network.sleep(pause).await;
    }
    bytes
}
