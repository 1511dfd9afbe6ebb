//! The committed offsets of all groups, page by page.

use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use corelog_base::{PartitionIndex, TopicId};

use super::group::{Group, Members};
use super::state::Groups;
use crate::{Bookmark, PAGE_STEPS, Progress, ProgressPage, Topics};

pub(super) fn page(groups: &Groups, from: &Bookmark, topics: &dyn Topics) -> ProgressPage {
    let (mut rows, mut steps) = (Vec::new(), 0);
    let rest = (Included(from.group.as_str()), Unbounded);
    for (id, group) in groups.groups.range::<str, _>(rest) {
        let first = match *id == from.group {
            true => (from.topic.as_str(), from.partition),
            false => ("", 0),
        };
        // A group is a step too, because many groups without offsets take time as well.
        let offsets = group.offsets.from(first.0, first.1).map(Some);
        let (name, members) = (Arc::<str>::from(id.as_str()), Some(members(group)));
        for step in std::iter::once(None).chain(offsets) {
            if steps == PAGE_STEPS {
                let (topic, partition) = step.map_or(first, |(topic, index, _)| (topic, index));
                let next = Some(Bookmark {
                    group: id.clone(),
                    topic: topic.to_owned(),
                    topic_id: TopicId::ZERO,
                    partition,
                });
                return ProgressPage { rows, next };
            }
            steps += 1;
            rows.extend(step.and_then(|(topic, partition, offset)| {
                let (topic, _) = topics.named(topic)?;
                // A client may commit -1 to say that it has no offset.
                (offset.committed.offset.0 >= 0).then(|| Progress {
                    group: Arc::clone(&name),
                    members,
                    topic,
                    partition: PartitionIndex(partition),
                    offset: offset.committed.offset,
                    done: 0,
                })
            }));
        }
    }
    ProgressPage { rows, next: None }
}

fn members(group: &Group) -> u32 {
    let count = match &group.members {
        Members::Classic(classic) => classic.member_count(),
        Members::Consumer(consumer) => consumer.member_count(),
        Members::Share(share) => share.members.len(),
        Members::Streams(streams) => streams.member_count(),
    };
    u32::try_from(count).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::super::Request;
    use super::super::testing::{Bench, commit, outside};
    use super::*;

    #[test]
    fn pages_are_short_and_tell_each_offset_once() {
        let mut bench = Bench::new();
        let (mut expected, mut told) = (Vec::new(), Vec::new());
        let topics = [("a", bench.topic("a", 300)), ("b", bench.topic("b", 300))];
        for group in 0..10_000 {
            let (name, partitions) = (format!("g{group:05}"), if group == 7 { 300 } else { 1 });
            for (topic, id) in topics.iter().take(1 + group % 2) {
                for partition in 0..partitions {
                    let mut asked = commit(&name, outside(), topic, i64::from(partition));
                    asked.topics[0].partitions[0].partition = partition;
                    assert!(bench.tell(Request::Commit(asked)).is_ok());
                    expected.push((name.clone(), *id, partition));
                }
            }
        }
        let mut next = Some(Bookmark::default());
        while let Some(from) = next {
            let found = page(&bench.groups, &from, &bench.topics);
            assert!(found.rows.len() < PAGE_STEPS);
            for row in found.rows {
                assert_eq!(
                    (row.offset.0, row.members),
                    (row.partition.0.into(), Some(0))
                );
                told.push((row.group.to_string(), row.topic, row.partition.0));
            }
            next = found.next;
        }
        assert!(told == expected);
    }
}
