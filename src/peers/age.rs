//! Detects a data directory that was restored from a backup. This module does no I/O:
//! [`crate::DataDirAgeMonitor`] loads and stores its state.
//!
//! Each member has an *age counter*, which only increases. It sends a value only once that value is
//! durable. Its peers store the highest value that they have seen, and send it back in each
//! handshake. If a peer has seen a later value than the directory has, the directory is a backup or
//! a snapshot. It is *outdated*: it lacks votes and acknowledgements that other nodes rely on.
//!
//! A value is stored with the id of the process that sent it. Suppose that a backup has 10, and
//! peer C has seen 12. The node starts while C is down, and counts on to 20. When C returns, its 12
//! is from another process, and above the 10 with which this process started. So the backup is
//! still detected.
//!
//! | bytes | in a proof, from byte 8 on (little-endian) |
//! |---|---|
//! | 8 | the sender's counter |
//! | 8, 3 | the highest counter that it has seen of the receiver's directory, and its process |
//! | 1 | the number of metadata voters, in the sender's view; at least 1 |
//! | 4 | CRC32C of the preceding 20 bytes |
//!
//! An endpoint without a monitor sends zeros there, and ignores what it receives.

use std::collections::BTreeMap;

use corelog_base::{NodeId, crc32c};

use crate::head::{HEAD_BYTES, read_field};
use crate::hello::{HandshakeRole, Hello};
use crate::query::MembershipAge;
use crate::refusal::PeerRefusal;

/// How far an outdated directory advances its counter, so that no other peer can have seen a higher
/// one. Otherwise the node would lose its state again when such a peer returns.
const OUTDATED_COUNTER_JUMP: u64 = 1 << 32;

/// A value of an age counter, and the id of the process that has sent it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct AgeStamp {
    pub(crate) counter: u64,
    pub(crate) process: [u8; 3],
}

/// The age counters that a node sends in its handshake proof.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct AgeClaim {
    /// The sender's own counter.
    pub(crate) counter: u64,
    /// The highest counter that the sender has seen of the receiver's directory.
    pub(crate) seen_of_receiver: AgeStamp,
    /// The size of the controller quorum, in the sender's view.
    pub(crate) voter_count: u8,
}

/// The contents of the file `age`: this directory's counter, and those seen of its peers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct StoredAge {
    pub(crate) counter: u64,
    /// Whether the directory was found outdated, and not all of its logs have recorded that yet.
    pub(crate) is_outdated: bool,
    /// Each peer's incarnation, and the highest counter seen of it.
    pub(crate) peers: BTreeMap<NodeId, (u64, AgeStamp)>,
}

/// The size of the controller quorum, which decides with how many peers a starting node compares
/// its age.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AgeQuorum {
    /// The number of metadata voters, according to this directory.
    pub voter_count: usize,
    /// Whether this node is a voter.
    pub is_voter: bool,
}

/// Compares age counters with peers, to detect that this data directory is a restored backup.
pub(crate) struct AgeTracker {
    /// The persistent state. Its counter is durable, and the rest may be newer than the file.
    stored: StoredAge,
    /// The random id of this process.
    process: [u8; 3],
    /// An upper bound on the counters that earlier processes of this directory have sent.
    base_counter: u64,
    quorum: AgeQuorum,
    /// The peers with which this process has compared ages, and whether each has a counter.
    compared_peers: BTreeMap<NodeId, bool>,
    /// Whether startup has decided if the directory is outdated. Changing that takes a restart.
    is_startup_check_done: bool,
    /// Whether the directory was found outdated after startup had decided.
    needs_restart: bool,
    save_urgency: SaveUrgency,
}

/// How soon the file `age` must be written.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum SaveUrgency {
    /// The file is up to date.
    NotNeeded,
    /// The write can wait for the next increment of the counter.
    Later,
    /// A peer has started or disconnected, so this may be the last value seen of it.
    Now,
}

impl AgeClaim {
    /// Writes the claim and its checksum to bytes 8 to 31 of a proof.
    pub(crate) fn write_to(self, proof: &mut [u8; HEAD_BYTES]) {
        proof[8..16].copy_from_slice(&self.counter.to_le_bytes());
        proof[16..24].copy_from_slice(&self.seen_of_receiver.counter.to_le_bytes());
        proof[24..27].copy_from_slice(&self.seen_of_receiver.process);
        proof[27] = self.voter_count;
        let checksum = crc32c(&proof[8..28]);
        proof[28..32].copy_from_slice(&checksum.to_le_bytes());
    }

    /// Reads the claim in a proof. `None` if the sender has no counter. Fails on a wrong checksum.
    pub(crate) fn read_from(proof: &[u8; HEAD_BYTES]) -> Result<Option<Self>, PeerRefusal> {
        if proof[8..32] == [0; 24] {
            return Ok(None);
        }
        if crc32c(&proof[8..28]) != u32::from_le_bytes(read_field(proof, 28)) {
            return Err(PeerRefusal::Malformed);
        }

        Ok(Some(Self {
            counter: u64::from_le_bytes(read_field(proof, 8)),
            seen_of_receiver: AgeStamp {
                counter: u64::from_le_bytes(read_field(proof, 16)),
                process: read_field(proof, 24),
            },
            voter_count: proof[27],
        }))
    }
}

impl AgeTracker {
    pub(crate) fn new(stored: StoredAge, process: [u8; 3], quorum: AgeQuorum) -> Self {
        Self {
            base_counter: stored.counter,
            stored,
            process,
            quorum,
            compared_peers: BTreeMap::new(),
            is_startup_check_done: false,
            needs_restart: false,
            save_urgency: SaveUrgency::NotNeeded,
        }
    }

    /// Builds the claim for the peer that has sent `hello`.
    pub(crate) fn claim_for(&self, hello: &Hello) -> AgeClaim {
        AgeClaim {
            counter: self.advertised_counter(),
            seen_of_receiver: self.highest_seen(hello).unwrap_or_default(),
            voter_count: u8::try_from(self.quorum.voter_count.max(1)).unwrap_or(u8::MAX),
        }
    }

    /// Returns the counter to send to peers. An outdated directory sends 0 until its replicas have
    /// started. So if it was started by mistake and found no quorum, the real directory can still
    /// return.
    fn advertised_counter(&self) -> u64 {
        if self.stored.is_outdated { 0 } else { self.stored.counter }
    }

    /// Returns the highest counter seen of the directory that `hello` names.
    fn highest_seen(&self, hello: &Hello) -> Option<AgeStamp> {
        let (incarnation, stamp) = self.stored.peers.get(&hello.node)?;
        (*incarnation == hello.incarnation).then_some(*stamp)
    }

    /// Processes the claim of an authenticated peer, and marks this directory outdated if the peer
    /// has seen a later counter of it. `side` is the peer's side of the connection.
    pub(crate) fn compare(&mut self, hello: &Hello, claim: Option<AgeClaim>, side: HandshakeRole) {
        self.compared_peers.insert(hello.node, claim.is_some());
        let Some(claim) = claim else {
            return;
        };

        let is_current = self.highest_seen(hello).is_none_or(|seen| seen.counter <= claim.counter);
        // A connecting peer sends its claim first. Its counter must not replace the stamp that is
        // about to show it that it is outdated.
        if matches!(side, HandshakeRole::Listener)
            || self.highest_seen(hello).is_none_or(|seen| seen.process == hello.process)
        {
            self.record_peer_counter(hello, claim.counter);
        }

        if !self.is_startup_check_done && is_current {
            // The cluster may have shrunk while this node was away.
            self.quorum.voter_count = self.quorum.voter_count.min(usize::from(claim.voter_count));
        }

        // In a current directory, a value from another process can't exceed the counter with which
        // this process started.
        let sent_max = if claim.seen_of_receiver.process == self.process {
            self.stored.counter.max(self.base_counter)
        } else {
            self.base_counter
        };
        if claim.seen_of_receiver.counter > sent_max {
            let node = hello.node.0;
            let seen = claim.seen_of_receiver.counter;
            let local = self.stored.counter;
            tracing::info!(
                node,
                "heard" = seen,
                own = local,
                "this data directory is outdated: a peer has seen a later age counter of it"
            );

            self.base_counter = seen.max(local).saturating_add(OUTDATED_COUNTER_JUMP);
            self.stored.is_outdated = true;
            self.needs_restart |= self.is_startup_check_done;
        }
    }

    /// Returns the data by which peers check whether this node's member list is current.
    pub(crate) fn history(&self, members_epoch: u32) -> MembershipAge {
        // After a late detection the base has jumped, but the metadata is still the old one.
        let base = if self.needs_restart { 0 } else { self.base_counter };
        MembershipAge { members_epoch, base, process: self.process }
    }

    /// Returns whether a handshake with this node would show a peer's directory to be outdated.
    pub(crate) fn is_peer_outdated(&self, incarnation: u64, history: MembershipAge) -> bool {
        self.stored.peers.values().any(|(stored_incarnation, seen)| {
            *stored_incarnation == incarnation
                && seen.process != history.process
                && seen.counter > history.base
        })
    }

    /// Records a peer's counter if it is the highest seen so far, and schedules a save.
    pub(crate) fn record_peer_counter(&mut self, hello: &Hello, counter: u64) {
        let previous = self.highest_seen(hello);
        if previous.is_some_and(|previous| previous.counter >= counter) {
            return;
        }

        let process = hello.process;
        let seen = (hello.incarnation, AgeStamp { counter, process });
        self.stored.peers.insert(hello.node, seen);

        self.save_urgency = self.save_urgency.max(match previous {
            Some(previous)
                if previous.process == process
                    && counter - previous.counter < OUTDATED_COUNTER_JUMP =>
            {
                SaveUrgency::Later
            }
            _ => SaveUrgency::Now,
        });
    }

    /// Makes a pending save urgent, because the last connection with a peer has closed.
    pub(crate) fn on_peer_disconnected(&mut self) {
        if self.save_urgency == SaveUrgency::Later {
            self.save_urgency = SaveUrgency::Now;
        }
    }

    /// Updates the number of metadata voters. It is ignored until the startup check is done.
    pub(crate) fn set_voter_count(&mut self, voters: usize) {
        if self.is_startup_check_done {
            self.quorum.voter_count = voters;
        }
    }

    /// Returns the counter to send in a heartbeat to `node`. `None` if that peer couldn't decode
    /// it.
    pub(crate) fn heartbeat_counter(&self, node: NodeId) -> Option<u64> {
        (self.compared_peers.get(&node) == Some(&true)).then_some(self.advertised_counter())
    }

    /// Returns whether this process has compared ages with `node`.
    pub(crate) fn has_compared(&self, node: NodeId) -> bool {
        self.compared_peers.contains_key(&node)
    }

    /// Returns whether this process has compared with any peer, which would see a higher counter.
    pub(crate) fn has_peers(&self) -> bool {
        !self.compared_peers.is_empty()
    }

    /// Returns whether as many nodes have compared as a majority of the voters. Any member counts,
    /// because this directory may not have the current list of voters.
    pub(crate) fn has_quorum(&self) -> bool {
        self.compared_peers.len() + usize::from(self.quorum.is_voter) > self.quorum.voter_count / 2
    }

    /// Ends the startup check, and returns whether the directory is outdated.
    pub(crate) fn finish_startup_check(&mut self) -> bool {
        self.is_startup_check_done = true;
        self.stored.is_outdated
    }

    /// Returns whether the directory was found outdated after startup. Its replicas then run as if
    /// their state were intact, so the process must restart.
    pub(crate) fn needs_restart(&self) -> bool {
        self.needs_restart
    }

    /// Clears the outdated flag, once all logs have recorded that their replicas lost their state.
    /// Returns whether the file must be written.
    pub(crate) fn clear_outdated(&mut self) -> bool {
        !self.needs_restart && std::mem::take(&mut self.stored.is_outdated)
    }

    pub(crate) fn save_urgency(&self) -> SaveUrgency {
        self.save_urgency
    }

    /// Returns the state to write, with the counter raised by `increment`. The caller then calls
    /// [`AgeTracker::on_saved`] or [`AgeTracker::on_save_failed`].
    pub(crate) fn begin_save(&mut self, increment: u64) -> StoredAge {
        self.save_urgency = SaveUrgency::NotNeeded;
        StoredAge {
            counter: self.stored.counter.max(self.base_counter).saturating_add(increment),
            ..self.stored.clone()
        }
    }

    /// Records that `counter` is durable, and may be sent to peers.
    pub(crate) fn on_saved(&mut self, counter: u64) {
        self.stored.counter = counter;
    }

    /// Schedules another save after a failed write.
    pub(crate) fn on_save_failed(&mut self) {
        self.save_urgency = self.save_urgency.max(SaveUrgency::Later);
    }
}
