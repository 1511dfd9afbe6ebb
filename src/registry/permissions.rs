//! Checks the ACLs of the registry's clients. A subject has the ACLs of its topic, and the settings
//! of a context or of the whole registry have those of the cluster.

use std::sync::Arc;

use corelog_cluster::{
    AclOperation, CLUSTER_RESOURCE, LEVEL_OF_FULL_REGISTRY, MetadataImage, ResourceType,
};
use corelog_front::{AccessControl, AclAction, ClientIdentity};
use corelog_schema::topic_of;

use crate::error::{RefusalCode, Result};
use crate::names::is_context;

/// The name of the registry in the audit log.
pub(crate) const AUDITED_API: &str = "schema registry";

/// The client of one request, with the ACLs at its start.
pub(crate) struct Caller {
    pub(crate) client: ClientIdentity,
    pub(crate) access: AccessControl,
    pub(crate) image: Arc<MetadataImage>,
}

impl Caller {
    /// Returns whether the caller's next request can't reach a node of version 0.6.
    pub(crate) fn is_upgrade_finalized(&self) -> bool {
        self.image.feature_level() >= LEVEL_OF_FULL_REGISTRY
    }

    /// Returns whether the caller may see a subject. Audits nothing, so it suits lists.
    pub(crate) fn may_describe(&self, subject: &str) -> bool {
        let topic = topic_of(subject);
        self.access.allows(
            &self.image,
            &self.client,
            AclOperation::Describe,
            ResourceType::Topic,
            topic,
        )
    }

    /// Fails unless the caller may see a subject, whether or not it exists. Audits a denial.
    pub(crate) fn require_describe(&self, subject: &str) -> Result<()> {
        if self.may_describe(subject) {
            return Ok(());
        }
        self.require(AclOperation::Describe, subject)
    }

    /// Fails unless the caller may do `operation` with a subject. Audits either outcome.
    pub(crate) fn require(&self, operation: AclOperation, subject: &str) -> Result<()> {
        let topic = topic_of(subject);
        if self.authorize(AclAction::new(operation, ResourceType::Topic, topic)) {
            return Ok(());
        }
        Err(RefusalCode::Forbidden.because(format!(
            "{} needs an ACL for {operation:?} on the topic {topic}",
            self.client.principal.as_str()
        )))
    }

    /// Fails unless the caller may change the settings of a subject, a context or the registry.
    pub(crate) fn require_alter_settings(&self, scope: &str) -> Result<()> {
        if is_context(scope) {
            return self.require_alter_cluster();
        }
        self.require(AclOperation::AlterConfigs, scope)
    }

    /// Fails unless the caller has AlterConfigs on the cluster. Audits either outcome.
    pub(crate) fn require_alter_cluster(&self) -> Result<()> {
        let operation = AclOperation::AlterConfigs;
        if self.authorize(AclAction::new(operation, ResourceType::Cluster, CLUSTER_RESOURCE)) {
            return Ok(());
        }
        Err(RefusalCode::Forbidden.because(format!(
            "{} needs an ACL for {operation:?} on the cluster",
            self.client.principal.as_str()
        )))
    }

    fn authorize(&self, action: AclAction<'_>) -> bool {
        let now = corelog_tls::now();
        self.access.authorize_http(&self.image, &self.client, action, AUDITED_API, now)
    }
}
