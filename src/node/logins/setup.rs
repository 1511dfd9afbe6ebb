//! Builds each listener's authentication from the node's settings.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corelog_admin::http::HttpState;
use corelog_auth::CredentialVerifiers;
use corelog_broker::Broker;
use corelog_cluster::MetadataImage;
use corelog_config::{ListenerKind, NodeSettings};
use corelog_front::SaslOptions;
use corelog_front::audit::AuditLog;
use corelog_front::login::HttpAuthenticator;
use corelog_node_error::Error;

use super::admin_authority::AdminAuthority;
use super::first_admin::FirstAdmin;
use super::key_sets::JwksSource;

/// How long a node waits before it warns that nobody can log in. Another node may create the first
/// administrator meanwhile.
const NO_USER_WARNING_DELAY: Duration = Duration::from_secs(30);

/// The authentication of all listeners of a node. Empty on a node without logins.
#[derive(Clone, Default)]
pub(crate) struct LoginConfig {
    /// The SASL configuration of the Kafka and native listeners, by kind and name.
    listeners: BTreeMap<(ListenerKind, String), Arc<SaslOptions>>,
    /// The configuration by which nodes log in on listeners that identify clients by certificate.
    pub(crate) node_logins: Option<Arc<SaslOptions>>,
    /// The authentication of the HTTP listener, if it requires a login.
    http: Option<Arc<HttpAuthenticator>>,
    /// The administrator to create, if this node has a password file.
    first_admin: Option<FirstAdmin>,
    /// The authority to which the administrator's password is tied, if this node has one.
    admin_authority: Option<AdminAuthority>,
}

impl LoginConfig {
    /// Reads the files that the settings name, and spawns the tasks that refresh the key sets. It
    /// installs the HTTP logins in `http_state`, so that the HTTP listener never opens without
    /// them. If `key_set` is given, no provider is contacted.
    ///
    /// # Errors
    /// If a file can't be read.
    pub(crate) async fn start(
        settings: &NodeSettings,
        http_state: &HttpState,
        key_set: Option<String>,
    ) -> Result<Self, Error> {
        let (logins, sources) = Self::from_settings(settings).await?;
        for source in sources {
            match &key_set {
                Some(json) => source.set_keys(json.as_bytes())?,
                None => drop(tokio::spawn(source.refresh_loop())),
            }
        }

        if let Some(http) = logins.http.clone() {
            http_state.require_logins(http);
        }
        Ok(logins)
    }

    /// Adds the authority of the node's security directory. Call it once the node is a member,
    /// because a joining node gets the authority only then.
    ///
    /// # Errors
    /// If the authority can't be read.
    pub(crate) fn with_authority(self, settings: &NodeSettings) -> Result<Self, Error> {
        let admin_authority =
            settings.security_dir().map(|dir| AdminAuthority::load(&dir, settings.is_secure()));
        Ok(Self { admin_authority: admin_authority.transpose()?, ..self })
    }

    /// Validates the settings and files that [`LoginConfig::start`] reads, without contacting any
    /// host.
    pub(crate) async fn check(settings: &NodeSettings) -> Result<(), Error> {
        Self::from_settings(settings).await.map(drop)
    }

    /// Returns the SASL configuration of a listener, or `None` if it needs no login.
    pub(crate) fn for_listener(&self, kind: ListenerKind, name: &str) -> Option<Arc<SaslOptions>> {
        self.listeners.get(&(kind, name.to_owned())).cloned()
    }

    /// Returns whether any listener, including HTTP, requires a login.
    pub(super) fn is_login_required(&self) -> bool {
        !self.listeners.is_empty() || self.http.is_some()
    }

    /// Returns whether this node has an administrator to create, and the cluster has never had a
    /// user.
    pub(super) fn is_first_admin_pending(&self, image: &MetadataImage) -> bool {
        self.first_admin.is_some() && !image.users().has_ever_had_user()
    }

    /// Creates the first administrator if this node has its password. Otherwise schedules a warning
    /// for the case that nobody can log in. A password from under another authority ends first.
    pub(super) async fn create_first_admin(&self, broker: &Broker) {
        if let Some(authority) = self.admin_authority.clone() {
            authority.enforce(broker).await;
        }

        if let Some(first_admin) = self.first_admin.clone() {
            first_admin.create(broker).await;
        } else if self.needs_stored_users() {
            broker.runtime().spawn(warn_without_users(broker.clone()));
        }
    }

    /// Gives the HTTP logins the audit log, and spawns a task that copies changed users to them.
    /// Core 0 calls it once the node is registered, and before the listeners open.
    pub(crate) fn spawn_http_user_sync(&self, broker: &Broker, audit: &AuditLog) {
        let task_broker = broker.clone();
        let rt = broker.runtime();
        let Some(http) = self.http.clone() else {
            return;
        };

        http.set_audit(audit.clone());
        rt.spawn(async move {
            let mut last_revision = None;
            // The task wakes with each new image, so that a change of users holds for HTTP as soon
            // as it does for the other listeners.
            let changes = task_broker.route_changes();
            loop {
                let seen = changes.count();
                task_broker.image(|image| {
                    let revision = Some((image.users().revision(), image.are_users_known()));
                    if std::mem::replace(&mut last_revision, revision) != revision {
                        http.set_users(image);
                    }
                });
                changes.changed_since(seen).await;
            }
        });
    }

    /// Returns whether only users in the metadata can log in, because no SASL listener accepts
    /// tokens or passwords from the settings.
    fn needs_stored_users(&self) -> bool {
        let has_other_logins = |sasl: &Arc<SaslOptions>| {
            sasl.verifiers.tokens.is_some() || !sasl.verifiers.passwords.is_empty()
        };
        !self.listeners.is_empty() && !self.listeners.values().any(has_other_logins)
    }

    /// Builds the logins of all listeners, and one key source per distinct OAuth configuration.
    async fn from_settings(settings: &NodeSettings) -> Result<(Self, Vec<JwksSource>), Error> {
        let anchor = settings.credentials().tls.map(|tls| tls.trusted().clone());
        let password_file = settings.admin_password_file();

        let mut logins = Self {
            first_admin: password_file
                .as_deref()
                .map(FirstAdmin::from_password_file)
                .transpose()?,
            node_logins: Some(Arc::new(SaslOptions {
                mechanisms: Vec::new(),
                cluster_authority: anchor.clone(),
                ..SaslOptions::default()
            })),
            ..Self::default()
        };

        let mut sources: Vec<JwksSource> = Vec::new();
        for (endpoint, mut config) in settings.sasl_listeners()? {
            if let Some(oauth) = &mut config.oauth {
                oauth.rules.reserved_principal = settings.reserved_principal();
            }
            if let Some(oauth) =
                config.oauth.as_ref().filter(|oauth| !sources.iter().any(|s| s.matches(oauth)))
            {
                sources.push(JwksSource::open(oauth.clone()).await?);
            }

            let source =
                config.oauth.and_then(|oauth| sources.iter().find(|source| source.matches(&oauth)));
            let sasl = SaslOptions {
                mechanisms: config.mechanisms,
                verifiers: CredentialVerifiers {
                    passwords: config.passwords,
                    tokens: source.map(|source| Arc::clone(&source.verifier)),
                },
                session_max: config.session_max,
                failure_delay: config.failure_delay,
                cluster_authority: anchor.clone(),
            };

            match endpoint.kind {
                ListenerKind::Http => {
                    logins.http =
                        Some(Arc::new(HttpAuthenticator::new(&sasl.mechanisms, sasl.verifiers)))
                }
                kind => drop(logins.listeners.insert((kind, endpoint.name), Arc::new(sasl))),
            }
        }

        Ok((logins, sources))
    }
}

/// Waits for [`NO_USER_WARNING_DELAY`], then logs a warning if the cluster has never had a user.
async fn warn_without_users(broker: Broker) {
    broker.runtime().sleep(NO_USER_WARNING_DELAY).await;
    if !broker.image(|image| image.users().has_ever_had_user()) {
        tracing::warn!(
            "clients must log in, and the cluster has no user: start one node with sasl.admin_password_file, which \
             creates the user admin"
        );
    }
}
