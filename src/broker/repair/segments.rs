//! The segments of a snapshot: the leader's sealed ones, or what compaction has left below its log start.
//!
//! Consensus doesn't send them. The replica that is rebuilt [`fetch`]es them piece by piece, and the leader's node
//! [`serve`]s the pieces. Block repair fetches its bytes in the same way.

use std::time::Duration;

use bytes::Bytes;
use corelog_base::{GroupId, LeaderEpoch, Monotonic, NodeId};
use corelog_log::{Fill, Kind, Log, SegmentFile, Urgency};
use corelog_rt::timeout;
use futures_lite::future::zip;

use super::cx::Driver;
use crate::Error;
use crate::remote::{PeerResponse, SegmentPart, SegmentPiece};
use crate::replication::room::{self, Room};
use crate::replication::{Cargo, throttle};
use crate::step::job::{InstallSnapshotJob, ServeSegmentJob};
use crate::step::message::Reply;
use crate::view::View;

/// Of a segment, in one answer.
const PIECE_BYTES: u32 = 1 << 20;
/// How long the leader's node may take for a piece, until it is asked again.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// How long a piece waits for the throttle and for a turn at the disk. After that it is not answered, and the other node
/// asks again after [`ANSWER_MAX`]. So each of its replicas has one question in the queue at most.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// A piece that has waited so much longer for room in its window is not read any more.
const LATE_MAX: Duration = Duration::from_secs(1);
/// Until it is asked again where it cannot be reached.
const RETRY: Duration = Duration::from_secs(1);

/// How long a copy that has got somewhere waits for a node that leads no more: enough for a restart. Another leader has
/// other files, so the copy would start over.
const RETURN_MAX: Duration = Duration::from_secs(60);

/// Why a snapshot was not installed.
#[derive(Debug)]
pub(super) enum Missed {
    /// Its partition has left this core, or this core stops.
    Gone,
    /// Its leader's log begins elsewhere by now, or its node is gone and another one leads.
    Moved,
    /// Something was replaced while it was copied, or the leader's node cannot read it.
    Refused(String),
    /// This log could not write.
    Failed(corelog_log::Error),
}

impl From<corelog_log::Error> for Missed {
    fn from(error: corelog_log::Error) -> Self {
        match error.kind {
            Kind::NoSuchGroup | Kind::Closed => Missed::Gone,
            Kind::OutOfRange | Kind::Corrupt => Missed::Refused(error.to_string()),
            _ => Missed::Failed(error),
        }
    }
}

/// Gives another node a piece.
pub(crate) async fn serve(core: &impl Driver, job: ServeSegmentJob) {
    let Some(node) = job.reply_to.node else {
        unreachable!("only other nodes ask for segments")
    };
    let rt = core.rt();
    let mut turn = None;
    let mut room = None;
    let until = rt.now() + PAUSE_MAX;
    if let SegmentPart::Bytes(..) = job.part {
        core.log().lend(job.group);
        let turn = turn.insert(throttle::queue(core, job.group, PIECE_BYTES.into()));
        if timeout(rt, PAUSE_MAX, turn.wait()).await.is_err() {
            // The other node gets no answer, asks again, and finds its place in the queue.
            return turn.keep();
        }
        room = room::enter_for_segment(core, job.group, node, PIECE_BYTES).await;
    }
    let bytes_max = room.as_ref().map_or(PIECE_BYTES, Room::bytes_max);
    let urgency = room.as_ref().map_or(Urgency::Awaited, Room::urgency);
    if let Some(told) = read_in_time(core, (&job, node), bytes_max, urgency, until).await {
        if let (Some(turn), Ok(SegmentPiece::Data(bytes))) = (&mut turn, &told) {
            turn.used(bytes.len() as u64);
            // No question follows the empty piece at the end.
            if let Some(room) = room.as_mut().filter(|_| !bytes.is_empty()) {
                room.depart(Cargo::Segment, bytes.len() as u64).await;
            }
        }
        let told = told.map_err(|error| Error::Storage(error.to_string()));
        core.repair(|cx| cx.fx.reply(job.reply_to, Reply::Segment(told)));
    }
    if let Some(room) = room {
        room.leave();
    }
}

/// None if it is so late that the other node may have given up its question.
async fn read_in_time(
    core: &impl Driver,
    (job, node): (&ServeSegmentJob, NodeId),
    bytes_max: u32,
    urgency: Urgency,
    until: Monotonic,
) -> Option<Result<SegmentPiece, corelog_log::Error>> {
    let rt = core.rt();
    let reading = core.replication_turns().take(node);
    if rt.now() > until + LATE_MAX {
        return None;
    }
    let _reading = timeout(rt, until.since(rt.now()), reading).await.ok()?;
    Some(read(core.log(), job.group, job.part, bytes_max, urgency).await)
}

async fn read(
    log: &Log,
    group: GroupId,
    part: SegmentPart,
    bytes_max: u32,
    urgency: Urgency,
) -> Result<SegmentPiece, corelog_log::Error> {
    let data = match part {
        SegmentPart::List => {
            let aside = log.aside(group).await?;
            let segments = log.segments_to_copy(group).await?;
            return Ok(SegmentPiece::List { segments, aside });
        }
        SegmentPart::Map(file) => log.segment_to_copy(group, file).await?,
        SegmentPart::Bytes(file, position) => {
            let read = log.read_to_copy(group, file, position, bytes_max, urgency);
            read.await?
        }
        SegmentPart::Aside(name) => match log.read_aside(group, name).await {
            // A crash has left it before a checkpoint named it, so the other replica doesn't need it either.
            Err(error) if error.kind == Kind::OutOfRange => Bytes::new(),
            read => read?.unwrap_or_default(),
        },
        SegmentPart::Records { from, skip, bytes } => {
            let bytes = bytes.min(bytes_max);
            log.read_for_repair(group, from, skip, bytes).await?
        }
    };
    Ok(SegmentPiece::Data(data))
}

/// Fetches all that lies below the new log's first entry, for [`Log::install_snapshot`] to take over.
pub(super) async fn fetch(core: &impl Driver, job: &mut InstallSnapshotJob) -> Result<(), Missed> {
    let group = job.group;
    let SegmentPiece::List { segments, aside } = ask(core, job, SegmentPart::List).await? else {
        return Err(Missed::Refused("the answer is no list".to_owned()));
    };
    // The leader's log may begin later by now.
    let start = job.beginning.start.index;
    let below = segments.into_iter().filter(|file| file.last.index < start);
    let below: Vec<SegmentFile> = below.collect();
    if below.last().map(|file| file.last) != Some(job.settled()) {
        return Err(Missed::Moved);
    }
    // An earlier try may have come as far as a segment that the leader cannot read.
    // Retention may have deleted the first ones there since.
    let end = job.copied.last().map(|file| file.last.next_offset);
    let mut done = below.partition_point(|file| Some(file.base_offset) < end);
    if done == 0 || !job.copied.ends_with(&below[..done]) {
        done = 0;
        job.copied.clear();
        core.log().begin_copy(group).await?;
    }
    // Before the segments: one that is dropped meanwhile tells of records that compaction has removed, and
    // then their segments were replaced.
    for name in aside {
        let data = ask_data(core, job, SegmentPart::Aside(name)).await?;
        if !data.is_empty() {
            core.log().copy_aside(group, name, &data).await?;
        }
    }
    for file in below.into_iter().skip(done) {
        fetch_segment(core, job, file).await?;
        job.copied.push(file);
    }
    Ok(())
}

async fn fetch_segment(
    core: &impl Driver,
    job: &InstallSnapshotJob,
    file: SegmentFile,
) -> Result<(), Missed> {
    let map = ask_data(core, job, SegmentPart::Map(file)).await?;
    let mut copy = core.log().copy_segment(job.group, &map).await?;
    let mut bytes = Bytes::new();
    loop {
        if core.log().fill() > Fill::Free {
            return Err(corelog_log::Error::new(Kind::DiskFull, "copy a segment").into());
        }
        // The leader reads the next piece while this one is written.
        let part = SegmentPart::Bytes(file, copy.position() + bytes.len() as u64);
        let (next, written) = zip(ask_data(core, job, part), copy.write(&bytes)).await;
        written?;
        bytes = next?;
        if bytes.is_empty() {
            return Ok(copy.finish().await?);
        }
        core.replicate(|cx| cx.state.yielding.note_repair_in());
    }
}

async fn ask_data(
    core: &impl Driver,
    job: &InstallSnapshotJob,
    part: SegmentPart,
) -> Result<Bytes, Missed> {
    match ask(core, job, part).await? {
        SegmentPiece::Data(data) => Ok(data),
        SegmentPiece::List { .. } => Err(Missed::Refused("the answer has no data".to_owned())),
    }
}

/// Asks until there is an answer, or another leader is the better source. What the replica was told of aborted transactions names
/// files of this leader, and each replica has its own.
async fn ask(
    core: &impl Driver,
    job: &InstallSnapshotJob,
    part: SegmentPart,
) -> Result<SegmentPiece, Missed> {
    let group = job.group;
    let leader = job.leader;
    let asked = core.rt().now();
    // No longer than starting over would take.
    let patience = asked.since(job.began).min(RETURN_MAX);
    loop {
        let (is_here, epoch) = core.repair(|cx| {
            let is_here = cx.view.replicas.contains_key(&group) && !is_over(&cx.view, job);
            (is_here, cx.view.leadership(group).epoch)
        });
        if !is_here || core.is_stopping() {
            return Err(Missed::Gone);
        }
        let is_deposed = epoch > LeaderEpoch::of(job.hard_state.term);
        if is_deposed && (job.copied.is_empty() || core.rt().now().since(asked) > patience) {
            return Err(Missed::Moved);
        }
        match core.fetch_part(leader, group, part, ANSWER_MAX).await {
            // Another snapshot may be using the folder by now.
            Some(PeerResponse::Segment(_)) if core.repair(|cx| is_over(&cx.view, job)) => {
                return Err(Missed::Gone);
            }
            // Its node may still be starting.
            Some(PeerResponse::Segment(Err(_))) if is_deposed => core.rt().sleep(RETRY).await,
            Some(PeerResponse::Segment(told)) => {
                return told.map_err(|error| Missed::Refused(error.to_string()));
            }
            Some(_) => {
                return Err(Missed::Refused(
                    "the answer has no part of a segment".to_owned(),
                ));
            }
            None => core.rt().sleep(RETRY).await,
        }
    }
}

/// Whether nobody waits for this log any more. The partition may have left this node meanwhile, and come back as
/// another replica.
pub(super) fn is_over(view: &View<'_>, job: &InstallSnapshotJob) -> bool {
    if job.is_detached {
        view.consensus.configuration(job.group).is_some()
    } else {
        view.consensus.begins(job.group) != Some(job.number)
    }
}
