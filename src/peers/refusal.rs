//! Why a node wants nothing to do with another one.

use std::fmt;

use crate::head::{HEAD_BYTES, Kind};

/// Why a connection is refused. Both sides say it in the same sentence. The numbers travel: frozen.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(u8)]
pub enum Refusal {
    /// A newer node has a reason that this version does not know.
    Newer = 0,
    /// The first bytes are not those of a node.
    Stranger = 1,
    Secret = 2,
    Cluster = 3,
    /// The address belongs to another node or core than the one that was looked for.
    Address = 4,
    Incarnation = 5,
    Versions = 6,
    /// The node does not serve peers yet.
    Starting = 7,
    /// The node has as many connections as it takes.
    Full = 8,
    /// The connection has no TLS.
    TlsRequired = 9,
    /// The connection starts with TLS, and the node has no certificate.
    NoCertificate = 10,
    /// The certificate is missing, or names another node than the one that speaks.
    Certificate = 11,
    Removed = 12,
}

impl Refusal {
    const ALL: [Self; 13] = [
        Self::Newer,
        Self::Stranger,
        Self::Secret,
        Self::Cluster,
        Self::Address,
        Self::Incarnation,
        Self::Versions,
        Self::Starting,
        Self::Full,
        Self::TlsRequired,
        Self::NoCertificate,
        Self::Certificate,
        Self::Removed,
    ];

    /// What the refused node is sent before the connection is closed.
    pub fn encode(self) -> [u8; HEAD_BYTES] {
        let mut head = Kind::Refusal.head();
        head[8] = self as u8;
        head
    }

    /// What a head of [`Kind::Refusal`] says.
    pub(crate) fn decode(head: &[u8; HEAD_BYTES]) -> Self {
        let mut known = Self::ALL.into_iter();
        let said = known.find(|refusal| *refusal as u8 == head[8]);
        said.unwrap_or(Self::Newer)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Newer => "the other node runs a newer version, which this one does not satisfy",
            Self::Stranger => "the first bytes are not those of a corelog node",
            Self::Secret => "the two nodes have different values of cluster.secret",
            Self::Cluster => "the two nodes belong to different clusters",
            Self::Address => "another node or core than the expected one listens at the address",
            Self::Incarnation => "the cluster knows this node id with another data directory",
            Self::Versions => "the two nodes have no version of the protocol in common",
            Self::Starting => "the node does not serve its peers yet",
            Self::Full => "the node has as many connections as it takes",
            Self::TlsRequired => {
                "one node requires TLS, and the other one dials without it. Start a node that has no certificate \
                 with --token; if it has one, run `corelog security enable`"
            }
            Self::NoCertificate => {
                "one node dials with TLS, and the other one has no certificate. Start that one with --token"
            }
            Self::Certificate => "a node has not shown the certificate of the member that it claims to be",
            Self::Removed => "one of the two nodes was removed from the cluster",
        })
    }
}

impl std::error::Error for Refusal {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_travels() {
        for (number, refusal) in (0..).zip(Refusal::ALL) {
            assert_eq!(refusal as u8, number);
            assert_eq!(Refusal::decode(&refusal.encode()), refusal);
        }
        let mut head = Refusal::Full.encode();
        head[8] = 200;
        assert_eq!(Refusal::decode(&head), Refusal::Newer);
    }
}
