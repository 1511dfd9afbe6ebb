//! What is asked of a node on its port for peers, in JSON within TLS. Readers pass over fields that they don't know.
//!
//! A node replies within two seconds. The caller repeats a request that takes longer, so each may come twice.

use std::collections::BTreeMap;

use corelog_peers::Stage;
use corelog_tls::authority::{Anchor, KeyRing};
use serde::{Deserialize, Serialize};

/// All but `Join` need the certificate of a node or an operator. It has no `Debug`, because of the token.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(PartialEq))]
#[serde(rename_all = "snake_case")]
pub(super) enum Request {
    Join {
        token: String,
        /// None from a version that only takes the authority's key.
        machine: Option<Machine>,
    },
    Status,
    /// Its reply is the status.
    Advance {
        stage: Stage,
    },
    /// Creates the ACLs of `anonymous.rs`. A new number starts a new attempt.
    AllowAnonymous {
        attempt: u64,
    },
    Manage(Manage),
}

/// Who shows a token.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(PartialEq))]
pub(super) struct Machine {
    /// The same in all its attempts to join.
    pub(super) secret: String,
    /// Of its data directory.
    pub(super) incarnation: u64,
    /// A short certificate is of no use to it any more.
    pub(super) needs_key: bool,
}

/// These need an operator's certificate, and feature level 6.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(PartialEq))]
#[serde(rename_all = "snake_case")]
pub(super) enum Manage {
    RecordToken {
        token: String,
    },
    ListTokens,
    /// By its id, or by the token itself.
    RevokeToken {
        token: String,
    },
    Rotate(Step),
}

/// Of replacing the authority. `new` is a fingerprint.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(test, derive(PartialEq))]
#[serde(rename_all = "snake_case")]
pub(super) enum Step {
    /// Its reply is the authority that the node has added, now or before.
    Add {
        pem: String,
    },
    Reissue {
        new: String,
    },
    Drop {
        new: String,
    },
}

/// It has no `Debug`, because of the key.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(PartialEq))]
#[serde(rename_all = "snake_case")]
pub(super) enum Reply {
    Authority {
        pem: String,
    },
    /// An applicant's key and certificate, and the certificate of each trusted authority.
    Certificate {
        pem: String,
        trusted: Vec<String>,
    },
    /// By their ids.
    Tokens(BTreeMap<String, ListedToken>),
    /// Why the caller has to ask again. Earlier versions can't read it, and ask again too.
    Later(String),
    Status(Status),
    Pending,
    Done,
    Refused(String),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListedToken {
    pub expires_ms: i64,
    pub uses: u16,
    pub uses_max: Option<u16>,
    /// `valid`, `used-up` or `revoked`.
    pub state: String,
}

/// What a node says of its security.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Status {
    /// None while it is no member.
    pub node: Option<i32>,
    /// As it is stored.
    pub stage: Stage,
    /// Connections to other nodes that it has made without TLS.
    pub plain_links: u32,
    pub certificate_expires_ms: i64,
    /// None from an earlier version.
    pub authorities: Option<Authorities>,
    pub(super) feature_level: u16,
    pub(super) enforces_acls: bool,
    /// The id and the name of each member.
    pub(super) members: Vec<(i32, String)>,
}

/// The fingerprints of the authorities that a node trusts.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Authorities {
    pub signer: String,
    pub next: Option<String>,
    pub previous: Option<String>,
}

impl Authorities {
    pub fn of(keys: &KeyRing) -> Self {
        let name = |anchor: &Anchor| anchor.fingerprint().to_string();
        Self {
            signer: name(keys.signer().anchor()),
            next: keys.next().map(|next| name(next.anchor())),
            previous: keys.previous().map(name),
        }
    }
}

impl Status {
    /// Whether other nodes may go to the stage after this one.
    pub(super) fn confirms(&self, stage: Stage) -> bool {
        self.stage >= stage && (stage < Stage::Dial || self.plain_links == 0)
    }
}

#[cfg(test)]
#[path = "messages_test.rs"]
mod tests;
