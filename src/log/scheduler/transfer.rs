//! Reads and writes of whole buffers, in the pieces that the scheduler allows.

use std::io;

use corelog_rt::{AlignedBuf, File};

use super::job::DiskJob;
use super::speed::Operation;
use crate::codec::{count, index};

/// Fills a buffer up to its capacity, or up to the end of the file. Without a job it reads at once.
pub(crate) async fn read_for(
    job: Option<&DiskJob>,
    file: &File,
    buf: AlignedBuf,
    position: u64,
) -> (io::Result<()>, AlignedBuf) {
    if let Some(job) = job {
        return job.read(file, buf, position).await;
    }
    let (result, buf) = file.read(buf, position).await;
    (result.map(drop), buf)
}

impl DiskJob {
    async fn read(
        &self,
        file: &File,
        mut buf: AlignedBuf,
        position: u64,
    ) -> (io::Result<()>, AlignedBuf) {
        let wanted = count(buf.capacity());
        self.raise_backlog_to(wanted);
        buf.set_len(0);
        while count(buf.len()) < wanted {
            let done = count(buf.len());
            let turn = self.turn(Operation::Read, wanted - done).await;
            if turn.bytes() == wanted {
                let (result, buf) = turn.run(file.read(buf, position)).await;
                return (result.map(drop), buf);
            }
            let piece = AlignedBuf::uncleared(index(turn.bytes()));
            let (result, piece) = turn.run(file.read(piece, position + done)).await;
            if let Err(error) = result {
                buf.set_len(0);
                return (Err(error), buf);
            }
            buf.extend_from_slice(&piece);
            if piece.len() < piece.capacity() {
                break;
            }
        }
        (Ok(()), buf)
    }

    /// Writes all of a buffer, without a flush.
    pub(crate) async fn write(
        &self,
        file: &File,
        buf: AlignedBuf,
        position: u64,
    ) -> (io::Result<()>, AlignedBuf) {
        let total = count(buf.len());
        self.raise_backlog_to(total);
        let mut done = 0;
        while done < total {
            let turn = self.turn(Operation::Write, total - done).await;
            let bytes = turn.bytes();
            if bytes == total {
                return turn.run(file.write(buf, position)).await;
            }
            let mut piece = AlignedBuf::uncleared(index(bytes));
            piece.extend_from_slice(&buf[index(done)..index(done + bytes)]);
            if let (Err(error), _) = turn.run(file.write(piece, position + done)).await {
                return (Err(error), buf);
            }
            done += bytes;
        }
        (Ok(()), buf)
    }
}
