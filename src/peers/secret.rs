//! The secret that the nodes of a cluster share, and the HMACs that prove it.

use std::fmt;
use std::sync::Arc;

use hmac::{Hmac, Mac};
use sha2::Sha256;

/// The length of an HMAC-SHA256.
pub(crate) const MAC_BYTES: usize = 32;

/// The value of `cluster.secret`. It is never printed and never sent: a node proves that it knows
/// the secret. Nodes without a secret share the empty one.
#[derive(Clone, Default)]
pub struct ClusterSecret(Arc<[u8]>);

impl ClusterSecret {
    pub fn new(text: &str) -> Self {
        Self(text.as_bytes().into())
    }

    /// Computes HMAC-SHA256 over the concatenated parts. Callers give all parts but the last a
    /// fixed length, so that two different uses never have the same input.
    fn hmac(&self, parts: &[&[u8]]) -> Hmac<Sha256> {
        let mac = Hmac::<Sha256>::new_from_slice(&self.0);
        let mut mac = mac.expect("HMAC accepts a key of any length");
        for part in parts {
            mac.update(part);
        }
        mac
    }

    /// Returns the HMAC of the concatenated parts.
    pub(crate) fn sign(&self, parts: &[&[u8]]) -> [u8; MAC_BYTES] {
        self.hmac(parts).finalize().into_bytes().into()
    }

    /// Returns whether `proof` is the HMAC of the parts under this secret. The comparison takes
    /// constant time.
    pub(crate) fn verify(&self, parts: &[&[u8]], proof: &[u8]) -> bool {
        self.hmac(parts).verify_slice(proof).is_ok()
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hmac_matches_the_standard() {
        // RFC 4231, test case 2.
        let proof = ClusterSecret::new("Jefe").sign(&[b"what do ya want ", b"for nothing?"]);
        let expected = "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843";
        assert_eq!(hex::encode(proof), expected);
    }

    #[test]
    fn only_the_same_secret_proves() {
        let secret = ClusterSecret::new("one");
        let other = ClusterSecret::new("other");
        let proof = secret.sign(&[b"abc"]);

        assert!(secret.verify(&[b"ab", b"c"], &proof));
        assert!(!secret.verify(&[b"abd"], &proof));
        assert!(!other.verify(&[b"abc"], &proof));
        assert!(!secret.verify(&[b"abc"], &proof[..31]));
        assert!(!secret.verify(&[b"abc"], &[]));
    }

    #[test]
    fn it_never_prints() {
        assert_eq!(format!("{:?}", ClusterSecret::new("hidden")), "Secret");
    }
}
