//! The five compression codecs of a batch. Each enforces a limit on the size of its decompressed
//! output.

use crate::{Error, ErrorKind, gzip, lz4, snappy, zstandard};

/// How the records of a batch are compressed. The numbers are Kafka's.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[repr(u8)]
pub enum Codec {
    #[default]
    None = 0,
    Gzip = 1,
    Snappy = 2,
    Lz4 = 3,
    Zstd = 4,
}

impl Codec {
    /// All codecs, in the order of their numbers.
    pub const ALL: [Codec; 5] = [
        Codec::None,
        Codec::Gzip,
        Codec::Snappy,
        Codec::Lz4,
        Codec::Zstd,
    ];

    /// Decodes the codec bits of a batch's attributes. Returns `None` for an unknown codec.
    pub(crate) fn from_bits(bits: i16) -> Option<Self> {
        Some(match bits {
            0 => Self::None,
            1 => Self::Gzip,
            2 => Self::Snappy,
            3 => Self::Lz4,
            4 => Self::Zstd,
            _ => return None,
        })
    }

    /// Returns the name that Kafka's `compression.type` uses.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }
}

impl std::fmt::Display for Codec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl std::str::FromStr for Codec {
    type Err = Error;

    /// Parses a value of `compression.type`. `uncompressed` is an alias of `none`.
    fn from_str(text: &str) -> Result<Self, Error> {
        if text == "uncompressed" {
            return Ok(Self::None);
        }
        Self::ALL
            .into_iter()
            .find(|codec| codec.name() == text)
            .ok_or(Error::new(ErrorKind::Codec, "no codec has this name"))
    }
}

/// Compresses with the codec's default level, in the framing that every Kafka client reads:
/// gzip, xerial's snappy blocks, lz4 frames of independent 64 KiB blocks, one zstd frame.
pub fn compress(codec: Codec, bytes: &[u8]) -> Vec<u8> {
    match codec {
        Codec::None => bytes.to_vec(),
        Codec::Gzip => gzip::compress(bytes),
        Codec::Snappy => snappy::compress(bytes),
        Codec::Lz4 => lz4::compress(bytes),
        Codec::Zstd => zstandard::compress(bytes),
    }
}

/// Decompresses to at most `bytes_max` bytes.
///
/// The size that a frame declares is used only to refuse it early. Memory grows with the actual
/// output, and never beyond the limit.
///
/// # Errors
/// [`ErrorKind::Codec`] if the input is invalid for this codec, and [`ErrorKind::TooLarge`] if the
/// output exceeds the limit.
pub fn decompress_capped(codec: Codec, bytes: &[u8], bytes_max: usize) -> Result<Vec<u8>, Error> {
    match codec {
        Codec::None if bytes.len() > bytes_max => Err(too_large()),
        Codec::None => Ok(bytes.to_vec()),
        Codec::Gzip => gzip::decompress(bytes, bytes_max),
        Codec::Snappy => snappy::decompress(bytes, bytes_max),
        Codec::Lz4 => lz4::decompress(bytes, bytes_max),
        Codec::Zstd => zstandard::decompress(bytes, bytes_max),
    }
}

/// Returns the error for decompressed output that exceeds its limit.
pub(crate) fn too_large() -> Error {
    Error::new(
        ErrorKind::TooLarge,
        "the batch decompresses to more than is allowed",
    )
}

/// The capacity up to which an output buffer grows by doubling.
///
/// Beyond it, the buffer grows to its limit in one step. The kernel backs only the pages that are
/// written, and a buffer that is not reallocated is never in memory twice.
const DOUBLING_BYTES_MAX: usize = 1 << 20;
/// The ratio of output to input that most batches stay below.
const USUAL_COMPRESSION_RATIO_MAX: usize = 4;

/// Returns the capacity to which a full output buffer grows.
pub(crate) fn next_capacity(capacity: usize, bytes_max: usize) -> usize {
    let doubled = capacity.saturating_mul(2);
    if doubled <= DOUBLING_BYTES_MAX {
        doubled.min(bytes_max)
    } else {
        bytes_max
    }
}

/// Releases the spare capacity of a large buffer that is less than half full.
pub(crate) fn shrink_if_oversized(mut bytes: Vec<u8>) -> Vec<u8> {
    let capacity = bytes.capacity();
    if capacity > DOUBLING_BYTES_MAX && bytes.len() < capacity / 2 {
        bytes.shrink_to_fit();
    }
    bytes
}

/// A buffer for decompressed bytes, whose capacity never exceeds a limit.
pub(crate) struct CappedOutput {
    bytes: Vec<u8>,
    bytes_max: usize,
}

impl CappedOutput {
    /// Creates a buffer with room for the usual output of `input`, so that it rarely has to be
    /// copied into a larger one.
    pub(crate) fn for_input(input: &[u8], bytes_max: usize) -> Self {
        let usual_bytes = input.len().saturating_mul(USUAL_COMPRESSION_RATIO_MAX);
        Self {
            bytes: Vec::with_capacity(
                usual_bytes
                    .min(DOUBLING_BYTES_MAX)
                    .next_power_of_two()
                    .min(bytes_max),
            ),
            bytes_max,
        }
    }

    /// Returns how many more bytes fit within the limit.
    pub(crate) fn remaining(&self) -> usize {
        self.bytes_max - self.bytes.len()
    }

    /// Appends `count` zeros, and returns the earlier bytes and the new ones. Fails if that exceeds
    /// the limit.
    pub(crate) fn extend_zeroed(&mut self, count: usize) -> Result<(&[u8], &mut [u8]), Error> {
        if count > self.remaining() {
            return Err(too_large());
        }

        let old_len = self.bytes.len();
        let new_len = old_len + count;
        if new_len > self.bytes.capacity() {
            let capacity = next_capacity(self.bytes.capacity(), self.bytes_max);
            self.bytes.reserve_exact(capacity.max(new_len) - old_len);
        }

        self.bytes.resize(new_len, 0);
        let (before, new) = self.bytes.split_at_mut(old_len);
        Ok((before, new))
    }

    /// Removes the last `count` bytes.
    pub(crate) fn discard_last(&mut self, count: usize) {
        self.bytes.truncate(self.bytes.len().saturating_sub(count));
    }

    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the output from position `from` on.
    pub(crate) fn written_since(&self, from: usize) -> &[u8] {
        self.bytes.get(from..).unwrap_or_default()
    }

    /// Returns the output, without excessive spare capacity.
    pub(crate) fn finish(self) -> Vec<u8> {
        shrink_if_oversized(self.bytes)
    }
}
