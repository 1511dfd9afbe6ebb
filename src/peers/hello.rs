//! How two cores greet each other, before the first frame.
//!
//! 1. The core that connects sends its *hello*, and the other one answers with its own.
//! 2. Each side judges the other's hello. If it does not match, it sends a refusal and closes.
//! 3. The core that connects sends its *proof*: the HMAC-SHA256 of `#`, both hellos in the order in
//!    which they were sent, with the secret as the key. The other one answers with the same of `=`.
//!
//! So whoever listens proves nothing to a stranger, and each proof is made of a nonce of the side that
//! checks it: a proof that was overheard is worth nothing later.
//!
//! | bytes | hello (little-endian) |
//! |---|---|
//! | 8 | `corelog>` |
//! | 16 | cluster |
//! | 4, 8 | node id, incarnation |
//! | 2, 2 | core, number of cores |
//! | 2, 2 | lowest and highest version |
//! | 1 | lane: 0 urgent, 1 bulk |
//! | 3 | process; 0 from nodes that don't tell it |
//! | 16 | nonce |
//!
//! A proof is a head whose last 32 bytes are the sum. The bytes before them compare the ages of the two data
//! directories: see [`crate::age`].

use std::ops::RangeInclusive;

use corelog_base::{CoreId, NodeId};

use crate::head::{HEAD_BYTES, Kind, field};
use crate::place::Me;
use crate::receiver::Lane;
use crate::refusal::Refusal;
use crate::secret::{PROOF_BYTES, Secret};

/// What a core says of itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Hello {
    pub(crate) cluster: [u8; 16],
    pub(crate) node: NodeId,
    pub(crate) incarnation: u64,
    pub(crate) core: CoreId,
    pub(crate) cores: u16,
    pub(crate) versions: RangeInclusive<u16>,
    pub(crate) lane: Lane,
    pub(crate) process: [u8; 3],
}

impl Hello {
    pub(crate) fn of(me: &Me, lane: Lane) -> Self {
        Self {
            cluster: me.cluster,
            node: me.node,
            incarnation: me.incarnation,
            core: me.core,
            cores: me.cores,
            versions: me.versions.clone(),
            lane,
            process: me.process,
        }
    }

    pub(crate) fn encode(&self, nonce: [u8; 16]) -> [u8; HEAD_BYTES] {
        let mut head = Kind::Hello.head();
        head[8..24].copy_from_slice(&self.cluster);
        head[24..28].copy_from_slice(&self.node.0.to_le_bytes());
        head[28..36].copy_from_slice(&self.incarnation.to_le_bytes());
        head[36..38].copy_from_slice(&self.core.0.to_le_bytes());
        head[38..40].copy_from_slice(&self.cores.to_le_bytes());
        head[40..42].copy_from_slice(&self.versions.start().to_le_bytes());
        head[42..44].copy_from_slice(&self.versions.end().to_le_bytes());
        head[44] = self.lane as u8;
        head[45..48].copy_from_slice(&self.process);
        head[48..].copy_from_slice(&nonce);
        head
    }

    /// None if it is no hello, or one that contradicts itself.
    pub(crate) fn decode(head: &[u8; HEAD_BYTES]) -> Option<Self> {
        let short = |at| u16::from_le_bytes(field(head, at));
        let hello = Self {
            cluster: field(head, 8),
            node: NodeId(i32::from_le_bytes(field(head, 24))),
            incarnation: u64::from_le_bytes(field(head, 28)),
            core: CoreId(short(36)),
            cores: short(38),
            versions: short(40)..=short(42),
            lane: match head[44] {
                0 => Lane::Urgent,
                1 => Lane::Bulk,
                _ => return None,
            },
            process: field(head, 45),
        };
        let is_sound = hello.node.0 >= 0 && hello.core.0 < hello.cores;
        (Kind::of(head) == Some(Kind::Hello) && is_sound).then_some(hello)
    }

    /// Whether the two may talk. `expected` is who was looked for, if anybody; `known` is the
    /// incarnation that the cluster knows of that node, if it knows the node.
    pub(crate) fn judge(
        &self,
        me: &Me,
        expected: Option<(NodeId, CoreId)>,
        known: Option<u64>,
    ) -> Result<(), Refusal> {
        // Who has this node's id and other data is no stranger to be expected elsewhere.
        let known = if self.node == me.node {
            Some(me.incarnation)
        } else {
            known
        };
        let is_expected = expected.is_none_or(|expected| expected == (self.node, self.core));
        let lowest = *self.versions.start().max(me.versions.start());
        let highest = *self.versions.end().min(me.versions.end());
        if self.cluster != me.cluster {
            Err(Refusal::Cluster)
        } else if known.is_some_and(|known| known != self.incarnation) {
            Err(Refusal::Incarnation)
        } else if self.node == me.node || !is_expected {
            Err(Refusal::Address)
        } else if lowest > highest {
            Err(Refusal::Versions)
        } else {
            Ok(())
        }
    }
}

/// Who proves: the core that has connected, or the one that listens.
#[derive(Clone, Copy)]
#[repr(u8)]
pub(crate) enum Side {
    Connects = b'#',
    Listens = b'=',
}

/// Both hellos, in the order in which they were sent.
pub(crate) struct Greeting {
    pub(crate) hellos: [[u8; HEAD_BYTES]; 2],
}

impl Greeting {
    fn parts<'a>(&'a self, side: &'a [u8; 1]) -> [&'a [u8]; 3] {
        [side, &self.hellos[0], &self.hellos[1]]
    }

    pub(crate) fn prove(&self, secret: &Secret, side: Side) -> [u8; HEAD_BYTES] {
        let mut head = Kind::Proof.head();
        let proof = secret.prove(&self.parts(&[side as u8]));
        head[HEAD_BYTES - PROOF_BYTES..].copy_from_slice(&proof);
        head
    }

    /// Whether the other side has proven that it knows the secret.
    pub(crate) fn check(
        &self,
        secret: &Secret,
        side: Side,
        head: &[u8; HEAD_BYTES],
    ) -> Result<(), Refusal> {
        let proof = &head[HEAD_BYTES - PROOF_BYTES..];
        match Kind::of(head) {
            Some(Kind::Refusal) => Err(Refusal::decode(head)),
            Some(Kind::Proof) if secret.is_proven(&self.parts(&[side as u8]), proof) => Ok(()),
            Some(Kind::Proof) => Err(Refusal::Secret),
            _ => Err(Refusal::Stranger),
        }
    }
}

#[cfg(test)]
#[path = "hello_test.rs"]
mod tests;
