//! What is asked of a node on its port for peers, in JSON within TLS. Readers pass over fields that they don't know.
//!
//! A node replies at once, also from a core. So a request only starts what takes time, and the caller repeats it.

use corelog_peers::Stage;
use serde::{Deserialize, Serialize};

/// All but `Join` need the certificate of a node. It has no `Debug`, because of the token.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Request {
    Join {
        token: String,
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
}

/// It has no `Debug`, because of the key.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reply {
    Authority { pem: String },
    Status(Status),
    Pending,
    Done,
    Refused(String),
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
    pub(super) feature_level: u16,
    pub(super) enforces_acls: bool,
    /// The id and the name of each member.
    pub(super) members: Vec<(i32, String)>,
}

impl Status {
    /// Whether other nodes may go to the stage after this one.
    pub(super) fn confirms(&self, stage: Stage) -> bool {
        self.stage >= stage && (stage < Stage::Dial || self.plain_links == 0)
    }
}
