//! Checks the ACLs of viewers. The `may_` methods only filter what is shown. The `require_` methods
//! fail the request, and write the denial to the audit log.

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

/// Checks one viewer's ACLs against one metadata image, for the duration of a request.
pub(super) struct Permissions/*>ViewerPermissions*/<'a> {
    pub(super) access: &'a Access,
    pub(super) image: &'a Image,
    pub(super) viewer: &'a Viewer,
}

impl Permissions<'_> {
    /// Returns whether the viewer has Describe on a topic or group. Audits nothing.
    pub(super) fn may_describe(&self, resource: Resource<'_>) -> bool {
        let (resource_type, name) = match resource {
            Resource::Topic(name) => (ResourceType::Topic, name),
            Resource::Group(name) => (ResourceType::Group, name),
        };
        self.allows((AclOperation::Describe, resource_type, name))
    }

    /// Fails unless the viewer has Describe on the cluster. `route` is the URL path for the audit
    /// log.
    pub(super) fn describe_cluster/*>require_describe_cluster*/(&self, route: &'static str) -> Result<(), Refusal> {
        self.check(
            DESCRIBE_CLUSTER,
            route,
            "Describe on the cluster: corelog acl allow USER --operation describe --cluster",
        )
    }

    /// Returns whether the viewer has Describe on the cluster. Rates and sizes require that, as
    /// DescribeLogDirs does.
    pub(super) fn may_describe_cluster(&self) -> bool {
        self.allows(DESCRIBE_CLUSTER)
    }

    pub(super) fn may_describe_configs(&self, topic: &str) -> bool {
        self.allows((AclOperation::DescribeConfigs, ResourceType::Topic, topic))
    }

    /// Fails unless the viewer has Describe on the group.
    pub(super) fn describe_group/*>require_describe_group*/(&self, id: &str) -> Result<(), Refusal> {
        let action = (AclOperation::Describe, ResourceType::Group, id);
        self.check(action, "/api/group", "Describe on this group")
    }

    /// Fails unless the viewer has Describe on a topic that is assigned to a group's member. As in
    /// Kafka, only a classic group can be described without that.
    pub(super) fn describe_assigned/*>require_describe_assigned_topic*/(&self, topic: &str) -> Result<(), Refusal> {
        let action = (AclOperation::Describe, ResourceType::Topic, topic);
        self.check(action, "/api/group", "Describe on all topics of this group")
    }

    /// Fails unless the viewer has Describe on the topic, whether or not the topic exists.
    pub(super) fn describe_topic/*>require_describe_topic*/(&self, name: &str, route: &'static str) -> Result<(), Refusal> {
        let action = (AclOperation::Describe, ResourceType::Topic, name);
        self.check(action, route, "Describe on this topic")
    }

    /// Fails unless the viewer has Read on the topic. A read that the ACLs allow is audited too,
    /// once per minute, viewer and topic.
    pub(super) fn read_topic/*>require_read_topic*/(&self, name: &str, audited_reads: &Readers) -> Result<(), Refusal> {
        let action = (AclOperation::Read, ResourceType::Topic, name);
        let is_granted = self.access.is_enforced() && self.allows(action);
        if is_granted && !audited_reads.is_first(self.viewer, name, wall()) {
            return Ok(());
        }
        self.audited(action, "/api/records", "Read on this topic")
    }

    /// Fails unless the ACLs allow `action`. Only a denial is audited, because the page polls every
    /// few seconds.
    fn check/*>require*/(&self, action: Want<'_>, route: &'static str, required_acl: &str) -> Result<(), Refusal> {
        if self.allows(action) {
            Ok(())
        } else {
            self.audited(action, route, required_acl)
        }
    }

    /// Fails unless the ACLs allow `action`, and passes either outcome to the audit log.
    /// `required_acl` describes the action for the error message.
    fn audited/*>require_and_audit*/(&self, action: Want<'_>, route: &'static str, required_acl: &str) -> Result<(), Refusal> {
        let principal = self.viewer.principal.as_str();
        let (operation, resource_type, name) = action;
        let action = corelog_front::Want::new(operation, resource_type, name);
        if self
            .access
            .demand(self.image, self.viewer, action, route, wall())
        {
            Ok(())
        } else {
            Err(Refusal::Forbidden(format!(
                "{principal} needs an ACL for {required_acl}"
            )))
        }
    }

        /// Returns whether the viewer's ACLs allow `action`. Audits nothing.
        fn allows(&self, action: Want<'_>) -> bool {
            let (operation, resource_type, name) = action;
            self.access
                .allows(self.image, self.viewer, operation, resource_type, name)
        }
}

/// An operation, and the type and name of the resource on which it is requested.
type Want/*>ViewerAction*/<'a> = (AclOperation, ResourceType, &'a str);
