//! The list of all groups, and one group's members and partitions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{NodeId, PartitionIndex};
use corelog_front::Viewer;
use corelog_metrics::{Group, Resource};
use serde_json::{Value, json};

use super::breakdown::Backlog;
use super::description::{Coordination, Description, GroupType, Member};
use super::desk::Desk;
use super::listing::{Listing, UNPAGED_MAX};
use super::lookup::{Gathered, Lookup, Offsets};
use super::refusal::Refusal;
use super::survey::gaps;

/// A partition in which a group has an offset or a member.
#[derive(Default)]
struct Row<'a> {
    topic: &'a str,
    partition: i32,
    offsets: Offsets,
    /// Indexes into the group's members.
    readers: BTreeSet<usize>,
}

impl Desk {
    pub(crate) async fn groups(&self, viewer: &Viewer, listing: Listing) -> Result<Value, Refusal> {
        let surveyed = self.surveyed().await?;
        let (status, image) = &*surveyed;
        let permissions = self.permissions(image, viewer)?;
        permissions.describe_cluster("/api/groups")?;
        let visible = status
            .groups
            .iter()
            .filter(|group| permissions.may_describe(Resource::Group(&group.id)));
        let mut page = listing.page(
            visible.collect::<Vec<&Group>>(),
            |group| &group.id,
            &[
                ("lag_records", |group| Some(group.lag_records.into())),
                ("lag_seconds", |group| Some(group.lag_seconds.into())),
                ("members", |group| group.members.map(i128::from)),
                ("trend_records_per_minute", |group| {
                    group.trend_records_per_minute.map(i128::from)
                }),
            ],
            |&group| {
                let mut shown = group.clone();
                shown
                    .topic
                    .take_if(|name| !permissions.may_describe(Resource::Topic(name)));
                json!(shown)
            },
        )?;
        page["gaps"] = gaps(status, image.level()).into();
        Ok(page)
    }

    /// `member` and `listing` choose among the partitions. Sums are over all that the viewer may describe.
    pub(crate) async fn group(
        &self,
        viewer: &Viewer,
        id: &str,
        member: Option<String>,
        listing: Listing,
    ) -> Result<Value, Refusal> {
        let image = self.image().await?;
        let permissions = self.permissions(&image, viewer)?;
        permissions.describe_group(id)?;
        let gathered = self.look_up(&image, Lookup::Group(id.to_owned())).await?;
        let (coordinator, group) = described(&gathered)?;
        if group.kind != GroupType::Classic {
            let mut assigned = group.members.iter().flat_map(|one| &one.assigned).flatten();
            assigned.try_for_each(|(topic, _)| permissions.describe_assigned(topic))?;
        }
        let mut rows = rows(&gathered, coordinator, group);
        rows.retain(|row| {
            let topic = image.topic_named(row.topic);
            topic.is_some_and(|topic| topic.partition(PartitionIndex(row.partition)).is_some())
                && permissions.may_describe(Resource::Topic(row.topic))
        });
        let lag = rows
            .iter()
            .map(|row| row.offsets.lag)
            .reduce(Backlog::plus)
            .unwrap_or_default();
        let members = members(&group.members, &rows);
        if let Some(id) = member {
            rows.retain(|row| row.readers.iter().any(|at| group.members[*at].id == id));
        }
        let partitions = listing.page(
            rows,
            |row| row.topic,
            &[
                ("lag_records", |row| {
                    row.offsets.lag.lag_records.map(i128::from)
                }),
                ("lag_seconds", |row| {
                    row.offsets.lag.lag_seconds.map(i128::from)
                }),
                ("partition", |row| Some(row.partition.into())),
            ],
            |row| row.shown(&group.members),
        )?;
        let gaps = gathered.gaps.iter().filter(|_| lag.lag_records.is_none());
        Ok(json!({
            "type": group.kind,
            "state": group.state,
            "assignor": group.assignor,
            "coordinator": coordinator.0,
            "lag_records": lag.lag_records,
            "lag_seconds": lag.lag_seconds,
            "member_count": group.members.len(),
            "members": members,
            "partitions": partitions,
            "gaps": Vec::from_iter(gaps),
        }))
    }
}

/// Silence never means that there is no such group.
fn described(gathered: &Gathered) -> Result<(NodeId, &Description), Refusal> {
    let mut why = vec!["the group's coordinator is not available"];
    why.extend(gathered.gaps.iter().map(String::as_str));
    let mut refusal = Refusal::Unavailable(why.join("; "));
    for (node, found) in &gathered.found {
        match &found.group {
            Coordination::Here(group) => return Ok((*node, group)),
            Coordination::NoSuchGroup => {
                refusal = Refusal::NotFound("there is no such group".to_owned())
            }
            Coordination::Elsewhere => {}
        }
    }
    Err(refusal)
}

fn rows<'a>(gathered: &'a Gathered, coordinator: NodeId, group: &'a Description) -> Vec<Row<'a>> {
    let mut rows = BTreeMap::<(&str, i32), Row<'a>>::new();
    // An earlier coordinator still has its last sample.
    let nodes = gathered
        .found
        .iter()
        .filter(|(node, _)| **node == coordinator || group.kind == GroupType::Share);
    for (topic, partitions) in nodes.flat_map(|(_, found)| &found.offsets) {
        for (partition, offsets) in partitions {
            rows.entry((topic.as_str(), *partition))
                .or_default()
                .offsets = *offsets;
        }
    }
    let members = group.members.iter().enumerate();
    let assigned = members.filter_map(|(at, member)| Some((Some(at), member.assigned.as_ref()?)));
    for (reader, topics) in assigned.chain([(None, &group.begun)]) {
        for (topic, partitions) in topics {
            for partition in partitions {
                rows.entry((topic.as_str(), *partition))
                    .or_default()
                    .readers
                    .extend(reader);
            }
        }
    }
    let rows = rows.into_iter();
    rows.map(|((topic, partition), row)| Row {
        topic,
        partition,
        ..row
    })
    .collect()
}

/// The largest lag first.
fn members(members: &[Member], rows: &[Row<'_>]) -> Vec<Value> {
    let sums = members.iter().map(|member| match member.assigned {
        Some(_) => (member, Some(0_usize), Backlog::ZERO),
        None => (member, None, Backlog::default()),
    });
    let mut sums = Vec::from_iter(sums);
    for row in rows {
        for reader in &row.readers {
            let (_, count, lag) = &mut sums[*reader];
            (*count, *lag) = (count.map(|count| count + 1), lag.plus(row.offsets.lag));
        }
    }
    sums.sort_by_key(|(.., lag)| Reverse(lag.lag_records));
    let shown = sums.iter().take(UNPAGED_MAX).map(|(member, count, lag)| {
        json!({
            "id": member.id,
            "instance_id": member.instance_id,
            "client_id": member.client_id,
            "host": member.host,
            "partitions": count,
            "lag_records": lag.lag_records,
            "lag_seconds": lag.lag_seconds,
        })
    });
    shown.collect()
}

impl Row<'_> {
    /// Offsets are strings, because JavaScript's numbers can't hold them all.
    fn shown(&self, members: &[Member]) -> Value {
        let member = self.readers.first().map(|at| &members[*at]);
        json!({
            "topic": self.topic,
            "partition": self.partition,
            "member": member.map(|one| json!({ "id": one.id, "client_id": one.client_id })),
            "member_count": self.readers.len(),
            "committed": self.offsets.committed.map(|offset| offset.to_string()),
            "end": self.offsets.end.map(|offset| offset.to_string()),
            "lag_records": self.offsets.lag.lag_records,
            "lag_seconds": self.offsets.lag.lag_seconds,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_member_has_the_lags_from_all_nodes_or_an_unknown_one() {
        let member = |id: &str, partitions: [i32; 2]| json!({ "id": id, "client_id": "c", "host": "h", "assigned": [["t", partitions]] });
        let all = [member("a", [1, 2]), member("b", [0, 1])];
        let group = json!({ "kind": "share", "state": "Stable", "members": all, "begun": [] });
        let offsets = json!({ "lag": { "lag_records": 5, "lag_seconds": 1 } });
        let answers = [
            json!({ "offsets": { "t": { "0": offsets } } }),
            json!({ "offsets": { "t": { "1": offsets } }, "group": { "Here": group } }),
        ];
        let mut gathered = Gathered::default();
        for (node, answer) in (1..).zip(answers) {
            assert!(matches!(described(&gathered), Err(Refusal::Unavailable(_))));
            gathered
                .found
                .insert(NodeId(node), serde_json::from_value(answer).unwrap());
        }
        let (node, group) = described(&gathered).unwrap();
        let shown = members(&group.members, &rows(&gathered, node, group));
        let lags = shown.iter().map(|one| [&one["id"], &one["lag_records"]]);
        assert_eq!(json!(Vec::from_iter(lags)), json!([["b", 10], ["a", null]]));
    }
}
