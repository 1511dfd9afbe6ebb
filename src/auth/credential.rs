//! What a server stores of a password: a salt, the iterations and two derived keys (RFC 5802, section 3).

use std::fmt;
use std::num::NonZeroU32;

use aws_lc_rs::{constant_time, digest, hmac, pbkdf2};
use corelog_base::fill_with_entropy;
use secrecy::{ExposeSecret, SecretSlice, SecretString};

/// Kafka's bounds, both inclusive.
pub const ITERATIONS_MIN: u32 = 4096;
pub const ITERATIONS_MAX: u32 = 16_384;
/// Of the salts that are made here.
pub const SALT_BYTES: usize = 24;

/// Of 62 possible characters each: 190 bits.
const PASSWORD_CHARACTERS: usize = 32;

/// The hash function of a SCRAM mechanism.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Hash {
    Sha256,
    Sha512,
}

/// One user's password for one [`enum@Hash`].
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    pub iterations: u32,
    pub salt: Vec<u8>,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
}

impl Hash {
    pub const ALL: [Hash; 2] = [Hash::Sha256, Hash::Sha512];

    /// The mechanism's number in Kafka's APIs.
    pub fn number(self) -> i8 {
        match self {
            Hash::Sha256 => 1,
            Hash::Sha512 => 2,
        }
    }

    pub fn from_number(number: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|hash| hash.number() == number)
    }

    /// The length of a digest, and of each key.
    pub fn bytes(self) -> usize {
        self.algorithms().0.output_len()
    }

    pub(crate) fn digest(self, data: &[u8]) -> digest::Digest {
        digest::digest(self.algorithms().0, data)
    }

    pub(crate) fn hmac(self, key: &[u8], data: &[u8]) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(self.algorithms().1, key), data)
    }

    pub(crate) fn client_key(self, salted_password: &[u8]) -> hmac::Tag {
        self.hmac(salted_password, b"Client Key")
    }

    fn algorithms(
        self,
    ) -> (
        &'static digest::Algorithm,
        hmac::Algorithm,
        pbkdf2::Algorithm,
    ) {
        match self {
            Hash::Sha256 => (
                &digest::SHA256,
                hmac::HMAC_SHA256,
                pbkdf2::PBKDF2_HMAC_SHA256,
            ),
            Hash::Sha512 => (
                &digest::SHA512,
                hmac::HMAC_SHA512,
                pbkdf2::PBKDF2_HMAC_SHA512,
            ),
        }
    }
}

impl Credential {
    /// Takes milliseconds, so a core must not call it.
    pub fn derive(hash: Hash, password: &SecretString, salt: &[u8], iterations: u32) -> Self {
        let salted = salted_password(hash, password, salt, iterations);
        Self::from_salted_password(hash, salted.expose_secret(), salt, iterations)
    }

    pub fn from_salted_password(hash: Hash, salted: &[u8], salt: &[u8], iterations: u32) -> Self {
        Self {
            iterations,
            salt: salt.to_vec(),
            stored_key: hash
                .digest(hash.client_key(salted).as_ref())
                .as_ref()
                .to_vec(),
            server_key: hash.hmac(salted, b"Server Key").as_ref().to_vec(),
        }
    }

    /// Takes as long as [`Credential::derive`].
    pub(crate) fn is_of(&self, hash: Hash, password: &SecretString) -> bool {
        let derived = Self::derive(hash, password, &self.salt, self.iterations);
        is_same(&derived.stored_key, &self.stored_key)
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = formatter.debug_struct("Credential");
        shown
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

/// PBKDF2 of the password's UTF-8. As in Kafka, the password is not normalized first. Zero iterations count as one.
pub fn salted_password(
    hash: Hash,
    password: &SecretString,
    salt: &[u8],
    iterations: u32,
) -> SecretSlice<u8> {
    let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    let password = password.expose_secret().as_bytes();
    let mut salted = vec![0; hash.bytes()];
    pbkdf2::derive(hash.algorithms().2, iterations, salt, password, &mut salted);
    salted.into()
}

pub fn random_salt() -> Vec<u8> {
    let mut salt = vec![0; SALT_BYTES];
    fill_with_entropy(&mut salt);
    salt
}

/// Only letters and digits, so that no shell or configuration file needs quotes for it.
pub fn random_password() -> SecretString {
    let random = std::iter::repeat_with(random_salt).flatten();
    let characters = random.filter(u8::is_ascii_alphanumeric).map(char::from);
    let mut password = String::with_capacity(PASSWORD_CHARACTERS);
    password.extend(characters.take(PASSWORD_CHARACTERS));
    password.into()
}

/// In a time that depends only on the lengths.
pub(crate) fn is_same(one: &[u8], other: &[u8]) -> bool {
    constant_time::verify_slices_are_equal(one, other).is_ok()
}
