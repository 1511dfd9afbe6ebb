//! Keeps ACL enforcement consistent across the cluster. Core 0 reports whether this node's settings
//! enforce ACLs, and turns enforcement on if the cluster has it.

use std::sync::Arc;
use std::time::Duration;

use corelog_broker::Broker;
use corelog_cluster::{AclScope, MetadataImage, NodeAclMode};
use corelog_config::NodeSettings;
use corelog_front::AccessControl;
use corelog_node_error::Error;

use super::setup::LoginConfig;

/// How often this node's ACL enforcement is compared with the metadata.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long one report to the controller may take. The next poll repeats a failed report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node of a new cluster waits for the others before it serves. Tokens and certificates
/// need no stored user.
const FORMING_WAIT_MAX: Duration = Duration::from_secs(10);
/// How often the metadata is checked while a new cluster forms.
const FORMING_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Reports this node's ACL setting to the controller, and applies the cluster's decision.
#[derive(Clone)]
pub(crate) struct AclEnforcement {
    /// Whether this node's own settings enforce ACLs.
    stance: NodeAclMode,
    settings: Arc<NodeSettings>,
    /// The listeners' access control, whose enforcement is switched on or off.
    access: AccessControl,
}

impl AclEnforcement {
    pub(crate) fn new(settings: &NodeSettings, access: &AccessControl) -> Self {
        Self {
            stance: if settings.enforces_acls() {
                NodeAclMode::Enforcing
            } else {
                NodeAclMode::Open
            },
            settings: Arc::new(settings.clone()),
            access: access.clone(),
        }
    }

    /// Turns ACL enforcement on or off as the metadata requires, unless this node's settings
    /// enforce ACLs anyway. The first call must come before any client is served.
    ///
    /// # Errors
    /// If the audit log can't be opened. ACLs are still enforced.
    pub(crate) fn apply_cluster_setting(&self, broker: &Broker) -> Result<(), Error> {
        if self.stance == NodeAclMode::Enforcing {
            return Ok(());
        }

        let is_enforced = broker.image(|image| match image.acl_scope() {
            Some(scope) => scope == AclScope::Cluster,
            // Until this node has reported, the controller may count it as enforcing.
            None => image.node_acl_mode(broker.node()) == Some(NodeAclMode::Enforcing),
        });

        let is_newly_enforced = is_enforced && !self.access.is_enforced();
        self.access.set_enforced(is_enforced);
        if is_newly_enforced { self.settings.open_default_audit(&self.access) } else { Ok(()) }
    }

    /// Creates the first administrator, reports this node's ACL setting, and spawns the task that
    /// keeps enforcement current. Call it once the node is registered, and before the listeners
    /// open.
    ///
    /// # Errors
    /// If the audit log can't be opened.
    pub(crate) async fn start(&self, broker: &Broker, logins: &LoginConfig) -> Result<(), Error> {
        let rt = broker.runtime();
        let deadline = rt.now() + FORMING_WAIT_MAX;
        let wait_for = async |condition: fn(&MetadataImage) -> bool| {
            while logins.is_login_required() && !broker.image(condition) && rt.now() < deadline {
                rt.sleep(FORMING_POLL_INTERVAL).await;
            }
        };

        wait_for(|image| !image.is_forming()).await;
        logins.create_first_admin(broker).await;
        self.report_local_setting(broker, logins).await;
        self.apply_cluster_setting(broker)?;
        wait_for(MetadataImage::are_users_known).await;

        if self.stance == NodeAclMode::Open && self.access.is_enforced() {
            tracing::warn!(
                "the cluster enforces ACLs, so they apply on this node too, although its settings don't enable them. \
                 Its clients are User:ANONYMOUS. See docs/authorization.md to turn ACLs off"
            );
        }

        rt.spawn(self.clone().sync_loop(broker.clone(), logins.clone()));
        Ok(())
    }

    /// Periodically applies the cluster's ACL setting and reports this node's. Never returns.
    async fn sync_loop(self, broker: Broker, logins: LoginConfig) {
        loop {
            broker.runtime().sleep(POLL_INTERVAL).await;
            if let Err(error) = self.apply_cluster_setting(&broker) {
                tracing::error!("ACLs are enforced without an audit log: {error}");
            }
            self.report_local_setting(&broker, &logins).await;
        }
    }

    /// Reports to the controller whether this node's settings enforce ACLs, if the metadata needs
    /// that. The report is held back until this node's first administrator exists.
    async fn report_local_setting(&self, broker: &Broker, logins: &LoginConfig) {
        let report = broker.image(|image| {
            let report = image.acl_mode_report(broker.node(), self.stance);
            report.filter(|_| !logins.is_first_admin_pending(image))
        });
        if let Some(report) = report {
            // The result is not needed: the next poll sees in the metadata whether to try again.
            drop(broker.change_policy(report, REPORT_TIMEOUT).await);
        }
    }
}
