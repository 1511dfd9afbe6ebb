//! Assigns partitions to connections.

use corelog_base::{Offset, PartitionIndex};

/// A partition, and the range of offsets that it holds when the run starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Span/*>PartitionSpan*/ {
    pub index: PartitionIndex,
    /// The earliest offset.
    pub first: Offset,
    /// The offset after the last record.
    pub end: Offset,
}

/// The partitions that one connection uses, and their leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Share/*>ConnectionAssignment*/ {
    /// The leader's index in the list from which the assignment was made.
    pub owner/*>leader_index*/: usize,
    pub partitions: Vec<Span>,
}

/// Distributes connections over `leaders` round-robin, and each leader's partitions over its
/// connections.
///
/// Every leader gets at least one connection. If it has more connections than partitions, they
/// share partitions.
pub(crate) fn spread/*>assign_shared*/(leaders: &[&[Span]], connections: usize) -> Vec<Share> {
    let connections = connections.max(leaders.len());
    let mut assignments = Vec::new();
    for (leader_index, partitions) in leaders.iter().enumerate() {
        let leader_connections = (leader_index..connections).step_by(leaders.len()).count();
        for connection in 0..leader_connections {
            let assigned = partitions.iter().skip(connection).step_by(leader_connections);
            let mut assigned: Vec<Span> = assigned.copied().collect();
            if assigned.is_empty() {
                let shared = partitions.iter().cycle().skip(connection);
                assigned.extend(shared.take(1));
            }
            assignments.push(Share {
                owner: leader_index,
                partitions: assigned,
            });
        }
    }
    assignments
}

/// Assigns each partition to exactly one connection. Works like [`spread`], but drops the
/// connections that would share a partition.
pub(crate) fn divide/*>assign_exclusive*/(leaders: &[&[Span]], connections: usize) -> Vec<Share> {
    let mut assignments = spread(leaders, connections);
    let mut taken = std::collections::BTreeSet::new();
    for assignment in &mut assignments {
        assignment.partitions.retain(|span| taken.insert(span.index));
    }
    assignments.retain(|assignment| !assignment.partitions.is_empty());
    assignments
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spans(partitions: std::ops::Range<i32>) -> Vec<Span> {
        let span = |index| Span {
            index: PartitionIndex(index),
            first: Offset(0),
            end: Offset(0),
        };
        partitions.map(span).collect()
    }

    fn check(assignments: Vec<Share>, expected: &[(usize, &[i32])]) {
        let assignments: Vec<(usize, Vec<i32>)> = assignments
            .iter()
            .map(|assignment| {
                let indexes = assignment.partitions.iter().map(|span| span.index.0);
                (assignment.owner, indexes.collect())
            })
            .collect();
        let expected: Vec<(usize, Vec<i32>)> = expected
            .iter()
            .map(|(leader, partitions)| (*leader, partitions.to_vec()))
            .collect();
        assert_eq!(assignments, expected);
    }

    #[test]
    fn partitions_are_spread_over_connections() {
        let single = spans(0..1);
        let three = spans(0..3);
        check(spread(&[&three], 1), &[(0, &[0, 1, 2])]);
        check(spread(&[&three], 2), &[(0, &[0, 2]), (0, &[1])]);
        check(spread(&[&single], 2), &[(0, &[0]), (0, &[0])]);
        let a = spans(0..2);
        let b = spans(2..3);
        check(spread(&[&a, &b], 1), &[(0, &[0, 1]), (1, &[2])]);
        check(spread(&[&a, &b], 3), &[(0, &[0]), (0, &[1]), (1, &[2])]);
        check(divide(&[&single], 2), &[(0, &[0])]);
    }
}
