//! The contents of `authority.key`, and the three steps that replace the authority.
//!
//! | after | PEM sections, in this order | signs | trusted |
//! |---|---|---|---|
//! | `init` | old key, old certificate | old | old |
//! | [`KeyRing::add`] | old key, old certificate, new key, new certificate | old | both |
//! | [`KeyRing::reissue`] | new key, new certificate, old certificate | new | both |
//! | [`KeyRing::drop_old`] | new key, new certificate | new | new |
//!
//! Nodes in adjacent rows trust each other. The PEM sections are followed by one line
//! `Replaced: FINGERPRINT` per former authority, because a node's settings may still contain a
//! token of that authority.

use std::sync::Arc;

use secrecy::{ExposeSecret, SecretString};

use super::anchor::{Anchor, Fingerprint};
use super::issuer::Authority;

const CERTIFICATE_END: &str = "-----END CERTIFICATE-----";
/// The prefix of a line in `authority.key` that has the fingerprint of a former authority.
const REPLACED: &str = "Replaced: ";
/// The most fingerprints of former authorities that are kept.
const REPLACED_MAX: usize = 256;

/// The contents of `authority.key`: the signing authority and, during a rotation, its successor or
/// predecessor.
#[derive(Clone)]
pub struct KeyRing/*>AuthorityKeyRing*/ {
    /// The authority that signs certificates and tokens.
    signer: Arc<Authority>,
    other/*>secondary*/: Other,
    /// The fingerprints of former authorities, the most recent first.
    replaced: Vec<String>,
}

/// The second authority during a rotation, which is trusted but doesn't sign.
#[derive(Clone)]
enum Other/*>SecondaryAuthority*/ {
    /// No rotation is in progress.
    None,
    /// The successor, which doesn't sign yet.
    Next(Arc<Authority>),
    /// The predecessor, whose private key has been discarded.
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
    /// Parses the output of [`KeyRing::pem`].
    ///
    /// # Errors
    /// If a key or a certificate is missing or invalid. The message is meant to follow the file's
    /// name.
    pub fn from_pem(pem: &[u8]) -> Result<Self, String> {
        let signer = Arc::new(Authority::from_pem(pem)?);
        let text = String::from_utf8_lossy(pem);
        let rest = text.split_once(CERTIFICATE_END).unwrap_or_default().1;
        let replaced = rest.lines().filter_map(|line| line.strip_prefix(REPLACED));
        let replaced: Vec<String> = replaced.map(str::to_owned).collect();
        let secondary = match Anchor::from_pem(rest.as_bytes()) {
            Ok(anchor) if replaced.contains(&anchor.fingerprint().to_string()) => {
                Other::Previous(anchor)
            }
            Ok(_) if text.matches("BEGIN PRIVATE KEY").count() > 1 => {
                Other::Next(Arc::new(Authority::from_pem(rest.as_bytes())?))
            }
            // In a file that was assembled by hand, the authority's own chain may follow.
            _ => Other::None,
        };
        Ok(Self {
            signer,
            other: secondary,
            replaced,
        })
    }

    /// Encodes the key ring as the text of `authority.key`.
    pub fn pem/*>to_pem*/(&self) -> SecretString {
        let mut text = self.signer.pem().expose_secret().to_owned();
        match &self.other {
            Other::None => {}
            Other::Next(next) => text += next.pem().expose_secret(),
            Other::Previous(anchor) => text += &anchor.pem(),
        }
        text.extend(self.replaced.iter().map(|fingerprint| format!("{REPLACED}{fingerprint}\n")));
        text.into()
    }

    /// Returns the authority that signs certificates and tokens.
    pub fn signer(&self) -> &Authority {
        &self.signer
    }

    /// Returns the successor authority, if one was added and doesn't sign yet.
    pub fn next(&self) -> Option<&Authority> {
        match &self.other {
            Other::Next(next) => Some(next),
            _ => None,
        }
    }

    /// Returns the certificate of the replaced authority, while it is still trusted.
    pub fn previous(&self) -> Option<&Anchor> {
        match &self.other {
            Other::Previous(anchor) => Some(anchor),
            _ => None,
        }
    }

    /// Returns the certificates of all trusted authorities, the older one first. This order keeps
    /// `authority.pem` unchanged while certificates are reissued.
    pub fn anchors(&self) -> Vec<Anchor> {
        let anchors = [
            self.previous(),
            Some(self.signer.anchor()),
            self.next().map(Authority::anchor),
        ];
        anchors.into_iter().flatten().cloned().collect()
    }

    /// Returns whether the fingerprint belongs to the cluster's current, next or a former
    /// authority.
    pub fn knows/*>recognizes*/(&self, authority: Fingerprint) -> bool {
        self.anchors()
            .iter()
            .any(|anchor| anchor.fingerprint() == authority)
            || self.replaced.contains(&authority.to_string())
    }

    /// Returns a key ring that also trusts `next`: the first step of a rotation. If a successor was
    /// already added, that one is kept.
    ///
    /// # Errors
    /// If the previous rotation is not finished.
    pub fn add/*>add_successor*/(&self, next: Authority) -> Result<Self, String> {
        match self.other {
            Other::None => Ok(Self {
                other: Other::Next(Arc::new(next)),
                ..self.clone()
            }),
            Other::Next(_) => Ok(self.clone()),
            Other::Previous(_) => Err("it still trusts the previous authority".into()),
        }
    }

    /// Returns a key ring in which the authority with `new_fingerprint` signs: the second step of a
    /// rotation. The old authority stays trusted, but its key is discarded.
    ///
    /// # Errors
    /// If the new authority was not added.
    pub fn reissue/*>promote_successor*/(&self, new_fingerprint: &str) -> Result<Self, String> {
        let signer = self.signer.anchor().fingerprint().to_string();
        match &self.other {
            _ if signer == new_fingerprint => Ok(self.clone()),
            Other::Next(next) if next.anchor().fingerprint().to_string() == new_fingerprint => {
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

    /// Returns a key ring that trusts only the authority with `new_fingerprint`: the last step of a
    /// rotation.
    ///
    /// # Errors
    /// If that authority doesn't sign, or is itself being replaced.
    pub fn drop_old/*>drop_previous*/(&self, new_fingerprint: &str) -> Result<Self, String> {
        if self.signer.anchor().fingerprint().to_string() == new_fingerprint && self.next().is_none() {
            Ok(Self {
                other: Other::None,
                ..self.clone()
            })
        } else {
            Err("its certificate is not reissued yet".into())
        }
    }
}
