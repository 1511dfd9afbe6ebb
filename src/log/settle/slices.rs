//! Writes a cycle's data to its segment: at once, or in slices while producers wait for the journal.
//!
//! A cycle has several MiB, and many are due together. A flush of the journal would wait for the whole write, and
//! for those of other partitions. With one slice in flight per core it waits for one slice.

use std::io;
use std::time::Duration;

use corelog_base::GroupId;
use corelog_rt::{AlignedBuf, File, timeout};

use crate::Log;
use crate::codec::count;

/// A write that hangs keeps its turn. After this time the others go on without one.
const TURN_WAIT_MAX: Duration = Duration::from_millis(250);
/// Between two cycles of a fast stream.
const STREAM_PAUSE_MAX: Duration = Duration::from_secs(1);

/// As [`File::write`].
pub(super) async fn write_data(
    log: &Log,
    (group, file): (GroupId, &File),
    buf: AlignedBuf,
    position: u64,
) -> (io::Result<()>, AlignedBuf) {
    let now = log.rt.now();
    let before = log.with(|c| c.groups.get_mut(&group)?.cycled.replace(now));
    let is_stream = before.is_some_and(|before| now.since(before) < STREAM_PAUSE_MAX);
    let mut done = 0;
    while done < buf.len() {
        let (_turn, end) = match log.with(|c| c.slicing(log.rt.now(), is_stream)) {
            Some((bytes, turn)) => match timeout(&log.rt, TURN_WAIT_MAX, turn.take(1)).await {
                Ok(turn) => (Some(turn), buf.len().min(done + bytes)),
                Err(_) => (None, buf.len()),
            },

            None => (None, buf.len()),
        };
        if end - done == buf.len() {
            return file.write(buf, position).await;
        }
        let mut slice = AlignedBuf::uncleared(end - done);
        slice.extend_from_slice(&buf[done..end]);
        if let (Err(error), _) = file.write(slice, position + count(done)).await {
            return (Err(error), buf);
        }
        done = end;
    }
    (Ok(()), buf)
}
