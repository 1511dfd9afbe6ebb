//! CreateTopics.

use corelog_base::{NodeId, PartitionIndex};
use corelog_broker::{AdminReply, AdminRequest, CreatedTopic};
use corelog_cluster::{AclOperation, DescribedConfig, ResourceType, TopicSpec, repeated};
use corelog_front::Needs;
use corelog_front::Reply;
use corelog_front::kafka::handlers::admin::{admin, limit};
use corelog_front::kafka::handlers::parts::{good, merge};
use corelog_front::kafka::{Call, Fault, Malformed};
use corelog_front::operation::source_number;
use corelog_wire::kafka::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreatableTopicConfigs,
    CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse, ErrorCode,
};

use super::mutations;

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = CreateTopicsRequest::decode(call.version, call.body())?;
    let repeated = repeated(request.topics.iter().map(|topic| topic.name));
    let mut parts: Vec<Result<TopicSpec, Fault>> = request
        .topics
        .iter()
        .map(|topic| {
            if repeated.contains(topic.name) {
                let why = "the topic is named twice";
                return Err(Fault::new(ErrorCode::INVALID_REQUEST, why));
            }
            call.rights().topic(topic.name)?;
            Ok(spec(&topic))
        })
        .collect();
    let mutations = mutations::admit(call, &mut parts, request.validate_only);
    let asked = AdminRequest::CreateTopics {
        topics: good(&parts),
        validate_only: request.validate_only,
    };
    let count = parts.iter().flatten().count();
    let outcomes = admin(
        call,
        asked,
        limit(request.timeout_ms),
        count,
        |reply| match reply {
            AdminReply::Created(outcomes) => outcomes,
            _ => unreachable!("created topics answer their creation"),
        },
    )
    .await;
    let outcomes = merge(parts, outcomes);
    mutations.charge(&outcomes);
    let described: Vec<Vec<DescribedConfig>> = outcomes.iter().map(|o| describe(call, o)).collect();
    let topics = request.topics.iter().zip(outcomes.iter().zip(&described));
    let topics = topics.map(|(topic, (outcome, described))| match outcome {
        Ok(created) if !sees_configs(call, topic.name) => CreatableTopicResult {
            name: topic.name,
            topic_id: created.id,
            topic_config_error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            ..Default::default()
        },
        Ok(created) => CreatableTopicResult {
            name: topic.name,
            topic_id: created.id,
            num_partitions: created.partitions.0,
            replication_factor: created.replication,
            configs: Some(described.iter().map(row).collect()),
            ..Default::default()
        },
        Err(fault) => CreatableTopicResult {
            name: topic.name,
            error_code: fault.code,
            error_message: fault.message.as_deref(),
            ..Default::default()
        },
    });
    Ok(call.reply(&CreateTopicsResponse {
        topics: topics.collect(),
        ..Default::default()
    }))
}

fn sees_configs(call: &Call, name: &str) -> bool {
    let needs = Needs::on_topic(AclOperation::DescribeConfigs);
    let rights = call.rights().needing(needs);
    let broker = &call.context.broker;
    broker.image(|image| rights.sees(image, ResourceType::Topic, name))
}

/// What the topic obeys, or would if it were created.
fn describe(call: &Call, outcome: &Result<CreatedTopic, Fault>) -> Vec<DescribedConfig> {
    let described = outcome.as_ref().ok().map(|created| {
        let broker = &call.context.broker;
        broker.image(|image| image.describe_topic_of(&created.configs))
    });
    described.unwrap_or_default()
}

fn row(config: &DescribedConfig) -> CreatableTopicConfigs<'_> {
    CreatableTopicConfigs {
        name: config.name,
        value: config.value.as_deref(),
        read_only: config.read_only,
        config_source: source_number(config.source),
        is_sensitive: config.sensitive,
    }
}

pub(super) fn spec(topic: &CreatableTopic<'_>) -> TopicSpec {
    let assignment = |a: CreatableReplicaAssignment<'_>| {
        let nodes = a.broker_ids.iter().map(NodeId).collect();
        (PartitionIndex(a.partition_index), nodes)
    };
    let config = |c: CreatableTopicConfig<'_>| (c.name.to_owned(), c.value.map(str::to_owned));
    TopicSpec {
        name: topic.name.to_owned(),
        partitions: topic.num_partitions,
        replication: topic.replication_factor,
        assignments: topic.assignments.iter().map(assignment).collect(),
        configs: topic.configs.iter().map(config).collect(),
    }
}
