//! What a tool does with the logs of a stopped node, and a broker never does.

use std::path::PathBuf;

use bytes::Bytes;
use corelog_base::{CoreId, GroupId, LogIndex, Term};
use corelog_rt::{BoxFuture, Runtime};

use crate::journal::state::Journal;
use crate::recovery::scan::look;
use crate::recovery::startup::adopt;
use crate::settle::job::SettleJob;
use crate::state::core::Core;
use crate::{Error, JournalId, Kind, Log, NoCheckpoints, Options, RestoredGroup};

/// Of the files that are only read.
const BLOCK_BYTES: u32 = 4096;

/// The groups, the log, and whether its scan is incomplete.
type Peeked = (Vec<RestoredGroup>, Log, bool);

impl Log {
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
        Box::pin(async move {
            let scan = look(&rt, &options.dir, journals, &|_| ()).await?;
            let groups = scan.groups().to_vec();
            let is_incomplete = scan.is_incomplete();
            // It has no files, and no task that writes any.
            let none = JournalId(0);
            let journal = Journal::new(none, PathBuf::new(), options.journal.clone(), 0);
            let mut shares = scan.share_out(&[none], 0, |_| CoreId(0));
            let share = shares.remove(0);
            let mut core = Core::new(
                options,
                share.epoch,
                (*share.claims).clone(),
                journal,
                BLOCK_BYTES,
            );
            core.disk.begin_close();
            for (restored, kept) in share.groups.into_iter().zip(share.kept) {
                adopt(&mut core, restored, kept, true);
            }
            let log = Log::new(rt, core, Box::new(NoCheckpoints));
            Ok((groups, log, is_incomplete))
        })
    }

    /// Puts all that is committed of a group into segments, however little it is.
    ///
    /// # Errors
    /// `Fenced` or `DiskFull`: it is not all there.
    pub fn settle_all(&self, group: GroupId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            loop {
                let hold = self.hold(group).await;
                SettleJob::awaited(self).settle(&hold).await;
                self.release_hold(hold);
                let failed =
                    self.with(|c| match (c.disk.is_fenced(), c.disk.is_settle_stalled()) {
                        (true, _) => Some(Kind::Fenced),
                        (_, true) => Some(Kind::DiskFull),
                        _ => None,
                    });
                if let Some(kind) = failed {
                    return Err(Error::new(kind, "settle").group(group));
                }
                if self.with(|c| c.group(group).map(|g| g.settled.index >= g.committed))? {
                    return Ok(());
                }
            }
        })
    }

    /// Says of a corrupt log, which takes no entries any more, in which term its replica is and which members its
    /// group has: see [`RestoredGroup::members`]. Flushed before what is appended next.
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
