//! Block repair: corrupt records of a replica are fetched from the other replicas.
//!
//! Reads, the scrub and compaction find corruption, and never serve it. The other replicas have the same bytes, and the
//! log's own checksums say whether the fetched bytes are right. A replica that stays corrupt transfers its leadership.
//! It is rebuilt from the leader if the files of all others differ (after compaction), or if more than records is lost.
//! That happens only while the quorum does without it.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{ColdSort, GroupId, Member, NodeId, Offset};
use corelog_consensus::In;
use corelog_log::{Hole, Kind};

use super::cx::{Cx, Driver};
use crate::remote::{PeerResponse, SegmentPart, SegmentPiece};
use crate::step::job::Job;
use crate::view::View;

/// Corrupt ranges that are remembered per partition, one in each segment. Later reads find the others again.
const PLACES_MAX: usize = 1_024;
/// How long another node may take for a piece.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(5);
/// After a try that failed.
pub(crate) const RETRY: Duration = Duration::from_secs(1);
/// So many tries fail until another replica leads, or this one is rebuilt.
pub(crate) const TRIES_MAX: u32 = 3;

/// Something stays corrupt.
struct Unrepaired {
    why: String,
    /// No bytes of another replica can repair it, now or later.
    is_final: bool,
}

impl From<corelog_log::Error> for Unrepaired {
    fn from(error: corelog_log::Error) -> Self {
        Self {
            why: error.to_string(),
            // The segment, its map, its file or a list of aborted transactions is lost.
            is_final: error.kind == Kind::Corrupt || error.is_missing(),
        }
    }
}

/// Whether another node has a voter of this partition. Learners don't count, because they may not have the records yet.
pub(crate) fn has_others(view: &View<'_>, group: GroupId) -> bool {
    let replica = view.replicas.get(&group);
    let is_replicated = replica.is_some_and(|replica| !replica.assigned.is_lone());
    let is_elsewhere = |voter: &Member| voter.node != view.node;
    is_replicated
        && view
            .consensus
            .configuration(group)
            .is_none_or(|configuration| {
                let mut voters = configuration.voters.iter().chain(&configuration.before);
                voters.any(is_elsewhere)
            })
}

/// Corruption was found in a partition that others have too.
pub(crate) fn start(cx: &mut Cx<'_>, group: GroupId, range: Range<Offset>) {
    let is_new = !cx.state.corrupt.contains_key(&group);
    let places = cx.state.corrupt.entry(group).or_default();
    let log = cx.log;
    let end = log.segment_end(group, range.start);
    // The repair of a range covers the rest of its segment.
    let is_known = places.iter().any(|known| {
        known.contains(&range.start)
            || known.start < range.start && log.segment_end(group, known.start) == end
    });
    if !is_known && places.len() < PLACES_MAX {
        places.push(range);
    }
    if is_new {
        cx.fx.jobs.push(Job::RepairBlocks(group));
    }
}

/// Until nothing that was found is corrupt any more.
pub(crate) async fn run(core: &impl Driver, group: GroupId) {
    let mut told = None;
    let mut tries = 0_u32;
    let mut final_tries = 0;
    while let Some(range) = core.repair(|cx| next(cx, group)) {
        let partition = core.repair(|cx| cx.view.label(group));
        let from = range.start;
        let upto = range.end;
        if told != Some(from) {
            told = Some(from);
            tracing::error!(
                partition,
                "offsets {from} to {upto} are corrupt on disk: they are fetched from the other replicas"
            );
        }
        // That takes many reads, so few tries do it.
        let may_combine = (tries % 128).is_power_of_two();
        match repair(core, group, &range, may_combine).await {
            Ok(()) => {
                (tries, final_tries) = (0, 0);
                // The rest of the segment is sound now, too.
                let repaired = from..core.log().segment_end(group, from);
                core.repair(|cx| forget(cx, group, &repaired));
                tracing::info!(partition, "offsets {from} to {upto} are repaired");
            }
            Err(_) if core.is_stopping() => return,
            Err(Unrepaired { why, is_final }) => {
                tries += 1;
                final_tries += u32::from(is_final);
                if tries == 1 {
                    tracing::warn!(partition, "offsets {from} to {upto} stay corrupt: {why}");
                }
                if tries >= TRIES_MAX {
                    core.repair(|cx| {
                        let sound = in_sync_voters(&cx.view, group);
                        cx.fx.inputs.extend(transfer(&cx.view, &sound, group));
                        if final_tries >= TRIES_MAX {
                            cx.fx.inputs.extend(rebuild(&cx.view, &sound, group));
                        }
                    });
                }
                core.rt().sleep(RETRY).await;
            }
        }
    }
}

/// The range to repair next. None ends the task: nothing is left, or no other replica has it.
fn next(cx: &mut Cx<'_>, group: GroupId) -> Option<Range<Offset>> {
    let has_others = has_others(&cx.view, group);
    let places = cx.state.corrupt.get_mut(&group);
    let range = places.and_then(|places| {
        places.retain(|_| has_others);
        places.first().cloned()
    });
    if range.is_none() {
        cx.state.corrupt.remove(&group);
    }
    // Said each time: the group may have another engine since.
    let is_corrupt = range.is_some();
    cx.fx.inputs.push(In::Corrupt { group, is_corrupt });
    range
}

fn forget(cx: &mut Cx<'_>, group: GroupId, repaired: &Range<Offset>) {
    if let Some(places) = cx.state.corrupt.get_mut(&group) {
        places.retain(|known| !repaired.contains(&known.start));
    }
}

/// First what was asked for, and then the rest of its segment: corruption seldom comes alone.
async fn repair(
    core: &impl Driver,
    group: GroupId,
    range: &Range<Offset>,
    may_combine: bool,
) -> Result<(), Unrepaired> {
    for offsets in [range.clone(), range.start..Offset(i64::MAX)] {
        let holes = core.log().holes(group, offsets).await;
        for hole in holes? {
            let is_needed = hole.is_needed;
            match fill(core, group, hole, may_combine && is_needed).await {
                // The other replicas may have removed it. The next compaction finds it again.
                Err(_) if !is_needed && !core.is_stopping() => {}
                filled => filled?,
            }
        }
    }
    // Each replica divides its aborted transactions among files in its own way, so no other has the same file.
    let rest = range.start..core.log().segment_end(group, range.start);
    Ok(core.log().check_aside(group, rest).await?)
}

async fn fill(
    core: &impl Driver,
    group: GroupId,
    hole: Hole,
    may_combine: bool,
) -> Result<(), Unrepaired> {
    let mut unrepaired = Unrepaired {
        why: "no other replica can be reached".to_owned(),
        is_final: false,
    };
    let part = SegmentPart::Records {
        from: hole.offsets.start,
        skip: hole.skip,
        bytes: hole.bytes,
    };
    let nodes = core.repair(|cx| others(&cx.view, group));
    let mut differ = 0;
    let mut refusing = Vec::new();
    for node in nodes.iter().copied() {
        if core.is_stopping() {
            return Err(unrepaired);
        }
        let bytes = match ask(core, node, group, part).await {
            Ok(Some(bytes)) => bytes,
            Ok(None) => continue,
            Err(refused) => {
                unrepaired.why = format!("node {node}: {refused}");
                refusing.push(node);

                continue;
            }
        };
        match core.log().repair_hole(hole.clone(), bytes).await {
            Ok(()) => return Ok(()),
            Err(error) if error.kind == Kind::Corrupt => {
                unrepaired.why = format!("node {node} has other bytes there");
                differ += 1;
            }
            Err(error) => return Err(error.into()),
        }
    }
    if may_combine
        && !refusing.is_empty()
        && let Some(bytes) = combine(core, group, &hole, &refusing).await
    {
        match core.log().repair_hole(hole, bytes).await {
            Err(error) if error.kind == Kind::Corrupt => {}
            repaired => return Ok(repaired?),
        }
    }
    unrepaired.is_final = differ > 0 && differ == nodes.len();
    Err(unrepaired)
}

/// A hole is whole chunks, and each replica may have another corrupt batch in them. This halves it until this node or one
/// of the others can give each piece. None if nobody has some byte, or a node falls silent.
async fn combine(
    core: &impl Driver,
    group: GroupId,
    hole: &Hole,
    nodes: &[NodeId],
) -> Option<Bytes> {
    let from = hole.offsets.start;
    let mut found = Vec::new();
    let mut pieces = vec![(hole.skip, hole.bytes)];
    while let Some((skip, bytes)) = pieces.pop() {
        let is_whole = |piece: &Bytes| piece.len() == bytes as usize;
        let own = core.log().read_for_repair(group, from, skip, bytes).await;
        let mut piece = own.ok().filter(is_whole);
        for node in nodes {
            if piece.is_none()
                && let Ok(answer) = ask(
                    core,
                    *node,
                    group,
                    SegmentPart::Records { from, skip, bytes },
                )
                .await
            {
                piece = Some(answer?).filter(is_whole);
            }
        }
        let half = bytes / 2;
        match piece {
            Some(piece) => found.extend_from_slice(&piece),
            None if half == 0 || core.is_stopping() => return None,
            None => pieces.extend([(skip + u64::from(half), bytes - half), (skip, half)]),
        }
    }
    Some(found.into())
}

/// The other nodes with a replica. The leader's comes first, because it has everything.
fn others(view: &View<'_>, group: GroupId) -> Vec<NodeId> {
    let members = view
        .consensus
        .configuration(group)
        .map(|configuration| configuration.members());
    let nodes = members.into_iter().flatten().map(|member| member.node);
    let mut nodes: Vec<NodeId> = nodes.filter(|node| *node != view.node).collect();
    let leader = view.leadership(group).leader;
    nodes.cold_sort_by_key(|node| Some(*node) != leader);
    nodes
}

/// None if that node does not answer.
pub(super) async fn ask(
    core: &impl Driver,
    node: NodeId,
    group: GroupId,
    part: SegmentPart,
) -> Result<Option<Bytes>, String> {
    match core.fetch_part(node, group, part, ANSWER_MAX).await {
        Some(PeerResponse::Segment(Ok(SegmentPiece::Data(bytes)))) => Ok(Some(bytes)),
        Some(PeerResponse::Segment(Err(error))) => Err(error.to_string()),
        Some(_) => Err("the answer has no records".to_owned()),
        None => Ok(None),
    }
}

/// The voters on other nodes that are reachable and in sync.
fn in_sync_voters(view: &View<'_>, group: GroupId) -> Vec<Member> {
    let voters = view
        .consensus
        .configuration(group)
        .map(|configuration| &configuration.voters);
    let voters = voters.into_iter().flatten().copied();
    let mut voters: Vec<Member> = voters.collect();
    let nodes: Vec<NodeId> = voters.iter().map(|voter| voter.node).collect();
    let missing = view.status.missing(group, &nodes);
    voters.retain(|voter| {
        voter.node != view.node && missing.iter().all(|behind| behind.node != voter.node)
    });
    voters
}

/// Consumers and followers may wait for what cannot be read here, so another replica is to lead.
fn transfer(view: &View<'_>, sound: &[Member], group: GroupId) -> Option<In> {
    let next = sound.first().filter(|_| view.leads(group))?;
    Some(In::Transfer { group, to: next.id })
}

/// No other replica has the same bytes. This one gives up its log and is rebuilt, if the quorum does without it.
fn rebuild(view: &View<'_>, sound: &[Member], group: GroupId) -> Option<In> {
    let configuration = view.consensus.configuration(group)?;
    let leader = view.leadership(group).leader?;
    let is_safe = leader != view.node
        && configuration.has_quorum(|voter| sound.contains(voter))
        && !configuration.is_joint()
        && !view.conditions.of(group).is_recovering();
    let why = "its log is corrupt, and is rebuilt from the leader".to_owned();
    is_safe.then_some(In::DiscardLog { group, why })
}

#[cfg(test)]
#[path = "blocks_test.rs"]
mod tests;
