//! The limits of one core's connections with its peers.

use crate::frame::COUNTER_MARKER;
use crate::frame_decoder::CHUNK_BYTES;
use crate::receiver::TrafficClass;

/// The memory that one connection keeps between frames.
pub const CONNECTION_BUFFER_BYTES: u64 = CHUNK_BYTES as u64;
/// The memory that TLS adds to one connection, for the records being decrypted or encrypted.
pub const TLS_CONNECTION_BYTES: u64 = 320 << 10;
/// The limit for long bulk frames: the largest batch that Kafka's protocol can carry, plus its
/// envelope.
const LONG_FRAME_BYTES_MAX: u32 = (1 << 31) + (16 << 20);
const _: () = assert!(LONG_FRAME_BYTES_MAX < COUNTER_MARKER);

/// The limits of one core's peer transport. A single frame may exceed a memory limit if nothing
/// else is counted against it, so every frame fits eventually.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransportOptions {
    /// The size of the largest frame that every node accepts.
    pub frame_bytes_max: u32,
    /// The first protocol version in which a bulk frame may be as long as any batch. An older node
    /// would close the connection, which would delay all other frames.
    pub long_frames_version: Option<u16>,
    /// The memory for bulk frames from one node. A frame counts from its header until its
    /// [`crate::FrameReservation`] is dropped.
    pub received_bulk_bytes_max: u64,
    /// The capacity of the send queue to one remote core, per traffic class.
    pub queue_bytes_max: u64,
    /// The limit on incoming connections. Each core of another node opens up to two.
    pub connections_max: u32,
}

impl Default for TransportOptions {
    fn default() -> Self {
        Self {
            frame_bytes_max: 64 << 20,
            long_frames_version: None,
            received_bulk_bytes_max: 16 << 20,
            queue_bytes_max: 16 << 20,
            connections_max: 4096,
        }
    }
}

impl TransportOptions {
    /// Returns the size of the largest frame to or from a node whose highest version is `version`.
    pub(crate) fn frame_bytes_max_for(&self, version: u16, class: TrafficClass) -> u32 {
        match self.long_frames_version {
            Some(since) if version >= since && class == TrafficClass::Bulk => LONG_FRAME_BYTES_MAX,
            _ => self.frame_bytes_max,
        }
    }
}
