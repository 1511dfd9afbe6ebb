//! Join tokens, with which machines are admitted to a cluster.
//!
//! A token's text is `corelog1.` followed by these bytes in base64url:
//!
//! | bytes | field |
//! |---|---|
//! | 32 | the fingerprint of the authority's certificate |
//! | 8 | when it expires, in milliseconds since 1970, little-endian |
//! | 0 or 2 | how many machines may use it, little-endian; absent if unlimited |
//! | 32 | HMAC-SHA256 of the preceding bytes, with a key derived from the authority's |
//! | 3 | the low bytes of the CRC32C of the preceding bytes, to detect a copying mistake |
//!
//! Versions that don't count uses refuse a token with a limit.

use std::fmt;
use std::num::NonZeroU16;
use std::str::FromStr;

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use corelog_base::{TimestampMs, crc32c};
use secrecy::{ExposeSecret, SecretSlice, SecretString};

use super::anchor::Fingerprint;
use crate::format_date;

/// The text with which every join token starts.
const PREFIX: &str = "corelog1.";
/// The length of a token's HMAC-SHA256.
const SIGNATURE_BYTES: usize = 32;
/// The length of the truncated CRC32C at the end of a token.
const CHECKSUM_BYTES: usize = 3;
/// The number of digest bytes in a token's public id.
const ID_BYTES: usize = 6;

/// A signed token that lets machines join a cluster. Only [`JoinToken::encode`] reveals its secret.
#[derive(Clone, Debug)]
pub struct JoinToken {
    /// The fingerprint of the authority that issued the token.
    authority: Fingerprint,
    expires: TimestampMs,
    /// How many machines may use the token, or `None` for no limit.
    uses_max: Option<NonZeroU16>,
    /// The HMAC of the other fields, which is the token's secret.
    signature: SecretSlice<u8>,
}

/// The reason why a join token is refused. It is displayed as a sentence with the remedy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JoinTokenError {
    /// The token is malformed, or its checksum or signature is wrong.
    Altered,
    /// Another authority issued the token.
    WrongAuthority,
    /// The token expired at this time.
    Expired(TimestampMs),
    Revoked,
    /// The permitted number of machines has used the token.
    UsedUp,
}

impl JoinToken {
    /// Creates a join token, signed with `key`.
    pub(super) fn sign(
        key: &hmac::Key,
        authority: Fingerprint,
        expires: TimestampMs,
        uses_max: Option<NonZeroU16>,
    ) -> Self {
        let signature = hmac::sign(key, &signed_payload(authority, expires, uses_max));
        Self { authority, expires, uses_max, signature: signature.as_ref().to_vec().into() }
    }

    /// Checks that the token names `authority`, is signed with `key`, and has not expired.
    pub(super) fn verify(
        &self,
        key: &hmac::Key,
        authority: Fingerprint,
        now: TimestampMs,
    ) -> Result<(), JoinTokenError> {
        if self.authority != authority {
            return Err(JoinTokenError::WrongAuthority);
        }

        let signed = signed_payload(self.authority, self.expires, self.uses_max);
        hmac::verify(key, &signed, self.signature.expose_secret())
            .map_err(|_| JoinTokenError::Altered)?;

        if now < self.expires { Ok(()) } else { Err(JoinTokenError::Expired(self.expires)) }
    }

    /// Returns the fingerprint of the issuing authority. A joining machine verifies the cluster
    /// against it before it sends the token.
    pub fn authority(&self) -> Fingerprint {
        self.authority
    }

    pub fn expires(&self) -> TimestampMs {
        self.expires
    }

    /// Returns how many machines may use the token, or `None` for no limit.
    pub fn uses_max(&self) -> Option<NonZeroU16> {
        self.uses_max
    }

    /// Returns a short hex id that names the token in lists and logs. The id is not secret.
    pub fn id(&self) -> String {
        let digest = Fingerprint::compute(self.signature.expose_secret()).0;
        hex::encode(&digest[..ID_BYTES])
    }

    /// Encodes the token, including its secret, as the text that an operator copies.
    pub fn encode(&self) -> SecretString {
        let mut bytes = signed_payload(self.authority, self.expires, self.uses_max);
        bytes.extend(self.signature.expose_secret());
        bytes.extend(&crc32c(&bytes).to_le_bytes()[..CHECKSUM_BYTES]);
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes)).into()
    }

    /// Parses a token's text. Returns `None` if it is malformed or its checksum is wrong. The
    /// signature is not verified.
    fn decode(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text.strip_prefix(PREFIX)?).ok()?;
        let (body, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>()?;
        let (authority, rest) = body.split_first_chunk()?;
        let (expires, rest) = rest.split_first_chunk()?;
        let (uses, signature) = rest.split_last_chunk::<SIGNATURE_BYTES>()?;
        let uses_max = match uses {
            [] => None,
            bytes => Some(NonZeroU16::new(u16::from_le_bytes(bytes.try_into().ok()?))?),
        };

        let is_intact = crc32c(body).to_le_bytes().starts_with(checksum);
        is_intact.then(|| Self {
            authority: Fingerprint(*authority),
            expires: TimestampMs(i64::from_le_bytes(*expires)),
            uses_max,
            signature: signature.to_vec().into(),
        })
    }
}

/// Encodes the fields of a join token that its HMAC covers.
fn signed_payload(
    authority: Fingerprint,
    expires: TimestampMs,
    uses_max: Option<NonZeroU16>,
) -> Vec<u8> {
    let mut bytes = [&authority.0[..], &expires.0.to_le_bytes()].concat();
    bytes.extend(uses_max.iter().flat_map(|uses| uses.get().to_le_bytes()));
    bytes
}

impl FromStr for JoinToken {
    type Err = JoinTokenError;

    fn from_str(text: &str) -> Result<Self, JoinTokenError> {
        // Mail and chat programs add line breaks, quotes and the like. The checksum shows whether
        // the rest is intact.
        let is_stray = |c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c);
        Self::decode(&text.replace(is_stray, "")).ok_or(JoinTokenError::Altered)
    }
}

impl fmt::Display for JoinTokenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Altered => f.write_str("the token was altered or cut short")?,
            Self::WrongAuthority => f.write_str(
                "the token is for another cluster's authority, or for one that was replaced",
            )?,
            Self::Expired(expires) => write!(f, "the token expired at {}", format_date(*expires))?,
            Self::Revoked => f.write_str("the token was revoked")?,
            Self::UsedUp => f.write_str("the token is used up")?,
        }
        f.write_str(": get a new one with `corelog security token` on a node of the cluster")
    }
}
