//! Interprets the reply to a metadata change that was retried because its first reply was lost. If
//! the retry finds the change done, the first attempt has probably done it.

use corelog_base::PartitionIndex;
use corelog_cluster::{
    ErrorKind, MetadataImage, NodeState, PolicyRequest, SurvivingReplica, TopicSpec, UserChange,
};

use crate::Error;
use crate::api::admin::{AdminReply, AdminRequest, CreatedTopic};

/// Returns, for each part of a request, whether `image` still lacks its change. Called before the
/// first attempt. Empty for requests whose retries need no interpretation.
pub(crate) fn parts_to_do(request: &AdminRequest, image: &MetadataImage) -> Vec<bool> {
    match request {
        AdminRequest::CreateTopics { topics, .. } => {
            topics.iter().map(|spec| image.topic_named(&spec.name).is_none()).collect()
        }
        AdminRequest::DeleteTopics(ids) => {
            ids.iter().map(|id| image.topic(*id).is_some()).collect()
        }
        AdminRequest::AddPartitions { topics, .. } => {
            topics.iter().map(|spec| partition_count(image, &spec.topic) < spec.total).collect()
        }
        AdminRequest::Reassign { partitions, .. } => vec![true; partitions.len()],
        AdminRequest::SetNodeState { node, .. } => vec![image.node(*node).is_some()],
        AdminRequest::ForceReconfigure(survivor) => vec![!is_forced_to(image, survivor)],
        AdminRequest::Policy(PolicyRequest::AlterUsers(changes)) => {
            changes.iter().map(|change| has_credentials_to_delete(image, change)).collect()
        }
        _ => Vec::new(),
    }
}

/// Whether `image` still has every credential that `change` deletes.
fn has_credentials_to_delete(image: &MetadataImage, change: &UserChange) -> bool {
    change
        .delete
        .iter()
        .all(|mechanism| image.users().credential(&change.name, *mechanism).is_some())
}

/// Corrects the reply to a retry: an error that means "done already" becomes a success, if the part
/// was still to do before the first attempt.
///
/// `to_do` comes from [`parts_to_do`], and `image` includes what the retry has found. An
/// authorization error becomes `TimedOut`: the first attempt may have been allowed, so its outcome
/// is unknown.
pub(crate) fn interpret_reply(
    reply: AdminReply,
    request: &AdminRequest,
    to_do: &[bool],
    image: &MetadataImage,
) -> AdminReply {
    let was_to_do = |index: usize| to_do.get(index) == Some(&true);

    match (reply, request) {
        (AdminReply::Created(outcomes), AdminRequest::CreateTopics { topics, .. }) => {
            let mut corrected = Vec::new();
            for (index, (outcome, spec)) in outcomes.into_iter().zip(topics).enumerate() {
                corrected.push(match outcome {
                    Err(error) if was_to_do(index) && has_kind(&error, ErrorKind::TopicExists) => {
                        matching_topic(image, spec).ok_or(error)
                    }
                    Err(error) if error.is_forbidden() => Err(Error::TimedOut),
                    outcome => outcome,
                });
            }
            AdminReply::Created(corrected)
        }
        (AdminReply::Done(outcomes), request) => {
            let mut corrected = Vec::new();
            for (index, outcome) in outcomes.into_iter().enumerate() {
                corrected.push(match outcome {
                    Err(error) if was_to_do(index) && is_done(request, index, &error, image) => {
                        Ok(())
                    }
                    Err(error) if error.is_forbidden() => Err(Error::TimedOut),
                    outcome => outcome,
                });
            }
            AdminReply::Done(corrected)
        }
        (reply, _) => reply,
    }
}

/// Whether the part of `request` at `index` has failed with `error` because it is done already.
fn is_done(request: &AdminRequest, index: usize, error: &Error, image: &MetadataImage) -> bool {
    match request {
        AdminRequest::DeleteTopics(_) => has_kind(error, ErrorKind::UnknownTopicId),
        AdminRequest::AddPartitions { topics, .. } => {
            topics.get(index).is_some_and(|spec| partition_count(image, &spec.topic) == spec.total)
        }
        AdminRequest::Reassign { .. } => has_kind(error, ErrorKind::NoReassignmentInProgress),
        AdminRequest::SetNodeState { node, state: NodeState::Leaving } => {
            image.node(*node).is_none()
        }
        AdminRequest::ForceReconfigure(survivor) => is_forced_to(image, survivor),
        AdminRequest::Policy(_) => has_kind(error, ErrorKind::UnknownCredential),
        _ => false,
    }
}

/// Whether `error` is a refusal by the planner of this kind.
fn has_kind(error: &Error, kind: ErrorKind) -> bool {
    matches!(error, Error::Cluster(refusal) if refusal.kind == kind)
}

/// Returns the number of a topic's partitions, or 0 if the topic doesn't exist.
fn partition_count(image: &MetadataImage, topic: &str) -> i32 {
    let Some(topic) = image.topic_named(topic) else {
        return 0;
    };
    i32::try_from(topic.partition_count()).unwrap_or(i32::MAX)
}

/// Whether a forced reconfiguration has made `survivor` the only replica of its partition.
fn is_forced_to(image: &MetadataImage, survivor: &SurvivingReplica) -> bool {
    let Some(topic) = image.topic(survivor.topic) else {
        return false;
    };
    let Some(partition) = topic.partition(survivor.partition) else {
        return false;
    };

    partition.replicas == [survivor.replica]
        && partition.forced_successor(survivor.replica.node).is_some()
}

/// Describes the existing topic for a CreateTopics reply, if it matches `spec`.
fn matching_topic(image: &MetadataImage, spec: &TopicSpec) -> Option<CreatedTopic> {
    let topic = image.topic_named(&spec.name)?;
    let partitions = partition_count(image, &spec.name);
    let requested = match spec.assignments.len() {
        0 => spec.partitions,
        given => i32::try_from(given).unwrap_or(i32::MAX),
    };
    let replication_factor = i16::try_from(topic.replication_factor()).unwrap_or(i16::MAX);
    let is_assigned = !spec.assignments.is_empty();

    // A negative count requests the default, and matches any value.
    let partitions_match = requested < 0 || requested == partitions;
    let replication_matches =
        spec.replication < 0 || is_assigned || spec.replication == replication_factor;
    if !partitions_match || !replication_matches {
        return None;
    }

    let has_all_configs = spec.configs.iter().all(|(name, _)| topic.configs().contains_key(name));
    let has_other_configs = topic.configs().len() != spec.configs.len();
    if !has_all_configs || has_other_configs {
        return None;
    }

    Some(CreatedTopic {
        id: topic.id,
        partition_count: PartitionIndex(partitions),
        replication_factor,
        configs: topic.configs().clone(),
    })
}

#[cfg(test)]
mod tests {
    use corelog_base::{NodeId, TimestampMs, TopicId};
    use corelog_cluster::{ClusterId, NewPartitions, NodeRegistration, ObservedState};

    use super::*;
    use crate::metadata::plan::RequestPlanner;

    fn plan(image: &mut MetadataImage, request: &AdminRequest) -> AdminReply {
        let observed = ObservedState::default();
        let drawn = std::cell::Cell::new(image.topics().count() as u64);
        let random = || drawn.replace(drawn.get() + 1);
        let voters = [corelog_base::RaftMember { node: NodeId(1), id: 1 }];
        RequestPlanner::plan(image, request.clone(), &voters, &observed, TimestampMs(0), &random)
            .reply
    }

    /// Plans a request and then its retry, and returns both replies. `before` is the node's image
    /// before the first attempt.
    fn plan_twice(
        image: &mut MetadataImage,
        request: &AdminRequest,
        before: &MetadataImage,
    ) -> [AdminReply; 2] {
        let to_do = parts_to_do(request, before);
        let first = plan(image, request);
        let second = plan(image, request);
        [first, interpret_reply(second, request, &to_do, image)]
    }

    fn one_node() -> MetadataImage {
        let mut image = MetadataImage::default();
        let node = NodeRegistration {
            id: NodeId(1),
            host: "n1".to_owned(),
            port: 9092,
            cores: 1,
            ..NodeRegistration::default()
        };
        let cluster = ClusterId([5; 16]);
        plan(&mut image, &AdminRequest::RegisterNode { cluster, node });
        image
    }

    #[test]
    fn a_topic_that_the_lost_try_has_made_counts_as_made() {
        let mut image = one_node();
        let spec = TopicSpec {
            name: "t".to_owned(),
            partitions: 2,
            replication: 1,
            ..TopicSpec::default()
        };
        let create =
            AdminRequest::CreateTopics { topics: vec![spec.clone()], validate_only: false };

        let blank = image.clone();
        let [first, second] = plan_twice(&mut image, &create, &blank);
        assert!(
            matches!(&first, AdminReply::Created(outcomes) if outcomes[0].is_ok()),
            "{first:?}"
        );
        assert_eq!(second, first);

        // The topic existed before, or another client has created a different one.
        let known = image.clone();
        let other = |spec| AdminRequest::CreateTopics { topics: vec![spec], validate_only: false };
        let larger = other(TopicSpec { partitions: 3, ..spec.clone() });
        let compacted = other(TopicSpec {
            configs: vec![("cleanup.policy".to_owned(), Some("compact".to_owned()))],
            ..spec
        });

        for (request, before) in [(&create, &known), (&larger, &blank), (&compacted, &blank)] {
            let [_, reply] = plan_twice(&mut image, request, before);
            let AdminReply::Created(outcomes) = reply else {
                panic!("topics are created");
            };
            assert!(has_kind(outcomes[0].as_ref().unwrap_err(), ErrorKind::TopicExists));
        }
    }

    #[test]
    fn what_the_lost_try_has_changed_counts_as_changed() {
        let mut image = one_node();
        let create = AdminRequest::CreateTopics {
            topics: vec![TopicSpec {
                name: "t".to_owned(),
                partitions: 2,
                replication: 1,
                ..TopicSpec::default()
            }],
            validate_only: false,
        };
        plan(&mut image, &create);
        let known = image.clone();
        let id = image.topic_named("t").unwrap().id;

        let grow = AdminRequest::AddPartitions {
            topics: vec![NewPartitions {
                topic: "t".to_owned(),
                total: 4,
                assignments: Vec::new(),
            }],
            validate_only: false,
        };
        let delete = AdminRequest::DeleteTopics(vec![id]);
        for request in [grow, delete] {
            let done = AdminReply::Done(vec![Ok(())]);
            assert_eq!(plan_twice(&mut image, &request, &known), [done.clone(), done]);
        }

        let unknown = AdminRequest::DeleteTopics(vec![TopicId([9; 16])]);
        let [first, second] = plan_twice(&mut image, &unknown, &known);
        assert!(matches!(&first, AdminReply::Done(outcomes) if outcomes[0].is_err()));
        assert_eq!(second, first);
    }
}
