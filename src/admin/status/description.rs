//! Describes a group of any type in one common form, for the status page.
//!
//! These types travel between nodes as JSON, so the names of their fields and variants are fixed.

use std::time::Duration;

use corelog_broker::Broker;
use corelog_coordinator::groups::{Client, Reply, Request, Tasks, TopicPartitions, Topology};
use corelog_coordinator::{Error, Kind, Reply as CoordinatorReply, Request as CoordinatorRequest, Result};
use corelog_wire::kafka::internal::ConsumerProtocolAssignment;
use serde::{Deserialize, Serialize};

/// How long to wait for the group coordinator. This is shorter than another node waits for the
/// response to its lookup.
const ANSWER_MAX/*>COORDINATOR_TIMEOUT*/: Duration = Duration::from_millis(1_500);

/// The outcome of looking for a group on one node.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(super) enum Coordination/*>GroupLookupOutcome*/ {
    /// The node is not the group's coordinator.
    #[default]
    Elsewhere,
    NoSuchGroup,
    /// The node coordinates the group, and this is its description.
    Here(Description),
}

/// The protocol by which a group's members coordinate.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum GroupType {
    Classic,
    Consumer,
    Share,
    Streams,
}

/// The state and the members of a group of any type.
#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct Description/*>GroupSnapshot*/ {
    pub(super) kind: GroupType,
    /// Kafka's name of the group's state, such as `Stable`.
    pub(super) state: String,
    /// The name of the partition assignor. `None` for share and streams groups.
    pub(super) assignor: Option<String>,
    pub(super) members: Vec<Member>,
    /// The partitions in which a share group has offsets, which other nodes may store. Empty for
    /// other types.
    pub(super) begun: Partitions,
}

/// A member of a group, with its client and its assignment.
#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct Member/*>MemberSnapshot*/ {
    pub(super) id: String,
    /// The `group.instance.id` of a static member.
    pub(super) instance_id: Option<String>,
    pub(super) client_id: String,
    pub(super) host: String,
    /// The member's partitions. `None` if they are unknown: while a classic group rebalances, or if
    /// its members are not consumers.
    pub(super) assigned: Option<Partitions>,
}

/// Partition indexes, grouped by topic name.
type Partitions/*>PartitionsByTopic*/ = Vec<(String, Vec<i32>)>;

/// Describes a group if this node is its coordinator. Runs on a core. Unlike a client's request,
/// this never creates the offsets topic.
pub(super) async fn describe/*>describe_local_group*/(broker: &Broker, group_id: &str) -> Result<Coordination> {
    let Some(partition) = broker.find_coordinator_partition(Kind::Groups, group_id) else {
        return Ok(Coordination::NoSuchGroup);
    };
    if broker.leadership(partition).leader != Some(broker.node()) {
        return Ok(Coordination::Elsewhere);
    }
        // The group's type is unknown, so try each type until one finds the group.
        for make_request in [
        Request::Describe,
        Request::DescribeConsumer,
        Request::DescribeShare,
        Request::DescribeStreams,
    ] {
        let request = CoordinatorRequest::Group(make_request(group_id.to_owned()));
        match broker.coordinate_at(partition, request, ANSWER_MAX).await {
            Ok(CoordinatorReply::Group(reply)) => return Ok(Coordination::Here(Description::of(reply))),
            Ok(_) => unreachable!("a group request gets a group reply"),
            Err(Error::GroupNotFound) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Coordination::NoSuchGroup)
}

impl Description {
    /// Converts the coordinator's reply to any of the four describe requests. Panics on other
    /// replies.
    fn of/*>from_reply*/(reply: Reply) -> Self {
        let mut members = Vec::new();
        let mut begun = Vec::new();
        let mut add_member = |id, instance_id, client: Client, assigned| {
            let host = client.host.trim_start_matches('/').to_owned();
            members.push(Member {
                id,
                instance_id,
                client_id: client.id,
                host,
                assigned,
            });
        };
        let (kind, state, assignor) = match reply {
            Reply::Described(group) => {
                let has_consumer_assignments = group.protocol_type == "consumer" && !group.protocol.is_empty();
                for member in group.members {
                    let assigned = decoded(&member.assignment).filter(|_| has_consumer_assignments);
                    add_member(member.id, member.instance, member.client, assigned);
                }
                (GroupType::Classic, group.state, Some(group.protocol))
            }
            Reply::DescribedConsumer(group) => {
                for member in group.members {
                    add_member(member.id, member.instance, member.client, Some(named(member.assigned)));
                }
                (
                    GroupType::Consumer,
                    group.state,
                    Some(group.assignor.to_owned()),
                )
            }
            Reply::DescribedShare(group) => {
                for member in group.members {
                    add_member(member.id, None, member.client, Some(named(member.assigned)));
                }
                begun = named(group.begun);
                (GroupType::Share, group.state, None)
            }
            Reply::DescribedStreams(group) => {
                for member in group.members {
                    let assigned = group
                        .topology
                        .as_ref()
                        .map(|topology| inputs(topology, &member.assigned));
                    add_member(member.id, member.instance, member.client, assigned);
                }
                (GroupType::Streams, group.state, None)
            }
            _ => unreachable!("a describe request gets a description"),
        };
        Self {
            kind,
            state: state.to_owned(),
            assignor,
            members,
            begun,
        }
    }
}

/// Decodes a classic member's assignment in the consumer protocol. Returns `None` if it is
/// malformed.
fn decoded/*>decode_assignment*/(assignment: &[u8]) -> Option<Partitions> {
    if assignment.is_empty() {
        return Some(Vec::new());
    }
    let assignment = ConsumerProtocolAssignment::decode(assignment).ok()?;
    let topics = assignment.assigned_partitions.iter();
    Some(
        topics
            .map(|assigned| (assigned.topic.to_owned(), assigned.partitions.iter().collect()))
            .collect(),
    )
}

/// Drops the topic ids of an assignment, and the deleted topics, whose names are empty.
fn named/*>by_topic_name*/(topics: Vec<TopicPartitions>) -> Partitions {
    let existing = topics.into_iter().filter(|(_, name, _)| !name.is_empty());
    existing
        .map(|(_, name, partitions)| (name, partitions))
        .collect()
}

/// Returns the partitions that a streams member reads. An active task reads the partition with its
/// number in each input topic of its subtopology.
fn inputs/*>input_partitions*/(topology: &Topology, tasks: &Tasks) -> Partitions {
    let mut assigned = Vec::new();
    for subtopology in &topology.parts {
        let active_tasks = tasks.active.iter().filter(|(id, _)| *id == subtopology.id);
        let partitions: Vec<i32> = active_tasks.map(|(_, partition)| *partition).collect();
        let topics = subtopology
            .sources
            .iter()
            .chain(subtopology.repartitions.iter().map(|topic| &topic.name));
        assigned.extend(topics.map(|topic| (topic.clone(), partitions.clone())));
    }
    assigned
}

#[cfg(test)]
mod tests {
    use corelog_coordinator::groups::Subtopology;

    use super::*;

    #[test]
    fn a_streams_member_reads_the_inputs_of_its_active_tasks() {
        let parts = [("0", "a"), ("1", "b")].map(|(id, topic)| Subtopology {
            id: id.into(),
            sources: vec![topic.into()],
            ..Subtopology::default()
        });
        let tasks = Tasks {
            active: [("0".into(), 1), ("1".into(), 2)].into(),
            standby: [("0".into(), 3)].into(),
            warmup: [].into(),
        };
        let read = inputs(
            &Topology {
                epoch: 0,
                parts: parts.into(),
            },
            &tasks,
        );
        assert_eq!(read, [("a".to_owned(), vec![1]), ("b".to_owned(), vec![2])]);
    }
}
