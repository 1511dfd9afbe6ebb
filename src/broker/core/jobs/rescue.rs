//! Puts the sound records of a coordinator's corrupt partition into a new log; see `coordinators/rescue.rs`.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use corelog_base::{GroupId, Offset, Term};
use corelog_log::{Kind, Read};
use corelog_record::BatchHeader;

use super::learner_reads::{LearnerRead, read_from_learners};
use crate::coordinators::{Saved, Sound};
use crate::core::core::Core;
use crate::shard::Shard;
use crate::shard::rescue::{abandon, begin, place_of, restart_empty, restored};
use crate::step::job::{LoadJob, RescueJob};

/// How much of a coordinator's partition is read at a time.
pub(super) const READ_BYTES_MAX: u32 = 1 << 20;
/// After a file could not be removed.
const REMOVE_RETRY: Duration = Duration::from_secs(1);

/// After a try that failed.
const RETRY: Duration = Duration::from_secs(10);
/// While something else of the core has to come first.
const POLL: Duration = Duration::from_millis(10);

/// Until what is sound is in a new log's hands.
pub(crate) async fn run(here: &Rc<Core>, job: RescueJob) {
    let mut told = String::new();
    while !here.view(|view| view.boot.is_ready()) {
        if here.stopping() {
            return;
        }
        here.rt.sleep(POLL).await;
    }
    // At least once: what a coordinator knew is nowhere else.
    while let Err(why) = rescue(here, &job).await {
        if here.stopping() {
            return;
        }
        if why != told {
            let partition = here.view(|view| view.label(job.group));
            tracing::error!(partition, "a corrupt partition is not rebuilt yet: {why}");
            told = why;
        }
        let retry_at = here.rt.now() + RETRY;
        while here.rt.now() < retry_at && !here.stopping() {
            here.rt.sleep(POLL).await;
        }
    }
}

async fn rescue(here: &Rc<Core>, job: &RescueJob) -> Result<(), String> {
    let id = job.group;
    let Some((path, term)) = here.shard.with(|shard| place_of(shard, id)) else {
        return Ok(());
    };
    if let Some(saved) = read(here, &path).await? {
        return renew_now(here, id, saved.term.max(term)).await;
    }
    let Some(sound) = read_sound(here, job).await? else {
        // The next start tries again, with the old log.
        return Ok(());
    };
    let partition = here.view(|view| view.label(id));
    for lost in &sound.lost {
        tracing::error!(
            partition,
            "offsets {} to {} are lost, and with them what a coordinator had stored there; \
             everything else goes into a new log",
            lost.start,
            lost.end
        );
    }
    let batches = sound.batches(here.log.stamp()).concat();
    let saved = Saved { term, batches };
    let failed = |e: io::Error| format!("{}: {e}", path.display());
    if let Some(folder) = path.parent() {
        let made = here.rt.create_dir_all(folder).await;
        made.map_err(failed)?;
    }
    let written = here.rt.write_small(&path, saved.encode()).await;
    written.map_err(failed)?;
    renew_now(here, id, term).await
}

/// Unless the node stops: the next start finds the file.
async fn renew_now(here: &Rc<Core>, id: GroupId, term: Term) -> Result<(), String> {
    if here.stopping() {
        Ok(())
    } else {
        renew(here, id, term).await
    }
}

/// None without such a file.
async fn read(here: &Rc<Core>, path: &Path) -> Result<Option<Saved>, String> {
    let bytes = match here.rt.read_small(path).await {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(format!("{}: {error}", path.display())),
    };
    let saved = Saved::decode(&bytes);
    let damaged = || format!("{} is corrupt: restore it from a backup", path.display());
    saved.map(Some).ok_or_else(damaged)
}

/// None if the node stops before all is read.
async fn read_sound(here: &Rc<Core>, job: &RescueJob) -> Result<Option<Sound>, String> {
    let id = job.group;
    let mut sound = Sound::default();
    let ends = |shard: &mut Shard| {
        let partition = shard
            .view()
            .replicas
            .get(&id)
            .map(|replica| replica.partition());
        partition.map_or((Offset(0), Offset(0)), |p| {
            (p.log_start(), p.high_watermark())
        })
    };
    let (mut from, end) = here.shard.with(ends);
    if let Some(known) = &job.known {
        for batch in &known.batches {
            let header = BatchHeader::parse(batch).expect("it was built here");
            let added = sound.add(&header, batch);
            added.expect("it was built here");
        }
        from = from.max(known.upto);
    }
    while from < end {
        if here.stopping() {
            return Ok(None);
        }
        // A read ends before corruption that is known.
        let begins = job.corruption.iter().map(|lost| lost.start);
        let upto = begins.filter(|at| *at > from).min();
        let upto = upto.map_or(end, |at| at.min(end));
        let read = match here.log.read(id, from, upto, READ_BYTES_MAX, true) {
            Ok(Read::Ready(found)) => Ok(found),
            Ok(Read::Disk(plan)) => plan.run(&here.log).await,
            Err(error) => Err(error),
        };
        match read {
            Ok(found) if found.is_empty() => from = upto,
            Ok(found) => {
                for chunk in &found {
                    for batch in corelog_record::batches(chunk) {
                        let (header, batch) = batch.map_err(|e| e.to_string())?;
                        from = header.next_offset();
                        add_old_batch(&mut sound, job, &header, batch);
                    }
                }
                here.rt.yield_now().await;
            }
            Err(error) => match (error.kind, error.range.clone()) {
                (Kind::Corrupt, Some(lost)) => {
                    let lost = from..lost.end.max(from.plus(1));
                    from = lost.end;
                    fill_from_learners(here, job, &mut sound, lost).await?;
                }
                // Behind the last of what there is.
                (Kind::OutOfRange, _) => break,
                _ => return Err(error.to_string()),
            },
        }
    }
    Ok(Some(sound))
}

/// Adds as much of a corrupt range as learners have, and notes the rest as lost.
async fn fill_from_learners(
    here: &Rc<Core>,
    job: &RescueJob,
    sound: &mut Sound,
    mut lost: Range<Offset>,
) -> Result<(), String> {
    while !lost.is_empty() {
        let LearnerRead {
            from,
            batches: found,
        } = read_from_learners(here, job.group, &lost).await?;
        if from > lost.start {
            sound.lost.push(lost.start..from);
            lost.start = from;
        }
        for (header, batch) in found {
            add_old_batch(sound, job, &header, &batch);
            lost.start = header.next_offset();
        }
    }
    Ok(())
}

/// Adds a batch of the old log to what goes into the new one.
fn add_old_batch(sound: &mut Sound, job: &RescueJob, header: &BatchHeader, batch: &[u8]) {
    // The coordinator knows its own records before they commit.
    if job.known.is_some() && !header.attributes.is_control() {
        return;
    }
    if let Err(why) = sound.add(header, batch) {
        let offset = header.base_offset.0;
        tracing::error!(offset, "a batch cannot be read, and is lost: {why}");
    }
}

/// Replaces the log by an empty one. Its coordinator finds the file.
pub(crate) async fn renew(here: &Rc<Core>, id: GroupId, term: Term) -> Result<(), String> {
    let Some(key) = here.run(|shard, fx| abandon(shard, id, fx)) else {
        return Ok(());
    };
    let removed = here.log.remove_group(id, key.topic, key.partition).await;
    removed.map_err(|e| e.to_string())?;
    here.run(|shard, fx| restart_empty(shard, id, term, fx));
    Ok(())
}

/// Appends what was rescued, if the coordinator's log is a new one. False if the load
/// is over: another one follows.
pub(crate) async fn restore(here: &Rc<Core>, job: &LoadJob) -> Result<bool, String> {
    let id = job.group;
    let expects = |shard: &mut Shard| shard.coordinators_mut().rescues.may_have_file(id);
    if !here.shard.with(expects) {
        return Ok(true);
    }
    let Some((path, _)) = here.shard.with(|shard| place_of(shard, id)) else {
        return Ok(false);
    };
    let Some(saved) = read(here, &path).await? else {
        here.run(|shard, fx| restored(shard, id, fx));
        return Ok(true);
    };
    if job.until > Offset(0) {
        // An earlier start has appended a part of it. Only a rescue renews logs, so that no two do.
        here.run(|shard, fx| begin(shard, id, None, None, fx));
        return Ok(false);
    }
    for batch in corelog_record::batches(&saved.batches) {
        let (_, batch) = batch.map_err(|e| e.to_string())?;
        let batch = BytesMut::from(batch);
        here.run(|shard, fx| {
            if shard.coordinators_mut().current(id, job.instance).is_some() {
                shard.with_coordinator(id, fx, |hosted, cx| hosted.append(batch, cx));
            }
        });
    }
    loop {
        let stored = |shard: &mut Shard| {
            let hosted = shard.coordinators_mut().current(id, job.instance)?;
            Some(hosted.is_stored())
        };
        match here.shard.with(stored) {
            None => return Ok(false),
            Some(true) => break,
            Some(_) if here.stopping() => return Ok(false),
            Some(_) => here.rt.sleep(POLL).await,
        }
    }
    // Before anybody else writes there: what comes from now on is newer than the file.
    let mut told = false;
    while let Err(why) = forget(here, &path).await {
        if !std::mem::replace(&mut told, true) {
            tracing::error!("{} goes before clients are served: {why}", path.display());
        }
        if here.stopping() {
            return Ok(false);
        }
        here.rt.sleep(REMOVE_RETRY).await;
    }
    here.run(|shard, fx| restored(shard, id, fx));
    let partition = here.view(|view| view.label(id));
    tracing::info!(
        partition,
        "a corrupt partition is rebuilt from its sound records"
    );
    Ok(true)
}

/// Removes a file for good: after a crash it is not there again.
async fn forget(here: &Rc<Core>, path: &Path) -> io::Result<()> {
    match here.rt.remove_file(path).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        // It may have gone in a try before, and its folder was not flushed.
        _ => {}
    }
    match path.parent() {
        Some(folder) => here.rt.sync_dir(folder).await,
        None => Ok(()),
    }
}

#[cfg(test)]
#[path = "rescue_test.rs"]
mod tests;
