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
use crate::core::core::Core;
use crate::remote::SegmentPart;
use crate::repair::blocks;
use crate::shard::rescue::learners;

/// A batch as a learner has stored it.
type Batch = (BatchHeader, Bytes);

/// Returns the first batches of `lost` from any learner. Empty if no learner has them.
///
/// # Errors
/// A learner that may have them does not answer. The text names the remedy.
pub(super) async fn read_from_learners(
    here: &Rc<Core>,
    group: GroupId,
    lost: &Range<Offset>,
) -> Result<Vec<Batch>, String> {
    let mut silent = None;
    for learner in here.shard.with(|shard| learners(shard, group)) {
        let Some(found) = read_batches(here, learner.node, group, lost.start).await else {
            silent = silent.or(learner.stays.then_some(learner.node));
            continue;
        };
        let is_wanted = |(header, _): &Batch| {
            let is_lost = header.base_offset < lost.end && header.next_offset() > lost.start;
            is_lost && !is_outdated(here, group, header)
        };
        let wanted: Vec<Batch> = found.into_iter().take_while(is_wanted).collect();
        if !wanted.is_empty() {
            return Ok(wanted);
        }
    }
    silent.map_or(Ok(Vec::new()), |node| {
        Err(format!(
            "node {node} may have offsets {} to {}, and does not answer. Start it. To give them up \
             instead, run `corelog cluster drain {node}`",
            lost.start, lost.end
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

/// Reads at least one whole batch from a node, if it has one. None if the node does not answer.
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
        match blocks::ask(here, node, group, part).await.transpose()? {
            Ok(piece) if piece.is_empty() => break,
            Ok(piece) => received.extend_from_slice(&piece),
            // The node refuses a read that reaches corruption of its own. A shorter one may not.
            Err(_) => bytes /= 2,
        }
    }
    let received = received.freeze();
    let whole = batches(&received).map_while(Result::ok);
    Some(Vec::from_iter(
        whole.map(|(header, batch)| (header, received.slice_ref(batch))),
    ))
}
