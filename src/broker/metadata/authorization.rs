//! What each change of the metadata needs of the ACLs. The listeners ask for the same before they pass a change on.

use corelog_base::PairChange;
use corelog_cluster::AclOperation::{Alter, AlterConfigs, ClusterAction, Create, Delete, Write};
use corelog_cluster::{
    AclOperation, Action, CLUSTER_RESOURCE, ConfigChange, ConfigResource, Image, MirrorRequest,
    PolicyRequest, ResourceType,
};

use crate::api::admin::AdminRequest;
use crate::{Error, Outcomes};

impl AdminRequest {
    /// For each part of the request. The first action is on the resource that the part changes.
    pub fn actions(&self, image: &Image) -> Vec<Vec<Action>> {
        let on_cluster = |operation, parts| vec![vec![cluster(operation)]; parts];
        match self {
            Self::Envelope(_, request) => request.actions(image),
            Self::CreateTopics { topics, .. } => topics
                .iter()
                .map(|new| vec![topic(Create, &new.name)])
                .collect(),
            Self::DeleteTopics(ids) => {
                // The plan refuses an unknown id.
                let action = |id| image.topic(id).map(|known| topic(Delete, &known.name));
                ids.iter().map(|id| Vec::from_iter(action(*id))).collect()
            }
            Self::AddPartitions { topics, .. } => topics
                .iter()
                .map(|new| vec![topic(Alter, &new.topic)])
                .collect(),
            Self::AlterConfigs { resources, .. } => resources
                .iter()
                .map(|(resource, changes)| of_configs(image, resource, changes))
                .collect(),
            Self::Policy(PolicyRequest::AlterQuotas { changes, .. }) => {
                on_cluster(AlterConfigs, changes.len())
            }
            Self::Policy(request) => on_cluster(Alter, request.part_count()),
            Self::Mirror(parts) => parts.iter().map(of_mirror).collect(),
            Self::Reassign { partitions, .. } => on_cluster(Alter, partitions.len()),
            Self::SetCopies(topics) => on_cluster(Alter, topics.len()),
            Self::SetNodeState { .. } | Self::Force(_) | Self::Finalize { .. } => {
                on_cluster(Alter, 1)
            }
            // Only nodes ask for these.
            Self::RegisterNode { .. }
            | Self::ReportFile(_)
            | Self::ReserveProducerIds
            | Self::Moved { .. }
            | Self::Admit(_) => Vec::new(),
        }
    }

    /// One verdict per part of a client's request, and none for a node's own.
    pub(crate) fn authorize(&self, image: &Image) -> Outcomes<()> {
        let Self::Envelope(caller, request) = self else {
            return Vec::new();
        };
        let check = |action: &Action| caller.authorize(image.users(), image.acls(), action);
        let verdict = |part: Vec<Action>| part.iter().try_for_each(check).map_err(Error::Cluster);
        request.actions(image).into_iter().map(verdict).collect()
    }
}

fn of_configs(image: &Image, resource: &ConfigResource, changes: &[ConfigChange]) -> Vec<Action> {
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

fn of_mirror(request: &MirrorRequest) -> Vec<Action> {
    match request {
        MirrorRequest::Create(new, _) => vec![topic(Create, &new.name), cluster(ClusterAction)],
        MirrorRequest::Pair(PairChange::FollowSettings(update)) => {
            vec![topic(AlterConfigs, &update.topic), cluster(ClusterAction)]
        }
        MirrorRequest::Pair(PairChange::SetPattern(..)) => vec![cluster(ClusterAction)],
        MirrorRequest::Set(..) | MirrorRequest::Pair(_) => vec![cluster(Alter)],
    }
}

fn topic(operation: AclOperation, name: &str) -> Action {
    action(operation, ResourceType::Topic, name)
}

fn cluster(operation: AclOperation) -> Action {
    action(operation, ResourceType::Cluster, CLUSTER_RESOURCE)
}

fn action(operation: AclOperation, resource_type: ResourceType, name: &str) -> Action {
    Action {
        operation,
        resource_type,
        name: name.to_owned(),
    }
}
