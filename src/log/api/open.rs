//! Opens a log, for a broker or for a tool that works on a stopped node.

use bytes::Bytes;
use corelog_base::{GroupId, LogIndex, Term};
use corelog_rt::{BoxFuture, Runtime};

use crate::disk::dirs::remove_dir_durably;
use crate::recovery::incomplete;
use crate::recovery::startup::open_log;
use crate::tools::offline;
use crate::tools::offline::ReadOnlyLog;
use crate::{Error, JournalId, Log, LogOptions, ProducerStateSource, ScanShare};

impl Log {
    /// Opens this core's journal, and starts the log's tasks.
    ///
    /// Groups that have moved here from other journals are written to this journal and flushed.
    /// Once `open` has returned on every core, a changed placement may be committed.
    pub fn open(
        rt: Runtime,
        options: LogOptions,
        share: ScanShare,
        checkpoints: Box<dyn ProducerStateSource>,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move { open_log(rt, options, share, checkpoints).await })
    }

    /// Flushes the log, and removes the mark of an incomplete scan from this core's journal.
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

        let mark = self.with(|state| state.journal.dir().join(incomplete::INCOMPLETE_MARK));
        remove_dir_durably(&self.rt, &mark).await
    }

    /// Recovers these journals and their segments in memory, without changing the disk.
    ///
    /// Returns the groups that startup would restore, a log that serves reads but no appends, and
    /// [`crate::RecoveryScan::is_incomplete`].
    ///
    /// # Errors
    /// `Io` if files cannot be read at all. Corruption is not an error.
    pub fn open_read_only(
        rt: Runtime,
        options: LogOptions,
        journals: &[JournalId],
    ) -> BoxFuture<'_, Result<ReadOnlyLog, Error>> {
        Box::pin(offline::open_read_only(rt, options, journals))
    }

    /// Writes all committed entries of a group to segments, however few they are.
    ///
    /// # Errors
    /// `Fenced` or `DiskFull`: some entries remain unsettled.
    pub fn settle_all(&self, group: GroupId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(offline::settle_all(self, group))
    }

    /// Stores a term and a membership for a corrupt log, which accepts no more entries, and clears
    /// its vote.
    ///
    /// The change is flushed before the next append. See [`crate::RestoredGroup::members`].
    pub fn force_term_and_members(&self, group: GroupId, term: Term, members: (LogIndex, Bytes)) {
        self.forbid_batch_repair(group);
        self.set_members(group, Some(members));

        self.with(|state| {
            if let Some(group_state) = state.groups.get_mut(&group) {
                group_state.hard_state.term = term;
                group_state.hard_state.vote = 0;
            }
            state.queue_group_record(group);
            state.fill_frame();
        });

        self.wake.write.notify();
    }
}
