//! Transfers the segments of a snapshot: the leader's sealed segments, or those that compaction has
//! left below its log start.
//!
//! Consensus doesn't send them. The replica that is rebuilt requests them piece by piece in
//! [`fetch`], and the leader's node responds in [`serve`]. Block repair fetches its bytes in the
//! same way.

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

/// The maximum number of a segment's bytes in one response.
const PIECE_BYTES/*>PIECE_BYTES_MAX*/: u32 = 1 << 20;
/// How long the leader's node may take to return a piece before the request is repeated.
const ANSWER_MAX/*>FETCH_TIMEOUT*/: Duration = Duration::from_secs(5);
/// How long a request for a piece waits for the throttle and for a turn at the disk. After that it
/// gets no response, and the requester retries after [`ANSWER_MAX`]. So each replica has at most
/// one request in the queue.
const PAUSE_MAX/*>QUEUE_WAIT_MAX*/: Duration = Duration::from_secs(3);
/// How long past [`PAUSE_MAX`] a request may have waited for space in its send window, and still be
/// served.
const LATE_MAX/*>WINDOW_GRACE_PERIOD*/: Duration = Duration::from_secs(1);
/// The pause before a request to an unreachable node is repeated.
const RETRY/*>RETRY_DELAY*/: Duration = Duration::from_secs(1);

/// How long a partly finished transfer waits for a source node that no longer leads. This is enough
/// for a restart. Another leader has different files, so the transfer would start over.
const RETURN_MAX/*>DEPOSED_SOURCE_WAIT_MAX*/: Duration = Duration::from_secs(60);

/// The reason why an attempt to install a snapshot has failed.
#[derive(Debug)]
pub(super) enum Missed/*>InstallError*/ {
    /// The partition has left this core or no longer waits for the snapshot, or this core is
    /// stopping.
    Gone/*>Cancelled*/,
    /// Another snapshot is needed: the leader's log start has moved, or another node leads now.
    Moved/*>Outdated*/,
    /// A file was replaced while it was copied, or the leader's node can't read it.
    Refused(String),
    /// The local log could not write.
    Failed/*>WriteFailed*/(corelog_log::Error),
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

/// Serves another node's request for a part of a replica's files. Segment bytes first wait for the
/// throttle and the send window. A request that waits too long gets no response.
pub(crate) async fn serve(core: &impl Driver, job: ServeSegmentJob) {
    let Some(node) = job.reply_to.node else {
        unreachable!("only other nodes request segments")
    };
    let rt = core.rt();
    let mut turn = None;
    let mut window_slot = None;
    let deadline = rt.now() + PAUSE_MAX;
    if let SegmentPart::Bytes(..) = job.part {
        // Keep compaction from replacing the segments during the transfer.
        core.log().lend(job.group);
        let turn = turn.insert(throttle::queue(core, job.group, PIECE_BYTES.into()));
        if timeout(rt, PAUSE_MAX, turn.wait()).await.is_err() {
            // Send no response. The requester retries, and keeps its position in the queue.
            return turn.keep();
        }
        window_slot = room::enter_for_segment(core, job.group, node, PIECE_BYTES).await;
    }
    let bytes_max = window_slot.as_ref().map_or(PIECE_BYTES, Room::bytes_max);
    let urgency = window_slot.as_ref().map_or(Urgency::Awaited, Room::urgency);
    if let Some(result) = read_in_time(core, &job, node, bytes_max, urgency, deadline).await {
        if let (Some(turn), Ok(SegmentPiece::Data(bytes))) = (&mut turn, &result) {
            turn.used(bytes.len() as u64);
            // No request follows the empty piece that ends a segment.
            if let Some(window_slot) = window_slot.as_mut().filter(|_| !bytes.is_empty()) {
                window_slot.depart(Cargo::Segment, bytes.len() as u64).await;
            }
        }
        let result = result.map_err(|error| Error::Storage(error.to_string()));
        core.repair(|cx| cx.fx.reply(job.reply_to, Reply::Segment(result)));
    }
    if let Some(window_slot) = window_slot {
        window_slot.leave();
    }
}

/// Waits for a turn at the disk, and reads the requested part. Returns `None` if it is so late that
/// the requester may have timed out.
async fn read_in_time/*>read_before_deadline*/(
    core: &impl Driver,
    job: &ServeSegmentJob,
    node: NodeId,
    bytes_max: u32,
    urgency: Urgency,
    deadline: Monotonic,
) -> Option<Result<SegmentPiece, corelog_log::Error>> {
    let rt = core.rt();
    let disk_turn = core.replication_turns().take(node);
    if rt.now() > deadline + LATE_MAX {
        return None;
    }
    let _disk_turn = timeout(rt, deadline.since(rt.now()), disk_turn).await.ok()?;
    Some(read(core.log(), job.group, job.part, bytes_max, urgency).await)
}

/// Reads a part of a replica's files: the file list, a segment's map or bytes, a file of aborted
/// transactions, or records for a repair.
async fn read/*>read_part*/(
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
            // A crash left this file before any checkpoint named it, so the requester doesn't need
            // it either.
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

/// Fetches all files that lie below the new log's first entry, for [`Log::install_snapshot`] to
/// take over. Resumes an earlier attempt if possible.
pub(super) async fn fetch(core: &impl Driver, job: &mut InstallSnapshotJob) -> Result<(), Missed> {
    let group = job.group;
    let SegmentPiece::List { segments, aside } = ask(core, job, SegmentPart::List).await? else {
        return Err(Missed::Refused("the response has no list of segments".to_owned()));
    };
    // The leader's log start may have advanced since it sent the snapshot.
    let start = job.beginning.start.index;
    let needed = segments.into_iter().filter(|file| file.last.index < start);
    let needed: Vec<SegmentFile> = needed.collect();
    if needed.last().map(|file| file.last) != Some(job.settled()) {
        return Err(Missed::Moved);
    }
    // An earlier attempt may have stopped at a segment that the leader can't read. Retention on the
    // leader may have deleted the first segments since.
    let copied_end = job.copied.last().map(|file| file.last.next_offset);
    let mut copied_count = needed.partition_point(|file| Some(file.base_offset) < copied_end);
    if copied_count == 0 || !job.copied.ends_with(&needed[..copied_count]) {
        copied_count = 0;
        job.copied.clear();
        core.log().begin_copy(group).await?;
    }
    // Copy the files of aborted transactions before the segments. If one is dropped meanwhile,
    // compaction has removed its records, and so has also replaced their segments.
    for name in aside {
        let data = ask_data(core, job, SegmentPart::Aside(name)).await?;
        if !data.is_empty() {
            core.log().copy_aside(group, name, &data).await?;
        }
    }
    for file in needed.into_iter().skip(copied_count) {
        fetch_segment(core, job, file).await?;
        job.copied.push(file);
    }
    Ok(())
}

/// Copies one segment and its map from the leader's node to the local disk.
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

/// Requests a part of the leader's files like [`ask`], and returns its bytes.
async fn ask_data/*>request_bytes*/(
    core: &impl Driver,
    job: &InstallSnapshotJob,
    part: SegmentPart,
) -> Result<Bytes, Missed> {
    match ask(core, job, part).await? {
        SegmentPiece::Data(data) => Ok(data),
        SegmentPiece::List { .. } => Err(Missed::Refused("the response has no data".to_owned())),
    }
}

/// Requests a part of the files from the node that sent the snapshot. Retries until it responds, or
/// a new leader is the better source.
///
/// The source can't change within a snapshot. Its producer state names this leader's files of
/// aborted transactions, and each replica has its own.
async fn ask/*>request_part*/(
    core: &impl Driver,
    job: &InstallSnapshotJob,
    part: SegmentPart,
) -> Result<SegmentPiece, Missed> {
    let group = job.group;
    let leader = job.leader;
    let requested_at = core.rt().now();
    // Wait no longer for a deposed leader than starting over would take.
    let wait_max = requested_at.since(job.began).min(RETURN_MAX);
    loop {
        let (is_needed, epoch) = core.repair(|cx| {
            let is_needed = cx.view.replicas.contains_key(&group) && !is_over(&cx.view, job);
            (is_needed, cx.view.leadership(group).epoch)
        });
        if !is_needed || core.is_stopping() {
            return Err(Missed::Gone);
        }
        let is_deposed = epoch > LeaderEpoch::of(job.hard_state.term);
        if is_deposed && (job.copied.is_empty() || core.rt().now().since(requested_at) > wait_max) {
            return Err(Missed::Moved);
        }
        match core.fetch_part(leader, group, part, ANSWER_MAX).await {
            // Another snapshot may be using the directory by now.
            Some(PeerResponse::Segment(_)) if core.repair(|cx| is_over(&cx.view, job)) => {
                return Err(Missed::Gone);
            }
            // The deposed leader's node may still be starting.
            Some(PeerResponse::Segment(Err(_))) if is_deposed => core.rt().sleep(RETRY).await,
            Some(PeerResponse::Segment(result)) => {
                return result.map_err(|error| Missed::Refused(error.to_string()));
            }
            Some(_) => {
                return Err(Missed::Refused(
                    "the response has no part of a segment".to_owned(),
                ));
            }
            None => core.rt().sleep(RETRY).await,
        }
    }
}

/// Whether consensus no longer waits for this job's snapshot. The partition may have left this node
/// meanwhile, and come back as another replica.
pub(super) fn is_over/*>is_cancelled*/(view: &View<'_>, job: &InstallSnapshotJob) -> bool {
    if job.is_detached {
        view.consensus.configuration(job.group).is_some()
    } else {
        view.consensus.begins(job.group) != Some(job.number)
    }
}
