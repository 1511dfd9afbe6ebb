//! Log operations that only tools use, on a stopped node.

use std::path::PathBuf;

use corelog_base::{CoreId, GroupId};
use corelog_rt::Runtime;

use crate::journal::state::Journal;
use crate::recovery::scan::look;
use crate::recovery::startup::adopt;
use crate::settle::job::SettleJob;
use crate::state::core::Core;
use crate::{Error, JournalId, Kind, Log, NoCheckpoints, Options, RestoredGroup};

/// The block size that is assumed for a log that is only read.
const BLOCK_BYTES: u32 = 4096;

/// The result of opening a log for reading only: the restored groups, the log, and whether the scan
/// is incomplete.
pub(crate) type Peeked/*>ReadOnlyLog*/ = (Vec<RestoredGroup>, Log, bool);

/// Opens the logs of a stopped node for reading only. See [`Log::peek`].
pub(crate) async fn peek/*>open_read_only*/(
    rt: Runtime,
    options: Options,
    journals: &[JournalId],
) -> Result<Peeked, Error> {
    let scan = look(&rt, &options.dir, journals, &|_| ()).await?;
    let groups = scan.groups().to_vec();
    let is_incomplete = scan.is_incomplete();
    // A placeholder journal: it has no files, and no task writes any.
    let placeholder_id = JournalId(0);
    let journal = Journal::new(placeholder_id, PathBuf::new(), options.journal.clone(), 0);
    let mut shares = scan.share_out(&[placeholder_id], 0, |_| CoreId(0));
    let share = shares.remove(0);
    let mut core = Core::new(
        options,
        share.epoch,
        (*share.claims).clone(),
        journal,
        BLOCK_BYTES,
    );
    core.disk.begin_close();
    for (restored, scanned) in share.groups.into_iter().zip(share.kept) {
        adopt(&mut core, restored, scanned, true);
    }
    let log = Log::new(rt, core, Box::new(NoCheckpoints));
    Ok((groups, log, is_incomplete))
}

/// Settles all committed entries of a group. See [`Log::settle_all`].
pub(crate) async fn settle_all(log: &Log, group: GroupId) -> Result<(), Error> {
    loop {
        let hold = log.hold(group).await;
        SettleJob::awaited(log).settle(&hold).await;
        log.release_hold(hold);
        let error_kind = log.with(|c| match (c.disk.is_fenced(), c.disk.is_settle_stalled()) {
            (true, _) => Some(Kind::Fenced),
            (_, true) => Some(Kind::DiskFull),
            _ => None,
        });
        if let Some(kind) = error_kind {
            return Err(Error::new(kind, "settle").group(group));
        }
        if log.with(|c| c.group(group).map(|g| g.settled.index >= g.committed))? {
            return Ok(());
        }
    }
}
