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

/// Kafka's numbers of what has configurations.
pub(super) const TOPIC: i8 = 2;
pub(super) const BROKER: i8 = 4;
pub(super) const BROKER_LOGGER: i8 = 8;
pub(super) const GROUP: i8 = 32;

/// About what one resource takes, described and encoded.
const TABLE_BYTES: u64 = 16 << 10;

/// What the client wants to read of each configuration.
#[derive(Clone, Copy)]
struct Detail {
    synonyms: bool,
    documentation: bool,
}

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = DescribeConfigsRequest::decode(call.version, call.body())?;
    let detail = Detail {
        synonyms: request.include_synonyms,
        documentation: request.include_documentation,
    };
    let own = call.context.broker.node();
    let mut seen = BTreeSet::new();
    let resources = request.resources.iter();
    let is_new: Vec<bool> = resources
        .map(|resource| seen.insert((resource.resource_type, resource.resource_name)))
        .collect();
    let credit = call
        .session
        .pools()
        .take_work(TABLE_BYTES * seen.len() as u64)
        .await;
    let resources = request.resources.iter().zip(&is_new);
    let described = resources.map(|(resource, is_new)| {
        if !is_new {
            let why = "the resource is named twice";
            return Err(Fault::new(ErrorCode::INVALID_REQUEST, why));
        }
        authorize(call, resource.resource_type, resource.resource_name)?;
        let broker = &call.context.broker;
        broker.image(|image| describe(image, own, &resource))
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
                    configs: configs.iter().map(|config| row(config, detail)).collect(),
                    ..result
                },
                Err(fault) => DescribeConfigsResult {
                    error_code: fault.code,
                    error_message: fault.message.as_deref(),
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

/// The configs of all but topics and groups are the cluster's.
pub(super) fn authorize(call: &Call, kind: i8, name: &str) -> Checked {
    match kind {
        TOPIC => call.rights().topic(name),
        GROUP => call.rights().group(name),
        _ => call.rights().cluster(),
    }
}

fn describe(
    image: &Image,
    own: NodeId,
    resource: &DescribeConfigsResource<'_>,
) -> Result<Vec<DescribedConfig>, Fault> {
    let name = resource.resource_name;
    let mut configs = match (resource.resource_type, name) {
        (TOPIC, name) => {
            corelog_cluster::check_topic_name(name)
                .map_err(|e| Fault::from(corelog_broker::Error::Cluster(e)))?;
            let topic = image.topic_named(name);
            image.describe_topic(topic.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?)
        }
        (BROKER, "") => image.describe_brokers(),
        (BROKER, name) => image.describe_broker(broker(image, name)?),
        (GROUP, "") => {
            let why = "the group id is empty";
            return Err(Fault::new(ErrorCode::INVALID_REQUEST, why));
        }
        (GROUP, group) => image.describe_group(group),
        (BROKER_LOGGER, name) => {
            logger::check_node(name, own)?;
            vec![logger::describe()]
        }
        (kind, _) => return Err(unknown_kind(kind)),
    };
    // An empty list asks for all, as none does.
    let keys = resource.configuration_keys.as_ref();
    if let Some(keys) = keys.filter(|keys| !keys.is_empty()) {
        let wanted: Vec<&str> = keys.iter().collect();
        configs.retain(|config| wanted.contains(&config.name));
    }
    Ok(configs)
}

/// A broker that is registered, from the name of a resource.
pub(super) fn broker(image: &Image, name: &str) -> Result<NodeId, Fault> {
    let node = name.parse().ok().map(NodeId);
    let known = node.filter(|node| image.node(*node).is_some());
    known.ok_or_else(|| {
        let why = format!("there is no broker {name:?}: its id is expected");
        Fault::new(ErrorCode::INVALID_REQUEST, why)
    })
}

pub(super) fn unknown_kind(kind: i8) -> Fault {
    let why = format!("resource type {kind} has no configs in corelog");
    Fault::new(ErrorCode::INVALID_REQUEST, why)
}

fn row(config: &DescribedConfig, detail: Detail) -> DescribeConfigsResourceResult<'_> {
    let synonyms: Array<'_, _> = if detail.synonyms {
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
        documentation: detail.documentation.then_some(config.documentation),
    }
}

fn type_number(kind: ConfigType) -> i8 {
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
