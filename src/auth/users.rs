//! Whom a server knows, and what it pretends to know of everybody else.

use std::collections::BTreeMap;
use std::fmt;

use corelog_base::{Principal, TimestampMs};
use secrecy::{ExposeSecret, SecretString};

use crate::credential::{Credential, Hash, ITERATIONS_MIN, SALT_BYTES, is_same};
use crate::error::{Error, ErrorKind};
use crate::properties::read_as_latin1;

/// A longer name is nobody's, and would only fill the logs.
const NAME_BYTES_MAX: usize = 1024;

/// The stored users.
pub trait Users {
    /// False while the first user may be on its way.
    fn are_known(&self) -> bool;

    fn credential(&self, name: &str, hash: Hash) -> Option<Credential>;

    /// Of the user's credential that was set last.
    fn newest(&self, name: &str) -> Option<Hash>;

    /// Any user's credential, but the same at each call. An unknown user gets its iterations and its kind of salt.
    fn example(&self, hash: Hash) -> Option<Credential>;

    /// Bytes that all nodes share and that a client can't know before its login. An unknown user's salt comes from
    /// them, so it is the same at each try and on each node, as a real one is.
    fn decoy_key(&self) -> [u8; 16];
}

/// Who has logged in.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    pub principal: Principal,
    /// When the token ends; none for a password.
    pub expires: Option<TimestampMs>,
    /// The stored credential that the password matched.
    pub(crate) credential: Option<(Hash, Credential)>,
    /// The password came in the clear, so it holds only while that credential is the newest.
    pub is_cleartext: bool,
}

/// Users of the node's own configuration, for PLAIN: `user_NAME="…"` in a JAAS line. Only digests are kept.
#[derive(Clone, Default)]
pub struct Passwords(BTreeMap<String, [Vec<u8>; 2]>);

/// A user's credential, or a decoy that no password matches and that takes as long to check.
pub(crate) struct Account {
    pub(crate) name: String,
    pub(crate) hash: Hash,
    pub(crate) credential: Credential,
    is_real: bool,
}

impl Identity {
    /// Whether the user has been deleted since the login, or has got another password.
    pub fn is_revoked(&self, users: &dyn Users) -> bool {
        self.credential.as_ref().is_some_and(|(hash, then)| {
            let name = self.principal.name();
            users.credential(name, *hash).as_ref() != Some(then)
                || self.is_cleartext && users.newest(name) != Some(*hash)
        })
    }

    /// Of the stored credential that the password matched.
    pub fn hash(&self) -> Option<Hash> {
        self.credential.as_ref().map(|(hash, _)| *hash)
    }

    /// Of somebody who is not among the stored users.
    pub(crate) fn unstored(name: &str, expires: Option<TimestampMs>) -> Self {
        Self {
            principal: Principal::user(name),
            expires,
            credential: None,
            is_cleartext: false,
        }
    }
}

impl Passwords {
    /// A Java client that has the same bytes in its own file sends another password beyond ASCII. Both pass.
    pub fn insert(&mut self, name: &str, password: &SecretString) {
        let of_java = read_as_latin1(password.expose_secret()).into();
        self.0
            .insert(name.to_owned(), [password, &of_java].map(digest));
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn has(&self, name: &str, password: &SecretString) -> bool {
        let given = digest(password);
        self.0
            .get(name)
            .is_some_and(|[written, of_java]| is_same(written, &given) | is_same(of_java, &given))
    }
}

impl fmt::Debug for Passwords {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.0.keys()).finish()
    }
}

fn digest(password: &SecretString) -> Vec<u8> {
    let digest = Hash::Sha256.digest(password.expose_secret().as_bytes());
    digest.as_ref().to_vec()
}

impl Account {
    pub(crate) fn find(users: &dyn Users, name: &str, hash: Hash) -> Self {
        // The decoy is made for real users too, so that both take the same time.
        let decoy = decoy(users, name, hash);
        let real = users.credential(name, hash);
        Self {
            name: name.to_owned(),
            hash,
            is_real: real.is_some(),
            credential: real.unwrap_or(decoy),
        }
    }

    /// For a password that comes in the clear. An older credential may be of an older password.
    pub(crate) fn find_newest(users: &dyn Users, name: &str) -> Self {
        let [short, long] = Hash::ALL.map(|hash| Self::find(users, name, hash));
        let has_short = users.example(Hash::Sha256).is_some();
        if users
            .newest(name)
            .map_or(has_short, |hash| hash == Hash::Sha256)
        {
            short
        } else {
            long
        }
    }

    /// The outcome of a check of the password.
    pub(crate) fn admit(self, is_proven: bool) -> Result<Identity, Error> {
        if !(is_proven & self.is_real) {
            return Err(Error::wrong_password());
        }
        Ok(Identity {
            principal: Principal::user(&self.name),
            expires: None,
            credential: Some((self.hash, self.credential)),
            is_cleartext: false,
        })
    }
}

fn decoy(users: &dyn Users, name: &str, hash: Hash) -> Credential {
    const BASE_36: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
    let example = users.example(hash);
    // Where a real user has one salt for both mechanisms, an unknown one has too.
    let [short, long] = Hash::ALL.map(|hash| users.example(hash).map(|real| real.salt));
    let seeded = if short == long { Hash::Sha256 } else { hash };
    let seed = [&seeded.number().to_be_bytes(), name.as_bytes()].concat();
    let mut salt = Hash::Sha512
        .hmac(&users.decoy_key(), &seed)
        .as_ref()
        .to_vec();
    salt.truncate(example.as_ref().map_or(SALT_BYTES, |real| real.salt.len()));
    // Kafka's tools make salts of digits and small letters.
    if example
        .as_ref()
        .is_some_and(|real| real.salt.iter().all(|byte| BASE_36.contains(byte)))
    {
        for byte in &mut salt {
            *byte = BASE_36[usize::from(*byte) % BASE_36.len()];
        }
    }
    Credential {
        iterations: example.map_or(ITERATIONS_MIN, |real| real.iterations),
        salt,
        stored_key: vec![0; hash.bytes()],
        server_key: vec![0; hash.bytes()],
    }
}

/// Clients take a refusal for final, so there is none while the right password could get one.
pub(crate) fn check_known(users: &dyn Users) -> Result<(), Error> {
    let why = "the cluster's users are not known yet, because not all of its nodes have started";
    users
        .are_known()
        .then_some(())
        .ok_or_else(|| Error::new(ErrorKind::Unavailable, why))
}

pub(crate) fn check_name(name: &str) -> Result<(), Error> {
    match name.len() {
        1..=NAME_BYTES_MAX => Ok(()),
        _ => Err(Error::malformed(format!(
            "a username has 1 to {NAME_BYTES_MAX} bytes"
        ))),
    }
}

/// A client may name whom it acts for (the authorization id), but only itself.
pub(crate) fn check_acts_for(acts_for: Option<&str>, name: &str) -> Result<(), Error> {
    if acts_for.is_none_or(|other| other == name) {
        Ok(())
    } else {
        Err(Error::refused(
            "the authorization id differs from the authenticated user",
        ))
    }
}
