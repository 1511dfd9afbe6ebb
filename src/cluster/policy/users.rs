//! Users and their SCRAM credentials (RFC 5802, KIP-554). No password is stored, and nothing that is enough to log in.
//!
//! corelog stores a password for both mechanisms. These two credentials are *twins*, and their common salt shows that.
//! Kafka's tools change one mechanism at a time, so a twin must not outlive the password that it was made from.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use secrecy::{ExposeSecret, SecretSlice};

use crate::{Error, Kind};

pub const SCRAM_ITERATIONS: RangeInclusive<u32> = 4096..=16384;

/// A snapshot of the metadata is one entry of its log. With these bounds, users take less than 8 MiB of it.
const USERS_MAX: usize = 10_000;
const NAME_BYTES_MAX: usize = 255;
const SALT_BYTES: RangeInclusive<usize> = 1..=128;
/// Of the salts that corelog makes. Frozen: stored twins are known by it.
pub const TWIN_SALT_BYTES: usize = 24;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(i8)]
pub enum ScramMechanism {
    Sha256 = 1,
    Sha512 = 2,
}

/// What checks one user's password under one mechanism. Clones share the keys.
#[derive(Clone)]
pub struct Credential(Arc<Keys>);

struct Keys {
    mechanism: ScramMechanism,
    iterations: u32,
    salt: Vec<u8>,
    stored_key: SecretSlice<u8>,
    server_key: SecretSlice<u8>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Users {
    /// Each has at least one credential. The newest is the first. Earlier versions sorted them by mechanism.
    by_name: BTreeMap<String, Vec<Credential>>,
    pub(super) revision: u64,
}

/// All of it happens, or nothing. A user exists as long as it has a credential.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UserChange {
    pub name: String,
    pub set: Vec<Credential>,
    pub delete: Vec<ScramMechanism>,
}

impl ScramMechanism {
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Kafka's number, which is also stored.
    pub fn number(self) -> i8 {
        self as i8
    }

    pub fn of_number(number: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.number() == number)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    pub fn key_bytes(self) -> usize {
        match self {
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }
}

impl Credential {
    pub fn new(
        mechanism: ScramMechanism,
        iterations: u32,
        salt: &[u8],
        stored_key: &[u8],
        server_key: &[u8],
    ) -> Self {
        Self(Arc::new(Keys {
            mechanism,
            iterations,
            salt: salt.to_vec(),
            stored_key: stored_key.to_vec().into(),
            server_key: server_key.to_vec().into(),
        }))
    }

    pub fn mechanism(&self) -> ScramMechanism {
        self.0.mechanism
    }

    pub fn iterations(&self) -> u32 {
        self.0.iterations
    }

    pub fn salt(&self) -> &[u8] {
        &self.0.salt
    }

    pub fn stored_key(&self) -> &SecretSlice<u8> {
        &self.0.stored_key
    }

    pub fn server_key(&self) -> &SecretSlice<u8> {
        &self.0.server_key
    }

    /// Whether corelog has made both from one password. Other tools draw a salt per credential.
    pub fn is_twin_of(&self, other: &Self) -> bool {
        self.mechanism() != other.mechanism()
            && self.salt() == other.salt()
            && self.salt().len() == TWIN_SALT_BYTES
    }

    fn keys(&self) -> [&[u8]; 2] {
        [self.stored_key(), self.server_key()].map(ExposeSecret::expose_secret)
    }

    fn check(&self) -> Result<(), Error> {
        let name = self.mechanism().name();
        let key_bytes = self.mechanism().key_bytes();
        let why = if !SCRAM_ITERATIONS.contains(&self.iterations()) {
            let (least, most) = SCRAM_ITERATIONS.into_inner();
            format!("{name} needs {least} to {most} iterations")
        } else if !SALT_BYTES.contains(&self.salt().len()) {
            let (least, most) = SALT_BYTES.into_inner();
            format!("a salt has {least} to {most} bytes")
        } else if self.keys().iter().any(|key| key.len() != key_bytes) {
            format!("the keys of {name} have {key_bytes} bytes")
        } else {
            return Ok(());
        };
        Err(Error::new(Kind::UnacceptableCredential, why))
    }
}

/// It tells whether a credential has changed. It doesn't take constant time, so no login may use it.
impl PartialEq for Credential {
    fn eq(&self, other: &Self) -> bool {
        (self.mechanism(), self.iterations()) == (other.mechanism(), other.iterations())
            && (self.salt(), self.keys()) == (other.salt(), other.keys())
    }
}

impl Eq for Credential {}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mechanism = self.mechanism().name();
        let iterations = self.iterations();
        write!(f, "Credential({mechanism}, {iterations} iterations)")
    }
}

impl UserChange {
    /// # Errors
    /// `UnacceptableCredential` if the name or a credential can't be stored.
    pub fn check(&self) -> Result<(), Error> {
        if !(1..=NAME_BYTES_MAX).contains(&self.name.len()) {
            let why = format!("a user's name has 1 to {NAME_BYTES_MAX} bytes");
            return Err(Error::new(Kind::UnacceptableCredential, why));
        }
        self.set.iter().try_for_each(Credential::check)
    }
}

impl Users {
    pub fn credential(&self, name: &str, mechanism: ScramMechanism) -> Option<&Credential> {
        self.of(name).iter().find(|c| c.mechanism() == mechanism)
    }

    /// The newest first. Empty if there is no such user.
    pub fn of(&self, name: &str) -> &[Credential] {
        self.by_name.get(name).map_or(&[], Vec::as_slice)
    }

    /// By name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &[Credential])> {
        let all = self.by_name.iter();
        all.map(|(name, credentials)| (name.as_str(), credentials.as_slice()))
    }

    /// It stays true when the last user is deleted.
    pub fn has_ever_had_user(&self) -> bool {
        self.revision > 0
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The user's credentials after a change.
    pub(super) fn changed(&self, change: &UserChange) -> Result<Vec<Credential>, Error> {
        change.check()?;
        let name = &change.name;
        if let Some(missing) = change
            .delete
            .iter()
            .find(|m| self.credential(name, **m).is_none())
        {
            let why = format!("user {name} has no credential for {}", missing.name());
            return Err(Error::new(Kind::UnknownCredential, why));
        }
        if self.of(name).is_empty() && self.by_name.len() >= USERS_MAX {
            let why = format!("a cluster has at most {USERS_MAX} users: delete some");
            return Err(Error::new(Kind::PolicyViolation, why));
        }
        let before = self.of(name);
        let set = |mechanism| change.set.iter().find(|new| new.mechanism() == mechanism);
        // A deletion takes one mechanism, as in Kafka. The twin may be the only administrator's last credential.
        let ends_its_twin = |old: &Credential| set(old.mechanism()).is_some_and(|new| new != old);
        let kept = before.iter().filter(|old| match set(old.mechanism()) {
            Some(new) => new == *old,
            None if change.delete.contains(&old.mechanism()) => false,
            None => !before
                .iter()
                .any(|other| other.is_twin_of(old) && ends_its_twin(other)),
        });
        let added = ScramMechanism::ALL.into_iter().filter_map(set);
        Ok(added
            .filter(|new| !before.contains(new))
            .chain(kept)
            .cloned()
            .collect())
    }

    pub(super) fn set(&mut self, name: &str, credentials: &[Credential]) {
        match credentials {
            [] => self.by_name.remove(name),
            _ => self.by_name.insert(name.to_owned(), credentials.to_vec()),
        };
    }
}
