//! A node's security directory.
//!
//! | file | mode | holds |
//! |---|---|---|
//! | `authority.key` | 0600 | the authority's key and certificate; see `key_ring.rs` |
//! | `authority.pem` | 0644 | the certificates alone: the trust store of clients |
//! | `node.pem` | 0600 | this node's key, its certificate, and the authority's |
//! | `admin.password`, `client.properties` | 0600 | the first administrator, where `init` ran |
//! | `node.address` | 0644 | where this node listened last, for the commands |
//! | `tokens.json` | 0600 | the uses and revocations of join tokens that this node has recorded |
//! | `join.secret` | 0600 | only during a join: makes all attempts count as one use of the token |
//! | `LOCK` | 0600 | nothing: the node that uses the directory locks it with `flock` |
//!
//! Each file is replaced atomically by a rename. The directory is initialized once `authority.key`
//! exists. The administrator's files are written before that file, and a starting node derives the
//! others from it. So after a crash at any point, either the same command can be repeated, or the
//! next start completes the directory.
//!
//! If the directory has a symlink `state`, all files are in the directory that the link points to.
//! This allows root to own `/etc/corelog`.

use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use corelog_base::DecodedText;
use corelog_base::fill_with_entropy;
use secrecy::{ExposeSecret, SecretSlice, SecretString};

use super::anchor::TrustAnchor;
use super::directory_error::SecurityDirError;
use super::issuer::NodeKey;
use super::key_ring::AuthorityKeyRing;
use crate::KeyWithChain;

/// The username of the first administrator.
pub const ADMIN: &str = "admin";

/// The permissions of files that contain secrets.
const PRIVATE_MODE: u32 = 0o600;
/// The permissions of files that every user may read.
const PUBLIC_MODE: u32 = 0o644;
/// The permissions of a new security directory.
///
/// Other users need the authority's certificate. Also, a node that runs as another user must see
/// that the keys exist, so that it refuses to start instead of starting without them.
const DIRECTORY_MODE: u32 = 0o755;
/// The number of random bytes in a generated administrator password or join secret.
const SECRET_BYTES: usize = 16;
/// The name of the optional symlink to the directory that actually contains the files.
const STATE_LINK: &str = "state";
const TOKENS_FILE: &str = "tokens.json";
const JOIN_SECRET_FILE: &str = "join.secret";

/// A node's security directory, which stores the cluster's authority, the node's key and the first
/// administrator's login.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SecurityDir(PathBuf);

/// The addresses on which a node listens, as stored in `node.address` for local commands.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeAddress {
    /// The Kafka listener, as `HOST:PORT`.
    pub kafka: Option<String>,
    /// Whether the listener at `kafka` has TLS.
    pub has_tls: bool,
    /// The listener for other nodes, as `HOST:PORT`.
    pub peers: Option<String>,
}

impl SecurityDir {
    /// The default security directory, which `corelog security init` writes and which nodes and
    /// commands search.
    pub const DEFAULT: &str = "/etc/corelog";
    /// The environment variable of the setting `security.dir`.
    pub const ENV_VAR: &str = "CORELOG_SECURITY__DIR";
    /// The value of `security.dir` that makes a node use no security directory.
    pub const OFF: &str = "off";
    /// The hint that a command prints if it finds no security directory. The command can't know a
    /// node's `--data`.
    pub const NOT_FOUND_HINT: &str = "On a node, name its --security-dir in CORELOG_SECURITY__DIR. Without that flag, a node \
        that has joined with a token uses the folder 'security' of its data directory.";

    /// Refers to the security directory at `path`, which need not exist.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    /// Returns the `security` subdirectory of `data_dir`, the default for a node that joins with a
    /// token.
    pub fn in_data_dir(data_dir: &Path) -> Self {
        Self(data_dir.join("security"))
    }

    /// Returns the first default location that contains an authority: inside `data_dir`, then
    /// `/etc/corelog`.
    pub fn find(data_dir: &Path) -> Option<Self> {
        let candidates = [Self::in_data_dir(data_dir), Self::new(Self::DEFAULT)];
        candidates.into_iter().find(Self::has_authority)
    }

    /// Returns the security directory for a command: the one in the environment, or else that of a
    /// node with the default data directory.
    pub fn from_env_or_default() -> Option<Self> {
        Self::from_env_or_find(Path::new("corelog-data"))
    }

    /// Returns the directory in `CORELOG_SECURITY__DIR`, or `None` if that is `off`. If the
    /// variable is unset or empty, falls back to [`SecurityDir::find`].
    pub fn from_env_or_find(data_dir: &Path) -> Option<Self> {
        match std::env::var_os(Self::ENV_VAR).filter(|path| !path.is_empty()) {
            Some(path) => (path != Self::OFF).then(|| Self::new(path)),
            None => Self::find(data_dir),
        }
    }

    /// Returns the directory's path, without following the `state` symlink.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Returns the directory that contains the files: the target of the `state` symlink if there is
    /// one, or else this directory.
    pub fn files_dir(&self) -> PathBuf {
        let link_target = self.0.join(STATE_LINK).read_link();
        link_target.map_or_else(|_| self.0.clone(), |target| self.0.join(target))
    }

    /// Moves the files into `destination`, and leaves a symlink in place of each. The move takes
    /// effect when the `state` symlink is created. It can be repeated after a crash.
    ///
    /// # Errors
    /// If a node is using the directory, `destination` has another authority, or a file can't be
    /// read or written.
    pub fn move_files(&self, destination: &Path) -> Result<(), SecurityDirError> {
        let _lock = self.lock()?;
        let target = Self::new(destination);
        let files = |dir: &Self| {
            [
                (dir.authority_key_path(), PRIVATE_MODE),
                (dir.authority_certificate_path(), PUBLIC_MODE),
                (dir.node_key_store_path(), PRIVATE_MODE),
                (dir.admin_password_path(), PRIVATE_MODE),
                (dir.client_properties_path(), PRIVATE_MODE),
                (dir.node_address_path(), PUBLIC_MODE),
                (dir.files_dir().join(TOKENS_FILE), PRIVATE_MODE),
            ]
        };

        // If the `state` symlink exists, an earlier call has already copied the files.
        if self.files_dir() == self.0 {
            let target_authority =
                target.load_authority()?.map(|keys| keys.signer().anchor().fingerprint());
            let source_keys = self.load_authority()?;
            if target_authority.is_some_and(|target_authority| {
                !source_keys.is_some_and(|source_keys| source_keys.recognizes(target_authority))
            }) {
                return Err(SecurityDirError::OtherAuthority(destination.to_owned()));
            }

            // Read everything first, so that an unreadable file leaves no second copy of a key.
            let mut links = Vec::new();
            let mut copies = Vec::new();
            for ((old, mode), (new, _)) in files(self).into_iter().zip(files(&target)) {
                // An operator's symlink stays a symlink, because another program may renew its
                // target.
                if let Ok(link_target) = old.read_link() {
                    links.push((new, self.0.join(link_target)));
                } else if self.is_operator_login_file(&old) {
                    links.push((new, old));
                } else if let Some(bytes) = self.read_file(&old)? {
                    copies.push((new, bytes, mode));
                }
            }

            for (new, file) in links {
                let link_target = std::path::absolute(&file);
                target.replace_with_symlink(
                    &new,
                    &link_target.map_err(|error| self.io_error("find", &file, error))?,
                )?;
            }
            for (new, bytes, mode) in copies {
                target.write_file(&new, bytes.expose_secret(), mode)?;
            }

            self.replace_with_symlink(&self.0.join(STATE_LINK), destination)?;
        }

        for name in files(self).iter().filter_map(|(path, _)| path.file_name()) {
            let old = self.0.join(name);
            // The destination links back to an operator's file, so that file must not become a
            // link.
            let stays_in_place = self.files_dir().join(name).is_symlink() && !old.is_symlink();
            if !stays_in_place {
                self.replace_with_symlink(&old, &Path::new(STATE_LINK).join(name))?;
            }
        }

        self.delete_file(&self.0.join("LOCK"))
    }

    /// Returns whether `path` is `admin.password` or `client.properties`, and differs from how
    /// [`SecurityDir::create_admin`] leaves these files. A move keeps the location, owner and mode
    /// of such a file.
    fn is_operator_login_file(&self, path: &Path) -> bool {
        let (Ok(file), Ok(dir)) = (path.metadata(), self.0.metadata()) else {
            return false;
        };

        let password_path = self.admin_password_path();
        let is_generated = password_path.exists()
            && file.uid() == dir.uid()
            && file.mode() & 0o777 == PRIVATE_MODE;
        !is_generated && (path == password_path || path == self.client_properties_path())
    }

    /// Atomically and durably replaces `path` with a symlink to `target`.
    fn replace_with_symlink(&self, path: &Path, target: &Path) -> Result<(), SecurityDirError> {
        let temp_path = path.with_added_extension("new");
        self.delete_file(&temp_path)?;
        let linked = symlink(target, &temp_path).and_then(|()| fs::rename(&temp_path, path));
        let synced = linked.and_then(|()| File::open(&self.0)?.sync_all());
        synced.map_err(|error| self.io_error("link", path, error))
    }

    /// Returns the path of `authority.pem`, the trust store for clients.
    pub fn authority_certificate_path(&self) -> PathBuf {
        self.files_dir().join("authority.pem")
    }

    /// Returns the path of `authority.key`, which has the authority's key and certificate.
    pub fn authority_key_path(&self) -> PathBuf {
        self.files_dir().join("authority.key")
    }

    /// Returns the path of `node.pem`, which has the node's key and certificate chain.
    pub fn node_key_store_path(&self) -> PathBuf {
        self.files_dir().join("node.pem")
    }

    pub fn admin_password_path(&self) -> PathBuf {
        self.files_dir().join("admin.password")
    }

    /// Returns the path of the first administrator's `client.properties`.
    pub fn client_properties_path(&self) -> PathBuf {
        self.files_dir().join("client.properties")
    }

    /// Returns the path of `node.address`, which records where the node last listened.
    pub fn node_address_path(&self) -> PathBuf {
        self.files_dir().join("node.address")
    }

    /// Returns whether the authority's key or certificate exists. A node that was removed from its
    /// cluster has only the certificate.
    pub fn has_authority(&self) -> bool {
        self.authority_key_path().exists() || self.authority_certificate_path().exists()
    }

    /// Locks the directory until the returned file is closed. Creates the directory if it is
    /// missing.
    ///
    /// # Errors
    /// If another process holds the lock, or the directory is not writable.
    pub fn lock(&self) -> Result<File, SecurityDirError> {
        let mut builder = DirBuilder::new();
        let created = builder.recursive(true).mode(DIRECTORY_MODE).create(&self.0);
        created.map_err(|error| self.io_error("create", &self.0, error))?;

        let path = self.files_dir().join("LOCK");
        let mut options = File::options();
        let file = options.create(true).write(true).mode(PRIVATE_MODE).open(&path);
        let file = file.map_err(|error| self.io_error("open", &path, error))?;

        match file.try_lock() {
            Ok(()) => Ok(file),
            Err(TryLockError::Error(error)) => Err(self.io_error("lock", &path, error)),
            Err(TryLockError::WouldBlock) => Err(SecurityDirError::InUse(self.0.clone())),
        }
    }

    /// Reads the key ring from `authority.key`. Returns `None` if the file doesn't exist.
    ///
    /// # Errors
    /// If the file can't be read, or is corrupt.
    pub fn load_authority(&self) -> Result<Option<AuthorityKeyRing>, SecurityDirError> {
        let path = self.authority_key_path();
        let parse = |pem: SecretSlice<u8>| AuthorityKeyRing::from_pem(pem.expose_secret());
        self.read_file(&path)?
            .map(parse)
            .transpose()
            .map_err(|source| SecurityDirError::CorruptAuthority { path, source })
    }

    /// Durably writes `authority.key` and `authority.pem`, and deletes the join secret. Files that
    /// are up to date are not rewritten.
    ///
    /// # Errors
    /// If a file can't be written, or the existing key file is unreadable or corrupt.
    pub fn store_authority(&self, keys: &AuthorityKeyRing) -> Result<(), SecurityDirError> {
        // Compare the parsed keys. The file may be mounted read-only, with the same keys formatted
        // differently.
        let pem = keys.to_pem();
        let stored = self.load_authority()?.map(|stored| stored.to_pem());
        if stored.is_none_or(|stored| stored.expose_secret() != pem.expose_secret()) {
            self.write_file(&self.authority_key_path(), pem.expose_secret(), PRIVATE_MODE)?;
        }

        let pem: String = keys.anchors().iter().map(TrustAnchor::to_pem).collect();
        self.write_file(&self.authority_certificate_path(), &pem, PUBLIC_MODE)?;

        self.delete_file(&self.files_dir().join(JOIN_SECRET_FILE))
    }

    /// Returns the secret that makes all join attempts of this node count as one use of its token.
    /// It is generated at the first call, and deleted once the authority's key is stored.
    ///
    /// # Errors
    /// If the file can't be read or written.
    pub fn load_or_create_join_secret(&self) -> Result<SecretString, SecurityDirError> {
        let path = self.files_dir().join(JOIN_SECRET_FILE);
        let secret = self.read_secret(&path)?.unwrap_or_else(random_secret);
        self.write_file(&path, secret.expose_secret(), PRIVATE_MODE)?;
        Ok(secret)
    }

    /// Reads the JSON that [`SecurityDir::store_tokens`] wrote, if there is any.
    ///
    /// # Errors
    /// If the file can't be read.
    pub fn load_tokens(&self) -> Result<Option<Vec<u8>>, SecurityDirError> {
        let stored = self.read_file(&self.files_dir().join(TOKENS_FILE))?;
        Ok(stored.map(|json| json.expose_secret().to_vec()))
    }

    /// Durably writes `tokens.json`, the uses and revocations of join tokens.
    ///
    /// # Errors
    /// If the file can't be written.
    pub fn store_tokens(&self, json: &str) -> Result<(), SecurityDirError> {
        self.write_file(&self.files_dir().join(TOKENS_FILE), json, PRIVATE_MODE)
    }

    /// Reads the node's key and certificate chain. Returns `None` if they are missing or unusable,
    /// and the node then issues new ones.
    pub fn load_node_key(&self) -> Option<KeyWithChain> {
        let pem = self.read_file(&self.node_key_store_path()).ok()??;
        KeyWithChain::from_pem(pem.expose_secret(), None).ok()
    }

    /// Durably writes the node's key and certificate chain to `node.pem`.
    ///
    /// # Errors
    /// If the file can't be written.
    pub fn store_node_key(&self, key: &NodeKey) -> Result<(), SecurityDirError> {
        self.write_file(&self.node_key_store_path(), key.pem.expose_secret(), PRIVATE_MODE)
    }

    /// Deletes the authority's key and the node's key, after the node has left its cluster. It
    /// needs a token to join again.
    ///
    /// # Errors
    /// If a file can't be deleted.
    pub fn delete_keys(&self) -> Result<(), SecurityDirError> {
        self.delete_file(&self.authority_key_path())?;
        self.delete_file(&self.node_key_store_path())?;
        self.sync_dir().map_err(|error| self.io_error("flush", &self.0, error))
    }

    /// Generates the first administrator's password, and writes a `client.properties` that logs in
    /// with it. An existing password is kept.
    ///
    /// # Errors
    /// If a file can't be written, or a different `client.properties` exists.
    pub fn create_admin(&self) -> Result<(), SecurityDirError> {
        let stored = self.read_secret(&self.admin_password_path())?;
        let password = stored.clone().unwrap_or_else(random_secret);
        let properties = self.admin_properties(&password)?;

        let path = self.client_properties_path();
        let properties = properties.expose_secret();
        let existing = self.read_file(&path)?;
        if existing.is_some_and(|existing| existing.expose_secret() != properties.as_bytes()) {
            return Err(SecurityDirError::FileExists(path));
        }

        if stored.is_none() {
            let line = format!("{}\n", password.expose_secret());
            self.write_file(&self.admin_password_path(), &line, PRIVATE_MODE)?;
        }
        self.write_file(&path, properties, PRIVATE_MODE)
    }

    /// Returns the text of a `client.properties` that logs in as the first administrator.
    fn admin_properties(&self, password: &SecretString) -> Result<SecretString, SecurityDirError> {
        let trust_store = std::path::absolute(self.authority_certificate_path());
        let trust_store = trust_store.map_err(|error| self.io_error("find", &self.0, error))?;

        // The password is escaped twice: for the quoted JAAS string, and then for the properties
        // file.
        let password = password.expose_secret().replace('\\', "\\\\");
        let text = format!(
            "security.protocol=SASL_SSL\n\
             ssl.truststore.type=PEM\n\
             ssl.truststore.location={}\n\
             sasl.mechanism=SCRAM-SHA-512\n\
             sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=\"{ADMIN}\" password=\"{}\";\n",
            escape_property_value(&trust_store.to_string_lossy()),
            escape_property_value(&password.replace('"', "\\\"")),
        );
        Ok(text.into())
    }

    /// Reads the addresses on which the node last listened. They are empty if no node has used this
    /// directory.
    pub fn load_address(&self) -> NodeAddress {
        let text = fs::read_to_string(self.node_address_path()).unwrap_or_default();
        let value = |key: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(key));
            value.map(str::to_owned)
        };

        NodeAddress {
            kafka: value("bootstrap.servers="),
            has_tls: value("tls=").is_some_and(|value| value == "true"),
            peers: value("peers="),
        }
    }

    /// Returns the stored `HOST:PORT` of the node's Kafka listener.
    pub fn bootstrap_server(&self) -> Option<String> {
        self.load_address().kafka
    }

    /// Durably writes the node's listener addresses to `node.address`.
    ///
    /// # Errors
    /// If the file can't be written.
    pub fn store_address(&self, address: &NodeAddress) -> Result<(), SecurityDirError> {
        let lines = [
            ("bootstrap.servers", &address.kafka),
            ("tls", &Some(address.has_tls.to_string())),
            ("peers", &address.peers),
        ];
        let lines =
            lines.map(|(key, value)| value.as_ref().map(|value| format!("{key}={value}\n")));
        let text: String = lines.into_iter().flatten().collect();
        self.write_file(&self.node_address_path(), &text, PUBLIC_MODE)
    }

    /// Reads a file that may contain secrets. Returns `None` if it doesn't exist.
    fn read_file(&self, path: &Path) -> Result<Option<SecretSlice<u8>>, SecurityDirError> {
        match fs::read(path) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.io_error("read", path, error)),
        }
    }

    /// Atomically and durably replaces a file. Writes nothing if the file already has these
    /// contents, so that a node can start on a full disk.
    fn write_file(
        &self,
        path: &Path,
        contents: impl AsRef<[u8]>,
        mode: u32,
    ) -> Result<(), SecurityDirError> {
        let existing = self.read_file(path).ok().flatten();
        if existing.is_some_and(|existing| existing.expose_secret() == contents.as_ref()) {
            return Ok(());
        }

        let temp_path = path.with_added_extension("new");
        // A temporary file left by a crash may have another mode. If it can't be removed,
        // `create_new` fails below.
        drop(fs::remove_file(&temp_path));

        let replace = || {
            let mut options = File::options();
            let mut file = options.create_new(true).write(true).mode(mode).open(&temp_path)?;
            // The umask of a service would hide the public files from clients.
            file.set_permissions(Permissions::from_mode(mode))?;
            file.write_all(contents.as_ref())?;
            file.sync_all()?;
            fs::rename(&temp_path, path)?;
            self.sync_dir()
        };
        replace().map_err(|error| self.io_error("write", path, error))
    }

    /// Deletes a file if it exists.
    fn delete_file(&self, path: &Path) -> Result<(), SecurityDirError> {
        match fs::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(self.io_error("delete", path, error))
            }
            _ => Ok(()),
        }
    }

    /// Flushes the directory that contains the files, which makes renames and deletions durable.
    fn sync_dir(&self) -> io::Result<()> {
        File::open(self.files_dir())?.sync_all()
    }

    /// Creates the error for the failed operation `verb` on `path`.
    fn io_error(&self, verb: &'static str, path: &Path, source: io::Error) -> SecurityDirError {
        SecurityDirError::Io { verb, path: path.to_owned(), files_dir: self.files_dir(), source }
    }

    /// Returns the text of a file without surrounding whitespace, or `None` if there is no file.
    fn read_secret(&self, path: &Path) -> Result<Option<SecretString>, SecurityDirError> {
        let Some(bytes) = self.read_file(path)? else {
            return Ok(None);
        };

        let text =
            DecodedText::decode(bytes.expose_secret(), path).and_then(DecodedText::into_value);
        let text = text.map_err(|error| self.io_error("read", path, error.into()))?;
        Ok(Some(text.trim().into()))
    }
}

/// Generates a secret of hexadecimal digits.
fn random_secret() -> SecretString {
    let mut bytes = [0; SECRET_BYTES];
    fill_with_entropy(&mut bytes);
    hex::encode(bytes).into()
}

/// Escapes `text` as an ASCII value for a Java properties file, which Java reads as Latin-1.
fn escape_property_value(text: &str) -> String {
    let pieces = text.encode_utf16().map(|unit| match u8::try_from(unit) {
        Ok(b'\\') => "\\\\".to_owned(),
        Ok(byte @ b' '..=b'~') => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    });
    pieces.collect()
}
