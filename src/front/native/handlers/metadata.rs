//! Metadata: topics and who owns their partitions; creates topics on the way.

use std::collections::BTreeSet;

use corelog_base::TopicId;
use corelog_cluster::ResourceType;
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::{v1, v2};

use super::super::call::{Call, Malformed};
use super::super::routes::nodes;
use super::map::Map;
use crate::connection::Reply;
use crate::operation;

/// What an answer with all topics may take, decoded and encoded.
pub(super) const WORK_BYTES: u64 = 2 << 20;

/// A request of any version.
struct Asked<'a> {
    /// None: all.
    names: Option<Vec<&'a str>>,
    create: bool,
}

pub(in super::super) async fn handle_v1(call: &Call) -> Result<Reply, Malformed> {
    let credit = call.admit(WORK_BYTES + call.frame_bytes()).await;
    let view = call.view()?;
    let request = view.read::<v1::MetadataRequest>()?;
    let names = request.topics.as_ref().map(|names| names.iter());
    let names = names.map(|names| names.map(|name| name.as_str()).collect());
    let mut map = Map::of_version_1();
    let create = request.create;
    fill(call, Asked { names, create }, &mut map).await;
    let (error, message) = outcome(&map);
    let response = v1::MetadataResponse {
        error,
        message,
        topics: map.into_version_1(),
    };
    Ok(call.reply(&response).holding(credit))
}

/// Without `watch`: see `watch.rs` for the other kind.
pub(in super::super) async fn handle_v2(call: &Call) -> Result<Reply, Malformed> {
    let credit = call.admit(WORK_BYTES + call.frame_bytes()).await;
    let view = call.view()?;
    let request = view.read::<v2::MetadataRequest>()?;
    let names = request.topics.as_ref().map(|names| names.iter());
    let names = names.map(|names| names.map(|name| name.as_str()).collect());
    let nodes = nodes(&call.context.broker, &call.context.address);
    let mut map = Map::beside(&nodes);
    let create = request.create;
    fill(call, Asked { names, create }, &mut map).await;
    let (error, message) = outcome(&map);
    let response = v2::MetadataResponse {
        error,
        message,
        nodes,
        topics: map.topics,
    };
    Ok(call.reply(&response).holding(credit))
}

async fn fill(call: &Call, asked: Asked<'_>, map: &mut Map) {
    let broker = &call.context.broker;
    let rights = call.rights();
    match asked.names {
        None => {
            let ids: Vec<TopicId> = broker.image(|image| {
                let topics = image.topics();
                let topics = topics.filter(|t| rights.sees(image, ResourceType::Topic, &t.name));
                topics.map(|topic| topic.id).collect()
            });
            ids.into_iter().for_each(|id| map.add(broker, id));
        }
        Some(names) => {
            // A topic that is named many times is told once: answers are bounded by what is there.
            let mut seen = BTreeSet::new();
            let names: Vec<(&str, bool)> = names
                .into_iter()
                .filter(|name| seen.insert(*name))
                .map(|name| (name, rights.topic(name).is_ok()))
                .collect();
            let find = |name: &str| broker.image(|image| image.topic_named(name).map(|t| t.id));
            let allowed = names
                .iter()
                .filter_map(|(name, is_allowed)| is_allowed.then_some(*name));
            let missing = allowed.filter(|name| find(name).is_none());
            // Another node may have acknowledged its creation a moment ago.
            if missing.clone().next().is_some() {
                broker.catch_up_metadata().await;
            }
            let refused = if asked.create {
                operation::create_missing(&rights, missing).await
            } else {
                Default::default()
            };
            for (name, is_allowed) in names {
                let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
                match find(name) {
                    _ if !is_allowed => map.add_failed(name, ErrorCode::TOPIC_AUTHORIZATION_FAILED),
                    Some(id) => map.add(broker, id),
                    None => map.add_failed(name, *refused.get(name).unwrap_or(&unknown)),
                }
            }
        }
    }
}

fn outcome(map: &Map) -> (i16, String) {
    let why = "the metadata of all topics doesn't fit one response: ask for fewer topics, by name";
    if map.is_cut {
        (ErrorCode::MESSAGE_TOO_LARGE.0, why.to_owned())
    } else {
        (ErrorCode::NONE.0, String::new())
    }
}
