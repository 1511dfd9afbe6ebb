//! Loads a coordinator from its partition, in slices that never hold the core for long.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::Offset;
use corelog_log::{Log, Read};
use corelog_record::{BatchHeader, batches};

use super::rescue::{self, READ_BYTES_MAX};
use crate::core::core::Core;
use crate::shard::Shard;
use crate::step::effects::Effects;
use crate::step::job::LoadJob;

/// How much is replayed before other tasks of the core have a turn.
const SLICE_BYTES: usize = 64 << 10;
/// About what a commit takes.
const COMMIT_WAIT: Duration = Duration::from_millis(10);
/// After a read that failed, and while the disk has no room for what is to be committed.
const RETRY: Duration = Duration::from_secs(1);

/// What a load does next.
enum Next {
    /// It is over, or was overtaken by another leadership.
    Over,
    /// A read of what is committed, up to an offset (exclusive).
    Read(Read, Offset),
    /// Records are on their way to their commit.
    Wait(Duration),
    Failed(String),
}

/// Until the coordinator is loaded or dropped.
pub(crate) async fn run(here: &Rc<Core>, mut job: LoadJob) {
    if job.is_again {
        here.rt.sleep(RETRY).await;
    }
    let mut told = String::new();
    let mut restored = false;
    while !here.stopping() {
        let next = if restored {
            here.run(|shard, fx| next(shard, &here.log, &mut job, fx))
        } else {
            match rescue::restore(here, &job).await {
                Ok(true) => {
                    restored = true;
                    continue;
                }
                Ok(false) => Next::Over,
                Err(why) => Next::Failed(why),
            }
        };
        let failed = match next {
            Next::Over => return,
            Next::Read(read, upto) => load(here, &mut job, read, upto).await.err(),
            Next::Wait(wait) => {
                here.rt.sleep(wait).await;
                continue;
            }
            Next::Failed(why) => Some(why),
        };
        if let Some(why) = failed {
            if why != told {
                let partition = here.view(|view| view.label(job.group));
                tracing::error!(
                    partition,
                    "cannot load a coordinator, and will retry: {why}"
                );
                told = why;
            }
            here.rt.sleep(RETRY).await;
        }
    }
}

/// One read. It brings at least one batch, however large, if there is one below `upto`: an empty one
/// says that compaction has left nothing there, and only that range is done with.
async fn load(here: &Rc<Core>, job: &mut LoadJob, read: Read, upto: Offset) -> Result<(), String> {
    let found = match read {
        Read::Ready(found) => found,
        Read::Disk(plan) => plan.run(&here.log).await.map_err(|e| e.to_string())?,
    };
    if found.is_empty() {
        job.from = upto;
        return Ok(());
    }
    replay(here, job, &found).await
}

async fn replay(here: &Rc<Core>, job: &mut LoadJob, found: &[Bytes]) -> Result<(), String> {
    let mut bytes = 0;
    for chunk in found {
        for batch in batches(chunk) {
            let (header, batch) = batch.map_err(|e| format!("after offset {}: {e}", job.from))?;
            here.run(|shard, fx| give(shard, job, (&header, batch), fx));
            job.from = header.next_offset();
            bytes += batch.len();
            if bytes >= SLICE_BYTES {
                bytes = 0;
                here.rt.yield_now().await;
            }
        }
    }
    Ok(())
}

fn next(shard: &mut Shard, log: &Log, job: &mut LoadJob, fx: &mut Effects) -> Next {
    let Some(from) = goes_on(shard, job) else {
        return Next::Over;
    };
    job.from = from;
    let replica = shard.view().replicas.get(&job.group);
    let end = replica.map_or(from, |replica| replica.partition().high_watermark());

    if from < end {
        return match log.read(job.group, from, end, READ_BYTES_MAX, true) {
            Ok(read) => Next::Read(read, end),
            Err(error) => Next::Failed(error.to_string()),
        };
    }
    if end < job.until {
        return Next::Wait(if log.is_stalled() { RETRY } else { COMMIT_WAIT });
    }
    shard.with_coordinator(job.group, fx, |hosted, cx| hosted.loaded(cx));
    Next::Over
}

/// Where a load goes on; None if it is over.
fn goes_on(shard: &mut Shard, job: &LoadJob) -> Option<Offset> {
    let hosted = shard.coordinators_mut().current(job.group, job.instance);
    hosted.filter(|hosted| hosted.is_loading())?;
    let replica = shard.view().replicas.get(&job.group)?;
    Some(job.from.max(replica.partition().log_start()))
}

/// Gives a batch of the log to the coordinator that loads.
fn give(
    shard: &mut Shard,
    job: &LoadJob,
    (header, batch): (&BatchHeader, &[u8]),
    fx: &mut Effects,
) {
    if goes_on(shard, job).is_some() {
        shard.with_coordinator(job.group, fx, |hosted, cx| hosted.replay(header, batch, cx));
    }
}
