//! A data directory proves its age. Pure: [`crate::AgeKeeper`] reads and writes it.
//!
//! A member has a *counter*, which only rises. It tells a value only once that is durable. Its peers store the highest
//! value that they have heard, and tell it back in each greeting. So a directory of which a peer has heard a later
//! value is a backup or a snapshot. It is *outdated*: it lacks votes and acknowledgements that others count on.
//!
//! A value is stored with the process that told it. Say a backup has 10, and peer C has heard 12. The node starts
//! while C is down, and counts on to 20. When C is back, its 12 is of another process and above the 10 with which this
//! process started. So the directory is still found out.
//!
//! | bytes | in a proof, from byte 8 on (little-endian) |
//! |---|---|
//! | 8 | the sender's counter |
//! | 8, 3 | the highest counter that it has heard of the receiver's directory, and of which process |
//! | 1 | how many voters the metadata has, as far as the sender knows; at least 1 |
//! | 4 | CRC32C of the 20 bytes before |
//!
//! Version 0.1 sends zeros there, and ignores what it receives.

use std::collections::BTreeMap;

use corelog_base::{NodeId, crc32c};

use crate::head::{HEAD_BYTES, field};
use crate::hello::{Hello, Side};
use crate::question::History;
use crate::refusal::Refusal;

/// An outdated directory goes on so far above what a peer has heard that no other peer has heard more. Otherwise the
/// node would lose its state again when that other peer returns.
const JUMP: u64 = 1 << 32;

/// A value of a counter, and the process that has told it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Stamp {
    pub(crate) counter: u64,
    pub(crate) process: [u8; 3],
}

/// What a node says about ages in a greeting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Claim {
    pub(crate) counter: u64,
    pub(crate) heard: Stamp,
    pub(crate) voters: u8,
}

/// What outlives a process.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Stored {
    pub(crate) counter: u64,
    /// The directory was found outdated, and not all of its logs say so yet.
    pub(crate) is_outdated: bool,
    /// The incarnation of each peer, and the highest that was heard of it.
    pub(crate) heard: BTreeMap<NodeId, (u64, Stamp)>,
}

/// With how many nodes a start compares.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Quorum {
    /// Of the metadata, as this directory knows them.
    pub voters: usize,
    /// This node is one of them.
    pub is_voter: bool,
}

/// The age of this node's directory, and what it knows of others'.
pub(crate) struct Age {
    /// Its counter is durable. The rest may be newer than the file.
    stored: Stored,
    process: [u8; 3],
    /// No earlier process of this directory has told a higher counter.
    base: u64,
    quorum: Quorum,
    /// The peers that this process has greeted, and whether each has a counter.
    compared: BTreeMap<NodeId, bool>,
    /// The start has its verdict. A later one takes another start.
    is_proven: bool,
    is_overtaken: bool,
    unsaved: Unsaved,
}

/// How soon the file should be written.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Unsaved {
    Nothing,
    /// With the next rise of the counter.
    Later,
    /// A peer has started or gone, so this may be the last that is heard of it.
    Now,
}

impl Claim {
    pub(crate) fn write(self, proof: &mut [u8; HEAD_BYTES]) {
        proof[8..16].copy_from_slice(&self.counter.to_le_bytes());
        proof[16..24].copy_from_slice(&self.heard.counter.to_le_bytes());
        proof[24..27].copy_from_slice(&self.heard.process);
        proof[27] = self.voters;
        let sum = crc32c(&proof[8..28]);
        proof[28..32].copy_from_slice(&sum.to_le_bytes());
    }

    /// None from a node without a counter.
    pub(crate) fn read(proof: &[u8; HEAD_BYTES]) -> Result<Option<Self>, Refusal> {
        if proof[8..32] == [0; 24] {
            return Ok(None);
        }
        if crc32c(&proof[8..28]) != u32::from_le_bytes(field(proof, 28)) {
            return Err(Refusal::Stranger);
        }
        Ok(Some(Self {
            counter: u64::from_le_bytes(field(proof, 8)),
            heard: Stamp {
                counter: u64::from_le_bytes(field(proof, 16)),
                process: field(proof, 24),
            },
            voters: proof[27],
        }))
    }
}

impl Age {
    pub(crate) fn new(stored: Stored, process: [u8; 3], quorum: Quorum) -> Self {
        Self {
            base: stored.counter,
            stored,
            process,
            quorum,
            compared: BTreeMap::new(),
            is_proven: false,
            is_overtaken: false,
            unsaved: Unsaved::Nothing,
        }
    }

    /// What this node tells the one that has said `hello`.
    pub(crate) fn claim(&self, hello: &Hello) -> Claim {
        Claim {
            counter: self.told(),
            heard: self.heard_of(hello).unwrap_or_default(),
            voters: u8::try_from(self.quorum.voters.max(1)).unwrap_or(u8::MAX),
        }
    }

    /// An outdated directory tells no counter until its replicas have started. If it was started by mistake and found
    /// no quorum, the real directory can still come back.
    fn told(&self) -> u64 {
        if self.stored.is_outdated {
            0
        } else {
            self.stored.counter
        }
    }

    fn heard_of(&self, hello: &Hello) -> Option<Stamp> {
        let (incarnation, stamp) = self.stored.heard.get(&hello.node)?;
        (*incarnation == hello.incarnation).then_some(*stamp)
    }

    /// The peer on that `side` of a connection has proven that it knows the secret, and claims this.
    pub(crate) fn compare(&mut self, hello: &Hello, claim: Option<Claim>, side: Side) {
        self.compared.insert(hello.node, claim.is_some());
        let Some(claim) = claim else {
            return;
        };
        let is_current = self
            .heard_of(hello)
            .is_none_or(|heard| heard.counter <= claim.counter);
        // A caller speaks first. Its counter must not replace the stamp that is about to show it outdated.
        if matches!(side, Side::Listens)
            || self
                .heard_of(hello)
                .is_none_or(|heard| heard.process == hello.process)
        {
            self.hear(hello, claim.counter);
        }
        if !self.is_proven && is_current {
            // The cluster may have shrunk while this node was away.
            self.quorum.voters = self.quorum.voters.min(usize::from(claim.voters));
        }
        let told_max = if claim.heard.process == self.process {
            self.stored.counter.max(self.base)
        } else {
            self.base
        };
        if claim.heard.counter > told_max {
            let node = hello.node.0;
            let heard = claim.heard.counter;
            let own = self.stored.counter;
            tracing::info!(
                node,
                heard,
                own,
                "a peer has heard a later counter of this node"
            );
            self.base = heard.max(own).saturating_add(JUMP);
            self.stored.is_outdated = true;
            self.is_overtaken |= self.is_proven;
        }
    }

    pub(crate) fn history(&self, members_epoch: u32) -> History {
        // Its base has jumped, and its metadata is still the old one.
        let base = if self.is_overtaken { 0 } else { self.base };
        History {
            members_epoch,
            base,
            process: self.process,
        }
    }

    /// Whether a greeting of this node would show that directory outdated.
    pub(crate) fn outdates(&self, incarnation: u64, history: History) -> bool {
        self.stored.heard.values().any(|(known, heard)| {
            *known == incarnation
                && heard.process != history.process
                && heard.counter > history.base
        })
    }

    /// A peer tells its counter.
    pub(crate) fn hear(&mut self, hello: &Hello, counter: u64) {
        let before = self.heard_of(hello);
        if before.is_some_and(|before| before.counter >= counter) {
            return;
        }
        let process = hello.process;
        let heard = (hello.incarnation, Stamp { counter, process });
        self.stored.heard.insert(hello.node, heard);
        self.unsaved = self.unsaved.max(match before {
            Some(before) if before.process == process && counter - before.counter < JUMP => {
                Unsaved::Later
            }
            _ => Unsaved::Now,
        });
    }

    /// The last connection with some peer has ended.
    pub(crate) fn lose_peer(&mut self) {
        if self.unsaved == Unsaved::Later {
            self.unsaved = Unsaved::Now;
        }
    }

    /// The metadata has so many voters now.
    pub(crate) fn set_voters(&mut self, voters: usize) {
        if self.is_proven {
            self.quorum.voters = voters;
        }
    }

    /// What a beat tells this peer. None if it could not read that.
    pub(crate) fn counter_for(&self, node: NodeId) -> Option<u64> {
        (self.compared.get(&node) == Some(&true)).then_some(self.told())
    }

    pub(crate) fn has_compared(&self, node: NodeId) -> bool {
        self.compared.contains_key(&node)
    }

    /// Whether any peer would hear of a higher counter.
    pub(crate) fn has_peers(&self) -> bool {
        !self.compared.is_empty()
    }

    /// Any member counts, because this directory may not know which ones vote by now.
    pub(crate) fn has_quorum(&self) -> bool {
        self.compared.len() + usize::from(self.quorum.is_voter) > self.quorum.voters / 2
    }

    /// Ends the comparison of the start. Gives whether the directory is outdated.
    pub(crate) fn prove(&mut self) -> bool {
        self.is_proven = true;
        self.stored.is_outdated
    }

    /// The directory was found outdated after the start, so its replicas run as if they had their state.
    pub(crate) fn is_overtaken(&self) -> bool {
        self.is_overtaken
    }

    /// All logs say that their replicas have lost their state. Gives whether the file has to change.
    pub(crate) fn hand_to_logs(&mut self) -> bool {
        !self.is_overtaken && std::mem::take(&mut self.stored.is_outdated)
    }

    pub(crate) fn unsaved(&self) -> Unsaved {
        self.unsaved
    }

    /// What to write, with a counter that is higher by `rise`. [`Age::saved`] or [`Age::not_saved`] follows.
    pub(crate) fn save(&mut self, rise: u64) -> Stored {
        self.unsaved = Unsaved::Nothing;
        Stored {
            counter: self.stored.counter.max(self.base).saturating_add(rise),
            ..self.stored.clone()
        }
    }

    /// This counter is durable, and may be told.
    pub(crate) fn saved(&mut self, counter: u64) {
        self.stored.counter = counter;
    }

    pub(crate) fn not_saved(&mut self) {
        self.unsaved = self.unsaved.max(Unsaved::Later);
    }
}
