//! Moves the intact records of a coordinator's corrupt partition into a new log, by way of a
//! *rescue file*. `coordinators/rescue.rs` describes the procedure.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use corelog_base::{GroupId, Offset, Term};
use corelog_log::{Kind, Read};
use corelog_record::BatchHeader;

use super::error::CoordinatorLogError;
use super::learner_reads::{LearnerRead, read_from_learners};
use crate::coordinators::{Saved, Sound};
use crate::core::core::Core;
use crate::shard::Shard;
use crate::shard::rescue::{abandon, begin, place_of, restart_empty, restored};
use crate::step::job::{LoadJob, RescueJob};

/// The maximum size of one read of a coordinator's partition.
pub(super) const READ_BYTES_MAX: u32 = 1 << 20;
/// The pause after a failed attempt to remove the rescue file.
const REMOVE_RETRY/*>REMOVE_RETRY_INTERVAL*/: Duration = Duration::from_secs(1);

/// The pause after a failed attempt to rescue a partition.
const RETRY/*>RETRY_INTERVAL*/: Duration = Duration::from_secs(10);
/// How often a waiting rescue checks whether it can continue.
const POLL/*>POLL_INTERVAL*/: Duration = Duration::from_millis(10);

/// Saves the intact records of a coordinator's corrupt partition, and replaces its log. Retries
/// until that succeeds or the node stops.
pub(crate) async fn run(core: &Rc<Core>, job: RescueJob) {
    let mut last_logged = String::new();
    while !core.view(|view| view.boot.is_ready()) {
        if core.stopping() {
            return;
        }
        core.rt.sleep(POLL).await;
    }
    // Try at least once, even during a shutdown: the coordinator's state exists only in this job.
    while let Err(error) = rescue(core, &job).await {
        if core.stopping() {
            return;
        }
        let message = error.to_string();
        if message != last_logged {
            let partition = core.view(|view| view.label(job.group));
            tracing::error!(partition, "a corrupt partition is not rebuilt yet: {message}");
            last_logged = message;
        }
        // Sleep in short steps, because a shutdown waits for this job.
        let retry_at = core.rt.now() + RETRY;
        while core.rt.now() < retry_at && !core.stopping() {
            core.rt.sleep(POLL).await;
        }
    }
}

/// Makes one attempt to write the intact records to the rescue file and to replace the log by an
/// empty one.
async fn rescue/*>try_rescue*/(core: &Rc<Core>, job: &RescueJob) -> Result<(), CoordinatorLogError> {
    let group = job.group;
    let Some((path, term)) = core.shard.with(|shard| place_of(shard, group)) else {
        return Ok(());
    };
    // An earlier attempt or start has written the file, and the old log may be gone already.
    if let Some(saved) = read(core, &path).await? {
        return renew_now(core, group, saved.term.max(term)).await;
    }
    let Some(intact) = read_sound(core, job).await? else {
        // The next start tries again, with the old log.
        return Ok(());
    };
    let partition = core.view(|view| view.label(group));
    for lost in &intact.lost {
        tracing::error!(
            partition,
            "offsets {} to {} are lost, and with them what a coordinator had stored there; \
             everything else goes into a new log",
            lost.start,
            lost.end
        );
    }
    let batches = intact.batches(core.log.stamp()).concat();
    let saved = Saved { term, batches };
    let file_error = |source| CoordinatorLogError::file(&path, source);
    if let Some(dir) = path.parent() {
        let created = core.rt.create_dir_all(dir).await;
        created.map_err(file_error)?;
    }
    let written = core.rt.write_small(&path, saved.encode()).await;
    written.map_err(file_error)?;
    renew_now(core, group, term).await
}

/// Replaces the log by an empty one, unless the node is stopping. In that case the next start
/// continues from the rescue file.
async fn renew_now/*>reset_log_unless_stopping*/(core: &Rc<Core>, group: GroupId, term: Term) -> Result<(), CoordinatorLogError> {
    if core.stopping() {
        Ok(())
    } else {
        renew(core, group, term).await
    }
}

/// Reads and decodes a rescue file. Returns `None` if it does not exist.
async fn read/*>read_rescue_file*/(core: &Rc<Core>, path: &Path) -> Result<Option<Saved>, CoordinatorLogError> {
    let bytes = match core.rt.read_small(path).await {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(CoordinatorLogError::file(path, error)),
    };
    let saved = Saved::decode(&bytes);
    let corrupt = || CoordinatorLogError::CorruptFile(path.to_owned());
    saved.map(Some).ok_or_else(corrupt)
}

/// Collects the records for the new log from the coordinator's state, the old log, and the
/// learners. Returns `None` if the node stops first.
async fn read_sound/*>collect_intact_records*/(core: &Rc<Core>, job: &RescueJob) -> Result<Option<Sound>, CoordinatorLogError> {
    let group = job.group;
    let mut intact = Sound::default();
    let log_bounds = |shard: &mut Shard| {
        let partition = shard
            .view()
            .replicas
            .get(&group)
            .map(|replica| replica.partition());
        partition.map_or((Offset(0), Offset(0)), |p| {
            (p.log_start(), p.high_watermark())
        })
    };
    let (mut from, end) = core.shard.with(log_bounds);
    if let Some(coordinator_state) = &job.known {
        for batch in &coordinator_state.batches {
            let header = BatchHeader::parse(batch).expect("a batch built by this broker is valid");
            let added = intact.add(&header, batch);
            added.expect("a batch built by this broker is valid");
        }
        from = from.max(coordinator_state.upto);
    }
    while from < end {
        if core.stopping() {
            return Ok(None);
        }
        // End each read before the next known corruption.
        let corruption_starts = job.corruption.iter().map(|lost| lost.start);
        let read_end = corruption_starts.filter(|start| *start > from).min();
        let read_end = read_end.map_or(end, |start| start.min(end));
        let read = match core.log.read(group, from, read_end, READ_BYTES_MAX, true) {
            Ok(Read::Ready(chunks)) => Ok(chunks),
            Ok(Read::Disk(plan)) => plan.run(&core.log).await,
            Err(error) => Err(error),
        };
        match read {
            Ok(chunks) if chunks.is_empty() => from = read_end,
            Ok(chunks) => {
                for chunk in &chunks {
                    for batch in corelog_record::batches(chunk) {
                        let (header, batch) = batch?;
                        from = header.next_offset();
                        add_old_batch(&mut intact, job, &header, batch);
                    }
                }
                core.rt.yield_now().await;
            }
            Err(error) => match (error.kind, error.range.clone()) {
                (Kind::Corrupt, Some(lost)) => {
                    // Skip at least one offset, so that the loop makes progress.
                    let lost = from..lost.end.max(from.plus(1));
                    from = lost.end;
                    fill_from_learners(core, job, &mut intact, lost).await?;
                }
                // The read is beyond the last record.
                (Kind::OutOfRange, _) => break,
                _ => return Err(error.into()),
            },
        }
    }
    Ok(Some(intact))
}

/// Adds to `intact` as much of the corrupt range `lost` as the learners have, and records the rest
/// as lost.
async fn fill_from_learners(
    core: &Rc<Core>,
    job: &RescueJob,
    intact: &mut Sound,
    mut lost: Range<Offset>,
) -> Result<(), CoordinatorLogError> {
    while !lost.is_empty() {
        let LearnerRead {
            from,
            batches,
        } = read_from_learners(core, job.group, &lost).await?;
        if from > lost.start {
            intact.lost.push(lost.start..from);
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
fn add_old_batch(intact: &mut Sound, job: &RescueJob, header: &BatchHeader, batch: &[u8]) {
    // The coordinator's state already includes its own uncommitted records. Only markers are new.
    if job.known.is_some() && !header.attributes.is_control() {
        return;
    }
    if let Err(error) = intact.add(header, batch) {
        let offset = header.base_offset.0;
        tracing::error!(offset, "a batch cannot be read, and is lost: {error}");
    }
}

/// Replaces a partition's log by an empty one. Its next coordinator restores the records from the
/// rescue file.
pub(crate) async fn renew/*>reset_log*/(core: &Rc<Core>, group: GroupId, term: Term) -> Result<(), CoordinatorLogError> {
    let Some(key) = core.run(|shard, effects| abandon(shard, group, effects)) else {
        return Ok(());
    };
    core.log.remove_group(group, key.topic, key.partition).await?;
    core.run(|shard, effects| restart_empty(shard, group, term, effects));
    Ok(())
}

/// Appends the records of the rescue file, if there is one, to a coordinator's new log. Then
/// removes the file. Returns `false` if this load must end, and leave the work to a later one.
pub(crate) async fn restore/*>restore_rescued_records*/(core: &Rc<Core>, job: &LoadJob) -> Result<bool, CoordinatorLogError> {
    let group = job.group;
    let may_have_file = |shard: &mut Shard| shard.coordinators_mut().rescues.may_have_file(group);
    if !core.shard.with(may_have_file) {
        return Ok(true);
    }
    let Some((path, _)) = core.shard.with(|shard| place_of(shard, group)) else {
        return Ok(false);
    };
    let Some(saved) = read(core, &path).await? else {
        core.run(|shard, effects| restored(shard, group, effects));
        return Ok(true);
    };
    if job.until > Offset(0) {
        // An earlier start has appended a part of the file, so the log must be reset again. Leave
        // that to a rescue job, so that two tasks never reset the same log.
        core.run(|shard, effects| begin(shard, group, None, None, effects));
        return Ok(false);
    }
    for batch in corelog_record::batches(&saved.batches) {
        let (_, batch) = batch?;
        let batch = BytesMut::from(batch);
        core.run(|shard, effects| {
            if shard.coordinators_mut().current(group, job.instance).is_some() {
                shard.with_coordinator(group, effects, |hosted, cx| hosted.append(batch, cx));
            }
        });
    }
    // Keep the file until the new log has stored all its records.
    loop {
        let is_stored = |shard: &mut Shard| {
            let hosted = shard.coordinators_mut().current(group, job.instance)?;
            Some(hosted.is_stored())
        };
        match core.shard.with(is_stored) {
            None => return Ok(false),
            Some(true) => break,
            Some(_) if core.stopping() => return Ok(false),
            Some(_) => core.rt.sleep(POLL).await,
        }
    }
    // Remove the file before the coordinator serves. A start that finds the file resets the log,
    // and would lose all newer records.
    let mut has_logged = false;
    while let Err(error) = forget(core, &path).await {
        if !std::mem::replace(&mut has_logged, true) {
            tracing::error!("the coordinator serves no clients until {} is removed: {error}", path.display());
        }
        if core.stopping() {
            return Ok(false);
        }
        core.rt.sleep(REMOVE_RETRY).await;
    }
    core.run(|shard, effects| restored(shard, group, effects));
    let partition = core.view(|view| view.label(group));
    tracing::info!(
        partition,
        "a corrupt partition is rebuilt from its intact records"
    );
    Ok(true)
}

/// Removes a file and flushes its directory, so that a crash cannot bring the file back.
async fn forget/*>remove_file_durably*/(core: &Rc<Core>, path: &Path) -> io::Result<()> {
    match core.rt.remove_file(path).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        // An earlier attempt may have removed the file without flushing the directory.
        _ => {}
    }
    match path.parent() {
        Some(dir) => core.rt.sync_dir(dir).await,
        None => Ok(()),
    }
}

#[cfg(test)]
#[path = "rescue_test.rs"]
mod tests;
