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

/// Handles CreateTopics: has the controller create each topic, subject to the mutation quota, and
/// returns its id and configs.
pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = CreateTopicsRequest::decode(call.version, call.body())?;
    let repeated = repeated(request.topics.iter().map(|topic| topic.name));
    let mut parts: Vec<Result<TopicSpec, Fault>> = request
        .topics
        .iter()
        .map(|topic| {
            if repeated.contains(topic.name) {
                let message = "the topic is named twice";
                return Err(Fault::new(ErrorCode::INVALID_REQUEST, message));
            }
            call.rights().topic(topic.name)?;
            Ok(spec(&topic))
        })
        .collect();
    let quota = mutations::admit(call, &mut parts, request.validate_only);
    let admin_request = AdminRequest::CreateTopics {
        topics: good(&parts),
        validate_only: request.validate_only,
    };
    let count = parts.iter().flatten().count();
    let outcomes = admin(
        call,
        admin_request,
        limit(request.timeout_ms),
        count,
        |reply| match reply {
            AdminReply::Created(outcomes) => outcomes,
            _ => unreachable!("the reply to CreateTopics lists the created topics"),
        },
    )
    .await;
    let outcomes = merge(parts, outcomes);
    quota.charge(&outcomes);
    let described: Vec<Vec<DescribedConfig>> = outcomes.iter().map(|outcome| describe(call, outcome)).collect();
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
        Err(error) => CreatableTopicResult {
            name: topic.name,
            error_code: error.code,
            error_message: error.message.as_deref(),
            ..Default::default()
        },
    });
    Ok(call.reply(&CreateTopicsResponse {
        topics: topics.collect(),
        ..Default::default()
    }))
}

/// Returns whether the client has DescribeConfigs on the topic `name`.
fn sees_configs/*>may_describe_configs*/(call: &Call, name: &str) -> bool {
    let needs = Needs::on_topic(AclOperation::DescribeConfigs);
    let authorizer = call.rights().needing(needs);
    let broker = &call.context.broker;
    broker.image(|image| authorizer.sees(image, ResourceType::Topic, name))
}

/// Returns the configs that a created topic has, or that a validated one would have. Empty if the
/// creation has failed.
fn describe/*>effective_configs*/(call: &Call, outcome: &Result<CreatedTopic, Fault>) -> Vec<DescribedConfig> {
    let described = outcome.as_ref().ok().map(|created| {
        let broker = &call.context.broker;
        broker.image(|image| image.describe_topic_of(&created.configs))
    });
    described.unwrap_or_default()
}

/// Builds a config's entry in a CreateTopics response.
fn row/*>config_to_wire*/(config: &DescribedConfig) -> CreatableTopicConfigs<'_> {
    CreatableTopicConfigs {
        name: config.name,
        value: config.value.as_deref(),
        read_only: config.read_only,
        config_source: source_number(config.source),
        is_sensitive: config.sensitive,
    }
}

/// Converts a topic to create from its wire form, without validating it.
pub(super) fn spec/*>parse_topic_spec*/(topic: &CreatableTopic<'_>) -> TopicSpec {
    let assignment = |assigned: CreatableReplicaAssignment<'_>| {
        let nodes = assigned.broker_ids.iter().map(NodeId).collect();
        (PartitionIndex(assigned.partition_index), nodes)
    };
    let config = |entry: CreatableTopicConfig<'_>| (entry.name.to_owned(), entry.value.map(str::to_owned));
    TopicSpec {
        name: topic.name.to_owned(),
        partitions: topic.num_partitions,
        replication: topic.replication_factor,
        assignments: topic.assignments.iter().map(assignment).collect(),
        configs: topic.configs.iter().map(config).collect(),
    }
}
