//! The ACL operations that an API requires. Each protocol has a table of them.

use corelog_cluster::{AclOperation, CLUSTER_RESOURCE, ResourceType};

/// The ACL operation that an API requires on each resource that a request names, by resource type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RequiredAcls {
    /// The operation required on each topic, if any.
    topic: Option<AclOperation>,
    /// The operation required on each group, if any.
    group: Option<AclOperation>,
    /// The operation required on each transactional id, if any.
    transactional_id: Option<AclOperation>,
    /// The operation required on the cluster, if any.
    cluster: Option<AclOperation>,
    /// An operation on the cluster that, if allowed, replaces all the other requirements.
    pub cluster_alternative: Option<AclOperation>,
}

/// An action to authorize: one operation on one resource.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AclAction<'a> {
    pub operation: AclOperation,
    pub resource_type: ResourceType,
    /// The name of the resource.
    pub(crate) name: &'a str,
}

impl RequiredAcls {
    /// Requires no ACL.
    pub const NOTHING: Self = Self {
        topic: None,
        group: None,
        transactional_id: None,
        cluster: None,
        cluster_alternative: None,
    };

    /// The requirement for creating a topic through any API: Create on the topic or on the cluster.
    pub const CREATE: Self = Self::on_topic(AclOperation::Create).or_cluster(AclOperation::Create);

    /// Requires `operation` on each topic of the request.
    pub const fn on_topic(operation: AclOperation) -> Self {
        Self::NOTHING.and_topic(operation)
    }

    /// Requires `operation` on each group of the request.
    pub const fn on_group(operation: AclOperation) -> Self {
        Self::NOTHING.and_group(operation)
    }

    /// Requires `operation` on each transactional id of the request.
    pub const fn on_transactional_id(operation: AclOperation) -> Self {
        let mut required = Self::NOTHING;
        required.transactional_id = Some(operation);
        required
    }

    /// Requires `operation` on the cluster.
    pub const fn on_cluster(operation: AclOperation) -> Self {
        Self::NOTHING.and_cluster(operation)
    }

    /// Requires `operation` on each resource that has configs: topics, groups and brokers. For a
    /// broker, the ACLs of the cluster apply.
    pub const fn on_configs(operation: AclOperation) -> Self {
        Self::on_topic(operation).and_group(operation).and_cluster(operation)
    }

    /// Also requires `operation` on each topic of the request.
    pub const fn and_topic(mut self, operation: AclOperation) -> Self {
        self.topic = Some(operation);
        self
    }

    /// Also requires `operation` on each group of the request.
    pub const fn and_group(mut self, operation: AclOperation) -> Self {
        self.group = Some(operation);
        self
    }

    /// Also requires `operation` on the cluster.
    pub(crate) const fn and_cluster(mut self, operation: AclOperation) -> Self {
        self.cluster = Some(operation);
        self
    }

    /// Accepts `operation` on the cluster as an alternative to all other requirements.
    pub const fn or_cluster(mut self, operation: AclOperation) -> Self {
        self.cluster_alternative = Some(operation);
        self
    }

    /// Returns the action that must be allowed on a resource, or `None` if the API requires nothing
    /// on resources of this type.
    pub fn action_for(self, resource_type: ResourceType, name: &str) -> Option<AclAction<'_>> {
        let operation = match resource_type {
            ResourceType::Topic => self.topic,
            ResourceType::Group => self.group,
            ResourceType::TransactionalId => self.transactional_id,
            ResourceType::Cluster => self.cluster,
            ResourceType::DelegationToken | ResourceType::User => None,
        };
        Some(AclAction { operation: operation?, resource_type, name })
    }
}

impl<'a> AclAction<'a> {
    /// Creates the action of `operation` on the resource with this type and name.
    pub fn new(operation: AclOperation, resource_type: ResourceType, name: &'a str) -> Self {
        Self { operation, resource_type, name }
    }

    /// Creates the action of `operation` on the cluster resource.
    pub(crate) fn on_cluster(operation: AclOperation) -> Self {
        Self { operation, resource_type: ResourceType::Cluster, name: CLUSTER_RESOURCE }
    }

    /// Returns whether the action creates, deletes or alters something. Such an action is audited
    /// each time it is allowed, and not only the first time.
    pub(crate) fn is_change(&self) -> bool {
        use AclOperation::{Alter, AlterConfigs, Create, Delete};
        matches!(self.operation, Create | Delete | Alter | AlterConfigs)
    }
}
