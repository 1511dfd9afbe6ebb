//! Judges the answers to a quorum read: whether they confirm the controller, and what time the cluster goes by.
//! `core/permit.rs` asks the questions.

use corelog_base::{NodeId, TimestampMs};

use crate::api::Quorum;
use crate::findings::Finding;
use crate::{Error, Result};

/// A clock that differs from the median by more than this gets a warning.
const SKEW_MS_MAX: i64 = 60_000;

/// What one node has answered.
pub(crate) struct Witness {
    node: NodeId,
    controller: Option<NodeId>,
    /// None from a version that doesn't tell it.
    pub(crate) clock: Option<TimestampMs>,
}

impl Witness {
    pub(crate) fn new(node: NodeId, found: &Result<Quorum>, clock: Option<TimestampMs>) -> Self {
        let controller = match found {
            Ok(quorum) => Some(quorum.leader),
            Err(Error::NotController { leader }) => *leader,
            Err(_) => None,
        };
        Self {
            node,
            controller,
            clock,
        }
    }
}

/// Whether a majority of the voters has named the controller that gave this answer.
pub(crate) fn is_confirmed(quorum: &Quorum, witnesses: &[Witness]) -> bool {
    let agrees = |witness: &&Witness| {
        quorum.voters.contains(&witness.node) && witness.controller == Some(quorum.leader)
    };
    2 * witnesses.iter().filter(agrees).count() > quorum.voters.len()
}

/// Of an even number of clocks, the earlier of the two in the middle.
pub(crate) fn median(clocks: impl Iterator<Item = TimestampMs>) -> Option<TimestampMs> {
    let mut clocks: Vec<TimestampMs> = clocks.collect();
    clocks.sort_unstable();
    clocks.get(clocks.len().checked_sub(1)? / 2).copied()
}

/// `own` is what this node's clock said before and after the others were asked.
pub(crate) fn wrong_clock(
    own: std::ops::Range<TimestampMs>,
    median: TimestampMs,
) -> Option<Finding> {
    let ahead_ms = own.start.0.saturating_sub(median.0);
    let behind_ms = median.0.saturating_sub(own.end.0);
    let (skew_ms, side, outcome) = match ahead_ms > behind_ms {
        true => (ahead_ms, "ahead of", "age goes by the median"),
        false => (
            behind_ms,
            "behind",
            "it deletes old records that much later",
        ),
    };
    let skew = match skew_ms / 60_000 {
        minutes @ ..120 => format!("{minutes} min"),
        minutes => format!("{} h", (minutes + 30) / 60),
    };
    let why = format!("its clock is {skew} {side} the median of the nodes' clocks; {outcome}");
    (skew_ms > SKEW_MS_MAX).then(|| Finding::new(why))
}

#[cfg(test)]
mod tests {
    use corelog_base::LeaderEpoch;

    use super::*;

    #[test]
    fn a_minority_of_clocks_cannot_make_it_later() {
        let check = |clocks: &[i64], expected: Option<i64>| {
            let clocks = clocks.iter().copied().map(TimestampMs);
            assert_eq!(median(clocks), expected.map(TimestampMs));
        };
        check(&[], None);
        check(&[7], Some(7));
        check(&[900, 7], Some(7));
        check(&[900, 7, 8], Some(8));
        check(&[900, 7, 901, 8], Some(8));
    }

    #[test]
    fn a_controller_needs_a_majority_of_its_voters() {
        let quorum = Quorum {
            leader: NodeId(1),
            epoch: LeaderEpoch(3),
            high_watermark: 9,
            log_end: 9,
            voters: [1, 2, 3].map(NodeId).into(),
        };
        let check = |named: &[(i32, Option<i32>)], expected| {
            let witness = |(node, controller): &(i32, Option<i32>)| Witness {
                node: NodeId(*node),
                controller: controller.map(NodeId),
                clock: None,
            };
            let witnesses: Vec<Witness> = named.iter().map(witness).collect();
            assert_eq!(is_confirmed(&quorum, &witnesses), expected, "{named:?}");
        };
        check(&[(1, Some(1)), (3, Some(1))], true);
        check(&[(1, Some(1)), (2, Some(3)), (3, None)], false);
        check(&[(1, Some(1)), (4, Some(1)), (5, Some(1))], false);
    }
}
