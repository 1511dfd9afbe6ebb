//! What a certificate says about its holder.
//!
//! A node's certificate has one of these among its alternative names. The subject means nothing, because operators
//! choose the subjects of clients' certificates freely.
//!
//! | URI | holder |
//! |---|---|
//! | `urn:corelog:node` | a node that is no member yet |
//! | `urn:corelog:node:NODE:REPLICA:INCARNATION` | a member; the incarnation has 16 hex digits |
//! | `urn:corelog:node:applicant` | a machine that has shown a token, and lacks the authority's key |
//! | `urn:corelog:node:operator` | a command that has the authority's key. `urn:corelog:node` follows, for earlier versions |

use corelog_base::NodeId;

use crate::Certificate;

const URN: &str = "urn:corelog:node";

/// Who has shown a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Holder {
    /// A client, or somebody without a certificate.
    Other,
    /// A node that is no member yet. It may ask for its cluster, and gets no records.
    Blank,
    Member(Membership),
    /// As `Blank`, but it lacks the authority's key. So it may not send what `corelog security` sends.
    Applicant,
    /// `corelog security`. Its key is never stored, so it proves that its holder has read the authority's key.
    Operator,
}

/// A node's place in its cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Membership {
    pub node: NodeId,
    /// The id of its replica of the metadata. Unlike a node id, it is never given out again.
    pub replica: u64,
    /// Of its data directory.
    pub incarnation: u64,
}

impl Holder {
    /// Only reads the certificate. So it must have been verified against the cluster's authority and no other one;
    /// otherwise use [`super::Anchor::holder`].
    pub fn of(leaf: &[u8]) -> Self {
        let uris = Certificate::parse(leaf).map(|certificate| certificate.uris);
        let holder = uris.iter().flatten().find_map(|uri| Self::parse(uri));
        holder.unwrap_or(Self::Other)
    }

    fn parse(uri: &str) -> Option<Self> {
        let rest = uri.strip_prefix(URN)?;
        match rest.split(':').collect::<Vec<_>>()[..] {
            [""] => Some(Self::Blank),
            ["", "applicant"] => Some(Self::Applicant),
            ["", "operator"] => Some(Self::Operator),
            ["", node, replica, incarnation] => Some(Self::Member(Membership {
                node: NodeId(node.parse().ok()?),
                replica: replica.parse().ok()?,
                incarnation: u64::from_str_radix(incarnation, 16).ok()?,
            })),
            _ => None,
        }
    }

    pub(super) fn uris(self) -> Vec<String> {
        match self {
            Self::Other => Vec::new(),
            Self::Blank => vec![URN.to_owned()],
            Self::Applicant => vec![format!("{URN}:applicant")],
            Self::Operator => vec![format!("{URN}:operator"), URN.to_owned()],
            Self::Member(Membership {
                node,
                replica,
                incarnation,
            }) => vec![format!("{URN}:{}:{replica}:{incarnation:016x}", node.0)],
        }
    }

    pub(super) fn common_name(self) -> String {
        match self {
            Self::Other => "corelog-client".to_owned(),
            Self::Blank => "corelog-node".to_owned(),
            Self::Applicant => "corelog-applicant".to_owned(),
            Self::Operator => "corelog-operator".to_owned(),
            Self::Member(member) => format!("corelog-node-{}", member.node.0),
        }
    }
}
