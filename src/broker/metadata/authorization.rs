//! The permissions that each metadata change requires. The listeners check the same permissions
//! before they forward a change to the controller.

use corelog_base::PairChange;
use corelog_cluster::AclOperation::{Alter, AlterConfigs, ClusterAction, Create, Delete, Write};
use corelog_cluster::{
    AclOperation, Action, CLUSTER_RESOURCE, ConfigChange, ConfigResource, Image, MirrorRequest,
    PolicyRequest, ResourceType,
};

use crate::api::admin::AdminRequest;
use crate::{Error, Outcomes};

impl AdminRequest {
    /// Returns the actions that the ACLs must allow, with one list per part of the request. The
    /// first action of a list is on the resource that the part changes.
    pub fn actions/*>required_actions*/(&self, image: &Image) -> Vec<Vec<Action>> {
        let on_cluster = |operation, part_count| vec![vec![cluster(operation)]; part_count];
        match self {
            Self::Envelope(_, request) => request.actions(image),
            Self::CreateTopics { topics, .. } => topics
                .iter()
                .map(|spec| vec![topic(Create, &spec.name)])
                .collect(),
            Self::DeleteTopics(ids) => {
                // An unknown id requires no permission, because the planner rejects it.
                let action = |id| image.topic(id).map(|existing| topic(Delete, &existing.name));
                ids.iter().map(|id| Vec::from_iter(action(*id))).collect()
            }
            Self::AddPartitions { topics, .. } => topics
                .iter()
                .map(|spec| vec![topic(Alter, &spec.topic)])
                .collect(),
            Self::AlterConfigs { resources, .. } => resources
                .iter()
                .map(|(resource, changes)| of_configs(image, resource, changes))
                .collect(),
            Self::Policy(PolicyRequest::AlterQuotas { changes, .. }) => {
                on_cluster(AlterConfigs, changes.len())
            }
            Self::Policy(request) => on_cluster(Alter, request.part_count()),
            Self::Mirror(requests) => requests.iter().map(of_mirror).collect(),
            Self::Reassign { partitions, .. } => on_cluster(Alter, partitions.len()),
            Self::SetCopies(topics) => on_cluster(Alter, topics.len()),
            Self::SetNodeState { .. } | Self::Force(_) | Self::Finalize { .. } => {
                on_cluster(Alter, 1)
            }
            // Only nodes send these requests.
            Self::RegisterNode { .. }
            | Self::ReportFile(_)
            | Self::ReserveProducerIds
            | Self::Moved { .. }
            | Self::Admit(_) => Vec::new(),
        }
    }

    /// Checks a client's request against the ACLs in `image`, and returns one result per part.
    /// Returns an empty list for a request that a node makes on its own behalf.
    pub(crate) fn authorize(&self, image: &Image) -> Outcomes<()> {
        let Self::Envelope(caller, request) = self else {
            return Vec::new();
        };
        let check_action = |action: &Action| caller.authorize(image.users(), image.acls(), action);
        let check_part = |part: Vec<Action>| part.iter().try_for_each(check_action).map_err(Error::Cluster);
        request.actions(image).into_iter().map(check_part).collect()
    }
}

/// Returns the actions required to change a resource's configuration. Naming a dead-letter topic
/// also requires permission to write to that topic, and to create it if it doesn't exist.
fn of_configs/*>config_change_actions*/(image: &Image, resource: &ConfigResource, changes: &[ConfigChange]) -> Vec<Action> {
    let mut actions = vec![match resource {
        ConfigResource::Topic(name) => topic(AlterConfigs, name),
        ConfigResource::Group(name) => action(AlterConfigs, ResourceType::Group, name),
        ConfigResource::Brokers | ConfigResource::Broker(_) => cluster(AlterConfigs),
    }];
    for name in changes.iter().filter_map(ConfigChange::dead_letter_topic) {
        actions.push(topic(Write, name));
        if image.topic_named(name).is_none() {
            actions.push(topic(Create, name));
        }
    }
    actions
}

/// Returns the actions that the ACLs must allow for one mirroring request.
fn of_mirror/*>mirror_actions*/(request: &MirrorRequest) -> Vec<Action> {
    match request {
        MirrorRequest::Create(spec, _) => vec![topic(Create, &spec.name), cluster(ClusterAction)],
        MirrorRequest::Pair(PairChange::FollowSettings(update)) => {
            vec![topic(AlterConfigs, &update.topic), cluster(ClusterAction)]
        }
        MirrorRequest::Pair(PairChange::SetPattern(..)) => vec![cluster(ClusterAction)],
        MirrorRequest::Set(..) | MirrorRequest::Pair(_) => vec![cluster(Alter)],
    }
}

fn topic/*>topic_action*/(operation: AclOperation, name: &str) -> Action {
    action(operation, ResourceType::Topic, name)
}

fn cluster/*>cluster_action*/(operation: AclOperation) -> Action {
    action(operation, ResourceType::Cluster, CLUSTER_RESOURCE)
}

fn action(operation: AclOperation, resource_type: ResourceType, name: &str) -> Action {
    Action {
        operation,
        resource_type,
        name: name.to_owned(),
    }
}
