//! For tests: an identity provider.

use std::time::Duration;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use corelog_base::TimestampMs;
use serde_json::{Value, json};

use crate::jwt::{TokenRules, TokenVerifier};
use crate::key_set::KeySet;

/// Signs tokens with an Ed25519 key that anybody can compute.
pub struct TestIssuer {
    id: String,
    key: Ed25519KeyPair,
}

impl TestIssuer {
    pub const ISSUER: &str = "https://issuer.test";
    pub const AUDIENCE: &str = "corelog";

    /// The seed decides the key and its id.
    pub fn new(seed: u8) -> Self {
        Self {
            id: format!("key-{seed}"),
            key: Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("a seed has 32 bytes"),
        }
    }

    /// As JSON.
    pub fn key_set(&self) -> String {
        let x = URL_SAFE_NO_PAD.encode(self.key.public_key());
        json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": self.id, "x": x}]}).to_string()
    }

    /// What its tokens say, without any clock skew.
    pub fn rules() -> TokenRules {
        TokenRules {
            issuer: Self::ISSUER.into(),
            audiences: vec![Self::AUDIENCE.into()],
            principal_claim: "sub".into(),
            clock_skew: Duration::ZERO,
        }
    }

    pub fn verifier(&self) -> TokenVerifier {
        let verifier = TokenVerifier::new(Self::rules());
        verifier.set_keys(KeySet::parse(self.key_set().as_bytes()).expect("it has a key"));
        verifier
    }

    pub fn token(&self, user: &str, expires: TimestampMs) -> String {
        let seconds = expires.0 / 1000;
        let claims =
            json!({"iss": Self::ISSUER, "aud": Self::AUDIENCE, "sub": user, "exp": seconds});
        self.sign(&json!({"alg": "EdDSA", "kid": self.id}), &claims)
    }

    pub(crate) fn sign(&self, header: &Value, claims: &Value) -> String {
        let parts = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let message = parts.join(".");
        let signature = URL_SAFE_NO_PAD.encode(self.key.sign(message.as_bytes()));
        format!("{message}.{signature}")
    }
}
