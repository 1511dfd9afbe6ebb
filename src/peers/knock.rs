//! What the first bytes of a connection tell a node that belongs to no cluster yet.

use corelog_base::NodeId;

use crate::head::{HEAD_BYTES, Kind};
use crate::hello::Hello;
use crate::question::name_bytes;

/// A sign that a cluster expects a member at this node's address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Knock {
    /// A core of this node dials the address. It has not proven that it knows the secret.
    Hello { cluster: [u8; 16], node: NodeId },
    /// A node calls. Its name follows in so many bytes: see [`crate::caller`].
    Call { name_bytes: usize },
}

impl Knock {
    /// None for a question, and for a stranger.
    pub fn of(head: &[u8; HEAD_BYTES]) -> Option<Self> {
        if Kind::of(head) == Some(Kind::Call) {
            let name_bytes = name_bytes(head).ok()?;
            return Some(Self::Call { name_bytes });
        }
        let Hello { cluster, node, .. } = Hello::decode(head)?;
        Some(Self::Hello { cluster, node })
    }
}
