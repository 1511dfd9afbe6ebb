//! The file `clock` in the data directory, which carries the steady clock to the next start. Each
//! core reads it, and the metadata core replaces it as a whole. No start or stop waits for a write.
//!
//! | bytes | field (little-endian) |
//! |---|---|
//! | 8 | `CLGCLK`, and the version as a u16: 1 |
//! | 4 | CRC32C of all that follows |
//! | 32 | the fields of [`ClockCheckpoint`], each an i64 |

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::Buf;
use corelog_base::{TimestampMs, crc32c};
use corelog_rt::Runtime;

use super::core::Core;
use crate::replica::{ClockCheckpoint, SteadyClock};
use crate::step::message::METADATA_CORE;

const FILE_NAME: &str = "clock";
const MAGIC: &[u8; 8] = b"CLGCLK\x01\x00";
/// The size of the encoded [`ClockCheckpoint`].
const BODY_BYTES: usize = 32;
/// The first interval between writes of the clock file. It is short, so that the time of a
/// short-lived process is stored too, and doubles after each write.
const WRITE_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The longest interval between two writes of the clock file.
const WRITE_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// Restores the steady clock from the clock file in `dir`. Starts from the host's clock if the file
/// is missing or unreadable.
pub(super) async fn load(rt: &Runtime, dir: &Path) -> SteadyClock {
    let path = dir.join(FILE_NAME);
    match read(rt, &path).await {
        Ok(stored) => SteadyClock::resume(stored, rt.now(), rt.wall()),
        Err(error) => {
            // Every core reads the file, but one warning is enough.
            if error.kind() != io::ErrorKind::NotFound && rt.core() == METADATA_CORE {
                let path = path.display();
                tracing::warn!(
                    "starting from the host's clock instead of the stored time: read {path}: {error}"
                );
            }
            SteadyClock::new(rt.now(), rt.wall())
        }
    }
}

/// Stores the steady clock in the clock file at growing intervals, until the node stops.
pub(super) async fn write_periodically(core: Rc<Core>) {
    let path = core.shard.with(|shard| shard.env().dir.join(FILE_NAME));
    let mut interval = WRITE_INTERVAL_MIN;
    let mut was_failing = false;

    // Keep this write out of the start's disk traffic, unless no time is stored yet.
    if read(&core.rt, &path).await.is_ok() {
        core.rt.sleep(interval).await;
    }

    while !core.is_shutting_down() {
        let stored = core.shard.with(|shard| shard.env().clock.checkpoint(core.rt.now()));
        let written = core.rt.write_small(&path, encode(stored)).await;
        if let Err(error) = &written
            && !was_failing
        {
            let path = path.display();
            tracing::warn!("the next start may misjudge the host's clock: write {path}: {error}");
        }
        was_failing = written.is_err();

        interval = WRITE_INTERVAL_MAX.min(2 * interval);
        core.rt.sleep(interval).await;
    }
}

/// Reads and decodes the clock file.
async fn read(rt: &Runtime, path: &Path) -> io::Result<ClockCheckpoint> {
    decode(&rt.read_small(path).await?).ok_or_else(|| io::Error::other("it is corrupt"))
}

/// Returns the contents of the clock file for `stored`.
fn encode(stored: ClockCheckpoint) -> Vec<u8> {
    let fields =
        [stored.steady_time.0, stored.window_elapsed_ms, stored.ahead_ms_min, stored.ahead_ms_max];
    let body = fields.map(i64::to_le_bytes).concat();
    [&MAGIC[..], &crc32c(&body).to_le_bytes(), &body].concat()
}

/// Parses a clock file. Returns `None` if its magic, length or checksum is wrong.
fn decode(bytes: &[u8]) -> Option<ClockCheckpoint> {
    let (checksum, mut body) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
    if body.len() != BODY_BYTES || crc32c(body) != u32::from_le_bytes(*checksum) {
        return None;
    }

    Some(ClockCheckpoint {
        steady_time: TimestampMs(body.get_i64_le()),
        window_elapsed_ms: body.get_i64_le(),
        ahead_ms_min: body.get_i64_le(),
        ahead_ms_max: body.get_i64_le(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_file_is_read() {
        let stored = ClockCheckpoint {
            steady_time: TimestampMs(1),
            window_elapsed_ms: 2,
            ahead_ms_min: -3,
            ahead_ms_max: 4,
        };
        let bytes = encode(stored);
        assert_eq!(decode(&bytes), Some(stored));

        for position in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[position] ^= 1;
            assert_eq!((decode(&flipped), decode(&bytes[..position])), (None, None));
        }
    }
}
