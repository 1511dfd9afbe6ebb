//! Changes of the metadata.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_broker::{AdminReply, AdminRequest, Error, Outcomes};
use corelog_cluster::{Error as PlanError, Kind, TopicSpec, check_topic_name};
use corelog_wire::kafka::ErrorCode;

use super::changes::{self, Changes};
use super::error::code;
use super::mutations::admit_automatic_topic;
use super::rights::Rights;
use crate::access::Needs;
use crate::quota::Admission;

/// How long a topic that is created on the way may take; the client asks again after it.
const CREATE_WAIT_MAX: Duration = Duration::from_secs(10);

/// Asks for changes of the metadata; gives `count` outcomes. Asks nothing if there are none. The caller has
/// checked the ACLs; this logs who has changed what.
pub async fn admin<T>(
    rights: &Rights<'_>,
    request: AdminRequest,
    limit: Duration,
    count: usize,
    outcomes: impl FnOnce(AdminReply) -> Outcomes<T>,
) -> Outcomes<T> {
    if count == 0 {
        return Vec::new();
    }
    let broker = rights.broker;
    let sentences = broker.image(|image| changes::of_admin(image, &request));
    let changes = Changes::new(rights, sentences);
    let outcomes = match rights.ask_controller(request, limit).await {
        Ok(reply) => outcomes(reply),
        Err(error) => std::iter::repeat_with(|| Err::<T, Error>(error.clone()))
            .take(count)
            .collect(),
    };
    changes.end(&outcomes);
    outcomes
}

/// The outcomes of everything but created topics.
pub fn done(reply: AdminReply) -> Outcomes<()> {
    match reply {
        AdminReply::Done(outcomes) => outcomes,
        _ => unreachable!("changes are answered as done"),
    }
}

/// Creates topics that were asked for by name and are not there, if the broker and the ACLs permit it.
/// Gives why a topic is not there all the same; an empty map if none may be created.
pub(crate) async fn create_missing<'n>(
    rights: &Rights<'_>,
    names: impl Iterator<Item = &'n str>,
) -> BTreeMap<&'n str, ErrorCode> {
    let broker = rights.broker;
    let rights = rights.needing(Needs::CREATE);
    let mut refused = BTreeMap::new();
    if !broker.image(|image| image.broker_settings().auto_create_topics) {
        return refused;
    }
    let mut missing: BTreeMap<&str, ErrorCode> = BTreeMap::new();
    for name in names {
        if let Err(denied) = rights.topic(name) {
            refused.insert(name, denied.code());
            continue;
        }
        match check_topic_name(name) {
            // Whether it happens may stay open: the client asks again.
            Ok(()) => drop(missing.insert(name, ErrorCode::LEADER_NOT_AVAILABLE)),
            Err(_) => drop(refused.insert(name, ErrorCode::INVALID_TOPIC_EXCEPTION)),
        }
    }
    // The client asks again for the topics that its quota doesn't permit yet.
    let account = rights.session.account();
    let is_beyond_quota = || admit_automatic_topic(broker, account) == Admission::Refused;
    refused.extend(missing.extract_if(.., |_, _| is_beyond_quota()));
    if missing.is_empty() {
        return refused;
    }
    let topics = missing
        .keys()
        .map(|name| broker.image(|image| TopicSpec::by_default(image, name)));
    let request = AdminRequest::CreateTopics {
        topics: topics.collect(),
        validate_only: false,
    };
    let sentences = broker.image(|image| changes::of_admin(image, &request));
    let changes = Changes::new(&rights, sentences);
    match rights.ask_controller(request, CREATE_WAIT_MAX).await {
        Ok(AdminReply::Created(outcomes)) => {
            changes.end(&outcomes);
            for (known, outcome) in missing.values_mut().zip(outcomes) {
                match outcome {
                    // Another connection is quicker, but not yet done: the client asks again.
                    Ok(_)
                    | Err(Error::Cluster(PlanError {
                        kind: Kind::TopicExists,
                        ..
                    })) => {}
                    Err(error) => *known = code(&error),
                }
            }
        }
        Ok(_) => unreachable!("created topics answer their creation"),
        Err(error) => changes.end::<()>(&vec![Err(error); missing.len()]),
    }
    refused.extend(missing);
    refused
}
