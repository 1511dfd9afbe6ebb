//! The files behind one listener's TLS.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use corelog_auth::read_saved_text;
use corelog_base::TimestampMs;
use corelog_front::{ClientNames, ListenerTls};
use corelog_tls::{Acceptor, ClientAuth, Identity, ServerOptions, Stores, Trust};

use crate::config::protocols::{Endpoint, ListenerKind};
use crate::config::tls::TlsConfig;

/// Of each file: its inode, its length and the time of its last change. None if it is missing. Links are followed,
/// because Kubernetes renews a secret by turning one.
type Stamps = Vec<Option<(u64, u64, i64, i64)>>;

/// A warning names so many certificates of a trust store, and counts the others.
const SUBJECTS_TOLD_MAX: usize = 5;

pub(super) struct Source {
    /// None for the node's own files, which are only watched for expiry.
    pub(super) listener: Option<Endpoint>,
    config: TlsConfig,
    /// The cluster's authority, where a node's key passes beside the clients' certificates.
    nodes: Stores,
    /// The node issues the certificate itself. It is replaced by one rename, and renewed if it has expired.
    is_own: bool,
    acceptor: Acceptor,
    /// At the last look.
    seen: Stamps,
    /// When the files were last read, with or without success.
    tried: Option<Stamps>,
    pub(super) identity: Option<Identity>,
    pub(super) trust: Option<Trust>,
    /// Why the files are not the ones in use.
    pub(super) failure: Option<corelog_tls::Error>,
}

impl Endpoint {
    /// Its name in the log, the metrics and the audit log. One that was given none is not called PLAINTEXT there.
    pub(super) fn label(&self) -> String {
        match self.kind {
            ListenerKind::Kafka => self.protocol.label(&self.name).to_owned(),
            ListenerKind::Native | ListenerKind::Http => self.name.to_lowercase(),
        }
    }
}

impl Source {
    /// `node` has the node's own files, if there are any.
    pub(super) fn of_listener(
        endpoint: &Endpoint,
        mut config: TlsConfig,
        node: Option<&Stores>,
    ) -> (Self, ListenerTls) {
        let asked = config.client_auth;
        let passed =
            node.filter(|_| asked != ClientAuth::None && endpoint.kind != ListenerKind::Http);
        let names =
            (asked != ClientAuth::None && !endpoint.protocol.has_sasl()).then(|| ClientNames {
                rules: config.rules.clone(),
                is_required: asked == ClientAuth::Required,
                passes_nodes: passed.is_some(),
            });
        let is_own = !config.stores.names_identity();
        if let Some(node) = node {
            if is_own {
                config.stores.keystore.clone_from(&node.keystore);
            }
            if !config.stores.names_trust() || asked == ClientAuth::None {
                config.stores.truststore.clone_from(&node.truststore);
                config.stores.trusted = None;
            }
        }
        config.client_auth = match (asked, endpoint.kind) {
            // Probes have no certificate. Other requests without one are refused later.
            (ClientAuth::Required, ListenerKind::Http) if names.is_some() => ClientAuth::Requested,
            (_, ListenerKind::Http) => asked,
            // A node's key stands for a login. The login checks whose key it is.
            (ClientAuth::None, _) if endpoint.protocol.has_sasl() && node.is_some() => {
                ClientAuth::Unchecked
            }
            _ => asked,
        };
        let mut source = Self::new(Some(endpoint.clone()), config, is_own);
        source.nodes.truststore = passed.and_then(|node| node.truststore.clone());
        let tls = ListenerTls::new(&endpoint.label(), source.acceptor.clone(), names);
        if endpoint.takes_plaintext {
            (source, tls.or_plaintext())
        } else {
            (source, tls)
        }
    }

    pub(super) fn of_node(stores: Stores) -> Self {
        let config = TlsConfig {
            stores,
            // So the authority is read too.
            client_auth: ClientAuth::Required,
            ..TlsConfig::default()
        };
        Self::new(None, config, true)
    }

    fn new(listener: Option<Endpoint>, config: TlsConfig, is_own: bool) -> Self {
        Self {
            listener,
            config,
            nodes: Stores::default(),
            is_own,
            acceptor: Acceptor::pending(),
            seen: Vec::new(),
            tried: None,
            identity: None,
            trust: None,
            failure: None,
        }
    }

    pub(super) fn is_own(&self) -> bool {
        self.is_own
    }

    /// A warning if a client may be able to sign certificates for other names.
    pub(super) fn doubt_of_trust(&self) -> Option<String> {
        let checks_clients =
            self.listener.is_some() && self.config.client_auth != ClientAuth::Unchecked;
        let mut subjects = self
            .trust
            .as_ref()
            .filter(|_| checks_clients)?
            .doubtful_authorities();
        if subjects.len() > SUBJECTS_TOLD_MAX {
            let more = subjects.split_off(SUBJECTS_TOLD_MAX).len();
            subjects.push(format!("{more} more"));
        }
        (!subjects.is_empty()).then(|| {
            format!(
                "the trust store lets {} sign certificates for any user. That is right for an authority. Make a \
                 client's own certificate with `openssl req -x509 … -addext basicConstraints=critical,CA:FALSE`",
                subjects.join(" and ")
            )
        })
    }

    /// The files that hold a key or a password.
    pub(super) fn secret_files(&self) -> impl Iterator<Item = &Path> {
        let stores = &self.config.stores;
        let key = stores.key_file.as_deref();
        let key = key.or(stores.keystore.as_deref().filter(|_| stores.key.is_none()));
        key.into_iter()
            .chain(self.config.password_files.values().map(AsRef::as_ref))
    }

    /// Reads the files if they have changed, and then stayed as they are since the last look: a chain or a bundle that
    /// is half written may be a valid file. Returns whether it has read them.
    pub(super) fn look(&mut self, now: TimestampMs) -> bool {
        let stamps = self.stamps();
        let is_settled = std::mem::replace(&mut self.seen, stamps) == self.seen || self.is_own;
        // A certificate from a host whose clock is ahead becomes valid without a change.
        let waits = self
            .failure
            .as_ref()
            .is_some_and(|why| why.kind() == corelog_tls::ErrorKind::Expired);
        let is_due = is_settled && (waits || self.tried.as_ref() != Some(&self.seen));
        if is_due {
            self.load(now);
        }
        is_due
    }

    /// Reads the files. After a failure, the listener keeps what it has.
    pub(super) fn load(&mut self, now: TimestampMs) {
        self.tried = Some(self.stamps());
        self.failure = self.replace(now).err();
    }

    fn replace(&mut self, now: TimestampMs) -> Result<(), corelog_tls::Error> {
        use corelog_tls::{Error, ErrorKind};
        let mut stores = self.config.stores.clone();
        for (key, path) in &self.config.password_files {
            let unreadable = |why| {
                Error::new(
                    ErrorKind::Unreadable,
                    format!("read {}: {why}", path.display()),
                )
            };
            let text = read_saved_text(path).map_err(unreadable)?;
            stores.set(key, text.trim_end_matches('\n'))?;
        }
        let missing = || {
            Error::new(
                ErrorKind::Setting,
                "there is no certificate: set ssl.keystore.location",
            )
        };
        let identity = stores.identity()?.ok_or_else(missing)?;
        if !self.is_own {
            identity.check_valid(now)?;
        }
        let options = ServerOptions {
            identity,
            client_auth: self.config.client_auth,
            trust: stores
                .trust()?
                .filter(|_| self.config.client_auth != ClientAuth::None),
            nodes: self.nodes.trust()?,
            versions: self.config.versions,
        };
        self.acceptor.replace(&options)?;
        self.trust = options.trust;
        self.identity = Some(options.identity);
        Ok(())
    }

    fn stamps(&self) -> Stamps {
        let files = self
            .config
            .stores
            .files()
            .into_iter()
            .chain(self.nodes.files());
        let files = files.chain(self.config.password_files.values().map(AsRef::as_ref));
        let stamp = |file: fs::Metadata| (file.ino(), file.len(), file.ctime(), file.ctime_nsec());
        files
            .map(|path| fs::metadata(path).ok().map(stamp))
            .collect()
    }
}
