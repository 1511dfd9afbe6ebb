//! The first administrator of a cluster. There is no default password.

use std::path::Path;
use std::time::Duration;

use corelog_auth::{SecretString, random_salt, read_saved_text, stray_characters};
use corelog_base::Principal;
use corelog_broker::Broker;
use corelog_cluster::{
    Acl, AclOperation, CLUSTER_RESOURCE, Credential, PatternType, Permission, PolicyRequest,
    ResourceType,
};
use corelog_front::login::stored_credentials;
use corelog_tls::authority::ADMIN;

use crate::error::{Context, Error};

/// For one try, and between two.
const TRY_WAIT: Duration = Duration::from_secs(5);
const TRY_EVERY: Duration = Duration::from_secs(1);

/// Only what is stored of the password.
#[derive(Clone)]
pub(super) struct FirstAdmin(Vec<Credential>);

impl FirstAdmin {
    /// # Errors
    /// The file can't be read, or doesn't hold one line.
    pub(super) fn read(path: &Path) -> Result<Self, Error> {
        let context = || format!("sasl.admin_password_file: {}", path.display());
        let text = read_saved_text(path).with_context(context)?;
        let mut lines = text.lines().filter(|line| !line.is_empty());
        let (Some(password), None) = (lines.next(), lines.next()) else {
            return Err("it must hold one line, the password").with_context(context);
        };
        if let Some(stray) = stray_characters(password) {
            tracing::warn!("the password in {} {stray}", path.display());
        }
        Ok(Self(stored_credentials(
            &SecretString::from(password),
            &random_salt(),
        )))
    }

    /// Creates the user unless the cluster has ever had one. The first try ends before this returns, so that the
    /// administrator can usually log in as soon as the node is ready.
    pub(super) async fn create(self, broker: &Broker) {
        let Err(why) = self.try_once(broker).await else {
            return;
        };
        tracing::info!("the user {ADMIN} is not created yet, trying again: {why}");
        let core = broker.clone();
        broker.runtime().spawn(async move {
            while self.try_once(&core).await.is_err() {
                core.runtime().sleep(TRY_EVERY).await;
            }
        });
    }

    async fn try_once(&self, broker: &Broker) -> Result<(), corelog_broker::Error> {
        if broker.image(|image| image.users().has_ever_had_user()) {
            return Ok(());
        }
        // The controller decides, so another node's administrator may win.
        let request = PolicyRequest::FirstUser {
            name: ADMIN.into(),
            credentials: self.0.clone(),
            acls: everything(),
        };
        broker
            .change_policy(request, TRY_WAIT)
            .await
            .into_iter()
            .collect()
    }
}

fn everything() -> Vec<Acl> {
    let resources = [
        (ResourceType::Cluster, CLUSTER_RESOURCE),
        (ResourceType::Topic, "*"),
        (ResourceType::Group, "*"),
        (ResourceType::TransactionalId, "*"),
    ];
    let allow = |(resource_type, name): (ResourceType, &str)| Acl {
        resource_type,
        pattern_type: PatternType::Literal,
        name: name.into(),
        principal: Principal::user(ADMIN).to_string(),
        host: "*".into(),
        operation: AclOperation::All,
        permission: Permission::Allow,
    };
    resources.map(allow).into()
}
