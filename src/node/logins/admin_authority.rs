//! Replaces the first administrator's password after `corelog security init` has given an existing
//! cluster a new authority. Any node ends the old password. A node with the new `admin.password`
//! puts that in force.

use corelog_broker::Broker;
use corelog_enrolment::load_authority;
use corelog_node_error::Error;
use corelog_tls::authority::{ADMIN, SecurityDir};

use super::first_admin::{CREATE_RETRY_DELAY, CREATE_TIMEOUT, FirstAdmin};

/// This node's certificate authority, and the administrator's password that belongs to it.
#[derive(Clone)]
pub(super) struct AdminAuthority {
    /// The fingerprint that identifies the authority across rotations.
    origin: String,
    /// Whether this node requires TLS from its peers, which proves that they have its authority.
    is_shared: bool,
    /// The credentials of `admin.password`, if the security directory has that file.
    admin: Option<FirstAdmin>,
}

impl AdminAuthority {
    /// Reads the authority and the password from a member's security directory.
    ///
    /// # Errors
    /// If the authority can't be read.
    pub(super) fn load(dir: &SecurityDir, is_shared: bool) -> Result<Self, Error> {
        // `sasl.admin_password_file` doesn't count, because it may still have the old password.
        let admin = FirstAdmin::from_password_file(&dir.admin_password_path()).ok();
        Ok(Self { origin: load_authority(dir)?.origin(), is_shared, admin })
    }

    /// Ties the administrator's password to this authority. It awaits the first attempt, so that
    /// the listeners usually open afterwards. Retries run in the background.
    pub(super) async fn enforce(self, broker: &Broker) {
        if self.try_enforce(broker).await {
            return;
        }

        let task_broker = broker.clone();
        broker.runtime().spawn(async move {
            while !self.try_enforce(&task_broker).await {
                task_broker.runtime().sleep(CREATE_RETRY_DELAY).await;
            }
        });
    }

    /// Makes one attempt, and returns whether this node has nothing left to do.
    async fn try_enforce(&self, broker: &Broker) -> bool {
        // Otherwise nodes with different authorities would replace the password at each start.
        if !self.is_shared && broker.image(|image| image.nodes().count() > 1) {
            return true;
        }
        if !broker.image(|image| image.ties_passwords_to_authority()) {
            return false;
        }

        let request = broker.image(|image| image.password_authority_request(ADMIN, &self.origin));
        if let Some(request) = request
            && broker.change_policy(request, CREATE_TIMEOUT).await.iter().any(Result::is_err)
        {
            return false;
        }
        if !broker.image(|image| image.awaits_password(ADMIN)) {
            return true;
        }

        tracing::info!(
            "the cluster has a new authority, so the user {ADMIN} loses its password. It gets the one in \
             admin.password once a node has started with that file"
        );
        match &self.admin {
            Some(admin) => admin.submit(broker).await.is_ok(),
            None => true,
        }
    }
}
