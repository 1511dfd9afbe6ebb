//! How far all groups are, page by page: in the topics that their members read, or else wherever they have an offset.

use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use corelog_base::{CollectTree, PartitionIndex, TopicId};

use super::group::{Group, Members};
use super::state::Groups;
use crate::{Bookmark, PAGE_STEPS, Progress, ProgressPage, Topics};

pub(super) fn page(groups: &Groups, from: &Bookmark, topics: &dyn Topics) -> ProgressPage {
    let mut rows = Vec::new();
    let mut steps = 0;
    let rest = (Included(from.group.as_str()), Unbounded);
    for (id, group) in groups.groups.range::<str, _>(rest) {
        let (first, read) = if *id == from.group {
            ((from.topic.as_str(), from.partition), from.read.clone())
        } else {
            (("", 0), None)
        };
        let read = read.unwrap_or_else(|| Arc::new(read_topics(group, topics)));
        let names = read.range::<str, _>((Included(first.0), Unbounded));
        let assigned = names.flat_map(|topic| {
            let count = topics.named(topic).map_or(0, |(_, count)| count);
            let start = if topic == first.0 { first.1 } else { 0 };
            (start..count.cast_signed()).map(move |index| (topic.as_str(), index))
        });
        let kept = group
            .offsets
            .from(first.0, first.1)
            .take_while(|_| read.is_empty());
        let places = assigned.chain(kept.map(|(topic, index, _)| (topic, index)));
        let name = Arc::<str>::from(id.as_str());
        let members = Some(members(group));
        // A group is a step too, because many groups without offsets take time as well.
        for step in std::iter::once(None).chain(places.map(Some)) {
            if steps == PAGE_STEPS {
                let (topic, partition) = step.unwrap_or(first);
                let next = Some(Bookmark {
                    group: id.clone(),
                    topic: topic.to_owned(),
                    topic_id: TopicId::ZERO,
                    partition,
                    read: Some(Arc::clone(&read)),
                });
                return ProgressPage { rows, next };
            }
            steps += 1;
            rows.extend(step.and_then(|(topic, partition)| {
                // A client may commit -1 to say that it has no offset.
                let offset = group.offsets.of(topic, partition);
                let offset = offset.filter(|offset| offset.committed.offset.0 >= 0);
                let (topic, _) = topics.named(topic)?;
                (offset.is_some() || !read.is_empty()).then(|| Progress {
                    group: Arc::clone(&name),
                    members,
                    topic,
                    partition: PartitionIndex(partition),
                    offset: offset.map(|offset| offset.committed.offset),
                    committed_at: offset.map(|offset| offset.time),
                    done: 0,
                })
            }));
        }
    }
    ProgressPage { rows, next: None }
}

/// By assignments, whose size is that of the rows. Subscriptions repeat all topics for each member.
fn read_topics(group: &Group, topics: &dyn Topics) -> BTreeSet<String> {
    match &group.members {
        Members::Classic(classic) => classic.assigned_topics().map(str::to_owned).collect_tree(),
        Members::Consumer(consumer) => {
            let ids = BTreeSet::from_iter(consumer.assigned_topics()).into_iter();
            ids.filter_map(|id| Some(topics.with_id(id)?.0.to_owned()))
                .collect_tree()
        }
        Members::Streams(streams) => streams.read_topics().cloned().collect_tree(),
        // Another coordinator has its progress.
        Members::Share(_) => BTreeSet::new(),
    }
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
    use super::super::clients::Client848;
    use super::super::testing::{Bench, commit, outside};
    use super::*;

    #[test]
    fn a_group_with_members_is_told_in_the_topics_that_they_read() {
        let mut bench = Bench::new();
        let old = bench.topic("old", 1);
        let new = bench.topic("t", 300);
        let told = |bench: &Bench| {
            let mut next = Some(Bookmark::default());
            let mut rows = Vec::new();
            while let Some(from) = next {
                let found = page(&bench.groups, &from, &bench.topics);
                rows.extend(found.rows.iter().map(|r| (r.topic, r.offset.is_some())));
                next = found.next;
            }
            rows
        };
        assert!(
            bench
                .tell(Request::Commit(commit("g", outside(), "old", 5)))
                .is_ok()
        );
        assert_eq!(told(&bench), [(old, true)]);
        Client848::new("m").beat(&mut bench).unwrap();
        assert_eq!(told(&bench), [(new, false); 300]);
    }

    #[test]
    fn pages_are_short_and_tell_each_offset_once() {
        let mut bench = Bench::new();
        let mut expected = Vec::new();
        let mut told = Vec::new();
        let topics = [("a", bench.topic("a", 300)), ("b", bench.topic("b", 300))];
        for group in 0..10_000 {
            let name = format!("g{group:05}");
            let partitions = if group == 7 { 300 } else { 1 };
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
                    (row.offset.unwrap().0, row.members),
                    (row.partition.0.into(), Some(0))
                );
                told.push((row.group.to_string(), row.topic, row.partition.0));
            }
            next = found.next;
        }
        assert!(told == expected);
    }
}
