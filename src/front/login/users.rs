//! The users of the metadata, as the mechanisms see them.

use std::collections::BTreeMap;

use corelog_auth::{
    Credential, ExposeSecret, Hash, ITERATIONS_MIN, Identity, SALT_BYTES, SecretString, Users,
};
use corelog_base::CollectTree;
use corelog_cluster::{Credential as Stored, Image, ScramMechanism, StoredLogin, TWIN_SALT_BYTES};

const _: () = assert!(SALT_BYTES == TWIN_SALT_BYTES);

/// For a core, which has the image.
pub(super) struct ImageUsers<'i>(pub(super) &'i Image);

/// For the housekeeping thread. The keys themselves are shared with the image.
pub(super) struct UsersSnapshot {
    by_name: BTreeMap<String, Vec<Stored>>,
    decoy_key: [u8; 16],
    are_known: bool,
}

/// What is stored of a password, for each mechanism. It takes milliseconds.
pub fn stored_credentials(password: &SecretString, salt: &[u8]) -> Vec<Stored> {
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
    /// For an identity that is not revoked. None if it is no stored user's.
    pub(super) fn login(&self, identity: &Identity) -> Option<StoredLogin> {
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

    /// The cluster's id, which no listener with SASL tells before the login.
    fn decoy_key(&self) -> [u8; 16] {
        self.0.cluster_id().map_or([0; 16], |id| id.0)
    }
}

/// Users that are looked at for an example: it is needed at each login.
const EXAMPLES_MAX: usize = 64;

impl UsersSnapshot {
    pub(super) fn of(image: &Image) -> Self {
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

fn mechanism(hash: Hash) -> ScramMechanism {
    match hash {
        Hash::Sha256 => ScramMechanism::Sha256,
        Hash::Sha512 => ScramMechanism::Sha512,
    }
}

fn newest(stored: &[Stored]) -> Option<Hash> {
    Hash::from_number(stored.first()?.mechanism().number())
}

fn find(stored: &[Stored], hash: Hash) -> Option<Credential> {
    let found = stored
        .iter()
        .find(|one| one.mechanism() == mechanism(hash))?;
    Some(Credential {
        iterations: found.iterations(),
        salt: found.salt().to_vec(),
        stored_key: found.stored_key().expose_secret().to_vec(),
        server_key: found.server_key().expose_secret().to_vec(),
    })
}
