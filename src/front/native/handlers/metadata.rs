//! Metadata: topics and who owns their partitions; creates topics on the way.

use std::collections::BTreeSet;

use corelog_base::TopicId;
use corelog_cluster::ResourceType;
use corelog_rt::Runtime;
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v1::{MetadataRequest, MetadataResponse};

use super::super::call::{Call, Malformed};
use super::map::Map;
use crate::connection::Reply;
use crate::operation;

/// What an answer with all topics may take, decoded and encoded.
const WORK_BYTES: u64 = 2 << 20;

pub(in super::super) async fn handle<R: Runtime>(call: &Call<R>) -> Result<Reply, Malformed> {
    let credit = call.admit(WORK_BYTES + call.frame_bytes()).await;
    let view = call.view()?;
    let request = view.read::<MetadataRequest>()?;
    let context = &call.context;
    let (broker, rights) = (&context.broker, call.rights());
    let mut map = Map::default();
    match request.topics.as_ref() {
        None => {
            let ids: Vec<TopicId> = broker.image(|image| {
                let topics = image.topics();
                let topics = topics.filter(|t| rights.sees(image, ResourceType::Topic, &t.name));
                topics.map(|topic| topic.id).collect()
            });
            ids.into_iter().for_each(|id| map.add(context, id));
        }
        Some(names) => {
            // A topic that is named many times is told once: answers are bounded by what is there.
            let mut seen = BTreeSet::new();
            let names: Vec<(&str, bool)> = names
                .iter()
                .map(|name| name.as_str())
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
            let refused = match request.create {
                true => operation::create_missing(&rights, missing).await,
                false => Default::default(),
            };
            for (name, is_allowed) in names {
                let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
                match find(name) {
                    _ if !is_allowed => map.add_failed(name, ErrorCode::TOPIC_AUTHORIZATION_FAILED),
                    Some(id) => map.add(context, id),
                    None => map.add_failed(name, *refused.get(name).unwrap_or(&unknown)),
                }
            }
        }
    }
    let (error, message) = match map.is_cut {
        false => (ErrorCode::NONE, ""),
        true => (
            ErrorCode::MESSAGE_TOO_LARGE,
            "the metadata of all topics doesn't fit one response: ask for fewer topics, by name",
        ),
    };
    let response = MetadataResponse {
        error: error.0,
        message: message.to_owned(),
        topics: map.topics,
    };
    Ok(call.reply(&response).holding(credit))
}
