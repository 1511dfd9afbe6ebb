//! Creates the first administrator of a cluster. There is no default password.
//!
//! A new cluster gets its administrator once all of its nodes have started. A node waits up to 10 s
//! for the other nodes before it reports that it is ready.

use std::path::Path;
use std::time::Duration;

use corelog_auth::{SecretString, describe_stray_characters, random_salt, read_value_file};
use corelog_base::Principal;
use corelog_broker::Broker;
use corelog_cluster::{
    Acl, AclOperation, CLUSTER_RESOURCE, PatternType, Permission, PolicyRequest, ResourceType,
    UserCredential,
};
use corelog_front::login::derive_stored_credentials;
use corelog_node_error::{Context, Error};
use corelog_tls::authority::ADMIN;

/// How long one attempt to create the administrator may take.
pub(super) const CREATE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between two attempts to create the administrator.
pub(super) const CREATE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The salted SCRAM credentials of the first administrator. The password itself is not kept.
#[derive(Clone)]
pub(super) struct FirstAdmin(Vec<UserCredential>);

impl FirstAdmin {
    /// Reads the password, and derives the credentials from it.
    ///
    /// # Errors
    /// If the file can't be read, or doesn't hold exactly one line.
    pub(super) fn from_password_file(path: &Path) -> Result<Self, Error> {
        let context = || format!("sasl.admin_password_file: {}", path.display());
        let text = read_value_file(path).with_context(context)?;
        let mut lines = text.lines().filter(|line| !line.is_empty());
        let (Some(password), None) = (lines.next(), lines.next()) else {
            return Err("it must hold one line, the password").with_context(context);
        };

        if let Some(stray) = describe_stray_characters(password) {
            tracing::warn!("the password in {} {stray}", path.display());
        }

        Ok(Self(derive_stored_credentials(&SecretString::from(password), &random_salt())))
    }

    /// Creates the administrator unless the cluster has ever had a user. It awaits the first
    /// attempt, so that the administrator can usually log in as soon as the node is ready. Retries
    /// run in the background.
    pub(super) async fn create(self, broker: &Broker) {
        let Err(error) = self.try_create(broker).await else {
            return;
        };

        tracing::info!("the user {ADMIN} is not created yet, trying again: {error}");
        let task_broker = broker.clone();
        broker.runtime().spawn(async move {
            while self.try_create(&task_broker).await.is_err() {
                task_broker.runtime().sleep(CREATE_RETRY_DELAY).await;
            }
        });
    }

    /// Makes one attempt to create the administrator. Succeeds if the cluster has ever had a user.
    async fn try_create(&self, broker: &Broker) -> Result<(), corelog_broker::Error> {
        if broker.image(|image| image.users().has_ever_had_user()) {
            return Ok(());
        }
        self.submit(broker).await
    }

    /// Offers the credentials to the controller. It takes them only for the cluster's first user,
    /// or after a new authority. Another node's offer may win.
    pub(super) async fn submit(&self, broker: &Broker) -> Result<(), corelog_broker::Error> {
        let request = PolicyRequest::FirstUser {
            name: ADMIN.into(),
            credentials: self.0.clone(),
            acls: admin_acls(),
        };
        broker.change_policy(request, CREATE_TIMEOUT).await.into_iter().collect()
    }
}

/// Returns the ACLs that allow the administrator every operation on every resource.
fn admin_acls() -> Vec<Acl> {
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
