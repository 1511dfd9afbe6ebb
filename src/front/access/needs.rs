//! The operations that an API needs. Both protocols have a table of them.

use corelog_cluster::{AclOperation, CLUSTER_RESOURCE, ResourceType};

/// The operation that an API needs on each resource that a request names, by the resource's type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Needs {
    topic: Option<AclOperation>,
    group: Option<AclOperation>,
    transactional_id: Option<AclOperation>,
    cluster: Option<AclOperation>,
    /// This operation on the cluster stands in for all the others.
    pub instead: Option<AclOperation>,
}

/// One operation on one resource.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Want<'a> {
    pub operation: AclOperation,
    pub resource_type: ResourceType,
    pub(crate) name: &'a str,
}

impl Needs {
    pub(crate) const NOTHING: Self = Self {
        topic: None,
        group: None,
        transactional_id: None,
        cluster: None,
        instead: None,
    };

    /// To create a topic, whatever the API.
    pub const CREATE: Self = Self::on_topic(AclOperation::Create).or_cluster(AclOperation::Create);

    pub const fn on_topic(operation: AclOperation) -> Self {
        Self::NOTHING.and_topic(operation)
    }

    pub const fn on_group(operation: AclOperation) -> Self {
        Self::NOTHING.and_group(operation)
    }

    pub const fn on_transactional_id(operation: AclOperation) -> Self {
        let mut needs = Self::NOTHING;
        needs.transactional_id = Some(operation);
        needs
    }

    pub const fn on_cluster(operation: AclOperation) -> Self {
        Self::NOTHING.and_cluster(operation)
    }

    /// For configs, which topics, groups and brokers have. Those of brokers are the cluster's.
    pub const fn on_configs(operation: AclOperation) -> Self {
        let needs = Self::on_topic(operation).and_group(operation);
        needs.and_cluster(operation)
    }

    pub const fn and_topic(mut self, operation: AclOperation) -> Self {
        self.topic = Some(operation);
        self
    }

    pub const fn and_group(mut self, operation: AclOperation) -> Self {
        self.group = Some(operation);
        self
    }

    pub(crate) const fn and_cluster(mut self, operation: AclOperation) -> Self {
        self.cluster = Some(operation);
        self
    }

    pub const fn or_cluster(mut self, operation: AclOperation) -> Self {
        self.instead = Some(operation);
        self
    }

    /// None if the API needs nothing on resources of this type.
    pub fn on(self, resource_type: ResourceType, name: &str) -> Option<Want<'_>> {
        let operation = match resource_type {
            ResourceType::Topic => self.topic,
            ResourceType::Group => self.group,
            ResourceType::TransactionalId => self.transactional_id,
            ResourceType::Cluster => self.cluster,
            ResourceType::DelegationToken | ResourceType::User => None,
        };
        Some(Want {
            operation: operation?,
            resource_type,
            name,
        })
    }
}

impl Want<'_> {
    pub(crate) fn of_cluster(operation: AclOperation) -> Self {
        Self {
            operation,
            resource_type: ResourceType::Cluster,
            name: CLUSTER_RESOURCE,
        }
    }

    /// Whether the audit log has a line each time it is allowed, and not only the first time.
    pub(crate) fn is_change(&self) -> bool {
        use AclOperation::{Alter, AlterConfigs, Create, Delete};
        matches!(self.operation, Create | Delete | Alter | AlterConfigs)
    }
}
