//! The authorities whose nodes a node trusts: one, or two while the authority is replaced.

use std::sync::{Arc, PoisonError, RwLock};

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error};

use super::anchor::{Anchor, since_epoch};
use super::holder::Holder;
use crate::now;

/// All threads of a node share it. Clones are the same.
#[derive(Clone, Debug)]
pub struct TrustList(Arc<RwLock<Vec<Anchor>>>);

impl TrustList {
    pub fn of(anchor: &Anchor) -> Self {
        Self(Arc::new(RwLock::new(vec![anchor.clone()])))
    }

    /// It counts from the next handshake on.
    pub fn replace(&self, anchors: Vec<Anchor>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = anchors;
    }

    /// As [`Anchor::holder`], by any of the authorities.
    pub fn holder(&self, chain: &[CertificateDer<'_>]) -> Holder {
        let now = UnixTime::since_unix_epoch(since_epoch(now()));
        let node = chain.first().and_then(|leaf| self.node(leaf, now).ok());
        node.unwrap_or(Holder::Other)
    }

    /// The verdict of the authority that has issued the certificate.
    pub(super) fn node(&self, leaf: &CertificateDer<'_>, now: UnixTime) -> Result<Holder, Error> {
        let unknown = Err(CertificateError::UnknownIssuer.into());
        let anchors = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let mut verdicts = anchors.iter().map(|anchor| anchor.node(leaf, now));
        verdicts
            .find(|verdict| *verdict != unknown)
            .unwrap_or(unknown)
    }
}
