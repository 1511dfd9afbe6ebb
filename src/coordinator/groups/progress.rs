//! Lists the offsets of all groups page by page, for consumer lag.

use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use corelog_base::{CollectTree, PartitionIndex, TopicId};

use super::group::{Group, Members};
use super::state::Groups;
use crate::{Bookmark, PAGE_STEPS, Progress, ProgressPage, Topics};

/// Returns the page of group offsets that begins at the bookmark `from`.
///
/// A group has a row for each partition of the topics that its members read. If they read none, it
/// has a row for each committed offset.
pub(super) fn page/*>progress_page*/(groups: &Groups, from: &Bookmark, topics: &dyn Topics) -> ProgressPage {
    let mut rows = Vec::new();
    let mut steps = 0;
    let rest = (Included(from.group.as_str()), Unbounded);
    for (id, group) in groups.groups.range::<str, _>(rest) {
        let (first, consumed) = if *id == from.group {
            ((from.topic.as_str(), from.partition), from.read.clone())
        } else {
            (("", 0), None)
        };
        let consumed = consumed.unwrap_or_else(|| Arc::new(read_topics(group, topics)));
        let names = consumed.range::<str, _>((Included(first.0), Unbounded));
        let assigned = names.flat_map(|topic| {
            let count = topics.named(topic).map_or(0, |(_, count)| count);
            let start = if topic == first.0 { first.1 } else { 0 };
            (start..count.cast_signed()).map(move |index| (topic.as_str(), index))
        });
        let committed = group
            .offsets
            .from(first.0, first.1)
            .take_while(|_| consumed.is_empty());
        let partitions = assigned.chain(committed.map(|(topic, index, _)| (topic, index)));
        let name = Arc::<str>::from(id.as_str());
        let members = Some(members(group));
        // Each group counts as a step too, because many groups without offsets also take time.
        for step in std::iter::once(None).chain(partitions.map(Some)) {
            if steps == PAGE_STEPS {
                let (topic, partition) = step.unwrap_or(first);
                let next = Some(Bookmark {
                    group: id.clone(),
                    topic: topic.to_owned(),
                    topic_id: TopicId::ZERO,
                    partition,
                    read: Some(Arc::clone(&consumed)),
                });
                return ProgressPage { rows, next };
            }
            steps += 1;
            rows.extend(step.and_then(|(topic, partition)| {
                // A client may commit -1 to mean that it has no offset.
                let offset = group.offsets.of(topic, partition);
                let offset = offset.filter(|offset| offset.committed.offset.0 >= 0);
                let (topic, _) = topics.named(topic)?;
                (offset.is_some() || !consumed.is_empty()).then(|| Progress {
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

/// Returns the names of the topics that the group's members read.
///
/// They come from the assignments, whose size matches the rows. Subscriptions would repeat all
/// topics for each member.
fn read_topics/*>consumed_topics*/(group: &Group, topics: &dyn Topics) -> BTreeSet<String> {
    match &group.members {
        Members::Classic(classic) => classic.assigned_topics().map(str::to_owned).collect_tree(),
        Members::Consumer(consumer) => {
            let ids = BTreeSet::from_iter(consumer.assigned_topics()).into_iter();
            ids.filter_map(|id| Some(topics.with_id(id)?.0.to_owned()))
                .collect_tree()
        }
        Members::Streams(streams) => streams.read_topics().cloned().collect_tree(),
        // The share coordinator reports the progress of share groups.
        Members::Share(_) => BTreeSet::new(),
    }
}

fn members/*>member_count*/(group: &Group) -> u32 {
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
    fn a_group_with_members_is_told_in_the_topics_that_they_read/*>a_group_with_members_is_reported_in_the_topics_that_they_read*/() {
        let mut harness = Bench::new();
        let old = harness.topic("old", 1);
        let new = harness.topic("t", 300);
        let collect_rows = |harness: &Bench| {
            let mut next = Some(Bookmark::default());
            let mut rows = Vec::new();
            while let Some(from) = next {
                let result = page(&harness.groups, &from, &harness.topics);
                rows.extend(result.rows.iter().map(|r| (r.topic, r.offset.is_some())));
                next = result.next;
            }
            rows
        };
        assert!(
            harness
                .tell(Request::Commit(commit("g", outside(), "old", 5)))
                .is_ok()
        );
        assert_eq!(collect_rows(&harness), [(old, true)]);
        Client848::new("m").beat(&mut harness).unwrap();
        assert_eq!(collect_rows(&harness), [(new, false); 300]);
    }

    #[test]
    fn pages_are_short_and_tell_each_offset_once/*>pages_are_short_and_report_each_offset_once*/() {
        let mut harness = Bench::new();
        let mut expected = Vec::new();
        let mut reported = Vec::new();
        let topics = [("a", harness.topic("a", 300)), ("b", harness.topic("b", 300))];
        for group in 0..10_000 {
            let name = format!("g{group:05}");
            let partitions = if group == 7 { 300 } else { 1 };
            for (topic, id) in topics.iter().take(1 + group % 2) {
                for partition in 0..partitions {
                    let mut request = commit(&name, outside(), topic, i64::from(partition));
                    request.topics[0].partitions[0].partition = partition;
                    assert!(harness.tell(Request::Commit(request)).is_ok());
                    expected.push((name.clone(), *id, partition));
                }
            }
        }
        let mut next = Some(Bookmark::default());
        while let Some(from) = next {
            let result = page(&harness.groups, &from, &harness.topics);
            assert!(result.rows.len() < PAGE_STEPS);
            for row in result.rows {
                assert_eq!(
                    (row.offset.unwrap().0, row.members),
                    (row.partition.0.into(), Some(0))
                );
                reported.push((row.group.to_string(), row.topic, row.partition.0));
            }
            next = result.next;
        }
        assert!(reported == expected);
    }
}
