//! From the settings to what each listener is given.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corelog_admin::http::Board;
use corelog_auth::Verifiers;
use corelog_broker::Broker;
use corelog_cluster::Image;
use corelog_front::Sasl;
use corelog_front::audit::Audit;
use corelog_front::login::HttpLogins;

use super::first_admin::FirstAdmin;
use super::key_sets::KeySource;
use crate::config::Settings;
use crate::config::protocols::ListenerKind;
use crate::error::Error;

/// How often core 0 looks whether the users have changed, for the HTTP listener.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Another node may bring the first administrator, so a node says only after this time that nobody can log in.
const NO_USER_WAIT: Duration = Duration::from_secs(30);

/// Empty on a node without logins.
#[derive(Clone, Default)]
pub(crate) struct Logins {
    listeners: BTreeMap<(ListenerKind, String), Arc<Sasl>>,
    /// For listeners whose clients are named by their certificates.
    pub(crate) of_nodes: Option<Arc<Sasl>>,
    http: Option<Arc<HttpLogins>>,
    first_admin: Option<FirstAdmin>,
}

impl Logins {
    /// Reads the files that the settings name, and from now on keeps the key sets current. The board is for the HTTP
    /// listener, which so never opens without its logins. With `key_set`, no provider is asked.
    ///
    /// # Errors
    /// A file can't be read.
    pub(crate) async fn start(
        settings: &Settings,
        board: &Board,
        key_set: Option<String>,
    ) -> Result<Self, Error> {
        let (logins, sources) = Self::read(settings).await?;
        for source in sources {
            match &key_set {
                Some(json) => source.set_keys(json.as_bytes())?,
                None => drop(tokio::spawn(source.keep_current())),
            }
        }

        if let Some(http) = logins.http.clone() {
            board.require_logins(http);
        }
        Ok(logins)
    }

    /// As [`Logins::start`], but it asks no other host.
    pub(crate) async fn check(settings: &Settings) -> Result<(), Error> {
        Self::read(settings).await.map(drop)
    }

    /// None for a listener without logins.
    pub(crate) fn of(&self, kind: ListenerKind, name: &str) -> Option<Arc<Sasl>> {
        self.listeners.get(&(kind, name.to_owned())).cloned()
    }

    pub(super) fn are_required(&self) -> bool {
        !self.listeners.is_empty() || self.http.is_some()
    }

    pub(super) fn owes_first_admin(&self, image: &Image) -> bool {
        self.first_admin.is_some() && !image.users().has_ever_had_user()
    }

    pub(super) async fn create_first_admin(&self, broker: &Broker) {
        if let Some(first_admin) = self.first_admin.clone() {
            first_admin.create(broker).await;
        } else if self.needs_stored_users() {
            broker.runtime().spawn(warn_without_users(broker.clone()));
        }
    }

    /// Core 0 calls it once the node is registered, and before the listeners open.
    pub(crate) fn run_on_core(&self, broker: &Broker, audit: &Audit) {
        let core = broker.clone();
        let rt = broker.runtime();
        let Some(http) = self.http.clone() else {
            return;
        };
        http.set_audit(audit.clone());
        rt.spawn(async move {
            let mut known = None;
            loop {
                core.image(|image| {
                    let revision = Some((image.users().revision(), image.are_users_known()));
                    if std::mem::replace(&mut known, revision) != revision {
                        http.set_users(image);
                    }
                });
                core.runtime().sleep(LOOK_EVERY).await;
            }
        });
    }

    fn needs_stored_users(&self) -> bool {
        let has_others = |sasl: &Arc<Sasl>| {
            sasl.verifiers.tokens.is_some() || !sasl.verifiers.passwords.is_empty()
        };
        !self.listeners.is_empty() && !self.listeners.values().any(has_others)
    }

    async fn read(settings: &Settings) -> Result<(Self, Vec<KeySource>), Error> {
        let directory = settings.security_dir();
        let anchor = settings.credentials().tls.map(|tls| tls.trusted().clone());
        // Only the machine on which the cluster's authority was made has this file.
        let beside = directory
            .map(|directory| directory.admin_password())
            .filter(|path| path.exists());
        let password_file = settings.sasl.admin_password_file.clone().or(beside);
        let mut logins = Self {
            first_admin: password_file.as_deref().map(FirstAdmin::read).transpose()?,
            of_nodes: Some(Arc::new(Sasl {
                mechanisms: Vec::new(),
                anchor: anchor.clone(),
                ..Sasl::default()
            })),
            ..Self::default()
        };
        let mut sources: Vec<KeySource> = Vec::new();
        for (endpoint, own) in settings.sasl_listeners()? {
            if let Some(oauth) = own
                .oauth
                .as_ref()
                .filter(|oauth| !sources.iter().any(|s| s.is_for(oauth)))
            {
                sources.push(KeySource::open(oauth.clone()).await?);
            }
            let source = own
                .oauth
                .and_then(|oauth| sources.iter().find(|source| source.is_for(&oauth)));
            let sasl = Sasl {
                mechanisms: own.mechanisms,
                verifiers: Verifiers {
                    passwords: own.passwords,
                    tokens: source.map(|source| Arc::clone(&source.verifier)),
                },
                session_max: own.session_max,
                failure_delay: own.failure_delay,
                anchor: anchor.clone(),
            };
            match endpoint.kind {
                ListenerKind::Http => {
                    logins.http = Some(Arc::new(HttpLogins::new(&sasl.mechanisms, sasl.verifiers)))
                }
                kind => drop(
                    logins
                        .listeners
                        .insert((kind, endpoint.name), Arc::new(sasl)),
                ),
            }
        }
        Ok((logins, sources))
    }
}

async fn warn_without_users(broker: Broker) {
    broker.runtime().sleep(NO_USER_WAIT).await;
    if !broker.image(|image| image.users().has_ever_had_user()) {
        tracing::warn!(
            "clients must log in, and the cluster has no user: start one node with sasl.admin_password_file, which \
             creates the user admin"
        );
    }
}
