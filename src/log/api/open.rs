//! Opens a log, for a broker or for a tool that works on a stopped node.

use bytes::Bytes;
use corelog_base::{GroupId, LogIndex, Term};
use corelog_rt::{BoxFuture, Runtime};

use crate::disk::folders::remove_folder;
use crate::recovery::incomplete;
use crate::recovery::startup::open_log;
use crate::tools::offline;
use crate::tools::offline::Peeked;
use crate::{Checkpoints, Error, JournalId, Log, Options, Share};

impl Log {
    /// Opens this core's journal, rewrites into it (flushed) what moved here from other journals,
    /// and starts the log's tasks. When every core's `open` has returned, a changed placement may
    /// be committed.
    pub fn open(
        rt: Runtime,
        options: Options,
        share: Share,
        checkpoints: Box<dyn Checkpoints>,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move { open_log(rt, options, share, checkpoints).await })
    }

    /// Flushes the log, and removes the mark from this core's journal.
    ///
    /// The caller has created each group that this core lacked, as corrupt or with lost state. If
    /// their records can't be flushed, the mark stays and the result is still `Ok`.
    ///
    /// # Errors
    /// `Io` or `DiskFull`.
    pub async fn unmark_incomplete(&self) -> Result<(), Error> {
        if !self.flush().await {
            return Ok(());
        }
        let mark = self.with(|c| c.journal.dir().join(incomplete::MARK));
        remove_folder(&self.rt, &mark).await
    }

    /// What a start would find in these journals and in the segments, a log from which all of it can be read, and
    /// [`crate::Scan::is_incomplete`]. Changes nothing on the disk, and the log takes no appends.
    ///
    /// # Errors
    /// `Io` if files cannot be read at all. Corruption is no error.
    pub fn peek(
        rt: Runtime,
        options: Options,
        journals: &[JournalId],
    ) -> BoxFuture<'_, Result<Peeked, Error>> {
        Box::pin(offline::peek(rt, options, journals))
    }

    /// Puts all that is committed of a group into segments, however little it is.
    ///
    /// # Errors
    /// `Fenced` or `DiskFull`: it is not all there.
    pub fn settle_all(&self, group: GroupId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(offline::settle_all(self, group))
    }

    /// Says of a corrupt log, which takes no entries any more, in which term its replica is and which members its
    /// group has: see [`crate::RestoredGroup::members`]. Flushed before what is appended next.
    pub fn amend(&self, group: GroupId, term: Term, members: (LogIndex, Bytes)) {
        self.forbid_batch_repair(group);
        self.set_members(group, Some(members));
        self.with(|c| {
            if let Some(state) = c.groups.get_mut(&group) {
                state.hard_state.term = term;
                state.hard_state.vote = 0;
            }
            c.queue_record(group);
            c.fill();
        });
        self.wake.write.notify();
    }
}
