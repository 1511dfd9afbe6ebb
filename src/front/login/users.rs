//! Gives the SASL mechanisms access to the users in the metadata.

use std::collections::BTreeMap;

use corelog_auth::{
    Credential, ExposeSecret, Hash, ITERATIONS_MIN, Identity, SALT_BYTES, SecretString, Users,
};
use corelog_base::CollectTree;
use corelog_cluster::{Credential as Stored, Image, ScramMechanism, StoredLogin, TWIN_SALT_BYTES};

const _: () = assert!(SALT_BYTES == TWIN_SALT_BYTES);

/// Looks up users directly in the metadata image, for logins on a core.
pub(super) struct ImageUsers<'i>(pub(super) &'i Image);

/// A copy of the metadata's users, for logins on the housekeeping thread. The keys themselves are
/// shared with the image.
pub(super) struct UsersSnapshot {
    /// The credentials of each user, newest first.
    by_name: BTreeMap<String, Vec<Stored>>,
    /// The secret from which the fake salt of an unknown user is derived.
    decoy_key: [u8; 16],
    /// Whether the users are known. False while the cluster's first user may still be on its way.
    are_known: bool,
}

/// Derives the credentials to store for a password, one per SCRAM mechanism. This takes
/// milliseconds.
pub fn stored_credentials/*>derive_stored_credentials*/(password: &SecretString, salt: &[u8]) -> Vec<Stored> {
    let stored = |hash| {
        let keys = Credential::derive(hash, password, salt, ITERATIONS_MIN);
        Stored::new(
            mechanism(hash),
            keys.iterations,
            salt,
            &keys.stored_key,
            &keys.server_key,
        )
    };
    Hash::ALL.map(stored).into()
}

impl ImageUsers<'_> {
    /// Returns the stored credential with which `identity` has logged in, or `None` if it is not a
    /// stored user. The identity must not be revoked.
    pub(super) fn login/*>stored_login*/(&self, identity: &Identity) -> Option<StoredLogin> {
        let name = identity.principal.name();
        let mechanism = mechanism(identity.hash()?);
        Some(StoredLogin {
            credential: self.0.users().credential(name, mechanism)?.clone(),
            is_cleartext: identity.is_cleartext,
        })
    }
}

impl Users for ImageUsers<'_> {
    fn are_known(&self) -> bool {
        self.0.are_users_known()
    }

    fn credential(&self, name: &str, hash: Hash) -> Option<Credential> {
        find(self.0.users().of(name), hash)
    }

    fn newest(&self, name: &str) -> Option<Hash> {
        newest(self.0.users().of(name))
    }

    fn example(&self, hash: Hash) -> Option<Credential> {
        let mut users = self.0.users().iter().take(EXAMPLES_MAX);
        users.find_map(|(_, stored)| find(stored, hash))
    }

    /// Returns the cluster id, which no listener with SASL reveals before the login.
    fn decoy_key(&self) -> [u8; 16] {
        self.0.cluster_id().map_or([0; 16], |id| id.0)
    }
}

/// The most users that are searched for an example credential, which an unknown user's fake one
/// imitates. The search runs at each login.
const EXAMPLES_MAX/*>EXAMPLE_SEARCH_USERS_MAX*/: usize = 64;

impl UsersSnapshot {
    /// Copies the users and their credentials from the metadata.
    pub(super) fn of/*>from_image*/(image: &Image) -> Self {
        let users = image.users().iter();
        Self {
            by_name: users
                .map(|(name, stored)| (name.to_owned(), stored.to_vec()))
                .collect_tree(),
            decoy_key: ImageUsers(image).decoy_key(),
            are_known: image.are_users_known(),
        }
    }
}

impl Users for UsersSnapshot {
    fn are_known(&self) -> bool {
        self.are_known
    }

    fn credential(&self, name: &str, hash: Hash) -> Option<Credential> {
        find(self.by_name.get(name)?, hash)
    }

    fn newest(&self, name: &str) -> Option<Hash> {
        newest(self.by_name.get(name)?)
    }

    fn example(&self, hash: Hash) -> Option<Credential> {
        self.by_name
            .values()
            .take(EXAMPLES_MAX)
            .find_map(|stored| find(stored, hash))
    }

    fn decoy_key(&self) -> [u8; 16] {
        self.decoy_key
    }
}

/// Returns the SCRAM mechanism that uses `hash`.
fn mechanism/*>scram_mechanism*/(hash: Hash) -> ScramMechanism {
    match hash {
        Hash::Sha256 => ScramMechanism::Sha256,
        Hash::Sha512 => ScramMechanism::Sha512,
    }
}

/// Returns the hash function of the credential that was set last.
fn newest/*>newest_hash*/(stored: &[Stored]) -> Option<Hash> {
    Hash::from_number(stored.first()?.mechanism().number())
}

/// Returns a copy of the user's credential for `hash`, if there is one.
fn find/*>find_credential*/(stored: &[Stored], hash: Hash) -> Option<Credential> {
    let credential = stored
        .iter()
        .find(|candidate| candidate.mechanism() == mechanism(hash))?;
    Some(Credential {
        iterations: credential.iterations(),
        salt: credential.salt().to_vec(),
        stored_key: credential.stored_key().expose_secret().to_vec(),
        server_key: credential.server_key().expose_secret().to_vec(),
    })
}
