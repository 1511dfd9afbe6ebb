//! Keeps a group member's offset commits in order across its connections to one core.
//!
//! 1. A member sends a commit of offset 10, which the network delays.
//! 2. The member gives the connection up, and commits 10 and then 20 on a new one.
//! 3. The first commit arrives. Its epoch is still valid, so it would set the group back to 10.
//!
//! So a commit is refused if its member has committed on a later connection.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use corelog_wire::native::groups::ArchivedGroupMemberIdentity;

/// A member is remembered until at least this many others have committed after it.
const GENERATION_MEMBERS_MAX: usize = 4096;

/// The number of a connection among those that one core has accepted, in order.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ConnectionSerial(u64);

/// The latest connection on which each member has committed.
///
/// The keys are hashes, because names may be long. A collision only makes a client reconnect.
#[derive(Default)]
pub(super) struct CommitOrder {
    last_connection: ConnectionSerial,
    current: BTreeMap<u64, ConnectionSerial>,
    /// The previous generation, which is dropped when `current` is full.
    previous: BTreeMap<u64, ConnectionSerial>,
}

impl CommitOrder {
    /// Returns the number of a new connection.
    pub(super) fn next_connection(&mut self) -> ConnectionSerial {
        self.last_connection.0 += 1;
        self.last_connection
    }

    /// Records a commit, and returns the latest connection on which its member has committed.
    pub(super) fn record_commit(
        &mut self,
        member: &ArchivedGroupMemberIdentity,
        connection: ConnectionSerial,
    ) -> ConnectionSerial {
        // Commits from outside the group have no common sender.
        if member.id.is_empty() {
            return connection;
        }

        let mut hasher = DefaultHasher::new();
        (member.group.as_str(), member.id.as_str()).hash(&mut hasher);
        let key = hasher.finish();

        let known = self.current.get(&key).or_else(|| self.previous.get(&key));
        let latest = known.map_or(connection, |known| connection.max(*known));

        self.current.insert(key, latest);
        if self.current.len() >= GENERATION_MEMBERS_MAX {
            self.previous = std::mem::take(&mut self.current);
        }
        latest
    }
}
