//! A change of the metadata whose answer got lost is asked for once more. What it finds done then, it has probably
//! done itself.

use corelog_base::PartitionIndex;
use corelog_cluster::{Image, Kind, NodeState, PolicyRequest, Survivor, TopicSpec, UserChange};

use crate::api::admin::{AdminReply, AdminRequest, CreatedTopic};
use crate::{Error, Result};

/// For each part of a request, whether there was something to do when it was asked first, as far as this node knew.
pub(crate) fn open_parts(request: &AdminRequest, image: &Image) -> Vec<bool> {
    match request {
        AdminRequest::CreateTopics { topics, .. } => {
            let is_new = |spec: &TopicSpec| image.topic_named(&spec.name).is_none();
            topics.iter().map(is_new).collect()
        }
        AdminRequest::DeleteTopics(ids) => {
            ids.iter().map(|id| image.topic(*id).is_some()).collect()
        }
        AdminRequest::AddPartitions { topics, .. } => {
            let grows = topics
                .iter()
                .map(|new| count(image, &new.topic) < new.total);
            grows.collect()
        }
        AdminRequest::Reassign { partitions, .. } => vec![true; partitions.len()],
        AdminRequest::SetNodeState { node, .. } => vec![image.node(*node).is_some()],
        AdminRequest::Force(asked) => vec![!goes_on(image, asked)],
        AdminRequest::Policy(PolicyRequest::AlterUsers(changes)) => {
            let is_there = |change: &UserChange| {
                let mut deleted = change.delete.iter();
                deleted.all(|m| image.users().credential(&change.name, *m).is_some())
            };
            changes.iter().map(is_there).collect()
        }
        _ => Vec::new(),
    }
}

/// What the answer to the second try means. `image` has what that try has found.
///
/// A client that is refused now may have been allowed at the first try, so its outcome is unknown.
pub(crate) fn judge(
    reply: AdminReply,
    request: &AdminRequest,
    open: &[bool],
    image: &Image,
) -> AdminReply {
    let was_open = |at: usize| open.get(at).is_some_and(|open| *open);
    match (reply, request) {
        (AdminReply::Created(outcomes), AdminRequest::CreateTopics { topics, .. }) => {
            let each = outcomes.into_iter().zip(topics).enumerate();
            let each = each.map(|(at, (outcome, spec))| match outcome {
                Err(error) if was_open(at) && is(&error, Kind::TopicExists) => {
                    created(image, spec).ok_or(error)
                }
                Err(error) if error.is_forbidden() => Err(Error::TimedOut),
                outcome => outcome,
            });
            AdminReply::Created(each.collect())
        }
        (AdminReply::Done(outcomes), request) => {
            let is_done = |at: usize, error: &Error| match request {
                AdminRequest::DeleteTopics(_) => is(error, Kind::UnknownTopicId),
                AdminRequest::AddPartitions { topics, .. } => topics
                    .get(at)
                    .is_some_and(|new| count(image, &new.topic) == new.total),
                AdminRequest::Reassign { .. } => is(error, Kind::NothingMoves),
                AdminRequest::SetNodeState {
                    node,
                    state: NodeState::Leaving,
                } => image.node(*node).is_none(),
                AdminRequest::Force(asked) => goes_on(image, asked),
                AdminRequest::Policy(_) => is(error, Kind::UnknownCredential),
                _ => false,
            };
            let each = outcomes.into_iter().enumerate();
            let each = each.map(|(at, outcome)| match outcome {
                Err(error) if was_open(at) && is_done(at, &error) => Ok(()),
                Err(error) if error.is_forbidden() => Err(Error::TimedOut),
                outcome => outcome,
            });
            AdminReply::Done(each.collect::<Vec<Result<()>>>())
        }
        (reply, _) => reply,
    }
}

fn is(error: &Error, kind: Kind) -> bool {
    matches!(error, Error::Cluster(refusal) if refusal.kind == kind)
}

fn count(image: &Image, topic: &str) -> i32 {
    let topic = image.topic_named(topic);
    topic.map_or(0, |topic| {
        i32::try_from(topic.partition_count()).unwrap_or(i32::MAX)
    })
}

/// Whether the partition goes on with this replica alone.
fn goes_on(image: &Image, asked: &Survivor) -> bool {
    let topic = image.topic(asked.topic);
    let partition = topic.and_then(|topic| topic.partition(asked.partition));
    partition.is_some_and(|p| p.replicas == [asked.replica] && p.heir(asked.replica.node).is_some())
}

/// The topic, if it is as it was asked for.
fn created(image: &Image, spec: &TopicSpec) -> Option<CreatedTopic> {
    let topic = image.topic_named(&spec.name)?;
    let partitions = count(image, &spec.name);
    let asked = match spec.assignments.len() {
        0 => spec.partitions,
        given => i32::try_from(given).unwrap_or(i32::MAX),
    };
    let copies = i16::try_from(topic.replication()).unwrap_or(i16::MAX);
    let is_set = |(name, _): &(String, Option<String>)| topic.configs().contains_key(name);
    let is_assigned = !spec.assignments.is_empty();
    let is_same = (asked < 0 || asked == partitions)
        && (spec.replication < 0 || is_assigned || spec.replication == copies)
        && spec.configs.iter().all(is_set)
        // Below level 5, a topic whose partitions were assigned has one more.
        && (is_assigned || topic.configs().len() == spec.configs.len());
    is_same.then(|| CreatedTopic {
        id: topic.id,
        partitions: PartitionIndex(partitions),
        replication: copies,
        configs: topic.configs().clone(),
    })
}

#[cfg(test)]
mod tests {
    use corelog_base::{NodeId, TopicId};
    use corelog_cluster::{ClusterId, NewPartitions, Node, Observed};

    use super::*;
    use crate::metadata::plan::Planner;

    fn ask(image: &mut Image, request: &AdminRequest) -> AdminReply {
        let around = (&[][..], &Observed::default());
        let drawn = std::cell::Cell::new(image.topics().count() as u64);
        let random = || drawn.replace(drawn.get() + 1);
        Planner::plan(image, request.clone(), around, &random).answer
    }

    /// Asks, loses the answer, and asks again. `before` is what the node knew at first.
    fn check_again(image: &mut Image, request: &AdminRequest, before: &Image) -> [AdminReply; 2] {
        let open = open_parts(request, before);
        let first = ask(image, request);
        let second = ask(image, request);
        [first, judge(second, request, &open, image)]
    }

    fn one_node() -> Image {
        let mut image = Image::default();
        let node = Node {
            id: NodeId(1),
            host: "n1".to_owned(),
            port: 9092,
            cores: 1,
            ..Node::default()
        };
        let cluster = ClusterId([5; 16]);
        ask(&mut image, &AdminRequest::RegisterNode { cluster, node });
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
        let create = AdminRequest::CreateTopics {
            topics: vec![spec.clone()],
            validate_only: false,
        };
        let blank = image.clone();
        let [first, second] = check_again(&mut image, &create, &blank);
        assert!(
            matches!(&first, AdminReply::Created(all) if all[0].is_ok()),
            "{first:?}"
        );
        assert_eq!(second, first);
        // It was there before, or somebody else made another one.
        let known = image.clone();
        let other = |spec| AdminRequest::CreateTopics {
            topics: vec![spec],
            validate_only: false,
        };
        let larger = other(TopicSpec {
            partitions: 3,
            ..spec.clone()
        });
        let compacted = other(TopicSpec {
            configs: vec![("cleanup.policy".to_owned(), Some("compact".to_owned()))],
            ..spec
        });
        for (request, before) in [(&create, &known), (&larger, &blank), (&compacted, &blank)] {
            let [_, told] = check_again(&mut image, request, before);
            let AdminReply::Created(all) = told else {
                panic!("topics are created");
            };
            assert!(is(all[0].as_ref().unwrap_err(), Kind::TopicExists));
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
        ask(&mut image, &create);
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
            assert_eq!(
                check_again(&mut image, &request, &known),
                [done.clone(), done]
            );
        }
        let unknown = AdminRequest::DeleteTopics(vec![TopicId([9; 16])]);
        let [first, second] = check_again(&mut image, &unknown, &known);
        assert!(matches!(&first, AdminReply::Done(all) if all[0].is_err()));
        assert_eq!(second, first);
    }
}
