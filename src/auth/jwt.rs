//! The check of a bearer token: a signed JWT (RFC 7519).

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use corelog_base::TimestampMs;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use tokio::sync::Notify;

use crate::error::Error;
use crate::key_set::{KeySet, TokenHeader};
use crate::users::{Identity, check_name};

/// What a token must say.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TokenRules {
    pub issuer: String,
    /// A token must name one of them.
    pub audiences: Vec<String>,
    /// The claim that names the user.
    pub principal_claim: String,
    /// How far the issuer's clock may differ from this one.
    pub clock_skew: Duration,
}

/// Rules, and a key set that may be replaced at any time. All threads share it.
#[derive(Debug)]
pub struct TokenVerifier {
    rules: TokenRules,
    keys: Mutex<Option<Arc<KeySet>>>,
    missed: Notify,
}

impl TokenVerifier {
    /// It accepts no token before it has keys.
    pub fn new(rules: TokenRules) -> Self {
        Self {
            rules,
            keys: Mutex::new(None),
            missed: Notify::new(),
        }
    }

    pub fn set_keys(&self, keys: KeySet) {
        *self.keys.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(keys));
    }

    /// Waits until a token has named a key that is not in the set: the issuer may have a new one.
    pub async fn key_missed(&self) {
        self.missed.notified().await;
    }

    /// No claim is read before the signature has passed. The identity expires with the token, plus the clock skew.
    pub(crate) fn verify(&self, token: &str, now: TimestampMs) -> Result<Identity, Error> {
        let keys = self
            .keys
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        let keys =
            keys.ok_or_else(|| Error::unavailable("the key set for tokens is not loaded"))?;
        let (message, signature) = token.rsplit_once('.').ok_or_else(no_jwt)?;
        let (header, claims) = message.split_once('.').ok_or_else(no_jwt)?;
        let header: TokenHeader = decode(header)?;
        if header.crit.is_some() {
            return Err(Error::refused(
                "the token has a critical header that is not supported",
            ));
        }
        if header.kid.as_ref().is_some_and(|id| !keys.has(id)) {
            self.missed.notify_one();
            return Err(Error::refused("the token's key is not in the key set"));
        }
        if !keys.has_signed(&header, message, signature) {
            return Err(Error::refused("the token's signature is not valid"));
        }
        self.rules.judge(&decode(claims)?, now)
    }
}

impl TokenRules {
    fn judge(&self, claims: &Map<String, Value>, now: TimestampMs) -> Result<Identity, Error> {
        if claims.get("iss").and_then(Value::as_str) != Some(&self.issuer) {
            return Err(Error::refused("the token is from another issuer (iss)"));
        }
        let audiences = match claims.get("aud") {
            Some(Value::Array(several)) => several.as_slice(),
            one => one.map_or(&[][..], std::slice::from_ref),
        };
        let mut audiences = audiences.iter().filter_map(Value::as_str);
        if !audiences.any(|audience| self.audiences.iter().any(|ours| ours == audience)) {
            return Err(Error::refused("the token is for another audience (aud)"));
        }
        let skew_ms = i64::try_from(self.clock_skew.as_millis()).unwrap_or(i64::MAX);
        let expiry_ms = time_ms(claims, "exp")?;
        let expiry_ms = expiry_ms.ok_or_else(|| Error::refused("the token has no expiry (exp)"))?;
        let expires = TimestampMs(expiry_ms.saturating_add(skew_ms));
        if expires <= now {
            return Err(Error::refused("the token has expired"));
        }
        if time_ms(claims, "nbf")?.is_some_and(|from| from.saturating_sub(skew_ms) > now.0) {
            return Err(Error::refused("the token is not valid yet (nbf)"));
        }
        let claim = &self.principal_claim;
        let name = claims.get(claim).and_then(Value::as_str);
        let name =
            name.ok_or_else(|| Error::refused(format!("the token names no user ({claim})")))?;
        check_name(name)?;
        Ok(Identity::unstored(name, Some(expires)))
    }
}

/// A claim in seconds since 1970, which may have a fraction.
fn time_ms(claims: &Map<String, Value>, name: &str) -> Result<Option<i64>, Error> {
    let time = |value: &Value| match value.as_f64() {
        // The cast saturates.
        Some(seconds) => Ok((seconds * 1000.0) as i64),
        None => Err(Error::malformed(format!(
            "the token's {name} is not a number"
        ))),
    };
    claims.get(name).map(time).transpose()
}

fn decode<T: DeserializeOwned>(part: &str) -> Result<T, Error> {
    let json = URL_SAFE_NO_PAD.decode(part).map_err(|_| no_jwt())?;
    serde_json::from_slice(&json).map_err(|_| no_jwt())
}

fn no_jwt() -> Error {
    Error::malformed("the token is not a signed JWT")
}
