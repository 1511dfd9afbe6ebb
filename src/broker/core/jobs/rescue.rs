//! Moves the intact records of a coordinator's corrupt partition into a new log, by way of a
//! *rescue file*. `coordinators/rescue.rs` describes the procedure.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use corelog_base::{GroupId, Offset, Term};
use corelog_log::{BatchRead, ErrorKind};
use corelog_record::BatchHeader;

use super::error::CoordinatorLogError;
use super::learner_reads::{LearnerRead, read_from_learners};
use crate::coordinators::{RescueFile, RescuedRecords};
use crate::core::core::Core;
use crate::replication::ReplicationDriver;
use crate::step::job::{LoadCoordinatorJob, RescueJob};

/// The maximum size of one read of a coordinator's partition.
pub(super) const READ_BYTES_MAX: u32 = 1 << 20;
/// The pause after a failed attempt to remove the rescue file.
const REMOVE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a failed attempt to rescue a partition.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// How often a waiting rescue checks whether it can continue.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Saves the intact records of a coordinator's corrupt partition, and replaces its log. Retries
/// until that succeeds or the node stops.
pub(crate) async fn run(core: &Rc<Core>, job: RescueJob) {
    while !core.view(|view| view.boot.is_ready()) {
        if core.is_shutting_down() {
            return;
        }
        core.rt.sleep(POLL_INTERVAL).await;
    }

    // Try at least once, even during a shutdown: the coordinator's state exists only in this job.
    let mut last_logged = String::new();
    while let Err(error) = try_rescue(core, &job).await {
        if core.is_shutting_down() {
            return;
        }

        let message = error.to_string();
        if message != last_logged {
            let partition = core.view(|view| view.label(job.group));
            tracing::error!(partition, "a corrupt partition is not rebuilt yet: {message}");
            last_logged = message;
        }
        core.sleep_unless_stopping(RETRY_INTERVAL).await;
    }
}

/// Makes one attempt to write the intact records to the rescue file and to replace the log by an
/// empty one.
async fn try_rescue(core: &Rc<Core>, job: &RescueJob) -> Result<(), CoordinatorLogError> {
    let group = job.group;
    let Some((path, term)) = core.shard.with(|shard| shard.rescue_path_and_term(group)) else {
        return Ok(());
    };

    // An earlier attempt or start has written the file, and the old log may be gone already.
    if let Some(saved) = read_rescue_file(core, &path).await? {
        return reset_log_unless_stopping(core, group, saved.term.max(term)).await;
    }

    let Some(intact) = collect_intact_records(core, job).await? else {
        // The next start tries again, with the old log.
        return Ok(());
    };

    let partition = core.view(|view| view.label(group));
    for lost in &intact.lost_ranges {
        tracing::error!(
            partition,
            "offsets {} to {} have corrupt batches, and what a coordinator had stored in those is \
             lost; everything else goes into a new log",
            lost.start,
            lost.end
        );
    }

    let batches = intact.into_batches(core.log.timestamp_now()).concat();
    let saved = RescueFile { term, batches };
    let file_error = |source| CoordinatorLogError::file(&path, source);
    if let Some(dir) = path.parent() {
        core.rt.create_dir_all(dir).await.map_err(file_error)?;
    }
    core.rt.write_small(&path, saved.encode()).await.map_err(file_error)?;

    reset_log_unless_stopping(core, group, term).await
}

/// Replaces the log by an empty one, unless the node is stopping. In that case the next start
/// continues from the rescue file.
async fn reset_log_unless_stopping(
    core: &Rc<Core>,
    group: GroupId,
    term: Term,
) -> Result<(), CoordinatorLogError> {
    if core.is_shutting_down() { Ok(()) } else { reset_log(core, group, term).await }
}

/// Reads and decodes a rescue file. Returns `None` if it does not exist.
async fn read_rescue_file(
    core: &Rc<Core>,
    path: &Path,
) -> Result<Option<RescueFile>, CoordinatorLogError> {
    let bytes = match core.rt.read_small(path).await {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(CoordinatorLogError::file(path, error)),
    };

    match RescueFile::decode(&bytes) {
        Some(saved) => Ok(Some(saved)),
        None => Err(CoordinatorLogError::CorruptFile(path.to_owned())),
    }
}

/// Collects the records for the new log from the coordinator's state, the old log, and the
/// learners. Returns `None` if the node stops first.
async fn collect_intact_records(
    core: &Rc<Core>,
    job: &RescueJob,
) -> Result<Option<RescuedRecords>, CoordinatorLogError> {
    let group = job.group;
    let (mut from, end) = core.view(|view| match view.replicas.get(&group) {
        Some(replica) => {
            let partition = replica.partition();
            (partition.local_start(), partition.high_watermark())
        }
        None => (Offset(0), Offset(0)),
    });

    let mut intact = RescuedRecords::default();
    if let Some(coordinator_state) = &job.snapshot {
        for batch in &coordinator_state.batches {
            let header = BatchHeader::parse(batch).expect("a batch built by this broker is valid");
            let added = intact.add_batch(&header, batch);
            added.expect("a batch built by this broker is valid");
        }
        from = from.max(coordinator_state.high_watermark);
    }

    while from < end {
        if core.is_shutting_down() {
            return Ok(None);
        }

        // End each read before the next known corruption.
        let read_end = job
            .corrupt_ranges
            .iter()
            .map(|lost| lost.start)
            .filter(|start| *start > from)
            .fold(end, Offset::min);
        let read = match core.log.read(group, from, read_end, READ_BYTES_MAX, true) {
            Ok(BatchRead::Ready(chunks)) => Ok(chunks),
            Ok(BatchRead::Disk(plan)) => plan.run(&core.log).await,
            Err(error) => Err(error),
        };

        match read {
            Ok(chunks) if chunks.is_empty() => from = read_end,
            Ok(chunks) => {
                for chunk in &chunks {
                    for batch in corelog_record::iter_batches(chunk) {
                        let (header, batch) = batch?;
                        from = header.next_offset();
                        add_old_batch(&mut intact, job, &header, batch);
                    }
                }
                core.rt.yield_now().await;
            }
            Err(error) => match (error.kind, error.range.clone()) {
                (ErrorKind::Corrupt, Some(lost)) => {
                    // Skip at least one offset, so that the loop makes progress.
                    let lost = from..lost.end.max(from.plus(1));
                    from = lost.end;
                    fill_corrupt_range(core, job, &mut intact, lost).await?;
                }
                // The read is beyond the last record.
                (ErrorKind::OutOfRange, _) => break,
                _ => return Err(error.into()),
            },
        }
    }

    Ok(Some(intact))
}

/// Adds to `intact` as much of the corrupt range `lost` as the learners have, and of the rest
/// the batches that pass their own checksums.
async fn fill_corrupt_range(
    core: &Rc<Core>,
    job: &RescueJob,
    intact: &mut RescuedRecords,
    mut lost: Range<Offset>,
) -> Result<(), CoordinatorLogError> {
    while !lost.is_empty() {
        let LearnerRead { from, batches } = read_from_learners(core, job.group, &lost).await?;
        if from > lost.start {
            let lacking = lost.start..from;
            for (header, batch) in core.log.find_intact_batches(job.group, &lacking).await? {
                add_old_batch(intact, job, &header, &batch);
            }
            intact.lost_ranges.push(lacking);
            lost.start = from;
        }

        for (header, batch) in batches {
            add_old_batch(intact, job, &header, &batch);
            lost.start = header.next_offset();
        }
    }
    Ok(())
}

/// Adds a batch of the old log to the records for the new log. Logs an unreadable batch as lost.
fn add_old_batch(intact: &mut RescuedRecords, job: &RescueJob, header: &BatchHeader, batch: &[u8]) {
    // The coordinator's state already includes its own uncommitted records. Only markers are new.
    if job.snapshot.is_some() && !header.attributes.is_control() {
        return;
    }

    if let Err(error) = intact.add_batch(header, batch) {
        let offset = header.base_offset.0;
        tracing::error!(offset, "a batch cannot be read, and is lost: {error}");
    }
}

/// Replaces a partition's log by an empty one. Its next coordinator restores the records from the
/// rescue file.
pub(crate) async fn reset_log(
    core: &Rc<Core>,
    group: GroupId,
    term: Term,
) -> Result<(), CoordinatorLogError> {
    let Some(key) = core.run(|shard, effects| shard.leave_consensus(group, effects)) else {
        return Ok(());
    };

    core.log.remove_group(group, key.topic, key.partition).await?;
    core.run(|shard, effects| shard.restart_empty(group, term, effects));
    Ok(())
}

/// Appends the records of the rescue file, if there is one, to a coordinator's new log. Then
/// removes the file. Returns `false` if this load must end, and leave the work to a later one.
pub(crate) async fn restore_rescued_records(
    core: &Rc<Core>,
    job: &LoadCoordinatorJob,
) -> Result<bool, CoordinatorLogError> {
    let group = job.group;
    let may_have_file =
        core.shard.with(|shard| shard.coordinators_mut().rescues.may_have_file(group));
    if !may_have_file {
        return Ok(true);
    }

    let Some((path, _)) = core.shard.with(|shard| shard.rescue_path_and_term(group)) else {
        return Ok(false);
    };
    let Some(saved) = read_rescue_file(core, &path).await? else {
        core.run(|shard, effects| shard.finish_rescue(group, effects));
        return Ok(true);
    };

    // The new log of a partition that was once recovered begins with fillers up to its floor.
    let floor = core.view(|view| Some(view.replicas.get(&group)?.assignment.offset_floor));
    if job.until > floor.unwrap_or_default() {
        // An earlier start has appended a part of the file, so the log must be reset again. Leave
        // that to a rescue job, so that two tasks never reset the same log.
        core.run(|shard, effects| shard.begin_rescue(group, None, None, effects));
        return Ok(false);
    }

    for batch in corelog_record::iter_batches(&saved.batches) {
        let (_, batch) = batch?;
        let batch = BytesMut::from(batch);
        core.run(|shard, effects| {
            let coordinators = shard.coordinators_mut();
            if coordinators.get_instance_mut(group, job.instance).is_some() {
                shard.with_coordinator(group, effects, |hosted, cx| hosted.append(batch, cx));
            }
        });
    }

    // Keep the file until the new log has stored all its records.
    loop {
        let is_stored = core.shard.with(|shard| {
            let hosted = shard.coordinators_mut().get_instance_mut(group, job.instance)?;
            Some(hosted.is_fully_committed())
        });
        match is_stored {
            None => return Ok(false),
            Some(true) => break,
            Some(false) if core.is_shutting_down() => return Ok(false),
            Some(false) => core.rt.sleep(POLL_INTERVAL).await,
        }
    }

    // Remove the file before the coordinator serves. A start that finds the file resets the log,
    // and would lose all newer records.
    let mut has_logged = false;
    while let Err(error) = remove_file_durably(core, &path).await {
        if !has_logged {
            has_logged = true;
            tracing::error!(
                "the coordinator serves no clients until {} is removed: {error}",
                path.display()
            );
        }
        if core.is_shutting_down() {
            return Ok(false);
        }
        core.rt.sleep(REMOVE_RETRY_INTERVAL).await;
    }

    core.run(|shard, effects| shard.finish_rescue(group, effects));
    let partition = core.view(|view| view.label(group));
    tracing::info!(partition, "a corrupt partition is rebuilt from its intact records");
    Ok(true)
}

/// Removes a file and flushes its directory, so that a crash cannot bring the file back.
async fn remove_file_durably(core: &Rc<Core>, path: &Path) -> io::Result<()> {
    // An earlier attempt may have removed the file without flushing the directory.
    if let Err(error) = core.rt.remove_file(path).await
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(error);
    }

    match path.parent() {
        Some(dir) => core.rt.sync_dir(dir).await,
        None => Ok(()),
    }
}

#[cfg(test)]
#[path = "rescue_test.rs"]
mod tests;
