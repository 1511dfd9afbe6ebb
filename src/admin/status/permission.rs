//! What a viewer may see of the cluster.

use corelog_cluster::{AclOperation, CLUSTER_RESOURCE, Image, ResourceType};
use corelog_front::{Access, Viewer};
use corelog_metrics::Resource;

use super::readers::Readers;
use super::refusal::Refusal;
use super::survey::wall;

const DESCRIBE_CLUSTER: Want<'static> = (
    AclOperation::Describe,
    ResourceType::Cluster,
    CLUSTER_RESOURCE,
);

/// For one request.
pub(super) struct Permissions<'a> {
    pub(super) access: &'a Access,
    pub(super) image: &'a Image,
    pub(super) viewer: &'a Viewer,
}

impl Permissions<'_> {
    pub(super) fn may_describe(&self, resource: Resource<'_>) -> bool {
        let (kind, name) = match resource {
            Resource::Topic(name) => (ResourceType::Topic, name),
            Resource::Group(name) => (ResourceType::Group, name),
        };
        self.allows((AclOperation::Describe, kind, name))
    }

    pub(super) fn describe_cluster(&self, route: &'static str) -> Result<(), Refusal> {
        self.check(
            DESCRIBE_CLUSTER,
            route,
            "Describe on the cluster: corelog acl allow USER --operation describe --cluster",
        )
    }

    /// Rates and sizes need it, as DescribeLogDirs does.
    pub(super) fn may_describe_cluster(&self) -> bool {
        self.allows(DESCRIBE_CLUSTER)
    }

    pub(super) fn may_describe_configs(&self, topic: &str) -> bool {
        self.allows((AclOperation::DescribeConfigs, ResourceType::Topic, topic))
    }

    pub(super) fn describe_group(&self, id: &str) -> Result<(), Refusal> {
        let want = (AclOperation::Describe, ResourceType::Group, id);
        self.check(want, "/api/group", "Describe on this group")
    }

    /// As in Kafka, only a classic group is described to a viewer who may not describe its members' topics.
    pub(super) fn describe_assigned(&self, topic: &str) -> Result<(), Refusal> {
        let want = (AclOperation::Describe, ResourceType::Topic, topic);
        self.check(want, "/api/group", "Describe on all topics of this group")
    }

    /// A forbidden topic is refused whether it exists or not.
    pub(super) fn describe_topic(&self, name: &str, route: &'static str) -> Result<(), Refusal> {
        let want = (AclOperation::Describe, ResourceType::Topic, name);
        self.check(want, route, "Describe on this topic")
    }

    pub(super) fn read_topic(&self, name: &str, readers: &Readers) -> Result<(), Refusal> {
        let want = (AclOperation::Read, ResourceType::Topic, name);
        let is_granted = self.access.is_enforced() && self.allows(want);
        if is_granted && !readers.is_first(self.viewer, name, wall()) {
            return Ok(());
        }
        self.audited(want, "/api/records", "Read on this topic")
    }

    /// Only a refusal is audited, because a page asks every few seconds.
    fn check(&self, want: Want<'_>, route: &'static str, needed: &str) -> Result<(), Refusal> {
        if self.allows(want) {
            Ok(())
        } else {
            self.audited(want, route, needed)
        }
    }

    fn audited(&self, want: Want<'_>, route: &'static str, needed: &str) -> Result<(), Refusal> {
        let principal = self.viewer.principal.as_str(); let (operation, resource_type, name) = want; let action = corelog_front::Want::new(operation, resource_type, name);
        if self
            .access
            .demand(self.image, self.viewer, action, route, wall())
        {
            Ok(())
        } else {
            Err(Refusal::Forbidden(format!(
                "{principal} needs an ACL for {needed}"
            )))
        }
    }

    fn allows(&self, (operation, kind, name): Want<'_>) -> bool {
        self.access
            .allows(self.image, self.viewer, operation, kind, name)
    }
}

type Want<'a> = (AclOperation, ResourceType, &'a str);
