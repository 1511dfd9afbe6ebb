//! A group of any type, as its coordinator describes it.

use std::time::Duration;

use corelog_broker::Broker;
use corelog_coordinator::groups::{Client, Reply, Request, Tasks, TopicPartitions, Topology};
use corelog_coordinator::{Error, Kind, Reply as Answer, Request as Asked, Result};
use corelog_wire::kafka::internal::ConsumerProtocolAssignment;
use serde::{Deserialize, Serialize};

/// Shorter than another node waits for this one.
const ANSWER_MAX: Duration = Duration::from_millis(1_500);

#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(super) enum Coordination {
    #[default]
    Elsewhere,
    NoSuchGroup,
    Here(Description),
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum GroupType {
    Classic,
    Consumer,
    Share,
    Streams,
}

#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct Description {
    pub(super) kind: GroupType,
    pub(super) state: String,
    pub(super) assignor: Option<String>,
    pub(super) members: Vec<Member>,
    /// Where a share group has offsets, which other nodes may keep.
    pub(super) begun: Partitions,
}

#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) id: String,
    pub(super) instance_id: Option<String>,
    pub(super) client_id: String,
    pub(super) host: String,
    /// None while a classic group rebalances, and if its members are no consumers.
    pub(super) assigned: Option<Partitions>,
}

/// By the topic's name.
type Partitions = Vec<(String, Vec<i32>)>;

/// Runs on a core. Unlike a client's request, it never creates the topic of the offsets.
pub(super) async fn describe(broker: &Broker, id: &str) -> Result<Coordination> {
    let Some(partition) = broker.find_coordinator_partition(Kind::Groups, id) else {
        return Ok(Coordination::NoSuchGroup);
    };
    if broker.leadership(partition).leader != Some(broker.node()) {
        return Ok(Coordination::Elsewhere);
    }
    for request in [
        Request::Describe,
        Request::DescribeConsumer,
        Request::DescribeShare,
        Request::DescribeStreams,
    ] {
        let request = Asked::Group(request(id.to_owned()));
        match broker.coordinate_at(partition, request, ANSWER_MAX).await {
            Ok(Answer::Group(reply)) => return Ok(Coordination::Here(Description::of(reply))),
            Ok(_) => unreachable!("a coordinator of groups answers about groups"),
            Err(Error::GroupNotFound) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Coordination::NoSuchGroup)
}

impl Description {
    fn of(reply: Reply) -> Self {
        let mut members = Vec::new();
        let mut begun = Vec::new();
        let mut add = |id, instance_id, client: Client, assigned| {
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
                let is_known = group.protocol_type == "consumer" && !group.protocol.is_empty();
                for one in group.members {
                    let assigned = decoded(&one.assignment).filter(|_| is_known);
                    add(one.id, one.instance, one.client, assigned);
                }
                (GroupType::Classic, group.state, Some(group.protocol))
            }
            Reply::DescribedConsumer(group) => {
                for one in group.members {
                    add(one.id, one.instance, one.client, Some(named(one.assigned)));
                }
                (
                    GroupType::Consumer,
                    group.state,
                    Some(group.assignor.to_owned()),
                )
            }
            Reply::DescribedShare(group) => {
                for one in group.members {
                    add(one.id, None, one.client, Some(named(one.assigned)));
                }
                begun = named(group.begun);
                (GroupType::Share, group.state, None)
            }
            Reply::DescribedStreams(group) => {
                for one in group.members {
                    let assigned = group
                        .topology
                        .as_ref()
                        .map(|all| inputs(all, &one.assigned));
                    add(one.id, one.instance, one.client, assigned);
                }
                (GroupType::Streams, group.state, None)
            }
            _ => unreachable!("a group is described"),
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

fn decoded(assignment: &[u8]) -> Option<Partitions> {
    if assignment.is_empty() {
        return Some(Vec::new());
    }
    let assignment = ConsumerProtocolAssignment::decode(assignment).ok()?;
    let topics = assignment.assigned_partitions.iter();
    Some(
        topics
            .map(|one| (one.topic.to_owned(), one.partitions.iter().collect()))
            .collect(),
    )
}

fn named(topics: Vec<TopicPartitions>) -> Partitions {
    let existing = topics.into_iter().filter(|(_, name, _)| !name.is_empty());
    existing
        .map(|(_, name, partitions)| (name, partitions))
        .collect()
}

/// An active task reads the partition of its number in each input topic of its subtopology.
fn inputs(topology: &Topology, tasks: &Tasks) -> Partitions {
    let mut all = Vec::new();
    for part in &topology.parts {
        let own = tasks.active.iter().filter(|(id, _)| *id == part.id);
        let partitions: Vec<i32> = own.map(|(_, partition)| *partition).collect();
        let topics = part
            .sources
            .iter()
            .chain(part.repartitions.iter().map(|topic| &topic.name));
        all.extend(topics.map(|topic| (topic.clone(), partitions.clone())));
    }
    all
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
