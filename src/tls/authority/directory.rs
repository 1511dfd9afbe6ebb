//! A node's security directory.
//!
//! | file | mode | holds |
//! |---|---|---|
//! | `authority.key` | 0600 | the authority's key and certificate; see `key_ring.rs` |
//! | `authority.pem` | 0644 | the certificates alone: the trust store of clients |
//! | `node.pem` | 0600 | this node's key, its certificate, and the authority's |
//! | `admin.password`, `client.properties` | 0600 | the first administrator; only where `corelog security init` has run |
//! | `node.address` | 0644 | where this node listened last, for the commands |
//! | `tokens.json` | 0600 | the uses and revocations of join tokens that this node knows of |
//! | `join.secret` | 0600 | only while the node joins: by it, all its attempts count as one use of the token |
//! | `LOCK` | 0600 | nothing: the node that uses the directory holds it by `flock` |
//!
//! Each file is replaced by one rename. `authority.key` decides whether the directory is set up: the administrator's
//! files are written before it, and a start makes the others from it. So a kill at any point leaves either a directory
//! that the same command sets up, or one that a start completes.
//!
//! If the directory has a link `state`, all files are in the folder that it leads to. So root can own `/etc/corelog`.

use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use corelog_base::fill_with_entropy;
use secrecy::{ExposeSecret, SecretSlice, SecretString};

use super::anchor::Anchor;
use super::issuer::NodeKey;
use super::key_ring::KeyRing;
use crate::Identity;

/// The name of the first administrator.
pub const ADMIN: &str = "admin";

const PRIVATE: u32 = 0o600;
const PUBLIC: u32 = 0o644;
/// Other users need the authority's certificate. And a node that runs as another user must see the keys, so that it
/// refuses to start instead of starting without them.
const DIRECTORY_MODE: u32 = 0o755;
const PASSWORD_BYTES: usize = 16;
const STATE_LINK: &str = "state";
const TOKENS: &str = "tokens.json";
const JOIN_SECRET: &str = "join.secret";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Directory(PathBuf);

/// Where a node listens, each as `HOST:PORT`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeAddress {
    pub kafka: Option<String>,
    /// Whether the listener at `kafka` has TLS.
    pub has_tls: bool,
    pub peers: Option<String>,
}

impl Directory {
    /// Where `init` writes if nothing is said, and where nodes and commands look.
    pub const DEFAULT: &str = "/etc/corelog";
    /// The variable of the setting `security.dir`.
    pub const VARIABLE: &str = "CORELOG_SECURITY__DIR";
    /// The value of that setting for a node that is to use none.
    pub const OFF: &str = "off";
    /// For a command that has found no directory: it can't know a node's `--data`.
    pub const AFTER_JOIN: &str = "A node that has joined with a token keeps its keys in the folder 'security' of its \
        data directory: name that folder in CORELOG_SECURITY__DIR.";

    pub fn at(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    /// Where a node that joins by a token keeps its files, if nothing is said.
    pub fn within(data: &Path) -> Self {
        Self(data.join("security"))
    }

    /// The directory that a node with this data directory uses if nothing is said.
    pub fn find(data: &Path) -> Option<Self> {
        let places = [Self::within(data), Self::at(Self::DEFAULT)];
        places.into_iter().find(Self::has_authority)
    }

    /// For commands: the one of the variable, or else that of a node with the default data directory.
    pub fn of_this_machine() -> Option<Self> {
        Self::of_variable_or(Path::new("corelog-data"))
    }

    /// The one of the variable, or else that of a node with this data directory.
    pub fn of_variable_or(data: &Path) -> Option<Self> {
        match std::env::var_os(Self::VARIABLE).filter(|path| !path.is_empty()) {
            Some(path) => (path != Self::OFF).then(|| Self::at(path)),
            None => Self::find(data),
        }
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// The folder in which the files are written.
    pub fn files(&self) -> PathBuf {
        let linked = self.0.join(STATE_LINK).read_link();
        linked.map_or_else(|_| self.0.clone(), |to| self.0.join(to))
    }

    /// Moves the files into the folder `to`, and leaves a link in the place of each. They count there from when the link
    /// `state` exists. It may be repeated after a kill.
    ///
    /// # Errors
    /// A node uses the directory, `to` has another authority, or what could not be read or written.
    pub fn move_files(&self, to: &Path) -> Result<(), String> {
        let _lock = self.lock()?;
        let target = Self::at(to);
        let files = |dir: &Self| {
            [
                (dir.authority_key(), PRIVATE),
                (dir.authority_certificate(), PUBLIC),
                (dir.node_key_store(), PRIVATE),
                (dir.admin_password(), PRIVATE),
                (dir.client_properties(), PRIVATE),
                (dir.node_address(), PUBLIC),
                (dir.files().join(TOKENS), PRIVATE),
            ]
        };
        if self.files() == self.0 {
            let theirs = target
                .authority()?
                .map(|keys| keys.signer().anchor().fingerprint());
            let ours = self.authority()?;
            if theirs.is_some_and(|theirs| !ours.is_some_and(|ours| ours.knows(theirs))) {
                return Err(format!(
                    "{} has another authority: move it away first",
                    to.display()
                ));
            }
            // All is read first, so a file that can't be read leaves no second copy of a key.
            let mut links = Vec::new();
            let mut copies = Vec::new();
            for ((old, mode), (new, _)) in files(self).into_iter().zip(files(&target)) {
                // An operator's link stays one, because its file may be renewed by another program.
                if let Ok(linked) = old.read_link() {
                    links.push((new, self.0.join(linked)));
                } else if self.is_operators(&old) {
                    links.push((new, old));
                } else if let Some(bytes) = self.read(&old)? {
                    copies.push((new, bytes, mode));
                }
            }
            for (new, file) in links {
                let linked = std::path::absolute(&file);
                target.link(&new, &linked.map_err(|e| self.failed("find", &file, &e))?)?;
            }
            for (new, bytes, mode) in copies {
                target.write(&new, bytes.expose_secret(), mode)?;
            }
            self.link(&self.0.join(STATE_LINK), to)?;
        }
        for name in files(self).iter().filter_map(|(path, _)| path.file_name()) {
            let old = self.0.join(name);
            let stays = self.files().join(name).is_symlink() && !old.is_symlink();
            if !stays {
                self.link(&old, &Path::new(STATE_LINK).join(name))?;
            }
        }
        self.delete(&self.0.join("LOCK"))
    }

    /// Whether this is a login that [`Directory::create_admin`] has not left so. It keeps its place, owner and mode.
    fn is_operators(&self, path: &Path) -> bool {
        let (Ok(file), Ok(folder)) = (path.metadata(), self.0.metadata()) else {
            return false;
        };
        let password = self.admin_password();
        let is_ours =
            password.exists() && file.uid() == folder.uid() && file.mode() & 0o777 == PRIVATE;
        !is_ours && (path == password || path == self.client_properties())
    }

    /// Durable when it returns.
    fn link(&self, path: &Path, to: &Path) -> Result<(), String> {
        let new = path.with_added_extension("new");
        self.delete(&new)?;
        let linked = symlink(to, &new).and_then(|()| fs::rename(&new, path));
        let synced = linked.and_then(|()| File::open(&self.0)?.sync_all());
        synced.map_err(|e| self.failed("link", path, &e))
    }

    pub fn authority_certificate(&self) -> PathBuf {
        self.files().join("authority.pem")
    }

    pub fn authority_key(&self) -> PathBuf {
        self.files().join("authority.key")
    }

    pub fn node_key_store(&self) -> PathBuf {
        self.files().join("node.pem")
    }

    pub fn admin_password(&self) -> PathBuf {
        self.files().join("admin.password")
    }

    pub fn client_properties(&self) -> PathBuf {
        self.files().join("client.properties")
    }

    pub fn node_address(&self) -> PathBuf {
        self.files().join("node.address")
    }

    /// Also true for a node that was removed: it has only the certificate.
    pub fn has_authority(&self) -> bool {
        self.authority_key().exists() || self.authority_certificate().exists()
    }

    /// Takes the directory for this process, until the file is closed. Creates it if it is missing.
    ///
    /// # Errors
    /// Another process has it, or it can't be written.
    pub fn lock(&self) -> Result<File, String> {
        let mut builder = DirBuilder::new();
        let made = builder.recursive(true).mode(DIRECTORY_MODE).create(&self.0);
        made.map_err(|e| self.failed("create", &self.0, &e))?;
        let path = self.files().join("LOCK");
        let mut options = File::options();
        let file = options.create(true).write(true).mode(PRIVATE).open(&path);
        let file = file.map_err(|e| self.failed("open", &path, &e))?;
        match file.try_lock() {
            Ok(()) => Ok(file),
            Err(TryLockError::Error(e)) => Err(self.failed("lock", &path, &e)),
            Err(TryLockError::WouldBlock) => Err(format!(
                "{} is in use by another process: each node needs a --security-dir DIR of its own",
                self.0.display()
            )),
        }
    }

    /// None if the directory lacks the authority's key.
    ///
    /// # Errors
    /// The file can't be read, or is corrupt.
    pub fn authority(&self) -> Result<Option<KeyRing>, String> {
        let path = self.authority_key();
        let corrupt = |why| {
            format!(
                "{} {why}: restore it from another node, or delete it and start with --token",
                path.display()
            )
        };
        let parse = |pem: SecretSlice<u8>| KeyRing::from_pem(pem.expose_secret());
        self.read(&path)?.map(parse).transpose().map_err(corrupt)
    }

    /// Durable when it returns. Files that say the same already are left alone.
    ///
    /// # Errors
    /// What could not be written.
    pub fn store_authority(&self, keys: &KeyRing) -> Result<(), String> {
        // The file may be a read-only mount, and spell the same keys in another way.
        let pem = keys.pem();
        let stored = self.authority()?.map(|stored| stored.pem());
        if stored.is_none_or(|stored| stored.expose_secret() != pem.expose_secret()) {
            self.write(&self.authority_key(), pem.expose_secret(), PRIVATE)?;
        }
        let pem: String = keys.anchors().iter().map(Anchor::pem).collect();
        self.write(&self.authority_certificate(), &pem, PUBLIC)?;
        self.delete(&self.files().join(JOIN_SECRET))
    }

    /// It is drawn at the first call, and deleted once the authority's key is stored.
    ///
    /// # Errors
    /// What could not be read or written.
    pub fn join_secret(&self) -> Result<SecretString, String> {
        let path = self.files().join(JOIN_SECRET);
        let secret = stored_or_drawn(self.read(&path)?.as_ref());
        self.write(&path, secret.expose_secret(), PRIVATE)?;
        Ok(secret)
    }

    /// What [`Directory::store_tokens`] has written, if anything.
    ///
    /// # Errors
    /// The file can't be read.
    pub fn tokens(&self) -> Result<Option<Vec<u8>>, String> {
        let stored = self.read(&self.files().join(TOKENS))?;
        Ok(stored.map(|json| json.expose_secret().to_vec()))
    }

    /// # Errors
    /// What could not be written.
    pub fn store_tokens(&self, json: &str) -> Result<(), String> {
        self.write(&self.files().join(TOKENS), json, PRIVATE)
    }

    /// None if there is none that can be used; then the node issues another one.
    pub fn node_key(&self) -> Option<Identity> {
        let pem = self.read(&self.node_key_store()).ok()??;
        Identity::from_pem(pem.expose_secret(), None).ok()
    }

    /// # Errors
    /// What could not be written.
    pub fn store_node_key(&self, key: &NodeKey) -> Result<(), String> {
        self.write(&self.node_key_store(), key.pem.expose_secret(), PRIVATE)
    }

    /// For a node that has left its cluster. It needs a token to come back.
    ///
    /// # Errors
    /// What could not be deleted.
    pub fn delete_keys(&self) -> Result<(), String> {
        self.delete(&self.authority_key())?;
        self.delete(&self.node_key_store())?;
        self.sync().map_err(|e| self.failed("flush", &self.0, &e))
    }

    /// Draws the first administrator's password, and writes the settings of a client that logs in with it. A password
    /// that is there already stays.
    ///
    /// # Errors
    /// What could not be written, or another `client.properties` is in the way.
    pub fn create_admin(&self) -> Result<(), String> {
        let stored = self.read(&self.admin_password())?;
        let password = stored_or_drawn(stored.as_ref());
        let properties = self.admin_properties(&password)?;
        let path = self.client_properties();
        let properties = properties.expose_secret();
        let found = self.read(&path)?;
        if found.is_some_and(|found| found.expose_secret() != properties.as_bytes()) {
            let path = path.display();
            return Err(format!("{path} exists already: move it away first"));
        }
        if stored.is_none() {
            let line = format!("{}\n", password.expose_secret());
            self.write(&self.admin_password(), &line, PRIVATE)?;
        }
        self.write(&path, properties, PRIVATE)
    }

    fn admin_properties(&self, password: &SecretString) -> Result<SecretString, String> {
        let trusted = std::path::absolute(self.authority_certificate());
        let trusted = trusted.map_err(|e| self.failed("find", &self.0, &e))?;
        let password = password.expose_secret().replace('\\', "\\\\");
        let text = format!(
            "security.protocol=SASL_SSL\n\
             ssl.truststore.type=PEM\n\
             ssl.truststore.location={}\n\
             sasl.mechanism=SCRAM-SHA-512\n\
             sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=\"{ADMIN}\" password=\"{}\";\n",
            escaped(&trusted.to_string_lossy()),
            escaped(&password.replace('"', "\\\"")),
        );
        Ok(text.into())
    }

    /// Empty if no node has run with this directory.
    pub fn address(&self) -> NodeAddress {
        let text = fs::read_to_string(self.node_address()).unwrap_or_default();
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

    /// Where the node of this directory serves Kafka's clients.
    pub fn bootstrap(&self) -> Option<String> {
        self.address().kafka
    }

    /// # Errors
    /// What could not be written.
    pub fn store_address(&self, address: &NodeAddress) -> Result<(), String> {
        let lines = [
            ("bootstrap.servers", &address.kafka),
            ("tls", &Some(address.has_tls.to_string())),
            ("peers", &address.peers),
        ];
        let lines = lines.map(|(key, value)| value.as_ref().map(|at| format!("{key}={at}\n")));
        let text: String = lines.into_iter().flatten().collect();
        self.write(&self.node_address(), &text, PUBLIC)
    }

    fn read(&self, path: &Path) -> Result<Option<SecretSlice<u8>>, String> {
        match fs::read(path) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            Err(e) => Err(self.failed("read", path, &e)),
        }
    }

    /// Writes nothing if the file has this text already, so a start needs no free space.
    fn write(&self, path: &Path, text: impl AsRef<[u8]>, mode: u32) -> Result<(), String> {
        let found = self.read(path).ok().flatten();
        if found.is_some_and(|found| found.expose_secret() == text.as_ref()) {
            return Ok(());
        }
        let new = path.with_added_extension("new");
        // A file that a kill has left may have another mode. If it stays, the next call says so.
        drop(fs::remove_file(&new));
        let replace = || {
            let mut options = File::options();
            let mut file = options.create_new(true).write(true).mode(mode).open(&new)?;
            // The umask of a service would hide the public files from clients.
            file.set_permissions(Permissions::from_mode(mode))?;
            file.write_all(text.as_ref())?;
            file.sync_all()?;
            fs::rename(&new, path)?;
            self.sync()
        };
        replace().map_err(|e| self.failed("write", path, &e))
    }

    fn delete(&self, path: &Path) -> Result<(), String> {
        match fs::remove_file(path) {
            Err(e) if e.kind() != ErrorKind::NotFound => Err(self.failed("delete", path, &e)),
            _ => Ok(()),
        }
    }

    fn sync(&self) -> io::Result<()> {
        File::open(self.files())?.sync_all()
    }

    fn failed(&self, verb: &str, path: &Path, error: &io::Error) -> String {
        let dir = self.files().display().to_string();
        let remedy = match error.kind() {
            ErrorKind::PermissionDenied => format!(
                ". {dir} must belong to the user that runs the node and its commands, as after `chown -R USER {dir}`"
            ),
            ErrorKind::ReadOnlyFilesystem => format!(
                ". The node renews its certificate in {dir}, so it must be writable: under systemd, add \
                 ReadWritePaths={dir}"
            ),
            _ => String::new(),
        };
        format!("{verb} {}: {error}{remedy}", path.display())
    }
}

fn stored_or_drawn(stored: Option<&SecretSlice<u8>>) -> SecretString {
    if let Some(text) = stored {
        return String::from_utf8_lossy(text.expose_secret()).trim().into();
    }
    let mut bytes = [0; PASSWORD_BYTES];
    fill_with_entropy(&mut bytes);
    bytes.map(|byte| format!("{byte:02x}")).concat().into()
}

/// As a value of Java's properties, which are read as Latin-1.
fn escaped(text: &str) -> String {
    let each = text.encode_utf16().map(|unit| match u8::try_from(unit) {
        Ok(b'\\') => "\\\\".to_owned(),
        Ok(byte @ b' '..=b'~') => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    });
    each.collect()
}
