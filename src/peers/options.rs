//! The limits of one core's connections with its peers.

use crate::frame::COUNTER_MARKER;
use crate::frame_decoder::CHUNK_BYTES;
use crate::receiver::TrafficClass;

/// The memory that one connection keeps between frames.
pub const CONNECTION_BUFFER_BYTES: u64 = CHUNK_BYTES as u64;
/// The memory that TLS adds to one connection, for the records being decrypted or encrypted.
pub const TLS_CONNECTION_BYTES: u64 = 320 << 10;
/// The limit for bulk frames: the largest batch that Kafka's protocol can carry, plus its envelope.
const BULK_FRAME_BYTES_MAX: u32 = (1 << 31) + (16 << 20);
const _: () = assert!(BULK_FRAME_BYTES_MAX < COUNTER_MARKER);

/// The limits of one core's peer transport. A single frame may exceed a memory limit if nothing
/// else is counted against it, so every frame fits eventually.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransportOptions {
    pub urgent_frame_bytes_max: u32,
    pub bulk_frame_bytes_max: u32,
    /// The memory for bulk frames from one node. A frame counts from its header until its
    /// [`crate::FrameReservation`] is dropped.
    pub received_bulk_bytes_max: u64,
    /// The capacity of the send queue to one remote core, per traffic class and for responses.
    pub queue_bytes_max: u64,
    /// The limit on incoming connections. Each core of another node opens up to two.
    pub connections_max: u32,
}

impl Default for TransportOptions {
    fn default() -> Self {
        Self {
            urgent_frame_bytes_max: 64 << 20,
            bulk_frame_bytes_max: BULK_FRAME_BYTES_MAX,
            received_bulk_bytes_max: 16 << 20,
            queue_bytes_max: 16 << 20,
            connections_max: 4096,
        }
    }
}

impl TransportOptions {
    /// Returns the size of the largest frame of a traffic class.
    pub(crate) fn frame_bytes_max(&self, class: TrafficClass) -> u32 {
        match class {
            TrafficClass::Urgent => self.urgent_frame_bytes_max,
            TrafficClass::Bulk => self.bulk_frame_bytes_max,
        }
    }
}
