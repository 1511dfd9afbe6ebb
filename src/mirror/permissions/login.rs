//! The permissions of this process at one cluster.

use std::collections::BTreeMap;

use corelog_client::{Acl, AclOperation, AclResource};

use crate::Error;
use crate::cluster::ClusterClient;

/// The operations that an ACL can allow on a topic.
pub(super) const TOPIC_OPERATIONS: [AclOperation; 8] = [
    AclOperation::Read,
    AclOperation::Write,
    AclOperation::Create,
    AclOperation::Delete,
    AclOperation::Alter,
    AclOperation::Describe,
    AclOperation::DescribeConfigs,
    AclOperation::AlterConfigs,
];

/// The operations that a broker allows this process on the cluster and on some topics.
pub(crate) struct LoginPermissions {
    /// The authorized operations by resource type and name.
    pub(super) operations: BTreeMap<(AclResource, String), Vec<AclOperation>>,
}

impl LoginPermissions {
    /// Requests the login's authorized operations on the cluster and on `topics` (KIP-430).
    pub(crate) async fn read(cluster: ClusterClient<'_>, topics: &[&str]) -> Result<Self, Error> {
        match cluster.client.authorized_operations(topics).await {
            Ok(operations) => Ok(Self { operations }),
            Err(error) => Err(cluster.request_error("read the login's permissions", error)),
        }
    }

    /// Returns whether the login may perform an operation on a resource. Returns `None` if the
    /// resource doesn't exist, or the broker doesn't report its operations.
    pub(crate) fn is_authorized(
        &self,
        operation: AclOperation,
        resource: AclResource,
        name: &str,
    ) -> Option<bool> {
        let allowed = self.operations.get(&(resource, name.to_owned()))?;
        Some(allowed.contains(&operation))
    }

    /// Returns whether the operation on the cluster is known to be forbidden.
    pub(super) fn lacks_on_cluster(&self, operation: AclOperation) -> bool {
        self.is_authorized(operation, AclResource::Cluster, Acl::CLUSTER_RESOURCE_NAME)
            == Some(false)
    }

    /// Returns whether some operation is forbidden, which proves that the login is not a super
    /// user.
    pub(super) fn is_restricted(&self) -> bool {
        self.operations.iter().any(|((resource, _), allowed)| {
            let checked: &[AclOperation] = match resource {
                AclResource::Topic => &TOPIC_OPERATIONS,
                _ => &[AclOperation::Alter, AclOperation::ClusterAction],
            };
            !checked.iter().all(|operation| allowed.contains(operation))
        })
    }
}
