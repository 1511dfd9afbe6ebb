//! The public keys of an identity provider (JWKS, RFC 7517).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey};
use serde::Deserialize;

use crate::credential::ScramHash;
use crate::error::Error;

/// The most signing keys in a key set. It bounds the work for a token without a key id, which is
/// tried against every key.
const KEYS_MAX: usize = 64;

/// The public keys with which an identity provider's JWTs are verified. Never empty.
#[derive(Debug)]
pub struct KeySet(Vec<VerificationKey>);

/// A public key of a key set, with the one algorithm for which it is used.
#[derive(Debug)]
struct VerificationKey {
    /// The key id (`kid`) by which tokens refer to this key.
    id: Option<String>,
    /// The only signature algorithm accepted with this key. If the token could choose, a forger
    /// would choose `none`, or HMAC with the public key as the secret.
    algorithm: Algorithm,
    public_key: DecodingKey,
    digest: KeyDigest,
}

/// The SHA-256 of a public key's numbers. It names the key in any key set, whatever its id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct KeyDigest(Vec<u8>);

/// A JSON Web Key Set whose keys are not parsed yet, so that an unsupported key can be skipped.
#[derive(Deserialize)]
struct JwksDocument {
    keys: Vec<serde_json::Value>,
}

impl KeySet {
    /// Parses a JSON Web Key Set. Skips encryption keys, shared secrets, and keys of unknown types.
    ///
    /// # Errors
    /// If the JSON is not a key set, or has no usable key or too many.
    pub fn parse(json: &[u8]) -> Result<Self, Error> {
        let document: JwksDocument = serde_json::from_slice(json).map_err(|_| {
            Error::malformed(
                "the document is not a JSON Web Key Set: it must be an object with an array \"keys\"",
            )
        })?;

        let keys: Vec<VerificationKey> =
            document.keys.into_iter().filter_map(VerificationKey::from_jwk).collect();
        match keys.len() {
            1..=KEYS_MAX => Ok(Self(keys)),
            count => Err(Error::malformed(format!(
                "the key set has {count} public signing keys (RSA, P-256, P-384 or Ed25519), and needs 1 to {KEYS_MAX}"
            ))),
        }
    }

    pub(crate) fn contains_key_id(&self, id: &str) -> bool {
        self.0.iter().any(|key| key.id.as_deref() == Some(id))
    }

    pub(crate) fn contains_key(&self, digest: &KeyDigest) -> bool {
        self.0.iter().any(|key| key.digest == *digest)
    }

    /// Returns the key that has signed `message`, among those with the header's algorithm and, if
    /// the header has one, its key id.
    pub(crate) fn find_signer(
        &self,
        header: &JwtHeader,
        message: &str,
        signature: &str,
    ) -> Option<&KeyDigest> {
        let claimed_algorithm = header.alg.parse::<Algorithm>().ok();
        let is_candidate = |key: &&VerificationKey| {
            (header.kid.is_none() || key.id == header.kid)
                && Some(key.algorithm) == claimed_algorithm
        };

        let signer = self.0.iter().filter(is_candidate).find(|key| {
            jsonwebtoken::crypto::verify(
                signature,
                message.as_bytes(),
                &key.public_key,
                key.algorithm,
            )
            .unwrap_or(false)
        });
        signer.map(|key| &key.digest)
    }
}

/// The fields of a JWT's header that verification reads. A key or a URL in the header is never
/// used.
#[derive(Deserialize)]
pub(crate) struct JwtHeader {
    /// The signature algorithm that the token claims.
    alg: String,
    /// The id of the signing key.
    pub(crate) kid: Option<String>,
    /// The critical extensions, which a verifier must understand. None is supported.
    pub(crate) crit: Option<serde_json::Value>,
}

impl VerificationKey {
    /// Parses a JSON Web Key. Returns `None` unless it is a supported public key for signatures.
    fn from_jwk(json: serde_json::Value) -> Option<Self> {
        use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};

        let mut jwk: Jwk = serde_json::from_value(json).ok()?;
        normalize_numbers(&mut jwk.algorithm)?;

        let usage = &jwk.common.public_key_use;
        let operations = &jwk.common.key_operations;
        if usage.as_ref().is_some_and(|usage| *usage != PublicKeyUse::Signature)
            || operations
                .as_ref()
                .is_some_and(|operations| !operations.contains(&KeyOperations::Verify))
        {
            return None;
        }

        // The first algorithm is the default for a key without `alg`.
        let allowed_algorithms: &[Algorithm] = match &jwk.algorithm {
            AlgorithmParameters::RSA(_) => &[RS256, RS384, RS512, PS256, PS384, PS512],
            AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => &[ES256],
            AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P384 => &[ES384],
            AlgorithmParameters::OctetKeyPair(key) if key.curve == EllipticCurve::Ed25519 => {
                &[EdDSA]
            }
            _ => return None,
        };

        let algorithm = match jwk.common.key_algorithm {
            Some(declared) => Algorithm::try_from(declared)
                .ok()
                .filter(|declared| allowed_algorithms.contains(declared))?,
            None => *allowed_algorithms.first()?,
        };

        let numbers = serde_json::to_vec(&jwk.algorithm).ok()?;
        Some(Self {
            digest: KeyDigest(ScramHash::Sha256.digest(&numbers).as_ref().to_vec()),
            public_key: DecodingKey::from_jwk(&jwk).ok()?,
            id: jwk.common.key_id,
            algorithm,
        })
    }
}

/// Rewrites a key's numbers in the one form that RFC 7518 allows. Providers also publish them with
/// padding, in standard base64, or with more or fewer leading zeros. `None` if one is malformed.
fn normalize_numbers(key: &mut AlgorithmParameters) -> Option<()> {
    let (numbers, bytes_min) = match key {
        AlgorithmParameters::RSA(key) => (vec![&mut key.n, &mut key.e], 0),
        AlgorithmParameters::EllipticCurve(key) => {
            let bits = if key.curve == EllipticCurve::P256 { 256 } else { 384 };
            (vec![&mut key.x, &mut key.y], bits / 8)
        }
        // An Ed25519 key has 32 bytes.
        AlgorithmParameters::OctetKeyPair(key) => (vec![&mut key.x], 32_usize),
        _ => return None,
    };

    for number in numbers {
        let text = number.replace(['=', '\r', '\n'], "");
        let text = text.replace('+', "-").replace('/', "_");
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let digits: Vec<u8> = bytes.into_iter().skip_while(|byte| *byte == 0).collect();
        let zeros = vec![0; bytes_min.saturating_sub(digits.len())];
        *number = URL_SAFE_NO_PAD.encode([zeros, digits].concat());
    }

    Some(())
}
