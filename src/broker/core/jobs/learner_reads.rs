//! Reads records from the learners of a partition whose only voter has lost them.
//!
//! Learners are rebuilt from the log that a rescue makes. So a record is given up only after each
//! of them has answered that it lacks the record too.

use std::ops::Range;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use corelog_base::{GroupId, NodeId, Offset};
use corelog_record::{BatchHeader, batches};

use super::rescue::READ_BYTES_MAX;
use crate::Error;
use crate::core::core::Core;
use crate::remote::{PeerResponse, SegmentPart, SegmentPiece};
use crate::repair::Driver;
use crate::repair::blocks::{ANSWER_MAX, RETRY, TRIES_MAX};
use crate::shard::rescue::learners;

/// A batch as a learner has stored it.
type Batch = (BatchHeader, Bytes);

/// The earliest batches of a range that any learner has.
pub(super) struct LearnerRead {
    /// The offsets of the range before this one were not found.
    pub(super) from: Offset,
    pub(super) batches: Vec<Batch>,
}

/// Searches the learners for the earliest batches of `lost`. If they lack its start, the search may
/// miss a stretch that is shorter than the gap before it.
///
/// # Errors
/// This node stops, or a learner does not answer. The text names the remedy.
pub(super) async fn read_from_learners(
    here: &Rc<Core>,
    group: GroupId,
    lost: &Range<Offset>,
) -> Result<LearnerRead, String> {
    let mut earliest = LearnerRead {
        from: lost.end,
        batches: Vec::new(),
    };
    if here.shard.with(|shard| learners(shard, group).is_empty()) {
        return Ok(earliest);
    }
    // A connection may not be up yet, and a disk's error may pass.
    for _ in 0..TRIES_MAX {
        let batches = read_from_any(here, group, lost.clone()).await?;
        if !batches.is_empty() {
            return Ok(LearnerRead {
                from: lost.start,
                batches,
            });
        }
        here.rt.sleep(RETRY).await;
    }
    // The learners may lack only the start. Steps double until one reaches records, and then halve.
    let mut lacking = lost.start;
    while earliest.from.0 - lacking.0 > 1 {
        let step = (lacking.0 - lost.start.0 + 1).min((earliest.from.0 - lacking.0) / 2);
        let probed = lacking.plus(step);
        let found = read_from_any(here, group, probed..lost.end).await?;
        if found.is_empty() {
            lacking = probed;
        } else {
            earliest = LearnerRead {
                from: probed,
                batches: found,
            };
        }
    }
    Ok(earliest)
}

/// Returns batches from the start of `wanted` on, from the first learner that has that start.
async fn read_from_any(
    here: &Rc<Core>,
    group: GroupId,
    wanted: Range<Offset>,
) -> Result<Vec<Batch>, String> {
    let mut silent = None;
    for learner in here.shard.with(|shard| learners(shard, group)) {
        if here.stopping() {
            return Err("the node stops".to_owned());
        }
        let Some(found) = read_batches(here, learner.node, group, wanted.start).await else {
            silent = silent.or(learner.must_answer.then_some(learner.node));
            continue;
        };
        let is_usable = |(header, _): &Batch| {
            let is_wanted = header.base_offset < wanted.end && header.next_offset() > wanted.start;
            is_wanted && !is_outdated(here, group, header)
        };
        let usable: Vec<Batch> = found.into_iter().take_while(is_usable).collect();
        if !usable.is_empty() {
            return Ok(usable);
        }
    }
    silent.map_or(Ok(Vec::new()), |node| {
        Err(format!(
            "node {node} may have the records from offset {} on, and does not answer. Start it. To \
             give them up instead, run `corelog cluster drain {node}`",
            wanted.start
        ))
    })
}

/// Whether a batch is from a log that an earlier rescue or recovery has replaced.
fn is_outdated(here: &Rc<Core>, group: GroupId, header: &BatchHeader) -> bool {
    let known_epoch = here.view(|view| {
        let partition = view.replicas.get(&group)?.partition();
        partition.epochs().at(header.base_offset)
    });
    // Later epochs may have been lost with the records, so a higher one is no contradiction.
    known_epoch.is_some_and(|epoch| header.leader_epoch < epoch)
}

/// Reads at least one whole batch from a node. Empty if its log can't give one, and None if the
/// node does not answer or is stopping.
async fn read_batches(
    here: &Rc<Core>,
    node: NodeId,
    group: GroupId,
    from: Offset,
) -> Option<Vec<Batch>> {
    let mut received = BytesMut::new();
    let mut bytes = READ_BYTES_MAX;
    while bytes > 0 && !matches!(batches(&received).next(), Some(Ok(_))) {
        let skip = received.len() as u64;
        let part = SegmentPart::Records { from, skip, bytes };
        match here.fetch_part(node, group, part, ANSWER_MAX).await? {
            PeerResponse::Segment(Ok(SegmentPiece::Data(piece))) if piece.is_empty() => break,
            PeerResponse::Segment(Ok(SegmentPiece::Data(piece))) => {
                received.extend_from_slice(&piece)
            }
            // The node refuses a read that reaches corruption of its own. A shorter one may not.
            PeerResponse::Segment(Err(Error::Storage(_))) => bytes /= 4,
            _ => return None,
        }
    }
    let received = received.freeze();
    let whole = batches(&received).map_while(Result::ok);
    Some(Vec::from_iter(
        whole.map(|(header, batch)| (header, received.slice_ref(batch))),
    ))
}
