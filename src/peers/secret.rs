//! What all nodes of a cluster know and nobody else does.

use std::fmt;
use std::sync::Arc;

use hmac::{Hmac, Mac};
use sha2::Sha256;

/// Length of a proof.
pub(crate) const PROOF_BYTES: usize = 32;

/// The value of `cluster.secret`. It is never printed and never sent: a node proves that it knows
/// the secret. Nodes without a secret share the empty one.
#[derive(Clone, Default)]
pub struct Secret(Arc<[u8]>);

impl Secret {
    pub fn new(text: &str) -> Self {
        Self(text.as_bytes().into())
    }

    /// HMAC-SHA256 over the parts, one behind the other. Each use has parts of fixed lengths, but
    /// for the last one, so that no other use has the same bytes.
    fn sum(&self, parts: &[&[u8]]) -> Hmac<Sha256> {
        let sum = Hmac::<Sha256>::new_from_slice(&self.0);
        let mut sum = sum.expect("a key of any length will do");
        for part in parts {
            sum.update(part);
        }
        sum
    }

    pub(crate) fn prove(&self, parts: &[&[u8]]) -> [u8; PROOF_BYTES] {
        self.sum(parts).finalize().into_bytes().into()
    }

    /// Whether somebody with the same secret has made the proof. Takes the same time for every
    /// wrong proof.
    pub(crate) fn is_proven(&self, parts: &[&[u8]], proof: &[u8]) -> bool {
        self.sum(parts).verify_slice(proof).is_ok()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sum_is_that_of_the_standard() {
        // RFC 4231, test case 2.
        let proof = Secret::new("Jefe").prove(&[b"what do ya want ", b"for nothing?"]);
        let expected = "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843";
        let hex: String = proof.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, expected);
    }

    #[test]
    fn only_the_same_secret_proves() {
        let one = Secret::new("one");
        let other = Secret::new("other");
        let proof = one.prove(&[b"abc"]);
        assert!(one.is_proven(&[b"ab", b"c"], &proof));
        assert!(!one.is_proven(&[b"abd"], &proof));
        assert!(!other.is_proven(&[b"abc"], &proof));
        assert!(!one.is_proven(&[b"abc"], &proof[..31]));
        assert!(!one.is_proven(&[b"abc"], &[]));
    }

    #[test]
    fn it_never_prints() {
        assert_eq!(format!("{:?}", Secret::new("hidden")), "Secret");
    }
}
