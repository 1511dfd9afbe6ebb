//! Releases old journal files for reuse. See *Release of a journal file* in
//! `docs/internals/formats.md`.

use corelog_base::GroupId;
use corelog_rt::oneshot;

use super::job::SettleJob;
use super::reflush::hold_and_reflush;
use crate::Log;

/// The most groups that are settled concurrently to release a journal file.
const CONCURRENT_SETTLES_MAX: usize = 16;

/// Releases the oldest journal file whenever that is due, until the journal is closed or fenced.
/// While the log closes, it releases files only for writes that wait for journal space.
pub(crate) async fn release_journal_files(log: Log) {
    while !log.with(|state| state.journal.is_closed() || state.disk.is_fenced()) {
        let may_release = log.with(|state| {
            let is_open_or_blocked = !state.disk.is_closing() || state.journal.is_blocked();
            is_open_or_blocked && !state.disk.is_settle_stalled()
        });

        match log.with(|state| state.release_due()) {
            Some(last_sequence) if may_release => release_oldest_file(&log, last_sequence).await,
            _ => log.wake.release.notified().await,
        }
    }
}

/// Tries to release the oldest journal file, whose last frame is `last_sequence`. Its live entries
/// are first settled, or carried into a newer file.
async fn release_oldest_file(log: &Log, last_sequence: u64) {
    let groups_to_settle = log.with(|state| state.groups_to_settle_for_release(last_sequence));
    for groups in groups_to_settle.chunks(CONCURRENT_SETTLES_MAX) {
        settle_concurrently(log, groups).await;
    }

    // The journal may have the only durable copy of data that these groups' newest files should
    // have.
    for group in log.with(|state| state.groups_needing_reflush()) {
        if let Err(error) = hold_and_reflush(log, group).await {
            log.handle_write_error("flush segments", &error);
            return;
        }
    }

    if log.with(|state| state.disk.is_settle_stalled() || state.disk.is_fenced()) {
        return;
    }
    // A frame that waits for disk space would block the operations that free some.
    let lacks_space = log.with(|state| {
        state.disk.is_exhausted() && !state.journal.can_carry(state.bytes_to_carry(last_sequence))
    });
    if lacks_space {
        return log.wake.release.notified().await;
    }

    log.with(|state| state.carry_live_entries(last_sequence));
    let Some(flushed) = log.with(|state| state.carry_barrier()) else {
        return;
    };
    log.wake.write.notify();
    // The barrier fails if the log was fenced meanwhile.
    if flushed.await.is_none() {
        return;
    }

    log.with(|state| {
        if !state.needs_frames_through(last_sequence) {
            let is_repaired = state.journal.is_oldest_corrupt();
            state.stats.scrub.repaired += u64::from(is_repaired);
            state.journal.release_oldest_file(last_sequence);
        }
    });
    log.wake.write.notify();
}

/// Settles `groups` at full speed, each in its own task, and waits for all of them.
async fn settle_concurrently(log: &Log, groups: &[GroupId]) {
    let mut completions = Vec::new();
    for &group in groups {
        let (sender, receiver) = oneshot();
        let task_log = log.clone();
        log.spawn_journal_task(async move {
            let hold = task_log.hold(group).await;
            SettleJob::awaited(&task_log).settle(&hold).await;
            task_log.release_hold(hold);
            // The waiting task may have been dropped.
            let _ = sender.send(());
        });
        completions.push(receiver);
    }

    for completion in completions {
        completion.await;
    }
}
