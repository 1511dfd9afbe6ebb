//! Releasing journal files. See *Release of a journal file* in the formats.

use corelog_base::GroupId;
use corelog_rt::oneshot;

use super::job::SettleJob;
use super::reflush::flush_newest;
use crate::Log;

/// Groups that are settled side by side for a release.
const SIDE_BY_SIDE: usize = 16;

/// Releases the oldest journal file whenever it is time, until the journal is closed. While the log
/// closes, only what waits for room is a reason.
pub(crate) async fn release_files(log: Log) {
    loop {
        let due = log.with(|c| {
            if c.journal.is_closed() || c.disk.is_fenced() {
                return None;
            }
            let may =
                !c.disk.is_settle_stalled() && (!c.disk.is_closing() || c.journal.is_blocked());
            Some(c.release_due().filter(|_| may))
        });
        match due {
            None => return,
            Some(None) => log.wake.release.notified().await,
            Some(Some(sequence)) => release(&log, sequence).await,
        }
    }
}

async fn release(log: &Log, sequence: u64) {
    for groups in log
        .with(|c| c.worth_settling(sequence))
        .chunks(SIDE_BY_SIDE)
    {
        settle_all(log, groups).await;
    }
    for group in log.with(|c| c.unsure()) {
        if let Err(error) = flush_newest(log, group).await {
            log.failed("flush segments", &error);
            return;
        }
    }
    if log.with(|c| c.disk.is_settle_stalled() || c.disk.is_fenced()) {
        return;
    }
    // A frame that waits for space would hold up whatever frees some.
    if log.with(|c| c.disk.is_exhausted() && !c.journal.can_carry(c.bytes_to_carry(sequence))) {
        return log.wake.release.notified().await;
    }
    let Some(flushed) = log.with(|c| {
        c.carry(sequence);
        c.carry_barrier()
    }) else {
        return;
    };
    log.wake.write.notify();
    // None: the log was fenced meanwhile.
    if flushed.await.is_none() {
        return;
    }
    log.with(|c| {
        if !c.is_live_upto(sequence) {
            let is_repaired = c.journal.is_oldest_corrupt();
            c.stats.scrub.repaired += u64::from(is_repaired);
            c.journal.release(sequence);
        }
    });
    log.wake.write.notify();
}

async fn settle_all(log: &Log, groups: &[GroupId]) {
    let mut ends = Vec::new();
    for group in groups {
        let (sender, receiver) = oneshot();
        let log = log.clone();
        let group = *group;
        let worker = log.clone();
        log.start_journal(async move {
            let hold = worker.hold(group).await;
            SettleJob::awaited(&worker).settle(&hold).await;
            worker.release_hold(hold);
            // The one who waits may be gone.
            let _ = sender.send(());
        });
        ends.push(receiver);
    }
    for end in ends {
        end.await;
    }
}
