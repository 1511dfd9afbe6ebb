//! What `authority.key` holds, and the three steps that replace the authority.
//!
//! | after | PEM sections, in this order | signs | trusted |
//! |---|---|---|---|
//! | `init` | old key, old certificate | old | old |
//! | [`KeyRing::add`] | old key, old certificate, new key, new certificate | old | both |
//! | [`KeyRing::reissue`] | new key, new certificate, old certificate | new | both |
//! | [`KeyRing::drop_old`] | new key, new certificate | new | new |
//!
//! Nodes in neighbouring rows trust each other. A line `Replaced: FINGERPRINT` follows per earlier authority, because a
//! node's settings may still hold a token of that one.

use std::sync::Arc;

use secrecy::{ExposeSecret, SecretString};

use super::anchor::{Anchor, Fingerprint};
use super::issuer::Authority;

const CERTIFICATE_END: &str = "-----END CERTIFICATE-----";
const REPLACED: &str = "Replaced: ";
const REPLACED_MAX: usize = 256;

#[derive(Clone)]
pub struct KeyRing {
    signer: Arc<Authority>,
    other: Other,
    /// Fingerprints, the latest first.
    replaced: Vec<String>,
}

/// The authority that is trusted, and doesn't sign.
#[derive(Clone)]
enum Other {
    None,
    Next(Arc<Authority>),
    Previous(Anchor),
}

impl From<Authority> for KeyRing {
    fn from(authority: Authority) -> Self {
        Self {
            signer: Arc::new(authority),
            other: Other::None,
            replaced: Vec::new(),
        }
    }
}

impl KeyRing {
    /// Reads what [`KeyRing::pem`] has written.
    ///
    /// # Errors
    /// What is wrong, as the end of a sentence that starts with the file's name.
    pub fn from_pem(pem: &[u8]) -> Result<Self, String> {
        let signer = Arc::new(Authority::from_pem(pem)?);
        let text = String::from_utf8_lossy(pem);
        let rest = text.split_once(CERTIFICATE_END).unwrap_or_default().1;
        let replaced = rest.lines().filter_map(|line| line.strip_prefix(REPLACED));
        let replaced: Vec<String> = replaced.map(str::to_owned).collect();
        let other = match Anchor::from_pem(rest.as_bytes()) {
            Ok(anchor) if replaced.contains(&anchor.fingerprint().to_string()) => {
                Other::Previous(anchor)
            }
            Ok(_) if text.matches("BEGIN PRIVATE KEY").count() > 1 => {
                Other::Next(Arc::new(Authority::from_pem(rest.as_bytes())?))
            }
            // A file that was made by hand may go on with the chain of its authority.
            _ => Other::None,
        };
        Ok(Self {
            signer,
            other,
            replaced,
        })
    }

    pub fn pem(&self) -> SecretString {
        let mut text = self.signer.pem().expose_secret().to_owned();
        match &self.other {
            Other::None => {}
            Other::Next(next) => text += next.pem().expose_secret(),
            Other::Previous(anchor) => text += &anchor.pem(),
        }
        text.extend(self.replaced.iter().map(|one| format!("{REPLACED}{one}\n")));
        text.into()
    }

    /// The authority that signs certificates and tokens.
    pub fn signer(&self) -> &Authority {
        &self.signer
    }

    pub fn next(&self) -> Option<&Authority> {
        match &self.other {
            Other::Next(next) => Some(next),
            _ => None,
        }
    }

    pub fn previous(&self) -> Option<&Anchor> {
        match &self.other {
            Other::Previous(anchor) => Some(anchor),
            _ => None,
        }
    }

    /// All that are trusted, the older one first. So `authority.pem` stays the same while certificates are reissued.
    pub fn anchors(&self) -> Vec<Anchor> {
        let all = [
            self.previous(),
            Some(self.signer.anchor()),
            self.next().map(Authority::anchor),
        ];
        all.into_iter().flatten().cloned().collect()
    }

    /// Whether this is the cluster's authority, was it, or is going to be.
    pub fn knows(&self, authority: Fingerprint) -> bool {
        self.anchors()
            .iter()
            .any(|one| one.fingerprint() == authority)
            || self.replaced.contains(&authority.to_string())
    }

    /// Trusts `next` too. One that was added before stays in its place.
    ///
    /// # Errors
    /// The last replacement is not finished.
    pub fn add(&self, next: Authority) -> Result<Self, String> {
        match self.other {
            Other::None => Ok(Self {
                other: Other::Next(Arc::new(next)),
                ..self.clone()
            }),
            Other::Next(_) => Ok(self.clone()),
            Other::Previous(_) => Err("it still trusts the authority before".into()),
        }
    }

    /// The authority with the fingerprint `new` signs, and the old key is gone.
    ///
    /// # Errors
    /// That authority was not added.
    pub fn reissue(&self, new: &str) -> Result<Self, String> {
        let signer = self.signer.anchor().fingerprint().to_string();
        match &self.other {
            _ if signer == new => Ok(self.clone()),
            Other::Next(next) if next.anchor().fingerprint().to_string() == new => {
                let replaced = [signer].into_iter().chain(self.replaced.iter().cloned());
                Ok(Self {
                    signer: Arc::clone(next),
                    other: Other::Previous(self.signer.anchor().clone()),
                    replaced: replaced.take(REPLACED_MAX).collect(),
                })
            }
            _ => Err("it lacks the new authority".into()),
        }
    }

    /// Trusts only the authority with the fingerprint `new`.
    ///
    /// # Errors
    /// That authority doesn't sign, or is being replaced itself.
    pub fn drop_old(&self, new: &str) -> Result<Self, String> {
        if self.signer.anchor().fingerprint().to_string() == new && self.next().is_none() {
            Ok(Self {
                other: Other::None,
                ..self.clone()
            })
        } else {
            Err("its certificate is not reissued yet".into())
        }
    }
}
