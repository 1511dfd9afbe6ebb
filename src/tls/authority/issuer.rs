//! The authority's key, and what it signs: certificates of nodes, and join tokens.

use std::net::IpAddr;
use std::num::NonZeroU16;
use std::time::Duration;

use aws_lc_rs::hmac;
use corelog_base::{TimestampMs, entropy};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PKCS_ED25519, SanType,
    SignatureAlgorithm, date_time_ymd,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{DnsName, PrivateKeyDer};
use secrecy::SecretString;

use super::anchor::{Anchor, since_epoch};
use super::holder::Holder;
use super::token::{Token, TokenRefusal};
use crate::{Certificate, Identity};

const DAY: Duration = Duration::from_secs(24 * 3600);
/// Only an operator replaces the authority, because every client needs the new one.
const AUTHORITY_LIFETIME: Duration = DAY.saturating_mul(20 * 365);
/// A certificate is valid from so long ago, because the clocks of other machines may be late.
const BACKDATED: Duration = DAY;

/// In an authority's name, between the name of the cluster's first authority and a random number.
const RENEWAL: &str = " renewal ";

/// The part of a subject that an authority shares with those that replace it.
pub fn lineage(subject: &str) -> &str {
    subject
        .split_once(RENEWAL)
        .map_or(subject, |(first, _)| first)
}

pub struct Authority {
    anchor: Anchor,
    issuer: Issuer<'static, KeyPair>,
}

/// What a certificate is to say.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Order {
    pub holder: Holder,
    /// Names and addresses at which clients reach the node. One that no certificate can name is left out.
    pub hosts: Vec<String>,
    pub lifetime: Duration,
}

/// A new key with its certificate.
pub struct NodeKey {
    pub identity: Identity,
    /// The key, its certificate, and the authority's.
    pub pem: SecretString,
}

impl Authority {
    /// A new authority with a P-256 key.
    ///
    /// # Errors
    /// The library for cryptography has failed.
    pub fn generate(now: TimestampMs) -> Result<Self, String> {
        Self::generate_with(&PKCS_ECDSA_P256_SHA256, new_name(), now)
    }

    /// A new authority to replace this one.
    ///
    /// # Errors
    /// The library for cryptography has failed.
    pub fn successor(&self, now: TimestampMs) -> Result<Self, String> {
        let own = Certificate::parse(self.anchor.certificate()).map_err(|e| e.to_string())?;
        let first = lineage(&own.subject).trim_start_matches("CN=");
        let name = format!("{first}{RENEWAL}{:016x}", entropy());
        Self::generate_with(&PKCS_ECDSA_P256_SHA256, name, now)
    }

    /// As [`Authority::generate`], with Ed25519 keys. Their signatures have a constant length, so a seed replays.
    ///
    /// # Errors
    /// The library for cryptography has failed.
    pub fn for_simulation(now: TimestampMs) -> Result<Self, String> {
        Self::generate_with(&PKCS_ED25519, new_name(), now)
    }

    fn generate_with(
        kind: &'static SignatureAlgorithm,
        name: String,
        now: TimestampMs,
    ) -> Result<Self, String> {
        let failed = |error| format!("make the authority: {error}");
        let mut params = params(name, now, AUTHORITY_LIFETIME);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate_for(kind).map_err(failed)?;
        let certificate = params.self_signed(&key).map_err(failed)?;
        Self::from_pem((key.serialize_pem() + &certificate.pem()).as_bytes())
    }

    /// Reads what [`Authority::pem`] has written.
    ///
    /// # Errors
    /// What is wrong, as the end of a sentence that starts with the file's name.
    pub fn from_pem(pem: &[u8]) -> Result<Self, String> {
        let anchor = Anchor::from_pem(pem)?;
        let key = PrivateKeyDer::from_pem_slice(pem).map_err(|_| "holds no key in PEM")?;
        let pair = KeyPair::try_from(&key).map_err(|e| format!("holds no usable key ({e})"))?;
        Identity::from_der(vec![anchor.certificate().clone()], key)
            .map_err(|_| "holds a key that doesn't belong to its certificate")?;
        let issuer = Issuer::from_ca_cert_der(anchor.certificate(), pair);
        let issuer = issuer.map_err(|e| format!("holds no authority ({e})"))?;
        Ok(Self { anchor, issuer })
    }

    /// The key and the certificate.
    pub fn pem(&self) -> SecretString {
        (self.issuer.key().serialize_pem() + &self.anchor.pem()).into()
    }

    pub fn anchor(&self) -> &Anchor {
        &self.anchor
    }

    /// Makes a new key, and signs its certificate.
    ///
    /// # Errors
    /// The library for cryptography has failed.
    pub fn issue(&self, order: &Order, now: TimestampMs) -> Result<NodeKey, String> {
        let failed = |error| format!("issue a certificate: {error}");
        let mut params = params(order.holder.common_name(), now, order.lifetime);
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        params.subject_alt_names = order.names().collect();
        for uri in order.holder.uris() {
            let uri = SanType::URI(uri.try_into().map_err(failed)?);
            params.subject_alt_names.push(uri);
        }
        let key = KeyPair::generate_for(self.issuer.key().algorithm()).map_err(failed)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(failed)?;
        let pem = key.serialize_pem() + &certificate.pem() + &self.anchor.pem();
        let identity = Identity::from_pem(pem.as_bytes(), None).map_err(|e| e.to_string())?;
        let pem = pem.into();
        Ok(NodeKey { identity, pem })
    }

    /// A token that lets machines join until `expires`. It is signed, so it works before any node runs.
    pub fn token(&self, expires: TimestampMs, uses_max: Option<NonZeroU16>) -> Token {
        Token::sign(
            &self.token_key(),
            self.anchor.fingerprint(),
            expires,
            uses_max,
        )
    }

    /// # Errors
    /// Why the token lets nobody join.
    pub fn check(&self, token: &Token, now: TimestampMs) -> Result<(), TokenRefusal> {
        token.check(&self.token_key(), self.anchor.fingerprint(), now)
    }

    fn token_key(&self) -> hmac::Key {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.issuer.key().serialized_der());
        let derived = hmac::sign(&key, b"corelog join token");
        hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref())
    }
}

impl Order {
    /// Whether a certificate that was issued earlier still says all this at `now`.
    pub fn is_met_by(&self, identity: &Identity, now: TimestampMs) -> bool {
        let certificate = identity.certificate();
        let is_named = |name| match name {
            SanType::IpAddress(address) => certificate.addresses.contains(&address),
            SanType::DnsName(name) => certificate.dns_names.iter().any(|one| one == name.as_str()),
            _ => true,
        };
        let holder = identity.chain().first().map(|leaf| Holder::of(leaf));
        holder == Some(self.holder)
            && self.names().all(is_named)
            && certificate.check_valid(now).is_ok()
    }

    /// Whether at most half of the lifetime is left. Far more than the lifetime is left after the setting was lowered.
    pub fn is_due(&self, identity: &Identity, now: TimestampMs) -> bool {
        let left = since_epoch(identity.certificate().not_after).saturating_sub(since_epoch(now));
        left <= self.lifetime / 2 || left > self.lifetime * 2
    }

    fn names(&self) -> impl Iterator<Item = SanType> {
        self.hosts.iter().filter_map(|host| {
            if let Ok(address) = host.parse::<IpAddr>() {
                return Some(SanType::IpAddress(address));
            }
            let name = host.trim_end_matches('.').to_ascii_lowercase();
            DnsName::try_from(name.as_str()).ok()?;
            name.try_into().ok().map(SanType::DnsName)
        })
    }
}

/// A trust store may hold several authorities, and some clients look them up by name only.
fn new_name() -> String {
    format!("corelog authority {:016x}", entropy())
}

fn params(common_name: String, now: TimestampMs, lifetime: Duration) -> CertificateParams {
    let epoch = date_time_ymd(1970, 1, 1);
    let now = since_epoch(now);
    let mut params = CertificateParams::default();
    params.not_before = epoch + now.saturating_sub(BACKDATED);
    params.not_after = epoch + now + lifetime;
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    params
}
