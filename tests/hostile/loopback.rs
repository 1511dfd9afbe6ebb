//! The real sockets and clock of the slow clients.

use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use corelog_faults::pause;

use crate::clients::{Network, Protocol, Socket};
use crate::{RawConnection, Testbed};

/// The size of each client's receive buffer. It is fixed, because the kernel would let the buffer
/// grow until it holds a whole response. It is large enough for several packets of loopback.
const RECEIVE_BUFFER_BYTES: u32 = 128 << 10;

/// The way to the listeners of a local broker with one core.
#[derive(Clone, Copy)]
pub(crate) struct Loopback {
    kafka_port: u16,
    native_port: u16,
    created_at: Instant,
}

impl Loopback {
    pub(crate) fn to_broker_of(testbed: &Testbed) -> Self {
        Self {
            kafka_port: testbed.kafka_port(),
            native_port: testbed.native_port(),
            created_at: Instant::now(),
        }
    }
}

impl Network for Loopback {
    type Socket = RawConnection;

    async fn connect(&self, protocol: Protocol) -> io::Result<RawConnection> {
        let port = match protocol {
            Protocol::Kafka => self.kafka_port,
            Protocol::Native => self.native_port,
        };
        RawConnection::connect_with_buffer(port, RECEIVE_BUFFER_BYTES).await
    }

    fn now(&self) -> Duration {
        self.created_at.elapsed()
    }

    async fn sleep(&self, duration: Duration) {
        pause(duration).await;
    }
}

impl Socket for RawConnection {
    async fn send(&mut self, bytes: Bytes) -> io::Result<()> {
        self.write(&bytes).await
    }

    async fn receive(&mut self, bytes_max: usize) -> io::Result<Bytes> {
        let mut buffer = vec![0; bytes_max];
        let count = self.read(&mut buffer).await?;
        buffer.truncate(count);
        Ok(buffer.into())
    }
}
