//! AlterConfigs, which replaces all that is set, and IncrementalAlterConfigs, which changes some.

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

/// These requests carry no limit of their own.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// A resource's changes as asked for.
struct Asked<'a> {
    kind: i8,
    name: &'a str,
    changes: Result<Vec<ConfigChange>, Fault>,
}

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = AlterConfigsRequest::decode(call.version, call.body())?;
    let asked = request.resources.iter().map(|resource| {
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
    let asked: Vec<Asked<'_>> = asked.collect();
    let outcomes = alter(call, &asked, true, request.validate_only).await;
    Ok(call.reply(&AlterConfigsResponse {
        responses: responses(&asked, &outcomes),
        ..Default::default()
    }))
}

pub(in super::super) async fn handle_incremental(call: &Call) -> Result<Reply, Malformed> {
    let request = IncrementalAlterConfigsRequest::decode(call.version, call.body())?;
    let asked = request.resources.iter().map(|resource| {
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
    let asked: Vec<Asked<'_>> = asked.collect();
    let outcomes = alter(call, &asked, false, request.validate_only).await;
    Ok(call.reply(&IncrementalAlterConfigsResponse {
        responses: responses(&asked, &outcomes),
        ..Default::default()
    }))
}

fn responses<'a>(
    asked: &[Asked<'a>],
    outcomes: &'a [Result<(), Fault>],
) -> Array<'a, AlterConfigsResourceResponse<'a>> {
    let responses = asked.iter().zip(outcomes);
    responses
        .map(|(asked, outcome)| AlterConfigsResourceResponse {
            error_code: outcome
                .as_ref()
                .map_or_else(|fault| fault.code, |()| ErrorCode::NONE),
            error_message: outcome
                .as_ref()
                .err()
                .and_then(|fault| fault.message.as_deref()),
            resource_type: asked.kind,
            resource_name: asked.name,
        })
        .collect()
}

fn operation(number: i8) -> Result<ConfigOperation, Fault> {
    match number {
        0 => Ok(ConfigOperation::Set),
        1 => Ok(ConfigOperation::Delete),
        2 => Ok(ConfigOperation::Append),
        3 => Ok(ConfigOperation::Subtract),
        _ => {
            let why =
                format!("unknown config operation {number}: use SET, DELETE, APPEND or SUBTRACT");
            Err(Fault::new(ErrorCode::INVALID_REQUEST, why))
        }
    }
}

async fn alter(
    call: &Call,
    asked: &[Asked<'_>],
    replace: bool,
    validate_only: bool,
) -> Vec<Result<(), Fault>> {
    let repeated = repeated(asked.iter().map(|asked| (asked.kind, asked.name)));
    // A log level is this node's own, and the controller has no part in it.
    let parts: Vec<_> = asked
        .iter()
        .filter(|asked| asked.kind != BROKER_LOGGER)
        .map(|asked| {
            authorize(call, asked.kind, asked.name)?;
            if repeated.contains(&(asked.kind, asked.name)) {
                let why = "the resource is named twice";
                return Err(Fault::new(ErrorCode::INVALID_REQUEST, why));
            }
            let resource = resource(call, asked)?;
            let changes = asked.changes.clone()?;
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
    let outcome = |asked: &Asked<'_>| match asked.kind {
        BROKER_LOGGER => Some(change_level(call, asked, validate_only)),
        _ => outcomes.next(),
    };
    asked.iter().filter_map(outcome).collect()
}

fn change_level(call: &Call, asked: &Asked<'_>, validate_only: bool) -> Result<(), Fault> {
    authorize(call, asked.kind, asked.name)?;
    check_node(asked.name, call.context.broker.node())?;
    let changes = asked.changes.clone()?;
    let changes = changes.iter().map(LevelChange::of);
    let changes = changes.collect::<Result<Vec<_>, _>>()?;
    if !validate_only && !changes.is_empty() {
        changes.iter().for_each(LevelChange::apply);
        let node = call.context.broker.node();
        let level = corelog_logging::level();
        let sentence = format!("set the log level of node {node} to {level}");
        Changes::new(&call.rights(), vec![sentence]).end(&vec![Ok(())]);
    }
    Ok(())
}

/// The broker writes to a group's dead-letter topic, and may create it. So the client that names it must be allowed both.
fn check_dead_letters(call: &Call, changes: &[ConfigChange]) -> Checked {
    for name in changes.iter().filter_map(ConfigChange::dead_letter_topic) {
        let rights = call.rights().needing(Needs::on_topic(AclOperation::Write));
        rights.topic(name)?;
        if rights
            .broker
            .image(|image| image.topic_named(name).is_none())
        {
            rights.needing(Needs::CREATE).topic(name)?;
        }
    }
    Ok(())
}

/// Only a broker itself knows its data directory. Kafka's admin client sends a broker's settings to that broker.
fn check_cordon(
    call: &Call,
    resource: &ConfigResource,
    changes: &[ConfigChange],
) -> Result<(), Fault> {
    let ConfigResource::Broker(node) = resource else {
        return Ok(());
    };
    let adds = |change: &&ConfigChange| {
        matches!(
            change.operation,
            ConfigOperation::Set | ConfigOperation::Append
        )
    };
    let cordons = changes
        .iter()
        .filter(adds)
        .filter(|change| change.name == "cordoned.log.dirs");
    for value in cordons.filter_map(|change| change.value.as_deref()) {
        let why = match value.trim() {
            "" | "*" => continue,
            _ if *node != call.context.broker.node() => {
                format!("only broker {node} knows its data directory: ask it, or use *")
            }
            dir if Path::new(dir) == Path::new(&directory(call)) => continue,
            _ => format!(
                "this broker has one data directory: name {}, or use *",
                directory(call)
            ),
        };
        return Err(Fault::new(
            ErrorCode::INVALID_REQUEST,
            format!("cordoned.log.dirs: {why}"),
        ));
    }
    Ok(())
}

fn resource(call: &Call, asked: &Asked<'_>) -> Result<ConfigResource, Fault> {
    match (asked.kind, asked.name) {
        (TOPIC, name) => Ok(ConfigResource::Topic(name.to_owned())),
        (BROKER, "") => Ok(ConfigResource::Brokers),
        (BROKER, name) => {
            let node = call.context.broker.image(|image| broker(image, name))?;
            Ok(ConfigResource::Broker(node))
        }
        (GROUP, name) => Ok(ConfigResource::Group(name.to_owned())),
        (kind, _) => Err(unknown_kind(kind)),
    }
}
