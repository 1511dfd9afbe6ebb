//! AlterConfigs, which replaces all configs of a resource, and IncrementalAlterConfigs, which
//! changes only the named ones.

use std::path::Path;
use std::time::Duration;

use corelog_broker::AdminRequest;
use corelog_cluster::{AclOperation, ConfigChange, ConfigOperation, ConfigResource, repeated};
use corelog_front::Needs;
use corelog_front::Reply;
use corelog_front::kafka::handlers::admin::{admin, done};
use corelog_front::kafka::handlers::parts::{good, merge};
use corelog_front::kafka::{Call, Fault, Malformed};
use corelog_front::operation::{Changes, Checked};
use corelog_wire::kafka::{
    AlterConfigsRequest, AlterConfigsResourceResponse, AlterConfigsResponse, Array, ErrorCode,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};

use super::describe_configs::{
    BROKER, BROKER_LOGGER, GROUP, TOPIC, authorize, broker, unknown_kind,
};
use super::describe_log_dirs::directory;
use super::logger::{LevelChange, check_node};

/// How long to wait for the controller. These requests carry no timeout of their own.
const WAIT_MAX/*>CONTROLLER_TIMEOUT*/: Duration = Duration::from_secs(30);

/// The config changes that a request has for one resource.
struct Asked/*>ResourceChanges*/<'a> {
    /// Kafka's code for the type of the resource, such as [`TOPIC`].
    kind/*>resource_type*/: i8,
    name: &'a str,
    /// The changes, or an error if one has an unknown operation.
    changes: Result<Vec<ConfigChange>, Fault>,
}

/// Handles AlterConfigs: replaces all dynamic configs of each resource.
pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = AlterConfigsRequest::decode(call.version, call.body())?;
    let requested = request.resources.iter().map(|resource| {
        let changes = resource.configs.iter().map(|config| ConfigChange {
            name: config.name.to_owned(),
            operation: ConfigOperation::Set,
            value: config.value.map(str::to_owned),
        });
        Asked {
            kind: resource.resource_type,
            name: resource.resource_name,
            changes: Ok(changes.collect()),
        }
    });
    let requested: Vec<Asked<'_>> = requested.collect();
    let outcomes = alter(call, &requested, true, request.validate_only).await;
    Ok(call.reply(&AlterConfigsResponse {
        responses: responses(&requested, &outcomes),
        ..Default::default()
    }))
}

/// Handles IncrementalAlterConfigs: sets, deletes, appends to or subtracts from single configs.
pub(in super::super) async fn handle_incremental(call: &Call) -> Result<Reply, Malformed> {
    let request = IncrementalAlterConfigsRequest::decode(call.version, call.body())?;
    let requested = request.resources.iter().map(|resource| {
        let changes = resource.configs.iter().map(|config| {
            Ok(ConfigChange {
                name: config.name.to_owned(),
                operation: operation(config.config_operation)?,
                value: config.value.map(str::to_owned),
            })
        });
        Asked {
            kind: resource.resource_type,
            name: resource.resource_name,
            changes: changes.collect(),
        }
    });
    let requested: Vec<Asked<'_>> = requested.collect();
    let outcomes = alter(call, &requested, false, request.validate_only).await;
    Ok(call.reply(&IncrementalAlterConfigsResponse {
        responses: responses(&requested, &outcomes),
        ..Default::default()
    }))
}

/// Pairs each requested resource with its outcome, for the response.
fn responses/*>resource_responses*/<'a>(
    requested: &[Asked<'a>],
    outcomes: &'a [Result<(), Fault>],
) -> Array<'a, AlterConfigsResourceResponse<'a>> {
    let responses = requested.iter().zip(outcomes);
    responses
        .map(|(requested, outcome)| AlterConfigsResourceResponse {
            error_code: outcome
                .as_ref()
                .map_or_else(|error| error.code, |()| ErrorCode::NONE),
            error_message: outcome
                .as_ref()
                .err()
                .and_then(|error| error.message.as_deref()),
            resource_type: requested.kind,
            resource_name: requested.name,
        })
        .collect()
}

/// Converts Kafka's code for an operation of IncrementalAlterConfigs.
fn operation/*>parse_operation*/(number: i8) -> Result<ConfigOperation, Fault> {
    match number {
        0 => Ok(ConfigOperation::Set),
        1 => Ok(ConfigOperation::Delete),
        2 => Ok(ConfigOperation::Append),
        3 => Ok(ConfigOperation::Subtract),
        _ => {
            let message =
                format!("unknown config operation {number}: use SET, DELETE, APPEND or SUBTRACT");
            Err(Fault::new(ErrorCode::INVALID_REQUEST, message))
        }
    }
}

/// Authorizes, validates and applies config changes, and returns one outcome per resource, in
/// order. With `replace`, configs that the request doesn't name are removed.
async fn alter/*>alter_resources*/(
    call: &Call,
    requested: &[Asked<'_>],
    replace: bool,
    validate_only: bool,
) -> Vec<Result<(), Fault>> {
    let repeated = repeated(requested.iter().map(|requested| (requested.kind, requested.name)));
    // The log level is local to this node, so its changes don't go to the controller.
    let parts: Vec<_> = requested
        .iter()
        .filter(|requested| requested.kind != BROKER_LOGGER)
        .map(|requested| {
            authorize(call, requested.kind, requested.name)?;
            if repeated.contains(&(requested.kind, requested.name)) {
                let message = "the resource is named twice";
                return Err(Fault::new(ErrorCode::INVALID_REQUEST, message));
            }
            let resource = resource(call, requested)?;
            let changes = requested.changes.clone()?;
            check_cordon(call, &resource, &changes)?;
            check_dead_letters(call, &changes)?;
            Ok((resource, changes))
        })
        .collect();
    let resources = good(&parts);
    let count = resources.len();
    let request = AdminRequest::AlterConfigs {
        resources,
        replace,
        validate_only,
    };
    let mut outcomes = merge(parts, admin(call, request, WAIT_MAX, count, done).await).into_iter();
    let outcome = |requested: &Asked<'_>| match requested.kind {
        BROKER_LOGGER => Some(change_level(call, requested, validate_only)),
        _ => outcomes.next(),
    };
    requested.iter().filter_map(outcome).collect()
}

/// Applies the changes of a `BROKER_LOGGER` resource to this node's log level, and logs the change.
fn change_level/*>alter_log_level*/(call: &Call, requested: &Asked<'_>, validate_only: bool) -> Result<(), Fault> {
    authorize(call, requested.kind, requested.name)?;
    check_node(requested.name, call.context.broker.node())?;
    let changes = requested.changes.clone()?;
    let changes = changes.iter().map(LevelChange::of);
    let changes = changes.collect::<Result<Vec<_>, _>>()?;
    if !validate_only && !changes.is_empty() {
        changes.iter().for_each(LevelChange::apply);
        let node = call.context.broker.node();
        let level = corelog_logging::level();
        let description = format!("set the log level of node {node} to {level}");
        Changes::new(&call.rights(), vec![description]).end(&vec![Ok(())]);
    }
    Ok(())
}

/// Requires Write on each dead-letter topic that the changes name, and Create if the topic doesn't
/// exist. The broker will write to that topic, and may create it, on the client's behalf.
fn check_dead_letters/*>authorize_dead_letter_topics*/(call: &Call, changes: &[ConfigChange]) -> Checked {
    for name in changes.iter().filter_map(ConfigChange::dead_letter_topic) {
        let authorizer = call.rights().needing(Needs::on_topic(AclOperation::Write));
        authorizer.topic(name)?;
        if authorizer
            .broker
            .image(|image| image.topic_named(name).is_none())
        {
            authorizer.needing(Needs::CREATE).topic(name)?;
        }
    }
    Ok(())
}

/// Checks that a new value of `cordoned.log.dirs` is empty, `*`, or this broker's data directory.
///
/// Only the broker itself can check a path. Kafka's admin client sends a broker's settings to that
/// broker.
fn check_cordon/*>check_cordoned_log_dirs*/(
    call: &Call,
    resource: &ConfigResource,
    changes: &[ConfigChange],
) -> Result<(), Fault> {
    let ConfigResource::Broker(node) = resource else {
        return Ok(());
    };
    let adds_value = |change: &&ConfigChange| {
        matches!(
            change.operation,
            ConfigOperation::Set | ConfigOperation::Append
        )
    };
    let cordons = changes
        .iter()
        .filter(adds_value)
        .filter(|change| change.name == "cordoned.log.dirs");
    for value in cordons.filter_map(|change| change.value.as_deref()) {
        let message = match value.trim() {
            "" | "*" => continue,
            _ if *node != call.context.broker.node() => {
                format!("only broker {node} can check its path: send the request there, or use *")
            }
            dir if Path::new(dir) == Path::new(&directory(call)) => continue,
            _ => format!(
                "this broker has one data directory: name {}, or use *",
                directory(call)
            ),
        };
        return Err(Fault::new(
            ErrorCode::INVALID_REQUEST,
            format!("cordoned.log.dirs: {message}"),
        ));
    }
    Ok(())
}

/// Resolves the type and name of a config resource. An empty broker name means the defaults of all
/// brokers.
fn resource/*>parse_resource*/(call: &Call, requested: &Asked<'_>) -> Result<ConfigResource, Fault> {
    match (requested.kind, requested.name) {
        (TOPIC, name) => Ok(ConfigResource::Topic(name.to_owned())),
        (BROKER, "") => Ok(ConfigResource::Brokers),
        (BROKER, name) => {
            let node = call.context.broker.image(|image| broker(image, name))?;
            Ok(ConfigResource::Broker(node))
        }
        (GROUP, name) => Ok(ConfigResource::Group(name.to_owned())),
        (resource_type, _) => Err(unknown_kind(resource_type)),
    }
}
