//! The public keys of an identity provider (JWKS, RFC 7517).

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey};
use serde::Deserialize;

use crate::error::Error;

/// A token that names no key is tried against each.
const KEYS_MAX: usize = 64;

/// At least one key that checks signatures.
#[derive(Debug)]
pub struct KeySet(Vec<Key>);

#[derive(Debug)]
struct Key {
    id: Option<String>,
    /// The key decides the algorithm. A token that could choose would choose none, or a public key as a secret.
    algorithm: Algorithm,
    public: DecodingKey,
}

#[derive(Deserialize)]
struct Document {
    keys: Vec<serde_json::Value>,
}

impl KeySet {
    /// Skips keys for encryption, shared secrets, and keys of unknown kinds.
    ///
    /// # Errors
    /// This is no key set, or none of its keys can be used.
    pub fn parse(json: &[u8]) -> Result<Self, Error> {
        let document: Document = serde_json::from_slice(json).map_err(|_| {
            Error::malformed(
                "this is no JSON Web Key Set: it must be an object with an array \"keys\"",
            )
        })?;
        let keys: Vec<Key> = document.keys.into_iter().filter_map(Key::of).collect();
        match keys.len() {
            1..=KEYS_MAX => Ok(Self(keys)),
            count => Err(Error::malformed(format!(
                "the key set has {count} public signing keys (RSA, P-256, P-384 or Ed25519), and needs 1 to {KEYS_MAX}"
            ))),
        }
    }

    pub(crate) fn has(&self, id: &str) -> bool {
        self.0.iter().any(|key| key.id.as_deref() == Some(id))
    }

    /// Whether a key of this id has made the signature, with the algorithm that the token claims.
    pub(crate) fn has_signed(&self, header: &TokenHeader, message: &str, signature: &str) -> bool {
        let claimed = header.alg.parse::<Algorithm>().ok();
        let fits = |key: &&Key| {
            (header.kid.is_none() || key.id == header.kid) && Some(key.algorithm) == claimed
        };
        self.0.iter().filter(fits).any(|key| {
            jsonwebtoken::crypto::verify(signature, message.as_bytes(), &key.public, key.algorithm)
                .unwrap_or(false)
        })
    }
}

/// What is read of a token's header. A key or an address in it is never used.
#[derive(Deserialize)]
pub(crate) struct TokenHeader {
    alg: String,
    pub(crate) kid: Option<String>,
    /// Extensions that a reader must understand.
    pub(crate) crit: Option<serde_json::Value>,
}

impl Key {
    fn of(json: serde_json::Value) -> Option<Self> {
        use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
        let jwk: Jwk = serde_json::from_value(json).ok()?;
        let usage = &jwk.common.public_key_use;
        let operations = &jwk.common.key_operations;
        if usage
            .as_ref()
            .is_some_and(|usage| *usage != PublicKeyUse::Signature)
            || operations
                .as_ref()
                .is_some_and(|all| !all.contains(&KeyOperations::Verify))
        {
            return None;
        }
        // The first one counts if the key names none.
        let possible: &[Algorithm] = match &jwk.algorithm {
            AlgorithmParameters::RSA(_) => &[RS256, RS384, RS512, PS256, PS384, PS512],
            AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => &[ES256],
            AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P384 => &[ES384],
            AlgorithmParameters::OctetKeyPair(key) if key.curve == EllipticCurve::Ed25519 => {
                &[EdDSA]
            }
            _ => return None,
        };
        let algorithm = match jwk.common.key_algorithm {
            Some(named) => Algorithm::try_from(named)
                .ok()
                .filter(|named| possible.contains(named))?,
            None => *possible.first()?,
        };
        Some(Self {
            public: DecodingKey::from_jwk(&jwk).ok()?,
            id: jwk.common.key_id,
            algorithm,
        })
    }
}
