//! What a tool does with the logs of a stopped node, and a broker never does.

use std::path::PathBuf;

use corelog_base::{CoreId, GroupId};
use corelog_rt::Runtime;

use crate::journal::state::Journal;
use crate::recovery::scan::look;
use crate::recovery::startup::adopt;
use crate::settle::job::SettleJob;
use crate::state::core::Core;
use crate::{Error, JournalId, Kind, Log, NoCheckpoints, Options, RestoredGroup};

/// Of the files that are only read.
const BLOCK_BYTES: u32 = 4096;

/// The groups, the log, and whether its scan is incomplete.
pub(crate) type Peeked = (Vec<RestoredGroup>, Log, bool);

/// Opens the logs of a stopped node for reading only. See [`Log::peek`].
pub(crate) async fn peek(
    rt: Runtime,
    options: Options,
    journals: &[JournalId],
) -> Result<Peeked, Error> {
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
}

/// Settles all committed entries of a group. See [`Log::settle_all`].
pub(crate) async fn settle_all(log: &Log, group: GroupId) -> Result<(), Error> {
    loop {
        let hold = log.hold(group).await;
        SettleJob::awaited(log).settle(&hold).await;
        log.release_hold(hold);
        let failed = log.with(|c| match (c.disk.is_fenced(), c.disk.is_settle_stalled()) {
            (true, _) => Some(Kind::Fenced),
            (_, true) => Some(Kind::DiskFull),
            _ => None,
        });
        if let Some(kind) = failed {
            return Err(Error::new(kind, "settle").group(group));
        }
        if log.with(|c| c.group(group).map(|g| g.settled.index >= g.committed))? {
            return Ok(());
        }
    }
}
