//! Puts the sound records of a coordinator's damaged partition into a new log; see
//! `coordinators::rescue`.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use corelog_base::{GroupId, Offset, Term};
use corelog_consensus::{Forgot, In, Wish};
use corelog_coordinator::Kind as Coordinates;
use corelog_log::{Kind, Read, RestoredGroup};
use corelog_record::BatchHeader;
use corelog_rt::Runtime;

use super::Core;
use super::follow::{join_with, placed_at};
use super::load::{self, READ_BYTES_MAX};
use super::steps::tell_damage;
use crate::api::PartitionKey;
use crate::coordinators::{Saved, Sound};
use crate::effects::Effects;
use crate::job::{Job, Known, LoadJob, RescueJob};
use crate::metadata::{Placed, empty_log, raise};
use crate::replica::Assignment;
use crate::shard::Shard;

/// After a try that failed.
const RETRY: Duration = Duration::from_secs(10);
/// While something else of the core has to come first.
const POLL: Duration = Duration::from_millis(10);

/// Until what is sound is in a new log's hands.
pub(crate) async fn run<R: Runtime>(here: &Rc<Core<R>>, job: RescueJob) {
    let mut told = String::new();
    while !here.shard.with(|shard| shard.boot.is_ready()) {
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
            let partition = here.shard.with(|shard| shard.label(job.group));
            tracing::error!(
                partition,
                "a damaged partition is not written anew yet: {why}"
            );
            told = why;
        }
        here.rt.sleep(RETRY).await;
    }
}

async fn rescue<R: Runtime>(here: &Rc<Core<R>>, job: &RescueJob) -> Result<(), String> {
    let id = job.group;
    let Some((path, term)) = here.shard.with(|shard| place_of(shard, id)) else {
        return Ok(());
    };
    if let Some(saved) = read(here, &path).await? {
        return renew_now(here, id, saved.term.max(term)).await;
    }
    let Some(sound) = read_sound(here, job).await? else {
        // The next start begins anew, with the old log.
        return Ok(());
    };
    let partition = here.shard.with(|shard| shard.label(id));
    for lost in &sound.lost {
        tracing::error!(
            partition,
            "offsets {} to {} are lost, and with them what a coordinator had stored there; \
             everything else goes into a new log",
            lost.start,
            lost.end
        );
    }
    let batches = sound.batches(here.rt.wall()).concat();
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
async fn renew_now<R: Runtime>(here: &Rc<Core<R>>, id: GroupId, term: Term) -> Result<(), String> {
    match here.stopping() {
        true => Ok(()),
        false => renew(here, id, term).await,
    }
}

/// None without such a file.
async fn read<R: Runtime>(here: &Rc<Core<R>>, path: &Path) -> Result<Option<Saved>, String> {
    let bytes = match here.rt.read_small(path).await {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(format!("{}: {error}", path.display())),
    };
    let saved = Saved::decode(&bytes);
    let damaged = || format!("{} is damaged: restore it from a copy", path.display());
    saved.map(Some).ok_or_else(damaged)
}

/// None if the node stops before all is read.
async fn read_sound<R: Runtime>(
    here: &Rc<Core<R>>,
    job: &RescueJob,
) -> Result<Option<Sound>, String> {
    let id = job.group;
    let mut sound = Sound::default();
    let ends = |shard: &mut Shard<R>| {
        let partition = shard.replicas.get(&id).map(|replica| replica.partition());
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
        // A read ends before damage that is known.
        let begins = job.damage.iter().map(|lost| lost.start);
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
                        // The coordinator knows its own records before they commit.
                        if job.known.is_some() && !header.attributes.is_control() {
                            continue;
                        }
                        if let Err(why) = sound.add(&header, batch) {
                            let offset = header.base_offset.0;
                            tracing::error!(offset, "a batch cannot be read, and is lost: {why}");
                        }
                    }
                }
                here.rt.yield_now().await;
            }
            Err(error) => match (error.kind, error.range.clone()) {
                (Kind::Damaged, Some(lost)) => {
                    from = lost.end.max(from.plus(1));
                    sound.lost.push(lost);
                }
                // Behind the last of what there is.
                (Kind::OutOfRange, _) => break,
                _ => return Err(error.to_string()),
            },
        }
    }
    Ok(Some(sound))
}

/// Removes the log and begins it anew, without a record. Its coordinator finds the file.
pub(super) async fn renew<R: Runtime>(
    here: &Rc<Core<R>>,
    id: GroupId,
    term: Term,
) -> Result<(), String> {
    let Some(key) = here.run(|shard, fx| abandon(shard, id, fx)) else {
        return Ok(());
    };
    let removed = here.log.remove_group(id, key.topic, key.partition).await;
    removed.map_err(|e| e.to_string())?;
    here.run(|shard, fx| raise_anew(shard, id, term, fx));
    Ok(())
}

/// Appends what was rescued, if the coordinator's log is one that was begun anew. False if the load
/// is over: another one follows.
pub(crate) async fn restore<R: Runtime>(here: &Rc<Core<R>>, job: &LoadJob) -> Result<bool, String> {
    let id = job.group;
    let expects = |shard: &mut Shard<R>| shard.coordinators.rescues.may_have_file(id);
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
            if shard.coordinators.current(id, job.instance).is_some() {
                shard.with_coordinator(id, fx, |hosted, cx| hosted.append(batch, cx));
            }
        });
    }
    loop {
        let stored = |shard: &mut Shard<R>| {
            let hosted = shard.coordinators.current(id, job.instance)?;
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
        here.rt.sleep(load::RETRY).await;
    }
    here.run(|shard, fx| restored(shard, id, fx));
    let partition = here.shard.with(|shard| shard.label(id));
    tracing::info!(partition, "a damaged partition is written anew");
    Ok(true)
}

/// The log has all that it shall have, and others may get it.
fn restored<R: Runtime>(shard: &mut Shard<R>, id: GroupId, fx: &mut Effects) {
    shard.coordinators.rescues.restored(id);
    let Some(Assignment { key, me, .. }) = shard.replicas.get(&id).map(|r| &r.assigned) else {
        return;
    };
    let wish = placed_at(shard, *key).and_then(|placed| wish_for(shard, &placed, *me));
    fx.inputs
        .extend(wish.map(|wish| In::Wish { group: id, wish }));
}

/// What a partition's members shall be, for the replica `me`. None while a file may have records that the only log
/// lacks: another node with a vote could lead without them.
pub(super) fn wish_for<R: Runtime>(shard: &Shard<R>, placed: &Placed, me: u64) -> Option<Wish> {
    let may_lack = shard.coordinators.rescues.may_have_file(placed.group);
    let must_wait = may_lack && placed.is_first_alone();
    placed.wish_for(me).filter(|_| !must_wait)
}

/// Removes a file for good: after a crash it is not there again.
async fn forget<R: Runtime>(here: &Rc<Core<R>>, path: &Path) -> io::Result<()> {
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

/// Damage was found in the only copy of a partition of which the broker itself lives. Its log ends: nobody can
/// know what the damage has taken, but a coordinator that has loaded.
pub(super) fn replace<R: Runtime>(
    shard: &mut Shard<R>,
    id: GroupId,
    lost: &Range<Offset>,
    fx: &mut Effects,
) {
    if shard.coordinators.rescues.is_under_way(id) {
        return;
    }
    // A new log could take nothing. Meanwhile the coordinator serves what it knows, and the next search finds the damage
    // again.
    if shard.coordinators.serves(id) && shard.check_room(id, fx).is_err() {
        return tell_damage(shard, id, lost);
    }
    let known = known(shard, id, fx);
    let why = format!("offsets {} to {} are damaged on disk", lost.start, lost.end);
    shard.fail(id, &why, fx);
    begin(shard, id, None, known, fx);
}

fn known<R: Runtime>(shard: &mut Shard<R>, id: GroupId, fx: &mut Effects) -> Option<Known> {
    if !shard.coordinators.serves(id) {
        return None;
    }
    let upto = shard.replicas.get(&id)?.partition().high_watermark();
    let batches = shard.with_coordinator(id, fx, |hosted, cx| hosted.retell(cx))?;
    Some(Known { batches, upto })
}

/// The only copy of a partition is damaged. Nothing happens if it is no coordinator's.
pub(super) fn begin<R: Runtime>(
    shard: &mut Shard<R>,
    id: GroupId,
    found: Option<&RestoredGroup>,
    known: Option<Known>,
    fx: &mut Effects,
) {
    let Some(replica) = shard.replicas.get(&id) else {
        return;
    };
    let topic = shard.image.topic(replica.assigned.key.topic);
    let coordinated = topic.is_some_and(|topic| Coordinates::of_topic(&topic.name).is_some());
    // Others may be members that have no vote yet: they take a new log, too.
    let voters = shard.consensus.roster(id).filter(|r| !r.is_between());
    let is_only =
        voters.is_some_and(|r| matches!(r.voters[..], [only] if only.node == shard.site.node));
    let is_alone = replica.assigned.is_lone() || is_only;
    if !coordinated || !is_alone || !shard.coordinators.rescues.begin(id) {
        return;
    }
    let damage = found.iter().flat_map(|found| &found.damage);
    let damage = damage.map(|lost| lost.base_offset..lost.next_offset);
    fx.jobs.push(Job::Rescue(RescueJob {
        group: id,
        damage: damage.collect(),
        known,
    }));
}

/// Where a partition's sound records are kept meanwhile, and the term of its last leader.
fn place_of<R: Runtime>(shard: &Shard<R>, id: GroupId) -> Option<(PathBuf, Term)> {
    let key = shard.replicas.get(&id)?.assigned.key;
    let name = format!("{}-{}", key.topic, key.partition);
    let term = u64::try_from(shard.leadership(id).epoch.0).unwrap_or(0);
    Some((shard.site.dir.join("rescued").join(name), Term(term)))
}

/// The partition leads no more; its clients are told to come again.
fn abandon<R: Runtime>(
    shard: &mut Shard<R>,
    id: GroupId,
    fx: &mut Effects,
) -> Option<PartitionKey> {
    let key = shard.with(id, fx, |replica, cx| {
        replica.step_down(cx);
        replica.assigned.key
    })?;
    fx.inputs.push(In::Remove { group: id });
    Some(key)
}

fn raise_anew<R: Runtime>(shard: &mut Shard<R>, id: GroupId, term: Term, fx: &mut Effects) {
    shard.coordinators.rescues.expect_file(id);
    let Some(key) = shard.replicas.get(&id).map(|replica| replica.assigned.key) else {
        return;
    };
    let Some(placed) = placed_at(shard, key) else {
        return;
    };
    let none = Forgot::Nothing;
    let replica = raise(
        &placed,
        None,
        none,
        &shard.image,
        &shard.deleted,
        &shard.site,
    );
    let health = replica.check_health();
    shard.replicas.insert(id, Box::new(replica));
    if let Err(why) = health {
        tracing::error!(partition = shard.label(id), "begin a log anew: {why}");
        return;
    }
    let found = empty_log(id, key, term);
    let known = (Some(&found), Forgot::Nothing);
    let wish = wish_for(shard, &placed, placed.me.id);
    join_with(shard, placed.spec(), wish, known, fx);
}

#[cfg(test)]
#[path = "rescue_test.rs"]
mod tests;
