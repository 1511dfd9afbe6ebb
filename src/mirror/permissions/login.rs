//! The permissions of this process at one cluster.

use std::collections::BTreeMap;

use corelog_client::{Acl, AclOperation, AclResource};

use crate::Error;
use crate::cluster::Cluster;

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
pub(crate) struct Login {
    pub(super) operations: BTreeMap<(AclResource, String), Vec<AclOperation>>,
}

impl Login {
    pub(crate) async fn read(cluster: Cluster<'_>, topics: &[&str]) -> Result<Self, Error> {
        match cluster.client.authorized_operations(topics).await {
            Ok(operations) => Ok(Self { operations }),
            Err(error) => Err(cluster.failed("read the login's permissions", error)),
        }
    }

    /// None if the resource doesn't exist, or the broker doesn't report its operations.
    pub(crate) fn may(
        &self,
        operation: AclOperation,
        resource: AclResource,
        name: &str,
    ) -> Option<bool> {
        let allowed = self.operations.get(&(resource, name.to_owned()))?;
        Some(allowed.contains(&operation))
    }

    pub(super) fn lacks_on_cluster(&self, operation: AclOperation) -> bool {
        self.may(operation, AclResource::Cluster, Acl::CLUSTER) == Some(false)
    }

    /// Whether some operation is forbidden, which proves that this is no super user.
    pub(super) fn is_restricted(&self) -> bool {
        self.operations.iter().any(|((resource, _), allowed)| {
            let all: &[AclOperation] = match resource {
                AclResource::Topic => &TOPIC_OPERATIONS,
                _ => &[AclOperation::Alter, AclOperation::ClusterAction],
            };
            !all.iter().all(|operation| allowed.contains(operation))
        })
    }
}
