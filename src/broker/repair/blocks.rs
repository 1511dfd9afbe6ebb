//! Damaged records of a copy are fetched from the other ones.
//!
//! Reads and compaction find them, and give none of them. The other copies have the same bytes, and the log
//! knows by its own sums whether what comes is right. A copy that stays damaged gives its leadership away. Where
//! the files of all others differ, because compaction has been there, or more is lost than records, it begins anew.
//! It does so only while a majority does without it.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{GroupId, Member, NodeId, Offset};
use corelog_consensus::In;
use corelog_log::{Hole, Kind};
use corelog_rt::Runtime;

use super::{Core, peers};
use crate::effects::Effects;
use crate::job::Job;
use crate::remote::{Answer, HistoryPart, HistoryPiece, Question};
use crate::shard::Shard;
use crate::survey::Survey;

/// Damaged places of one partition that are remembered, one in each segment. Whoever reads there finds the others
/// again.
const PLACES_MAX: usize = 1_024;
/// How long another node may take for a piece.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// After a try that failed.
const RETRY: Duration = Duration::from_secs(1);
/// So many tries fail until another copy leads, or this one begins anew.
const TRIES_MAX: u32 = 3;

/// Something stays damaged.
struct Unmended {
    why: String,
    /// Bytes of other copies cannot help. Else some may come later.
    is_final: bool,
}

impl From<corelog_log::Error> for Unmended {
    fn from(error: corelog_log::Error) -> Self {
        Self {
            why: error.to_string(),
            // The segment, its map, its file or a list of aborted transactions is lost.
            is_final: error.kind == Kind::Damaged || error.is_missing(),
        }
    }
}

/// Whether a partition of this core has copies on other nodes that may have what this one lacks. Those that have no vote
/// yet have it from here.
pub(super) fn has_others<R: Runtime>(shard: &Shard<R>, group: GroupId) -> bool {
    let replica = shard.replicas.get(&group);
    let has_copies = replica.is_some_and(|replica| !replica.assigned.is_lone());
    let is_elsewhere = |voter: &Member| voter.node != shard.site.node;
    has_copies
        && shard.consensus.roster(group).is_none_or(|roster| {
            let mut voters = roster.voters.iter().chain(&roster.before);
            voters.any(is_elsewhere)
        })
}

/// Damage was found in a partition that others have too.
pub(super) fn begin<R: Runtime>(
    shard: &mut Shard<R>,
    group: GroupId,
    range: Range<Offset>,
    fx: &mut Effects,
) {
    let is_new = !shard.damaged.contains_key(&group);
    let places = shard.damaged.entry(group).or_default();
    let log = &shard.site.log;
    let end = log.segment_end(group, range.start);
    // Whoever mends a place looks at the rest of its segment.
    let is_known = places.iter().any(|known| {
        known.contains(&range.start)
            || known.start < range.start && log.segment_end(group, known.start) == end
    });
    if !is_known && places.len() < PLACES_MAX {
        places.push(range);
    }
    if is_new {
        fx.jobs.push(Job::Mend(group));
    }
}

/// Until nothing that was found is damaged any more.
pub(crate) async fn run<R: Runtime>(here: &Rc<Core<R>>, group: GroupId) {
    let (mut told, mut tries, mut final_tries) = (None, 0, 0);
    while let Some(range) = here.run(|shard, fx| next(shard, group, fx)) {
        let partition = here.shard.with(|shard| shard.label(group));
        let (from, upto) = (range.start, range.end);
        if told != Some(from) {
            told = Some(from);
            tracing::error!(
                partition,
                "offsets {from} to {upto} are damaged on disk: they are fetched from the other copies"
            );
        }
        match mend(here, group, &range).await {
            Ok(()) => {
                (tries, final_tries) = (0, 0);
                // All of the segment from there on is whole.
                let mended = from..here.log.segment_end(group, from);
                here.shard.with(|shard| forget(shard, group, &mended));
                tracing::info!(partition, "offsets {from} to {upto} are whole again");
            }
            Err(_) if here.stopping() => return,
            Err(Unmended { why, is_final }) => {
                tries += 1;
                final_tries += u32::from(is_final);
                if tries == 1 {
                    tracing::warn!(partition, "offsets {from} to {upto} stay damaged: {why}");
                }
                if tries >= TRIES_MAX {
                    here.run(|shard, fx| {
                        let sound = here.survey.with(|survey| sound(shard, survey, group));
                        pass_on(shard, &sound, group, fx);
                        if final_tries >= TRIES_MAX {
                            begin_anew(shard, &sound, group, fx);
                        }
                    });
                }
                here.rt.sleep(RETRY).await;
            }
        }
    }
}

/// What is to be mended first. None if there is nothing more, or nobody has it: then this is over.
fn next<R: Runtime>(
    shard: &mut Shard<R>,
    group: GroupId,
    fx: &mut Effects,
) -> Option<Range<Offset>> {
    let has_others = has_others(shard, group);
    let places = shard.damaged.get_mut(&group);
    let range = places.and_then(|places| {
        places.retain(|_| has_others);
        places.first().cloned()
    });
    if range.is_none() {
        shard.damaged.remove(&group);
    }
    // Said each time: the group may have another engine since.
    let is_damaged = range.is_some();
    fx.inputs.push(In::Damaged { group, is_damaged });
    range
}

fn forget<R: Runtime>(shard: &mut Shard<R>, group: GroupId, mended: &Range<Offset>) {
    if let Some(places) = shard.damaged.get_mut(&group) {
        places.retain(|known| !mended.contains(&known.start));
    }
}

/// First what was asked for, and then the rest of its segment: damage seldom comes alone.
async fn mend<R: Runtime>(
    here: &Rc<Core<R>>,
    group: GroupId,
    range: &Range<Offset>,
) -> Result<(), Unmended> {
    for offsets in [range.clone(), range.start..Offset(i64::MAX)] {
        let holes = here.log.holes(group, offsets).await;
        for hole in holes? {
            let is_needed = hole.is_needed;
            match fill(here, group, hole).await {
                // The other copies may have removed it. The next compaction finds it again.
                Err(_) if !is_needed && !here.stopping() => {}
                filled => filled?,
            }
        }
    }
    // Each replica divides its aborted transactions among files in its own way, so no other has the same file.
    let rest = range.start..here.log.segment_end(group, range.start);
    Ok(here.log.check_aside(group, rest).await?)
}

async fn fill<R: Runtime>(here: &Rc<Core<R>>, group: GroupId, hole: Hole) -> Result<(), Unmended> {
    let mut unmended = Unmended {
        why: "no other copy can be reached".to_owned(),
        is_final: false,
    };
    let (nodes, mut differ) = (others(here, group), 0);
    for node in nodes.iter().copied() {
        if here.stopping() {
            return Err(unmended);
        }
        let bytes = match ask(here, node, group, &hole).await {
            Ok(Some(bytes)) => bytes,
            Ok(None) => continue,
            Err(refused) => {
                unmended.why = format!("node {node}: {refused}");
                continue;
            }
        };
        match here.log.mend(hole.clone(), bytes).await {
            Ok(()) => return Ok(()),
            Err(error) if error.kind == Kind::Damaged => {
                unmended.why = format!("node {node} has other bytes there");
                differ += 1;
            }
            Err(error) => return Err(error.into()),
        }
    }
    unmended.is_final = differ > 0 && differ == nodes.len();
    Err(unmended)
}

/// The nodes that have a copy too, the leader's first: it has everything.
fn others<R: Runtime>(here: &Core<R>, group: GroupId) -> Vec<NodeId> {
    here.shard.with(|shard| {
        let members = shard.consensus.roster(group).map(|roster| roster.members());
        let nodes = members.into_iter().flatten().map(|member| member.node);
        let mut nodes: Vec<NodeId> = nodes.filter(|node| *node != here.node).collect();
        let leader = shard.leadership(group).leader;
        nodes.sort_by_key(|node| Some(*node) != leader);
        nodes
    })
}

/// None if that node does not answer.
async fn ask<R: Runtime>(
    here: &Core<R>,
    node: NodeId,
    group: GroupId,
    hole: &Hole,
) -> Result<Option<Bytes>, String> {
    let part = HistoryPart::Records {
        from: hole.offsets.start,
        skip: hole.skip,
        bytes: hole.bytes,
    };
    let core = peers::core_there(here, node, group);
    let question = Question::History(group, part);
    match peers::ask_node(here, node, core, question, ANSWER_MAX).await {
        Ok(Answer::History(Ok(HistoryPiece::Data(bytes)))) => Ok(Some(bytes)),
        Ok(Answer::History(Err(error))) => Err(error.to_string()),
        Ok(_) => Err("the answer has no records".to_owned()),
        Err(_) => Ok(None),
    }
}

/// The voters on other nodes that lack nothing.
fn sound<R: Runtime>(shard: &Shard<R>, survey: &Survey, group: GroupId) -> Vec<Member> {
    let voters = shard.consensus.roster(group).map(|roster| &roster.voters);
    let voters = voters.into_iter().flatten().copied();
    let mut voters: Vec<Member> = voters.collect();
    let nodes: Vec<NodeId> = voters.iter().map(|voter| voter.node).collect();
    let missing = survey.missing(group, &nodes);
    voters.retain(|voter| {
        voter.node != shard.site.node && missing.iter().all(|behind| behind.node != voter.node)
    });
    voters
}

/// Others may wait for what cannot be read here: another copy is to lead.
fn pass_on<R: Runtime>(shard: &Shard<R>, sound: &[Member], group: GroupId, fx: &mut Effects) {
    if shard.leadership(group).leader == Some(shard.site.node)
        && let Some(next) = sound.first()
    {
        fx.inputs.push(In::Transfer { group, to: next.id });
    }
}

/// No other copy has what is missing here as it was written. If a majority does without this copy, it gets a new
/// log.
fn begin_anew<R: Runtime>(shard: &Shard<R>, sound: &[Member], group: GroupId, fx: &mut Effects) {
    let Some(roster) = shard.consensus.roster(group) else {
        return;
    };
    let leader = shard.leadership(group).leader;
    if leader.is_some_and(|leader| leader != shard.site.node)
        && 2 * sound.len() > roster.voters.len()
        && !roster.is_between()
        && !shard.conditions.of(group).is_recovering()
    {
        let why = "its log is damaged, and begins anew".to_owned();
        fx.inputs.push(In::Forget { group, why });
    }
}

#[cfg(test)]
#[path = "mend_test.rs"]
mod tests;
