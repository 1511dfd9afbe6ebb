//! The line that lets machines join.
//!
//! It is `corelog1.` and these bytes in base64 for URLs:
//!
//! | bytes | field |
//! |---|---|
//! | 32 | the fingerprint of the authority's certificate |
//! | 8 | when it expires, in milliseconds since 1970, little-endian |
//! | 0 or 2 | how many machines may use it, little-endian; none for any number. Versions that can't count refuse it |
//! | 32 | HMAC-SHA256 of the bytes before, with a key that is derived from the authority's |
//! | 3 | the low bytes of the CRC32C of all before, so that a slip in copying is found at once |

use std::fmt;
use std::num::NonZeroU16;
use std::str::FromStr;

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use corelog_base::{TimestampMs, crc32c};
use secrecy::{ExposeSecret, SecretSlice, SecretString};

use super::anchor::Fingerprint;
use crate::date;

const PREFIX: &str = "corelog1.";
const PROOF_BYTES: usize = 32;
const SUM_BYTES: usize = 3;
const ID_BYTES: usize = 6;

/// It never prints, but by [`Token::text`].
#[derive(Clone, Debug)]
pub struct Token {
    authority: Fingerprint,
    expires: TimestampMs,
    uses_max: Option<NonZeroU16>,
    proof: SecretSlice<u8>,
}

/// Why a token lets nobody join. It prints as a sentence with the remedy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TokenRefusal {
    Altered,
    /// Another authority has made it.
    Foreign,
    Expired(TimestampMs),
    Revoked,
    UsedUp,
}

impl Token {
    pub(super) fn sign(
        key: &hmac::Key,
        authority: Fingerprint,
        expires: TimestampMs,
        uses_max: Option<NonZeroU16>,
    ) -> Self {
        let proof = hmac::sign(key, &signed(authority, expires, uses_max));
        Self {
            authority,
            expires,
            uses_max,
            proof: proof.as_ref().to_vec().into(),
        }
    }

    pub(super) fn check(
        &self,
        key: &hmac::Key,
        authority: Fingerprint,
        now: TimestampMs,
    ) -> Result<(), TokenRefusal> {
        if self.authority != authority {
            return Err(TokenRefusal::Foreign);
        }
        let signed = signed(self.authority, self.expires, self.uses_max);
        hmac::verify(key, &signed, self.proof.expose_secret())
            .map_err(|_| TokenRefusal::Altered)?;
        if now < self.expires {
            Ok(())
        } else {
            Err(TokenRefusal::Expired(self.expires))
        }
    }

    /// By this, a machine verifies the cluster before it sends the token.
    pub fn authority(&self) -> Fingerprint {
        self.authority
    }

    pub fn expires(&self) -> TimestampMs {
        self.expires
    }

    /// None for any number of machines.
    pub fn uses_max(&self) -> Option<NonZeroU16> {
        self.uses_max
    }

    /// Its name in lists and logs. It is no secret.
    pub fn id(&self) -> String {
        let sum = Fingerprint::of(self.proof.expose_secret()).0;
        sum.map(|byte| format!("{byte:02x}"))[..ID_BYTES].concat()
    }

    pub fn text(&self) -> SecretString {
        let mut bytes = signed(self.authority, self.expires, self.uses_max);
        bytes.extend(self.proof.expose_secret());
        bytes.extend(&crc32c(&bytes).to_le_bytes()[..SUM_BYTES]);
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes)).into()
    }

    fn decode(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text.strip_prefix(PREFIX)?).ok()?;
        let (body, sum) = bytes.split_last_chunk::<SUM_BYTES>()?;
        let (authority, rest) = body.split_first_chunk()?;
        let (expires, rest) = rest.split_first_chunk()?;
        let (uses, proof) = rest.split_last_chunk::<PROOF_BYTES>()?;
        let uses_max = match uses {
            [] => None,
            bytes => Some(NonZeroU16::new(u16::from_le_bytes(bytes.try_into().ok()?))?),
        };
        let is_intact = crc32c(body).to_le_bytes().starts_with(sum);
        is_intact.then(|| Self {
            authority: Fingerprint(*authority),
            expires: TimestampMs(i64::from_le_bytes(*expires)),
            uses_max,
            proof: proof.to_vec().into(),
        })
    }
}

fn signed(authority: Fingerprint, expires: TimestampMs, uses_max: Option<NonZeroU16>) -> Vec<u8> {
    let mut bytes = [&authority.0[..], &expires.0.to_le_bytes()].concat();
    bytes.extend(uses_max.iter().flat_map(|uses| uses.get().to_le_bytes()));
    bytes
}

impl FromStr for Token {
    type Err = TokenRefusal;

    fn from_str(text: &str) -> Result<Self, TokenRefusal> {
        // Mail and chat add line ends, quotes and the like. The checksum tells whether the rest is whole.
        let is_foreign = |c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c);
        Self::decode(&text.replace(is_foreign, "")).ok_or(TokenRefusal::Altered)
    }
}

impl fmt::Display for TokenRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Altered => f.write_str("the token was altered or cut short")?,
            Self::Foreign => f.write_str(
                "the token is for another cluster's authority, or for one that was replaced",
            )?,
            Self::Expired(at) => write!(f, "the token expired at {}", date(*at))?,
            Self::Revoked => f.write_str("the token was revoked")?,
            Self::UsedUp => f.write_str("the token is used up")?,
        }
        f.write_str(": get a new one with `corelog security token` on a node of the cluster")
    }
}
