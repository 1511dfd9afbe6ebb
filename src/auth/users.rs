//! Looks up users, and makes decoy credentials so that a login doesn't reveal whether a user
//! exists.

use std::collections::BTreeMap;
use std::fmt;

use corelog_base::{Principal, TimestampMs};
use secrecy::{ExposeSecret, SecretString};

use crate::credential::{
    ITERATIONS_MIN, SALT_BYTES, ScramHash, StoredCredential, constant_time_eq,
};
use crate::error::{Error, ErrorKind};
use crate::key_set::KeyDigest;

/// The length limit of a username. No user has a longer name, and it would only fill the logs.
const NAME_BYTES_MAX: usize = 1024;

/// Read access to the SCRAM credentials that the cluster stores.
pub trait UserStore {
    /// Returns whether the set of users is known. False while the cluster may still be creating its
    /// first user.
    fn are_known(&self) -> bool;

    /// Returns the credential of the user `name` for `hash`, if there is one.
    fn credential(&self, name: &str, hash: ScramHash) -> Option<StoredCredential>;

    /// Returns the hash function of the user's most recently set credential.
    fn newest_hash(&self, name: &str) -> Option<ScramHash>;

    /// Returns the credential of an arbitrary user, the same one at each call. Decoys for unknown
    /// users copy its iteration count and the form of its salt.
    fn decoy_template(&self, hash: ScramHash) -> Option<StoredCredential>;

    /// Returns the key from which the salts of unknown users are derived.
    ///
    /// All nodes share it, and a client can't know it before its login. So a decoy's salt is the
    /// same at each attempt and on each node, like a real salt.
    fn decoy_key(&self) -> [u8; 16];
}

/// The result of a successful login: the principal, and the conditions under which the login stays
/// valid.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuthenticatedUser {
    pub principal: Principal,
    /// The time at which the bearer token expires. `None` for a login with a password.
    pub expires: Option<TimestampMs>,
    /// The stored credential that the password matched.
    pub(crate) credential: Option<(ScramHash, StoredCredential)>,
    /// Whether a stored user sent the password in cleartext. Such a login is valid only while the
    /// matched credential is the user's newest.
    pub is_cleartext: bool,
    /// The key that has signed the bearer token. The login is valid only while the key set has it.
    pub(crate) token_signer: Option<KeyDigest>,
}

/// The PLAIN users of the node's configuration: `user_NAME="…"` in a JAAS line.
#[derive(Clone, Default)]
pub struct ConfiguredPasswords(BTreeMap<String, ConfiguredPassword>);

/// The facts that are kept in place of a configured password.
#[derive(Clone)]
struct ConfiguredPassword {
    /// The digest of the password in UTF-8.
    digest: Vec<u8>,
    is_ascii: bool,
}

/// The credential that a login is checked against. For an unknown user it is a decoy, which matches
/// no password and takes as long to check.
pub(crate) struct UserAccount {
    pub(crate) name: String,
    pub(crate) hash: ScramHash,
    pub(crate) credential: StoredCredential,
    /// Whether the credential belongs to a stored user, and is not a decoy.
    is_real: bool,
}

impl AuthenticatedUser {
    /// Returns whether the user was deleted, or the password was changed, since the login.
    pub fn is_revoked(&self, users: &dyn UserStore) -> bool {
        self.credential.as_ref().is_some_and(|(hash, login_credential)| {
            let name = self.principal.name();
            users.credential(name, *hash).as_ref() != Some(login_credential)
                || self.is_cleartext && users.newest_hash(name) != Some(*hash)
        })
    }

    /// Returns the hash function of the stored credential that the password matched, if any.
    pub fn credential_hash(&self) -> Option<ScramHash> {
        self.credential.as_ref().map(|(hash, _)| *hash)
    }

    /// Creates the login result for a user from a token or from the node's configuration.
    pub(crate) fn without_stored_credential(name: &str, expires: Option<TimestampMs>) -> Self {
        Self {
            principal: Principal::user(name),
            expires,
            credential: None,
            is_cleartext: false,
            token_signer: None,
        }
    }
}

impl ConfiguredPasswords {
    /// Adds a user, or replaces the user's password.
    pub fn insert(&mut self, name: &str, password: &SecretString) {
        let digest = password_digest(password);
        let is_ascii = password.expose_secret().is_ascii();
        self.0.insert(name.to_owned(), ConfiguredPassword { digest, is_ascii });
    }

    /// Iterates over the users whose password has characters beyond ASCII.
    pub fn users_beyond_ascii(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(_, password)| !password.is_ascii).map(|(name, _)| name.as_str())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether `password` is the configured password of the user `name`.
    pub(crate) fn matches(&self, name: &str, password: &SecretString) -> bool {
        let presented = password_digest(password);
        self.0.get(name).is_some_and(|configured| constant_time_eq(&configured.digest, &presented))
    }
}

impl fmt::Debug for ConfiguredPasswords {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.0.keys()).finish()
    }
}

/// Returns the unsalted SHA-256 of a password.
fn password_digest(password: &SecretString) -> Vec<u8> {
    let digest = ScramHash::Sha256.digest(password.expose_secret().as_bytes());
    digest.as_ref().to_vec()
}

impl UserAccount {
    /// Looks up the user's credential for `hash`, and substitutes a decoy if there is none.
    pub(crate) fn find(users: &dyn UserStore, name: &str, hash: ScramHash) -> Self {
        // The decoy is made for real users too, so that both take the same time.
        let decoy = decoy_credential(users, name, hash);
        let real = users.credential(name, hash);
        Self {
            name: name.to_owned(),
            hash,
            is_real: real.is_some(),
            credential: real.unwrap_or(decoy),
        }
    }

    /// Looks up the user's newest credential, or a decoy, for the check of a cleartext password. An
    /// older credential may belong to an older password.
    pub(crate) fn find_newest(users: &dyn UserStore, name: &str) -> Self {
        let [sha256_account, sha512_account] =
            ScramHash::ALL.map(|hash| Self::find(users, name, hash));
        let is_sha256_in_use = users.decoy_template(ScramHash::Sha256).is_some();
        if users.newest_hash(name).map_or(is_sha256_in_use, |hash| hash == ScramHash::Sha256) {
            sha256_account
        } else {
            sha512_account
        }
    }

    /// Completes a login: returns the user if the password was proven and the account is not a
    /// decoy.
    pub(crate) fn authenticate(self, is_proven: bool) -> Result<AuthenticatedUser, Error> {
        if !(is_proven & self.is_real) {
            return Err(Error::wrong_password());
        }
        Ok(AuthenticatedUser {
            principal: Principal::user(&self.name),
            expires: None,
            credential: Some((self.hash, self.credential)),
            is_cleartext: false,
            token_signer: None,
        })
    }
}

/// Makes a deterministic fake credential for `name` that looks like a real one and matches no
/// password.
fn decoy_credential(users: &dyn UserStore, name: &str, hash: ScramHash) -> StoredCredential {
    const BASE_36: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

    let template = users.decoy_template(hash);
    // If real users have the same salt for both mechanisms, the decoy must have too.
    let [sha256_salt, sha512_salt] =
        ScramHash::ALL.map(|hash| users.decoy_template(hash).map(|real| real.salt));
    let seed_hash = if sha256_salt == sha512_salt { ScramHash::Sha256 } else { hash };

    let seed = [&seed_hash.mechanism_code().to_be_bytes(), name.as_bytes()].concat();
    let mut salt = ScramHash::Sha512.hmac(&users.decoy_key(), &seed).as_ref().to_vec();
    salt.truncate(template.as_ref().map_or(SALT_BYTES, |real| real.salt.len()));

    // Kafka's tools generate salts of digits and lowercase letters.
    if template.as_ref().is_some_and(|real| real.salt.iter().all(|byte| BASE_36.contains(byte))) {
        for byte in &mut salt {
            *byte = BASE_36[usize::from(*byte) % BASE_36.len()];
        }
    }

    StoredCredential {
        iterations: template.map_or(ITERATIONS_MIN, |real| real.iterations),
        salt,
        stored_key: vec![0; hash.digest_bytes()],
        server_key: vec![0; hash.digest_bytes()],
    }
}

/// Fails with `Unavailable` while the stored users are not known. Clients treat a refusal as final,
/// so a password that may be correct must not be refused.
pub(crate) fn check_users_known(users: &dyn UserStore) -> Result<(), Error> {
    let message =
        "the cluster's users are not known yet, because not all of its nodes have started";
    users.are_known().then_some(()).ok_or_else(|| Error::new(ErrorKind::Unavailable, message))
}

/// Checks that a username is neither empty nor longer than [`NAME_BYTES_MAX`].
pub(crate) fn check_username(name: &str) -> Result<(), Error> {
    match name.len() {
        1..=NAME_BYTES_MAX => Ok(()),
        _ => Err(Error::malformed(format!("a username has 1 to {NAME_BYTES_MAX} bytes"))),
    }
}

/// Checks that the SASL authorization id is absent or equals the username. A client may not act for
/// another user.
pub(crate) fn check_authorization_id(
    authorization_id: Option<&str>,
    name: &str,
) -> Result<(), Error> {
    if authorization_id.is_none_or(|id| id == name) {
        Ok(())
    } else {
        Err(Error::refused("the authorization id differs from the authenticated user"))
    }
}
