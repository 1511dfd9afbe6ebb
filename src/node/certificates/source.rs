//! Loads and reloads the key store and trust store of one listener.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use corelog_auth::read_value_file;
use corelog_base::TimestampMs;
use corelog_config::{Endpoint, ListenerKind, TlsConfig};
use corelog_front::{CertificateAuth, ListenerTls};
use corelog_tls::{Acceptor, ClientAuth, KeyWithChain, StoreOptions, TlsServerOptions, TrustStore};

/// The inode, length and ctime (seconds, nanoseconds) of each file, to detect changes. `None` for a
/// missing file. Symbolic links are followed, because Kubernetes renews a secret by swapping one.
type FileStamps = Vec<Option<(u64, u64, i64, i64)>>;

/// How many certificates of a trust store a warning names. It only counts the others.
const LISTED_SUBJECTS_MAX: usize = 5;

/// The TLS files of one listener or of the node itself, and what was last loaded from them.
pub(super) struct CertificateSource {
    /// The listener that uses the files. `None` for the node's own files, which are only watched
    /// for expiry.
    pub(super) listener: Option<Endpoint>,
    config: TlsConfig,
    /// The cluster's authority, if the listener accepts node certificates as well as client
    /// certificates.
    node_trust: StoreOptions,
    /// Whether the node issues the certificate itself. The node replaces that file atomically, and
    /// renews the certificate if it has expired.
    is_node_issued: bool,
    /// The listener's TLS acceptor. Each successful load replaces its configuration.
    acceptor: Acceptor,
    /// The state of the files at the last poll.
    polled_stamps: FileStamps,
    /// The state of the files at the last load, whether or not it succeeded.
    loaded_stamps: Option<FileStamps>,
    /// The key and certificate chain in use. `None` before the first successful load.
    pub(super) identity: Option<KeyWithChain>,
    /// The trusted certificates in use. `None` if clients are not asked for certificates.
    pub(super) trust: Option<TrustStore>,
    /// The error of the last load. The previous certificate stays in use.
    pub(super) load_error: Option<corelog_tls::Error>,
}

impl CertificateSource {
    /// Creates the source of a listener, and the TLS handle that the source keeps current.
    /// `node_stores` are the node's own files, which stand in for stores that `config` doesn't
    /// name.
    pub(super) fn for_listener(
        endpoint: &Endpoint,
        mut config: TlsConfig,
        node_stores: Option<&StoreOptions>,
    ) -> (Self, ListenerTls) {
        let client_auth = config.client_auth;
        let accepted_nodes = node_stores
            .filter(|_| client_auth != ClientAuth::None && endpoint.kind != ListenerKind::Http);
        let certificate_auth = (client_auth != ClientAuth::None && !endpoint.protocol.has_sasl())
            .then(|| CertificateAuth {
                rules: config.rules.clone(),
                is_required: client_auth == ClientAuth::Required,
                accepts_node_keys: accepted_nodes.is_some(),
            });

        let is_node_issued = !config.stores.has_identity();
        if let Some(node_stores) = node_stores {
            if is_node_issued {
                config.stores.keystore.clone_from(&node_stores.keystore);
            }
            if !config.stores.has_trust_store() || client_auth == ClientAuth::None {
                config.stores.truststore.clone_from(&node_stores.truststore);
                config.stores.trusted = None;
            }
        }

        config.client_auth = match (client_auth, endpoint.kind) {
            // Health probes have no certificate. Other requests without one are rejected later.
            (ClientAuth::Required, ListenerKind::Http) if certificate_auth.is_some() => {
                ClientAuth::Requested
            }
            (_, ListenerKind::Http) => client_auth,
            // A node's certificate replaces a SASL login. The login code checks whose it is.
            (ClientAuth::None, _) if endpoint.protocol.has_sasl() && node_stores.is_some() => {
                ClientAuth::Unchecked
            }
            _ => client_auth,
        };

        let mut source = Self::new(Some(endpoint.clone()), config, is_node_issued);
        source.node_trust.truststore =
            accepted_nodes.and_then(|node_stores| node_stores.truststore.clone());
        let tls = ListenerTls::new(&endpoint.label(), source.acceptor.clone(), certificate_auth);

        if endpoint.accepts_plaintext { (source, tls.or_plaintext()) } else { (source, tls) }
    }

    /// Creates the source for the node's own certificate and the cluster's authority.
    pub(super) fn for_node(stores: StoreOptions) -> Self {
        let config = TlsConfig {
            stores,
            // This makes a load keep the authority too.
            client_auth: ClientAuth::Required,
            ..TlsConfig::default()
        };
        Self::new(None, config, true)
    }

    fn new(listener: Option<Endpoint>, config: TlsConfig, is_node_issued: bool) -> Self {
        Self {
            listener,
            config,
            node_trust: StoreOptions::default(),
            is_node_issued,
            acceptor: Acceptor::pending(),
            polled_stamps: Vec::new(),
            loaded_stamps: None,
            identity: None,
            trust: None,
            load_error: None,
        }
    }

    /// Returns whether the node issues this certificate itself.
    pub(super) fn is_node_issued(&self) -> bool {
        self.is_node_issued
    }

    /// Returns a warning if a trusted client may be able to sign certificates for other users.
    pub(super) fn trust_store_warning(&self) -> Option<String> {
        let checks_clients =
            self.listener.is_some() && self.config.client_auth != ClientAuth::Unchecked;
        let mut subjects = self.trust.as_ref().filter(|_| checks_clients)?.ambiguous_authorities();
        if subjects.len() > LISTED_SUBJECTS_MAX {
            let more = subjects.split_off(LISTED_SUBJECTS_MAX).len();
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

    /// Returns the files that hold a private key or a password.
    pub(super) fn secret_files(&self) -> impl Iterator<Item = &Path> {
        let stores = &self.config.stores;
        let key = stores.key_file.as_deref();
        let key = key.or(stores.keystore.as_deref().filter(|_| stores.key.is_none()));
        key.into_iter().chain(self.config.password_files.values().map(AsRef::as_ref))
    }

    /// Reloads the files if they have changed and then stayed the same for one poll. The wait is
    /// needed because a half-written chain or bundle may be a valid file. Returns whether it tried
    /// to load them.
    pub(super) fn reload_if_changed(&mut self, now: TimestampMs) -> bool {
        let stamps = self.read_stamps();
        let is_stable = std::mem::replace(&mut self.polled_stamps, stamps) == self.polled_stamps
            || self.is_node_issued;
        // A certificate from a host whose clock is ahead becomes valid without a change.
        let may_become_valid = self
            .load_error
            .as_ref()
            .is_some_and(|error| error.kind() == corelog_tls::ErrorKind::Expired);
        let is_due = is_stable
            && (may_become_valid || self.loaded_stamps.as_ref() != Some(&self.polled_stamps));

        if is_due {
            self.load(now);
        }
        is_due
    }

    /// Loads the files, and records any error. After an error, the listener keeps its certificate.
    pub(super) fn load(&mut self, now: TimestampMs) {
        self.loaded_stamps = Some(self.read_stamps());
        self.load_error = self.try_load(now).err();
    }

    /// Reads the password files and stores, and installs the result in the acceptor.
    fn try_load(&mut self, now: TimestampMs) -> Result<(), corelog_tls::Error> {
        use corelog_tls::{Error, ErrorKind};

        let mut stores = self.config.stores.clone();
        for (key, path) in &self.config.password_files {
            let text = read_value_file(path).map_err(|error| Error::unreadable(path, error))?;
            stores.set(key, text.trim_end_matches('\n'))?;
        }

        let missing =
            || Error::new(ErrorKind::Setting, "there is no certificate: set ssl.keystore.location");
        let identity = stores.load_identity()?.ok_or_else(missing)?;
        if !self.is_node_issued {
            identity.check_valid(now)?;
        }

        let options = TlsServerOptions {
            identity,
            client_auth: self.config.client_auth,
            trust: stores
                .load_trust_store()?
                .filter(|_| self.config.client_auth != ClientAuth::None),
            cluster_authority: self.node_trust.load_trust_store()?,
            versions: self.config.versions,
        };
        self.acceptor.replace(&options)?;

        self.trust = options.trust;
        self.identity = Some(options.identity);
        Ok(())
    }

    /// Reads the current state of all stores and password files.
    fn read_stamps(&self) -> FileStamps {
        let files = self
            .config
            .stores
            .files()
            .into_iter()
            .chain(self.node_trust.files())
            .chain(self.config.password_files.values().map(AsRef::as_ref));
        let stamp = |file: fs::Metadata| (file.ino(), file.len(), file.ctime(), file.ctime_nsec());
        files.map(|path| fs::metadata(path).ok().map(stamp)).collect()
    }
}
