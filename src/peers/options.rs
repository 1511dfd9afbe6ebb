//! The bounds of one core's connections with its peers.

use crate::frame::COUNTER;
use crate::inbox::CHUNK_BYTES;
use crate::receiver::Lane;

/// The buffers of one connection between frames.
pub const CONNECTION_BYTES: u64 = CHUNK_BYTES as u64;
/// What TLS adds to one connection: the records that are being decrypted, or encrypted and sent.
pub const TLS_CONNECTION_BYTES: u64 = 320 << 10;
/// Holds the longest batch that Kafka's protocol can carry, with what surrounds it in a frame.
const LONG_FRAME_BYTES_MAX: u32 = (1 << 31) + (16 << 20);
const _: () = assert!(LONG_FRAME_BYTES_MAX < COUNTER);

/// Of one core. What a receiver holds of another node, and what waits for a core of one, may exceed
/// its bound by one frame that is alone: so every frame fits at some time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Options {
    /// The longest frame that every node takes.
    pub frame_bytes_max: u32,
    /// Between nodes that know this version, a bulk frame may be as long as any batch. An older node would close the
    /// connection, and with it hold up all other frames.
    pub long_frames_version: Option<u16>,
    /// Bulk frames of one node that have arrived, or are arriving, and whose [`crate::Held`] lives.
    pub held_bytes_max: u64,
    /// Frames that wait for one core on one lane.
    pub queue_bytes_max: u64,
    /// Connections that others have made to this core. There are two for each core of another node.
    pub connections_max: u32,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            frame_bytes_max: 64 << 20,
            long_frames_version: None,
            held_bytes_max: 16 << 20,
            queue_bytes_max: 16 << 20,
            connections_max: 4096,
        }
    }
}

impl Options {
    /// The longest frame to or from a node whose highest version is `version`.
    pub(crate) fn frame_bytes_max_with(&self, version: u16, lane: Lane) -> u32 {
        match self.long_frames_version {
            Some(since) if version >= since && lane == Lane::Bulk => LONG_FRAME_BYTES_MAX,
            _ => self.frame_bytes_max,
        }
    }
}
