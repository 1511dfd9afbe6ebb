//! The security requests that a node serves on its peer port, as JSON over TLS. Readers ignore
//! unknown fields.
//!
//! A node replies within two seconds. The caller repeats a request that takes longer, so any
//! request may arrive twice.

use std::collections::BTreeMap;

use corelog_peers::PeerTlsStage;
use corelog_tls::authority::{AuthorityKeyRing, TrustAnchor};
use serde::{Deserialize, Serialize};

/// A request from a joining machine or from `corelog security`. All but `Join` need the certificate
/// of a node or an operator. It has no `Debug`, because it may hold a token.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(PartialEq))]
#[serde(rename_all = "snake_case")]
pub(super) enum SecurityRequest {
    /// Exchanges a join token for the authority's key or a short-lived certificate.
    Join {
        token: String,
        /// The sender. `None` from a version that is too old to join, and is told so.
        machine: Option<JoiningMachine>,
    },
    /// Requests the node's [`SecurityStatus`].
    Status,
    /// Requests that the node go to at least this TLS stage. The reply is its current status.
    Advance { stage: PeerTlsStage },
    /// Creates the ACLs that allow anonymous clients everything.
    AllowAnonymous {
        /// The id of the attempt. The same id polls for the outcome, and a new id starts again.
        attempt: u64,
    },
    /// Manages join tokens or the authority.
    Manage(OperatorRequest),
}

/// The identity of a machine that presents a join token.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(PartialEq))]
pub(super) struct JoiningMachine {
    /// A value that is the same in all attempts of this machine, so that they count as one use.
    pub(super) secret: String,
    /// The incarnation of the machine's data directory.
    pub(super) incarnation: u64,
    /// Whether the machine needs the authority's key, and has no use for a short-lived certificate.
    pub(super) needs_key: bool,
}

/// A request about tokens or the authority. It needs an operator's certificate.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(PartialEq))]
#[serde(rename_all = "snake_case")]
pub(super) enum OperatorRequest {
    /// Records a new token in the metadata, so that it is listed.
    RecordToken { token: String },
    /// Lists the tokens that have not expired.
    ListTokens,
    /// Revokes a token, which is given by its id or in full.
    RevokeToken { token: String },
    /// Applies one step of replacing the authority.
    Rotate(RotationRequest),
}

/// One step of replacing the authority, as sent to a node. `new` is the fingerprint of the new
/// authority.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(test, derive(PartialEq))]
#[serde(rename_all = "snake_case")]
pub(super) enum RotationRequest {
    /// Trusts a new authority beside the current one. The reply is the authority that the node has
    /// added, now or earlier.
    Add { pem: String },
    /// Makes the new authority the signer, and reissues the node's certificate.
    Reissue { new: String },
    /// Stops trusting the old authority.
    Drop { new: String },
}

/// A node's reply to a [`SecurityRequest`]. It has no `Debug`, because it may hold a private key.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(PartialEq))]
#[serde(rename_all = "snake_case")]
pub(super) enum SecurityReply {
    /// An authority's private key and certificate.
    Authority {
        pem: String,
    },
    /// An applicant's key and certificate, and the certificate of each trusted authority.
    Certificate {
        pem: String,
        trusted: Vec<String>,
    },
    /// The unexpired tokens, by id.
    Tokens(BTreeMap<String, ListedToken>),
    /// The caller must retry, for this reason.
    Later(String),
    Status(SecurityStatus),
    /// The operation is still running. The caller repeats the request to get the outcome.
    Pending,
    /// The operation has succeeded.
    Done,
    /// The request is rejected, for this reason.
    Refused(String),
}

/// One row of `corelog security token list`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListedToken {
    /// The expiry, in milliseconds since the Unix epoch.
    pub expires_ms: i64,
    /// How many machines have used the token.
    pub uses: u16,
    /// How many machines may use the token. `None` means any number.
    pub uses_max: Option<u16>,
    /// `valid`, `used-up` or `revoked`.
    pub state: String,
}

/// A node's report on its TLS stage, its certificates and its cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SecurityStatus {
    /// The node's id. `None` until it is a member.
    pub node: Option<i32>,
    /// The TLS stage that the node has stored durably.
    pub stage: PeerTlsStage,
    /// The number of the node's outgoing peer connections without TLS.
    pub plain_links: u32,
    pub certificate_expires_ms: i64,
    /// The authorities that the node trusts. `None` from an earlier version.
    pub authorities: Option<AuthorityFingerprints>,
    pub(super) feature_level: u16,
    pub(super) enforces_acls: bool,
    /// The id and the name of each member.
    pub(super) members: Vec<(i32, String)>,
}

/// The fingerprints of the authorities that a node trusts.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuthorityFingerprints {
    /// The authority that signs certificates and tokens.
    pub signer: String,
    /// The authority that was added, and doesn't sign yet.
    pub next: Option<String>,
    /// The former signer, which is not dropped yet.
    pub previous: Option<String>,
}

impl AuthorityFingerprints {
    /// Returns the fingerprints of the authorities in a key ring.
    pub fn from_keys(keys: &AuthorityKeyRing) -> Self {
        let fingerprint = |anchor: &TrustAnchor| anchor.fingerprint().to_string();
        Self {
            signer: fingerprint(keys.signer().anchor()),
            next: keys.next().map(|next| fingerprint(next.anchor())),
            previous: keys.previous().map(fingerprint),
        }
    }
}

impl SecurityStatus {
    /// Returns whether this node has completed `stage`, so that other nodes may go to the next one.
    /// From `Dial` on, it must have no outgoing connection without TLS.
    pub(super) fn has_completed(&self, stage: PeerTlsStage) -> bool {
        self.stage >= stage && (stage < PeerTlsStage::Dial || self.plain_links == 0)
    }
}

#[cfg(test)]
#[path = "messages_test.rs"]
mod tests;
