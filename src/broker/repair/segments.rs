//! What compaction has left of a partition below the index where its log begins. Consensus doesn't send it:
//! a copy that begins anew asks its leader's node for the files.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{GroupId, LeaderEpoch};
use corelog_log::{Kind, Log, SegmentFile};
use corelog_rt::{Runtime, timeout};

use super::begin::is_over;
use super::{Core, pace, peers};
use crate::Error;
use crate::job::{BeginJob, HistoryJob};
use crate::message::Reply;
use crate::remote::{Answer, HistoryPart, HistoryPiece, Question};

/// Of a segment, in one answer.
const PIECE_BYTES: u32 = 1 << 20;
/// How long the leader's node may take for a piece, until it is asked again.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// How long a piece waits for its turn, where a rate is set. The other node asks again after [`ANSWER_MAX`].
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// Until it is asked again where it cannot be reached.
const RETRY: Duration = Duration::from_secs(1);

/// Why a copy has not begun anew.
#[derive(Debug)]
pub(super) enum Missed {
    /// Its partition has left this core, or this core stops.
    Gone,
    /// Its leader's log begins elsewhere by now, or it has another leader.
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
            Kind::OutOfRange | Kind::Damaged => Missed::Refused(error.to_string()),
            _ => Missed::Failed(error),
        }
    }
}

/// Gives another node a piece.
pub(crate) async fn tell<R: Runtime>(here: &Rc<Core<R>>, job: HistoryJob) {
    let mut turn = None;
    if let HistoryPart::Bytes(..) = job.part {
        here.log.lend(job.group);
        let turn = turn.insert(pace::queue(here, job.group, PIECE_BYTES.into()));
        if timeout(&here.rt, PAUSE_MAX, turn.wait()).await.is_err() {
            // Whoever gets no answer asks again, and finds its place in the queue.
            return turn.keep();
        }
    }
    let _read = here.copy_turns.take(1).await;
    let told = read(&here.log, job.group, job.part).await;
    if let (Some(turn), Ok(HistoryPiece::Data(bytes))) = (&mut turn, &told) {
        turn.used(bytes.len() as u64);
    }
    let told = told.map_err(|error| Error::Storage(error.to_string()));
    here.deliver(job.reply_to, Reply::History(told));
}

async fn read<R: Runtime>(
    log: &Log<R>,
    group: GroupId,
    part: HistoryPart,
) -> Result<HistoryPiece, corelog_log::Error> {
    let data = match part {
        HistoryPart::List => {
            let aside = log.aside(group).await?;
            let segments = log.segments_below_start(group).await?;
            return Ok(HistoryPiece::List { segments, aside });
        }
        HistoryPart::Map(file) => log.segment_to_copy(group, file).await?,
        HistoryPart::Bytes(file, position) => {
            let read = log.read_to_copy(group, file, position, PIECE_BYTES);
            read.await?
        }
        HistoryPart::Aside(name) => match log.read_aside(group, name).await {
            // A crash has left it before a checkpoint named it, so the other replica doesn't need it either.
            Err(error) if error.kind == Kind::OutOfRange => Bytes::new(),
            read => read?.unwrap_or_default(),
        },
        HistoryPart::Records { from, skip, bytes } => {
            let bytes = bytes.min(PIECE_BYTES);
            log.read_to_mend(group, from, skip, bytes).await?
        }
    };
    Ok(HistoryPiece::Data(data))
}

/// Copies all that lies below the new log's first entry, for [`Log::begin_at`] to take over.
pub(super) async fn copy<R: Runtime>(here: &Rc<Core<R>>, job: &mut BeginJob) -> Result<(), Missed> {
    let group = job.group;
    let HistoryPiece::List { segments, aside } = ask(here, job, HistoryPart::List).await? else {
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
    if job.copied.is_empty() || !below.starts_with(&job.copied) {
        job.copied.clear();
        here.log.begin_copy(group).await?;
    }
    // Before the segments: one that is dropped meanwhile tells of records that compaction has removed, and
    // then their segments were replaced.
    for name in aside {
        let data = ask_data(here, job, HistoryPart::Aside(name)).await?;
        if !data.is_empty() {
            here.log.copy_aside(group, name, &data).await?;
        }
    }
    for file in below.into_iter().skip(job.copied.len()) {
        copy_segment(here, job, file).await?;
        job.copied.push(file);
    }
    Ok(())
}

async fn copy_segment<R: Runtime>(
    here: &Rc<Core<R>>,
    job: &BeginJob,
    file: SegmentFile,
) -> Result<(), Missed> {
    let map = ask_data(here, job, HistoryPart::Map(file)).await?;
    let mut copy = here.log.copy_segment(job.group, &map).await?;
    loop {
        let part = HistoryPart::Bytes(file, copy.position());
        let bytes = ask_data(here, job, part).await?;
        if bytes.is_empty() {
            return Ok(copy.finish().await?);
        }
        copy.write(&bytes).await?;
    }
}

async fn ask_data<R: Runtime>(
    here: &Rc<Core<R>>,
    job: &BeginJob,
    part: HistoryPart,
) -> Result<Bytes, Missed> {
    match ask(here, job, part).await? {
        HistoryPiece::Data(data) => Ok(data),
        HistoryPiece::List { .. } => Err(Missed::Refused("the answer has no data".to_owned())),
    }
}

/// Asks until there is an answer, or another leader. What the copy was told of aborted transactions names
/// files of this leader, and each replica has its own.
async fn ask<R: Runtime>(
    here: &Rc<Core<R>>,
    job: &BeginJob,
    part: HistoryPart,
) -> Result<HistoryPiece, Missed> {
    let (group, leader) = (job.group, job.leader);
    loop {
        let (is_here, epoch) = here.shard.with(|shard| {
            let is_here = shard.replicas.contains_key(&group) && !is_over(shard, job);
            (is_here, shard.leadership(group).epoch)
        });
        if !is_here || here.stopping() {
            return Err(Missed::Gone);
        }
        if epoch > LeaderEpoch::of(job.hard_state.term) {
            return Err(Missed::Moved);
        }
        let core = peers::core_there(here, leader, group);
        let question = Question::History(group, part);
        match peers::ask_node(here, leader, core, question, ANSWER_MAX).await {
            // Nobody may write where another copy has begun meanwhile.
            Ok(Answer::History(_)) if here.shard.with(|shard| is_over(shard, job)) => {
                return Err(Missed::Gone);
            }
            Ok(Answer::History(told)) => {
                return told.map_err(|error| Missed::Refused(error.to_string()));
            }
            Ok(_) => return Err(Missed::Refused("the answer is none of history".to_owned())),
            Err(_) => here.rt.sleep(RETRY).await,
        }
    }
}
