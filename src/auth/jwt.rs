//! Verifies bearer tokens, which are signed JWTs (RFC 7519).

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use corelog_base::{Principal, TimestampMs};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use tokio::sync::Notify;

use crate::error::Error;
use crate::key_set::{JwtHeader, KeyDigest, KeySet};
use crate::users::{AuthenticatedUser, check_username};

/// The requirements on the claims of a JWT.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TokenRules {
    /// The required value of the `iss` claim.
    pub issuer: String,
    /// The accepted audiences. The `aud` claim must contain one of them.
    pub audiences: Vec<String>,
    /// The claim that names the user.
    pub principal_claim: String,
    /// The tolerance for `exp` and `nbf`: how far the issuer's clock may differ from the local one.
    pub clock_skew: Duration,
    /// The principal that no token may name.
    pub reserved_principal: Option<Principal>,
}

/// Verifies JWTs against fixed rules and a key set that can be replaced at any time. All threads
/// share it.
#[derive(Debug)]
pub struct TokenVerifier {
    rules: TokenRules,
    /// The issuer's public keys, or `None` until they are first loaded.
    keys: Mutex<Option<Arc<KeySet>>>,
    /// Notified when a token names a key id that is not in the key set.
    unknown_key_seen: Notify,
}

impl TokenVerifier {
    /// Creates a verifier that accepts no token until [`TokenVerifier::set_keys`] is called.
    pub fn new(rules: TokenRules) -> Self {
        Self { rules, keys: Mutex::new(None), unknown_key_seen: Notify::new() }
    }

    pub fn set_keys(&self, keys: KeySet) {
        *self.keys.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(keys));
    }

    /// Waits until a token names a key that is not in the key set, which may mean that the issuer
    /// has a new key.
    pub async fn wait_for_unknown_key(&self) {
        self.unknown_key_seen.notified().await;
    }

    /// Verifies a JWT, and returns the user that it names.
    ///
    /// No claim is read before the signature is verified. The login expires with the token, plus
    /// the clock skew.
    ///
    /// The key decides the algorithm: its `alg`, or else RS256, ES256, ES384 or EdDSA by its kind.
    /// Unsigned tokens and shared secrets never pass.
    pub(crate) fn verify(&self, token: &str, now: TimestampMs) -> Result<AuthenticatedUser, Error> {
        let keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let keys =
            keys.ok_or_else(|| Error::unavailable("the key set for tokens is not loaded"))?;

        let (message, signature) = token.rsplit_once('.').ok_or_else(malformed_jwt)?;
        let (header, claims) = message.split_once('.').ok_or_else(malformed_jwt)?;
        let header: JwtHeader = decode_part(header)?;
        if header.crit.is_some() {
            return Err(Error::refused("the token has a critical header that is not supported"));
        }

        if header.kid.as_ref().is_some_and(|id| !keys.contains_key_id(id)) {
            self.unknown_key_seen.notify_one();
            return Err(Error::refused("the token's key is not in the key set"));
        }
        let Some(signer) = keys.find_signer(&header, message, signature) else {
            return Err(Error::refused("the token's signature is not valid"));
        };

        let identity = self.rules.check_claims(&decode_part(claims)?, now)?;
        Ok(AuthenticatedUser { token_signer: Some(signer.clone()), ..identity })
    }

    /// Returns whether the current key set has this key.
    pub(crate) fn has_key(&self, digest: &KeyDigest) -> bool {
        let keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
        keys.as_ref().is_some_and(|keys| keys.contains_key(digest))
    }
}

impl TokenRules {
    /// Checks the issuer, audience and validity period of a JWT, and returns the user that it
    /// names.
    fn check_claims(
        &self,
        claims: &Map<String, Value>,
        now: TimestampMs,
    ) -> Result<AuthenticatedUser, Error> {
        if claims.get("iss").and_then(Value::as_str) != Some(&self.issuer) {
            return Err(Error::refused("the token is from another issuer (iss)"));
        }

        // `aud` is either one string or an array of strings.
        let audiences = match claims.get("aud") {
            Some(Value::Array(values)) => values.as_slice(),
            single => single.map_or(&[][..], std::slice::from_ref),
        };
        let mut audiences = audiences.iter().filter_map(Value::as_str);
        if !audiences.any(|audience| self.audiences.iter().any(|accepted| accepted == audience)) {
            return Err(Error::refused("the token is for another audience (aud)"));
        }

        let skew_ms = i64::try_from(self.clock_skew.as_millis()).unwrap_or(i64::MAX);
        let expiry_ms = time_claim_ms(claims, "exp")?;
        let expiry_ms = expiry_ms.ok_or_else(|| Error::refused("the token has no expiry (exp)"))?;
        let expires = TimestampMs(expiry_ms.saturating_add(skew_ms));
        if expires <= now {
            return Err(Error::refused("the token has expired"));
        }
        if time_claim_ms(claims, "nbf")?
            .is_some_and(|not_before_ms| not_before_ms.saturating_sub(skew_ms) > now.0)
        {
            return Err(Error::refused("the token is not valid yet (nbf)"));
        }

        let claim = &self.principal_claim;
        let name = claims.get(claim).and_then(Value::as_str);
        let name =
            name.ok_or_else(|| Error::refused(format!("the token names no user ({claim})")))?;
        check_username(name)?;
        if self.reserved_principal.as_ref().is_some_and(|reserved| reserved.name() == name) {
            return Err(Error::refused(format!(
                "the name {name} is reserved for the first administrator's password: use another \
                 name ({claim}), or add User:{name} to acl.super_users"
            )));
        }

        Ok(AuthenticatedUser::without_stored_credential(name, Some(expires)))
    }
}

/// Returns the claim `name` in milliseconds since 1970, or `None` if it is absent. The token has it
/// in seconds, possibly with a fraction.
fn time_claim_ms(claims: &Map<String, Value>, name: &str) -> Result<Option<i64>, Error> {
    let to_ms = |value: &Value| match value.as_f64() {
        // The cast saturates.
        Some(seconds) => Ok((seconds * 1000.0) as i64),
        None => Err(Error::malformed(format!("the token's {name} is not a number"))),
    };
    claims.get(name).map(to_ms).transpose()
}

/// Decodes the header or the claims of a JWT, which are JSON in base64url.
fn decode_part<T: DeserializeOwned>(part: &str) -> Result<T, Error> {
    let json = URL_SAFE_NO_PAD.decode(part).map_err(|_| malformed_jwt())?;
    serde_json::from_slice(&json).map_err(|_| malformed_jwt())
}

fn malformed_jwt() -> Error {
    Error::malformed("the token is not a signed JWT")
}
