//! The file `clock` in the data directory, which carries the believed time to the next start. Each core reads it, and the
//! metadata's core replaces it as a whole. No start or stop waits for a write.
//!
//! | bytes | field (little-endian) |
//! |---|---|
//! | 8 | `CLGCLK`, and the version as a u16: 1 |
//! | 4 | CRC32C of all that follows |
//! | 32 | the fields of [`StoredTime`], each an i64 |

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::Buf;
use corelog_base::{TimestampMs, crc32c};
use corelog_rt::Runtime;

use super::core::Core;
use crate::replica::{SteadyClock, StoredTime};
use crate::step::message::METADATA_CORE;

const NAME: &str = "clock";
const MAGIC: &[u8; 8] = b"CLGCLK\x01\x00";
const BODY_BYTES: usize = 32;
/// The pause before a write doubles from the one to the other, so that short lives count too.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Without a sound file, the node starts from its clock.
pub(super) async fn load(rt: &Runtime, dir: &Path) -> SteadyClock {
    let path = dir.join(NAME);
    match read(rt, &path).await {
        Ok(stored) => SteadyClock::resume(stored, rt.now(), rt.wall()),
        Err(error) => {
            if error.kind() != io::ErrorKind::NotFound && rt.core() == METADATA_CORE {
                let path = path.display();
                tracing::warn!("this start believes the host's clock: read {path}: {error}");
            }
            SteadyClock::new(rt.now(), rt.wall())
        }
    }
}

/// Writes the file until the node stops.
pub(super) async fn keep(here: Rc<Core>) {
    let path = here.shard.with(|shard| shard.site().dir.join(NAME));
    let mut pause = PAUSE_MIN;
    let mut fails = false;
    // Only a directory without a time has its start share the disk with this write.
    if read(&here.rt, &path).await.is_ok() {
        here.rt.sleep(pause).await;
    }
    while !here.stopping() {
        let stored = here
            .shard
            .with(|shard| shard.site().clock.stored(here.rt.now()));
        let written = here.rt.write_small(&path, encode(stored)).await;
        if let (Err(error), false) = (&written, fails) {
            let path = path.display();
            tracing::warn!("the next start may misjudge the host's clock: write {path}: {error}");
        }
        fails = written.is_err();
        pause = PAUSE_MAX.min(2 * pause);
        here.rt.sleep(pause).await;
    }
}

async fn read(rt: &Runtime, path: &Path) -> io::Result<StoredTime> {
    decode(&rt.read_small(path).await?).ok_or_else(|| io::Error::other("it is corrupt"))
}

fn encode(stored: StoredTime) -> Vec<u8> {
    let fields = [
        stored.believed.0,
        stored.waited_ms,
        stored.ahead_ms_min,
        stored.ahead_ms_max,
    ];
    let body = fields.map(i64::to_le_bytes).concat();
    [&MAGIC[..], &crc32c(&body).to_le_bytes(), &body].concat()
}

fn decode(bytes: &[u8]) -> Option<StoredTime> {
    let (sum, mut body) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
    let is_sound = body.len() == BODY_BYTES && crc32c(body) == u32::from_le_bytes(*sum);
    is_sound.then(|| StoredTime {
        believed: TimestampMs(body.get_i64_le()),
        waited_ms: body.get_i64_le(),
        ahead_ms_min: body.get_i64_le(),
        ahead_ms_max: body.get_i64_le(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sound_file_is_read() {
        let stored = StoredTime {
            believed: TimestampMs(1),
            waited_ms: 2,
            ahead_ms_min: -3,
            ahead_ms_max: 4,
        };
        let bytes = encode(stored);
        assert_eq!(decode(&bytes), Some(stored));
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert_eq!((decode(&flipped), decode(&bytes[..at])), (None, None));
        }
    }
}
