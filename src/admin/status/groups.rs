//! Serves the status page's list of groups, and one group's members and partitions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{NodeId, PartitionIndex};
use corelog_front::ClientIdentity;
use corelog_metrics::{ConsumerGroupMetrics, StatusResource};
use serde_json::{Value, json};

use super::breakdown::ConsumerLag;
use super::collector::{StatusSnapshot, missing_stats_notes};
use super::error::StatusError;
use super::group_snapshot::{GroupLookupOutcome, GroupSnapshot, GroupType, MemberSnapshot};
use super::listing::{ListQuery, UNPAGED_ROWS_MAX};
use super::lookup::{GroupPartitionOffsets, LookupRequest, LookupResponses};
use super::service::StatusService;

/// A partition in which a group has an offset or a member.
#[derive(Default)]
struct ConsumedPartitionRow<'a> {
    topic: &'a str,
    partition: i32,
    offsets: GroupPartitionOffsets,
    /// The members to which the partition is assigned, as indexes into the group's members.
    member_indexes: BTreeSet<usize>,
}

impl StatusService {
    /// Serves `/api/groups`: one page of the groups that the viewer may describe, with their lags.
    pub(crate) async fn list_groups(
        &self,
        viewer: &ClientIdentity,
        query: ListQuery,
    ) -> Result<Value, StatusError> {
        let snapshot = self.status_snapshot().await?;
        let StatusSnapshot { status, image, .. } = &*snapshot;
        let permissions = self.permissions(image, viewer)?;
        permissions.require_describe_cluster("/api/groups")?;

        let visible = status
            .groups
            .iter()
            .filter_map(|group| group.for_viewer(&|resource| permissions.may_describe(resource)));
        let mut page = query.select_page(
            visible.collect::<Vec<ConsumerGroupMetrics>>(),
            |group| &group.id,
            &[
                ("lag_records", |group| Some(group.lag_records.into())),
                ("lag_seconds", |group| Some(group.lag_seconds.into())),
                ("members", |group| group.members.map(i128::from)),
                ("trend_records_per_minute", |group| {
                    group.trend_records_per_minute.map(i128::from)
                }),
            ],
            |group| json!(group),
        )?;

        page["gaps"] = missing_stats_notes(status).into();
        Ok(page)
    }

    /// Serves `/api/group`: a group's state, its members, and one page of its partitions.
    ///
    /// `member` and `query` filter only that page. The lag totals cover all partitions that the
    /// viewer may describe.
    pub(crate) async fn describe_group(
        &self,
        viewer: &ClientIdentity,
        id: &str,
        member: Option<String>,
        query: ListQuery,
    ) -> Result<Value, StatusError> {
        let image = self.fetch_image().await?;
        let permissions = self.permissions(&image, viewer)?;
        permissions.require_describe_group(id)?;

        let responses = self.look_up(&image, LookupRequest::Group(id.to_owned())).await?;
        let (coordinator, group) = find_description(&responses)?;
        if group.kind != GroupType::Classic {
            let mut assigned = group.members.iter().flat_map(|member| &member.assigned).flatten();
            assigned
                .try_for_each(|(topic, _)| permissions.require_describe_assigned_topic(topic))?;
        }

        let mut rows = partition_rows(&responses, coordinator, group);
        rows.retain(|row| {
            let topic = image.topic_named(row.topic);
            topic.is_some_and(|topic| topic.partition(PartitionIndex(row.partition)).is_some())
                && permissions.may_describe(StatusResource::Topic(row.topic))
        });

        // The totals cover all visible partitions, so compute them before the filter by member.
        let lag =
            rows.iter().map(|row| row.offsets.lag).reduce(ConsumerLag::combine).unwrap_or_default();
        let members = members_json(&group.members, &rows);

        if let Some(member_id) = member {
            rows.retain(|row| {
                row.member_indexes.iter().any(|index| group.members[*index].id == member_id)
            });
        }
        let partitions = partitions_page(&query, rows, &group.members)?;

        // Nodes that didn't respond are mentioned only if the lag is unknown.
        let gaps = responses.failures.iter().filter(|_| lag.lag_records.is_none());
        Ok(json!({
            "type": group.kind,
            "state": group.state,
            "assignor": group.assignor,
            "coordinator": coordinator.0,
            "lag_records": lag.lag_records,
            "lag_seconds": lag.lag_seconds,
            "is_age_partial": lag.is_age_partial,
            "member_count": group.members.len(),
            "members": members,
            "partitions": partitions,
            "gaps": Vec::from_iter(gaps),
        }))
    }
}

/// Returns the page of a group's partitions that `query` selects, as JSON.
fn partitions_page(
    query: &ListQuery,
    rows: Vec<ConsumedPartitionRow<'_>>,
    members: &[MemberSnapshot],
) -> Result<Value, StatusError> {
    query.select_page(
        rows,
        |row| row.topic,
        &[
            ("lag_records", |row| row.offsets.lag.lag_records.map(i128::from)),
            ("lag_seconds", |row| row.offsets.lag.lag_seconds.map(i128::from)),
            ("partition", |row| Some(row.partition.into())),
        ],
        |row| row.to_json(members),
    )
}

/// Returns the group's coordinator and its description, from the responses to a lookup.
///
/// The group counts as not found only if a node reports so. Missing responses make it unavailable.
fn find_description(responses: &LookupResponses) -> Result<(NodeId, &GroupSnapshot), StatusError> {
    let mut reasons = vec!["the group's coordinator is not available"];
    reasons.extend(responses.failures.iter().map(String::as_str));
    let mut error = StatusError::Unavailable(reasons.join("; "));

    for (node, response) in &responses.by_node {
        match &response.group {
            GroupLookupOutcome::Here(group) => return Ok((*node, group)),
            GroupLookupOutcome::NoSuchGroup => {
                error = StatusError::NotFound("there is no such group".to_owned())
            }
            GroupLookupOutcome::Elsewhere => {}
        }
    }

    Err(error)
}

/// Joins a group's offsets and its members' assignments into one row per partition, sorted by topic
/// and index.
fn partition_rows<'a>(
    responses: &'a LookupResponses,
    coordinator: NodeId,
    group: &'a GroupSnapshot,
) -> Vec<ConsumedPartitionRow<'a>> {
    let mut rows = BTreeMap::<(&str, i32), ConsumedPartitionRow<'a>>::new();
    // Use only the coordinator's offsets, because a former coordinator still has its last sample. A
    // share group is the exception: its offsets are spread over the nodes.
    let nodes = responses
        .by_node
        .iter()
        .filter(|(node, _)| **node == coordinator || group.kind == GroupType::Share);
    for (topic, partitions) in nodes.flat_map(|(_, response)| &response.offsets) {
        for (partition, offsets) in partitions {
            rows.entry((topic.as_str(), *partition)).or_default().offsets = *offsets;
        }
    }

    let members = group.members.iter().enumerate();
    let assigned =
        members.filter_map(|(index, member)| Some((Some(index), member.assigned.as_ref()?)));
    for (member_index, topics) in assigned.chain([(None, &group.begun)]) {
        for (topic, partitions) in topics {
            for partition in partitions {
                rows.entry((topic.as_str(), *partition))
                    .or_default()
                    .member_indexes
                    .extend(member_index);
            }
        }
    }

    let rows = rows.into_iter();
    rows.map(|((topic, partition), row)| ConsumedPartitionRow { topic, partition, ..row }).collect()
}

/// Returns up to [`UNPAGED_ROWS_MAX`] members as JSON, each with its partition count and total lag,
/// largest lag first.
fn members_json(members: &[MemberSnapshot], rows: &[ConsumedPartitionRow<'_>]) -> Vec<Value> {
    let totals = members.iter().map(|member| match member.assigned {
        Some(_) => (member, Some(0_usize), ConsumerLag::ZERO),
        None => (member, None, ConsumerLag::default()),
    });
    let mut totals = Vec::from_iter(totals);

    for row in rows {
        for member_index in &row.member_indexes {
            let (_, count, lag) = &mut totals[*member_index];
            *count = count.map(|count| count + 1);
            *lag = lag.combine(row.offsets.lag);
        }
    }

    totals.sort_by_key(|(.., lag)| Reverse(lag.lag_records));
    let listed = totals.iter().take(UNPAGED_ROWS_MAX).map(|(member, count, lag)| {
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
    listed.collect()
}

impl ConsumedPartitionRow<'_> {
    /// Returns the row as JSON. Offsets are strings, because JavaScript's numbers can't represent
    /// every 64-bit value.
    fn to_json(&self, members: &[MemberSnapshot]) -> Value {
        let member = self.member_indexes.first().map(|index| &members[*index]);
        json!({
            "topic": self.topic,
            "partition": self.partition,
            "member": member.map(|member| json!({ "id": member.id, "client_id": member.client_id })),
            "member_count": self.member_indexes.len(),
            "committed": self.offsets.committed.map(|offset| offset.to_string()),
            "end": self.offsets.end.map(|offset| offset.to_string()),
            "lag_records": self.offsets.lag.lag_records,
            "lag_seconds": self.offsets.lag.lag_seconds,
            "is_age_partial": self.offsets.lag.is_age_partial,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_member_has_the_lags_from_all_nodes_or_an_unknown_one() {
        let member = |id: &str, partitions: [i32; 2]| json!({ "id": id, "client_id": "c", "host": "h", "assigned": [["t", partitions]] });
        let group_members = [member("a", [1, 2]), member("b", [0, 1])];
        let group =
            json!({ "kind": "share", "state": "Stable", "members": group_members, "begun": [] });
        let offsets = json!({ "lag": { "lag_records": 5, "lag_seconds": 1 } });
        let bodies = [
            json!({ "offsets": { "t": { "0": offsets } } }),
            json!({ "offsets": { "t": { "1": offsets } }, "group": { "Here": group } }),
        ];

        let mut responses = LookupResponses::default();
        for (node, body) in (1..).zip(bodies) {
            assert!(matches!(find_description(&responses), Err(StatusError::Unavailable(_))));
            responses.by_node.insert(NodeId(node), serde_json::from_value(body).unwrap());
        }

        let (node, group) = find_description(&responses).unwrap();
        let listed = members_json(&group.members, &partition_rows(&responses, node, group));
        let lags = listed.iter().map(|row| [&row["id"], &row["lag_records"]]);
        assert_eq!(json!(Vec::from_iter(lags)), json!([["b", 10], ["a", null]]));
    }
}
