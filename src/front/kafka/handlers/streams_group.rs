//! StreamsGroupHeartbeat, StreamsGroupDescribe (KIP-1071) and StreamsGroupTopologyDescriptionUpdate.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::CollectTree;
use corelog_broker::{AdminReply, AdminRequest};
use corelog_cluster::{Image, StreamsSettings, TopicSpec};
use corelog_coordinator::Error;
use corelog_coordinator::groups::{
    DescribedStreams, DescribedStreamsMember, EndpointPartitions, InternalTopic, Reply as Answer,
    Request, Status, StreamsBeat, StreamsHeartbeat, Subtopology, Task, Tasks, Topology, task_ids,
};
use corelog_wire::kafka::{
    Array, DescribedStreamsGroup, DescribedStreamsSubtopology, DescribedStreamsTopology, ErrorCode,
    KeyValue, StreamsEndpoint, StreamsEndpointPartitions, StreamsGroupDescribeAssignment,
    StreamsGroupDescribeMember, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, StreamsGroupStatus,
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
    StreamsTaskIds, StreamsTaskOffset, StreamsTopicPartitions,
};

use super::super::call::{Call, Malformed};
use super::super::error::{code, coordinator_code};
use super::admin::admin;
use super::groups::ask;
use super::operations;
use super::shares::millis;
use crate::access::Needs;
use crate::connection::Reply;
use crate::operation::groups::{admit, client, consult};
use crate::operation::{Excess, Mutations};

/// How long a heartbeat waits for topics to be made. If it takes longer, the next one sees them.
const CREATE_MAX: Duration = Duration::from_secs(5);

/// Memory for what a member says that it has. All tasks of the largest group take less.
const OWNED_BYTES_MAX: usize = 8 << 20;

/// From this version on, clients know each status.
const STATUSES_VERSION_MIN: i16 = 1;

pub(in super::super) async fn heartbeat(call: &Call) -> Result<Reply, Malformed> {
    let request = StreamsGroupHeartbeatRequest::decode(call.version, call.body())?;
    let failed = |error: Error, why: &str| {
        call.reply(&StreamsGroupHeartbeatResponse {
            error_code: coordinator_code(error),
            error_message: Some(why),
            ..Default::default()
        })
    };
    let topology = request.topology.as_ref().map(Topology::from);
    let group = match admit(
        &call.rights(),
        request.group_id,
        topology.iter().flat_map(topics),
    ) {
        Ok(group) => group,
        Err(denied) => {
            return Ok(call.reply(&StreamsGroupHeartbeatResponse {
                error_code: denied.code(),
                error_message: Some(&denied.to_string()),
                ..Default::default()
            }));
        }
    };
    if names_patterns(&request) {
        let why =
            "regular expressions for source topics are not supported, as in Kafka: name each topic";
        return Ok(failed(Error::InvalidRequest, why));
    }
    if owned_bytes(&request) > OWNED_BYTES_MAX {
        let why = "the heartbeat has too many tasks, or ids that are too long";
        return Ok(failed(Error::InvalidRequest, why));
    }
    let beat = StreamsHeartbeat {
        client: client(&call.rights()),
        topology,
        ..said(&request)
    };
    let flaw = beat.flaw();
    let asked = Request::StreamsHeartbeat(Box::new(beat));
    let mut told = match consult(&call.context.broker, group, asked).await {
        Ok(Answer::StreamsBeat(told)) => told,
        Ok(_) => unreachable!("a heartbeat is answered by an epoch"),
        Err(error) => {
            let why = flaw.filter(|_| error == Error::InvalidRequest);
            let why = why.map_or_else(|| error.to_string(), str::to_owned);
            return Ok(failed(error, &why));
        }
    };
    if let Some(why) = create(call, &told.missing).await {
        let missing = told.statuses.iter_mut();
        for (_, text) in missing.filter(|(status, _)| *status == Status::MissingInternal) {
            text.push_str(&why);
        }
    }
    let image = |image: &Image| image.group_settings(request.group_id).streams;
    Ok(answer(call, &told, &call.context.broker.image(image)))
}

/// Every topic that a topology names.
fn topics(topology: &Topology) -> impl Iterator<Item = &str> {
    topology.parts.iter().flat_map(|part| {
        let internal = part.changelogs.iter().chain(&part.repartitions);
        let names = part.sources.iter().chain(&part.sinks);
        names
            .chain(internal.map(|topic| &topic.name))
            .map(String::as_str)
    })
}

fn names_patterns(request: &StreamsGroupHeartbeatRequest<'_>) -> bool {
    let topologies = request.topology.iter();
    let mut parts = topologies.flat_map(|topology| topology.subtopologies.iter());
    parts.any(|part| !part.source_topic_regex.is_empty())
}

/// What the member's tasks take once they are read: each has a copy of its part's id, which the request
/// has only once.
fn owned_bytes(request: &StreamsGroupHeartbeatRequest<'_>) -> usize {
    let roles = [
        &request.active_tasks,
        &request.standby_tasks,
        &request.warmup_tasks,
    ];
    let parts = roles.into_iter().flatten().flat_map(Array::iter);
    let bytes = parts.map(|part| {
        let task = size_of::<Task>() + part.subtopology_id.len();
        part.partitions.len() * task
    });
    bytes.sum()
}

fn said(request: &StreamsGroupHeartbeatRequest<'_>) -> StreamsHeartbeat {
    let tasks = |parts: &Option<Array<'_, StreamsTaskIds<'_>>>| -> Option<BTreeSet<Task>> {
        let parts = parts.as_ref()?.iter();
        let each = parts.flat_map(|part| {
            let partitions: Vec<i32> = part.partitions.iter().collect();
            let id = part.subtopology_id;
            partitions
                .into_iter()
                .map(|partition| (id.to_owned(), partition))
        });
        Some(each.collect_tree())
    };
    let offsets = |offsets: &Option<Array<'_, StreamsTaskOffset<'_>>>| {
        let offsets = offsets.as_ref()?.iter();
        let task = |o: &StreamsTaskOffset<'_>| (o.subtopology_id.to_owned(), o.partition);
        Some(
            offsets
                .map(|offset| (task(&offset), offset.offset))
                .collect_tree(),
        )
    };
    let roles = [
        &request.active_tasks,
        &request.standby_tasks,
        &request.warmup_tasks,
    ];
    let says = roles.iter().any(|role| role.is_some());
    let tags = request.client_tags.as_ref();
    let endpoint = request.user_endpoint.as_ref();
    StreamsHeartbeat {
        group: request.group_id.to_owned(),
        member: request.member_id.to_owned(),
        epoch: request.member_epoch,
        endpoints_epoch: request.endpoint_information_epoch,
        instance: request.instance_id.map(str::to_owned),
        rack: request.rack_id.map(str::to_owned),
        rebalance_ms: (request.rebalance_timeout_ms >= 0).then_some(request.rebalance_timeout_ms),
        owned: says.then(|| Tasks {
            active: tasks(&request.active_tasks).unwrap_or_default(),
            standby: tasks(&request.standby_tasks).unwrap_or_default(),
            warmup: tasks(&request.warmup_tasks).unwrap_or_default(),
        }),
        process: request.process_id.map(str::to_owned),
        endpoint: endpoint.map(|endpoint| (endpoint.host.to_owned(), endpoint.port)),
        tags: tags.map(|tags| {
            let tags = tags.iter();
            tags.map(|tag| (tag.key.to_owned(), tag.value.to_owned()))
                .collect_tree()
        }),
        offsets: offsets(&request.task_offsets),
        end_offsets: offsets(&request.task_end_offsets),
        shutdown: request.shutdown_application,
        ..Default::default()
    }
}

/// Makes the topics that an application keeps for itself. Gives what is to be said about those that could
/// not be made.
async fn create(call: &Call, missing: &[InternalTopic]) -> Option<String> {
    let rights = call.rights().needing(Needs::CREATE);
    let mut forbidden = Vec::new();
    let mut missing: Vec<&InternalTopic> = missing.iter().collect();
    missing.retain(|topic| {
        let denied = rights.topic(&topic.name).err();
        forbidden.extend(denied.iter().map(ToString::to_string));
        denied.is_none()
    });
    let topics = missing.iter().map(|topic| TopicSpec {
        name: topic.name.clone(),
        partitions: topic.partitions,
        replication: match topic.replication {
            0 => -1,
            count => count,
        },
        assignments: Vec::new(),
        configs: topic
            .configs
            .iter()
            .map(|(name, value)| (name.clone(), Some(value.clone())))
            .collect(),
    });
    // A later heartbeat creates the topics that the quota doesn't permit yet. A pause would end the membership.
    let mut parts: Vec<_> = topics.map(Ok).collect();
    let broker = &call.context.broker;
    let account = call.session.account();
    let mutations = Mutations::admit(broker, account, &mut parts, Excess::Refused);
    if parts.iter().any(Result::is_err) {
        forbidden.push("the quota controller_mutation_rate is used up".into());
    }
    let admitted = parts
        .into_iter()
        .enumerate()
        .filter_map(|(index, part)| Some((index, part.ok()?)));
    let (indexes, topics): (Vec<usize>, Vec<TopicSpec>) = admitted.unzip();
    let request = AdminRequest::CreateTopics {
        topics,
        validate_only: false,
    };
    let outcomes = admin(
        call,
        request,
        CREATE_MAX,
        indexes.len(),
        |reply| match reply {
            AdminReply::Created(outcomes) => outcomes,
            _ => unreachable!("created topics answer their creation"),
        },
    )
    .await;
    let ended = indexes.into_iter().zip(&outcomes);
    mutations.charge_quietly(
        ended.filter_map(|(index, outcome)| Some((index, code(outcome.as_ref().err()?)))),
    );
    // Another member's heartbeat may have been faster.
    let refused = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
    let refused = refused.filter(|error| code(error) != ErrorCode::TOPIC_ALREADY_EXISTS);
    let mut refused: Vec<String> = refused.map(ToString::to_string).chain(forbidden).collect();
    refused.dedup();
    (!refused.is_empty()).then(|| format!("; not made: {}", refused.join("; ")))
}

fn answer(call: &Call, told: &StreamsBeat, settings: &StreamsSettings) -> Reply {
    let tasks = told.tasks.as_ref();
    let known =
        |status: &Status| call.version >= STATUSES_VERSION_MIN || *status != Status::Delayed;
    let statuses = told.statuses.iter().filter(|(status, _)| known(status));
    let statuses = statuses.map(|(status, status_detail)| StreamsGroupStatus {
        status_code: number(*status),
        status_detail,
    });
    let endpoints = told.endpoints.as_ref();
    call.reply(&StreamsGroupHeartbeatResponse {
        member_id: &told.member,
        member_epoch: told.epoch,
        heartbeat_interval_ms: millis(settings.heartbeat),
        acceptable_recovery_lag_legacy: i32::try_from(settings.lag_max).unwrap_or(i32::MAX),
        task_offset_interval_ms: millis(settings.offsets_interval),
        acceptable_recovery_lag: settings.lag_max,
        status: Some(statuses.collect()),
        active_tasks: tasks.map(|tasks| task_ids(&tasks.active)),
        standby_tasks: tasks.map(|tasks| task_ids(&tasks.standby)),
        warmup_tasks: tasks.map(|tasks| task_ids(&tasks.warmup)),
        endpoint_information_epoch: told.endpoints_epoch,
        partitions_by_user_endpoint: endpoints.map(|all| all.iter().map(endpoint_row).collect()),
        ..Default::default()
    })
}

/// A status by Kafka's number.
fn number(status: Status) -> i8 {
    match status {
        Status::StaleTopology => 0,
        Status::MissingSources => 1,
        Status::WronglyPartitioned => 2,
        Status::MissingInternal => 3,
        Status::Shutdown => 4,
        Status::Delayed => 5,
    }
}

fn endpoint((host, port): &(String, u16)) -> StreamsEndpoint<'_> {
    StreamsEndpoint { host, port: *port }
}

fn endpoint_row(row: &EndpointPartitions) -> StreamsEndpointPartitions<'_> {
    fn partitions(topics: &BTreeMap<String, Vec<i32>>) -> Array<'_, StreamsTopicPartitions<'_>> {
        let topics = topics.iter();
        topics
            .map(|(topic, partitions)| StreamsTopicPartitions {
                topic,
                partitions: partitions.into(),
            })
            .collect()
    }
    StreamsEndpointPartitions {
        user_endpoint: endpoint(&row.endpoint),
        active_partitions: partitions(&row.active),
        standby_partitions: partitions(&row.standby),
    }
}

pub(in super::super) async fn describe(call: &Call) -> Result<Reply, Malformed> {
    let request = StreamsGroupDescribeRequest::decode(call.version, call.body())?;
    let mut found = Vec::new();
    for group in request.group_ids.iter() {
        let asked = ask(call, group, Request::DescribeStreams(group.to_owned())).await;
        let asked = asked.and_then(|answer| {
            if let Answer::DescribedStreams(described) = &answer {
                call.rights()
                    .topics(described.topology.iter().flat_map(topics))?;
            }
            Ok(answer)
        });
        found.push((group, asked));
    }
    let asked = request.include_authorized_operations;
    let groups = found.iter().map(|(group_id, found)| DescribedStreamsGroup {
        group_id,
        authorized_operations: operations::of_described(call, asked, group_id, found),
        // Nobody is asked for one.
        topology_description_status: i8::from(request.include_topology_description),
        ..match found {
            Ok(Answer::DescribedStreams(described)) => row(described),
            Ok(_) => unreachable!("a group is described"),
            Err(code) => unknown(*code),
        }
    });
    Ok(call.reply(&StreamsGroupDescribeResponse {
        groups: groups.collect(),
        ..Default::default()
    }))
}

/// Kafka stores descriptions only through a plugin, and has none by default. This is its answer without one. Members
/// send a description only if their heartbeat's answer asks for it, which it never does here.
pub(in super::super) async fn update_description(call: &Call) -> Result<Reply, Malformed> {
    let request = StreamsGroupTopologyDescriptionUpdateRequest::decode(call.version, call.body())?;
    if let Err(denied) = call.rights().group(request.group_id) {
        return Ok(call.reply(&StreamsGroupTopologyDescriptionUpdateResponse {
            error_code: denied.code(),
            error_message: Some(&denied.to_string()),
            ..Default::default()
        }));
    }
    Ok(call.reply(&StreamsGroupTopologyDescriptionUpdateResponse {
        error_code: ErrorCode::UNSUPPORTED_VERSION,
        error_message: Some(
            "this broker stores no topology descriptions: it has no plugin for them",
        ),
        ..Default::default()
    }))
}

fn unknown(code: ErrorCode) -> DescribedStreamsGroup<'static> {
    DescribedStreamsGroup {
        error_code: code,
        error_message: code.name(),
        group_state: match code {
            ErrorCode::GROUP_ID_NOT_FOUND => "Dead",
            _ => "",
        },
        ..Default::default()
    }
}

fn row(described: &DescribedStreams) -> DescribedStreamsGroup<'_> {
    let topology = described.topology.as_ref();
    DescribedStreamsGroup {
        group_state: described.state,
        group_epoch: described.epoch,
        assignment_epoch: described.assignment_epoch,
        topology: topology.map(|topology| DescribedStreamsTopology {
            epoch: topology.epoch,
            // Null is valid, but Kafka's admin client fails at it.
            subtopologies: Some(if described.ready {
                topology.parts.iter().map(part).collect()
            } else {
                Array::EMPTY
            }),
        }),
        members: described.members.iter().map(member).collect(),
        assignor_name: Some("sticky"),
        ..Default::default()
    }
}

fn part(part: &Subtopology) -> DescribedStreamsSubtopology<'_> {
    DescribedStreamsSubtopology {
        subtopology_id: &part.id,
        source_topics: part.sources.iter().map(String::as_str).collect(),
        repartition_sink_topics: part.sinks.iter().map(String::as_str).collect(),
        state_changelog_topics: part.changelogs.iter().map(Into::into).collect(),
        repartition_source_topics: part.repartitions.iter().map(Into::into).collect(),
    }
}

fn member(member: &DescribedStreamsMember) -> StreamsGroupDescribeMember<'_> {
    fn assignment(tasks: &Tasks) -> StreamsGroupDescribeAssignment<'_> {
        StreamsGroupDescribeAssignment {
            active_tasks: task_ids(&tasks.active),
            standby_tasks: task_ids(&tasks.standby),
            warmup_tasks: task_ids(&tasks.warmup),
        }
    }
    fn offsets(offsets: &BTreeMap<Task, i64>) -> Array<'_, StreamsTaskOffset<'_>> {
        let offsets = offsets.iter();
        offsets
            .map(|((subtopology_id, partition), offset)| StreamsTaskOffset {
                subtopology_id,
                partition: *partition,
                offset: *offset,
            })
            .collect()
    }
    let tags = member.tags.iter();
    StreamsGroupDescribeMember {
        member_id: &member.id,
        member_epoch: member.epoch,
        instance_id: member.instance.as_deref(),
        rack_id: member.rack.as_deref(),
        client_id: &member.client.id,
        client_host: &member.client.host,
        topology_epoch: member.topology_epoch,
        process_id: &member.process,
        user_endpoint: member.endpoint.as_ref().map(endpoint),
        client_tags: tags.map(|(key, value)| KeyValue { key, value }).collect(),
        task_offsets: offsets(&member.offsets),
        task_end_offsets: offsets(&member.end_offsets),
        assignment: assignment(&member.assigned),
        target_assignment: assignment(&member.target),
        is_classic: false,
    }
}
