//! DescribeConfigs: every configuration, with its default and where its value comes from.

use std::collections::BTreeSet;

use corelog_base::NodeId;
use corelog_cluster::{ConfigType, DescribedConfig, Image};
use corelog_front::Reply;
use corelog_front::kafka::{Call, Fault, Malformed};
use corelog_front::operation::{Checked, source_number};
use corelog_wire::kafka::{
    Array, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym, ErrorCode,
};

use super::logger;

/// Kafka's config resource type of a topic.
pub(super) const TOPIC: i8 = 2;
/// Kafka's config resource type of a broker.
pub(super) const BROKER: i8 = 4;
/// Kafka's config resource type of a broker's log levels.
pub(super) const BROKER_LOGGER: i8 = 8;
/// Kafka's config resource type of a group.
pub(super) const GROUP: i8 = 32;

/// The estimated memory for describing and encoding all configs of one resource.
const TABLE_BYTES/*>DESCRIBED_RESOURCE_BYTES*/: u64 = 16 << 10;

/// The optional fields that the client requests for each config.
#[derive(Clone, Copy)]
struct Detail/*>IncludedConfigFields*/ {
    synonyms: bool,
    documentation: bool,
}

/// Handles DescribeConfigs: returns the configs of each requested topic, broker, logger or group.
pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = DescribeConfigsRequest::decode(call.version, call.body())?;
    let included = Detail {
        synonyms: request.include_synonyms,
        documentation: request.include_documentation,
    };
    let local_node = call.context.broker.node();
    let mut seen = BTreeSet::new();
    let resources = request.resources.iter();
    let is_first_mention: Vec<bool> = resources
        .map(|resource| seen.insert((resource.resource_type, resource.resource_name)))
        .collect();
    let credit = call
        .session
        .pools()
        .take_work(TABLE_BYTES * seen.len() as u64)
        .await;
    let resources = request.resources.iter().zip(&is_first_mention);
    let described = resources.map(|(resource, is_first_mention)| {
        if !is_first_mention {
            let message = "the resource is named twice";
            return Err(Fault::new(ErrorCode::INVALID_REQUEST, message));
        }
        authorize(call, resource.resource_type, resource.resource_name)?;
        let broker = &call.context.broker;
        broker.image(|image| describe(image, local_node, &resource))
    });
    let described: Vec<Result<Vec<DescribedConfig>, Fault>> = described.collect();
    let results = request
        .resources
        .iter()
        .zip(&described)
        .map(|(resource, described)| {
            let result = DescribeConfigsResult {
                resource_type: resource.resource_type,
                resource_name: resource.resource_name,
                ..Default::default()
            };
            match described {
                Ok(configs) => DescribeConfigsResult {
                    configs: configs.iter().map(|config| row(config, included)).collect(),
                    ..result
                },
                Err(error) => DescribeConfigsResult {
                    error_code: error.code,
                    error_message: error.message.as_deref(),
                    ..result
                },
            }
        });
    let reply = call.reply(&DescribeConfigsResponse {
        results: results.collect(),
        ..Default::default()
    });
    Ok(reply.holding(credit))
}

/// Checks the ACLs for a resource's configs. Topics and groups have their own ACLs, and all other
/// types use the cluster's.
pub(super) fn authorize/*>authorize_config_resource*/(call: &Call, resource_type: i8, name: &str) -> Checked {
    match resource_type {
        TOPIC => call.rights().topic(name),
        GROUP => call.rights().group(name),
        _ => call.rights().cluster(),
    }
}

/// Returns the requested configs of one resource, or all of them if the request names none.
fn describe/*>describe_resource*/(
    image: &Image,
    local_node: NodeId,
    resource: &DescribeConfigsResource<'_>,
) -> Result<Vec<DescribedConfig>, Fault> {
    let name = resource.resource_name;
    let mut configs = match (resource.resource_type, name) {
        (TOPIC, name) => {
            corelog_cluster::check_topic_name(name)
                .map_err(|error| Fault::from(corelog_broker::Error::Cluster(error)))?;
            let topic = image.topic_named(name);
            image.describe_topic(topic.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?)
        }
        (BROKER, "") => image.describe_brokers(),
        (BROKER, name) => image.describe_broker(broker(image, name)?),
        (GROUP, "") => {
            let message = "the group id is empty";
            return Err(Fault::new(ErrorCode::INVALID_REQUEST, message));
        }
        (GROUP, group) => image.describe_group(group),
        (BROKER_LOGGER, name) => {
            logger::check_node(name, local_node)?;
            vec![logger::describe()]
        }
        (resource_type, _) => return Err(unknown_kind(resource_type)),
    };
    // An empty list requests all configs, as a null list does.
    let keys = resource.configuration_keys.as_ref();
    if let Some(keys) = keys.filter(|keys| !keys.is_empty()) {
        let requested: Vec<&str> = keys.iter().collect();
        configs.retain(|config| requested.contains(&config.name));
    }
    Ok(configs)
}

/// Parses a resource name as the id of a registered broker.
pub(super) fn broker/*>parse_broker_id*/(image: &Image, name: &str) -> Result<NodeId, Fault> {
    let node = name.parse().ok().map(NodeId);
    let registered = node.filter(|node| image.node(*node).is_some());
    registered.ok_or_else(|| {
        let message = format!("there is no broker {name:?}: use the id of a registered broker");
        Fault::new(ErrorCode::INVALID_REQUEST, message)
    })
}

/// Returns the error for a resource type that has no configs in corelog.
pub(super) fn unknown_kind/*>unknown_resource_type*/(resource_type: i8) -> Fault {
    let message = format!("resource type {resource_type} has no configs in corelog");
    Fault::new(ErrorCode::INVALID_REQUEST, message)
}

/// Builds a config's entry in the response, with synonyms and documentation if requested.
fn row/*>config_to_wire*/(config: &DescribedConfig, included: Detail) -> DescribeConfigsResourceResult<'_> {
    let synonyms: Array<'_, _> = if included.synonyms {
        config
            .synonyms
            .iter()
            .map(|synonym| DescribeConfigsSynonym {
                name: synonym.name,
                value: synonym.value.as_deref(),
                source: source_number(synonym.source),
            })
            .collect()
    } else {
        Array::EMPTY
    };
    DescribeConfigsResourceResult {
        name: config.name,
        value: config.value.as_deref(),
        read_only: config.read_only,
        config_source: source_number(config.source),
        is_sensitive: config.sensitive,
        synonyms,
        config_type: type_number(config.kind),
        documentation: included.documentation.then_some(config.documentation),
    }
}

/// Returns Kafka's code for the data type of a config.
fn type_number/*>config_type_code*/(kind: ConfigType) -> i8 {
    match kind {
        ConfigType::Boolean => 1,
        ConfigType::String => 2,
        ConfigType::Int => 3,
        ConfigType::Short => 4,
        ConfigType::Long => 5,
        ConfigType::Double => 6,
        ConfigType::List => 7,
        ConfigType::Password => 9,
    }
}
