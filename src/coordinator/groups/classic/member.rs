//! A member of a classic group.

use std::time::Duration;

use bytes::Bytes;
use corelog_base::Monotonic;

use crate::Token;
use crate::groups::{Client, Join};

/// A member of a classic group, with its session and its waiting requests.
pub(in super::super) struct Member/*>ClassicGroupMember*/ {
    /// The `group.instance.id` of a static member.
    pub(super) instance/*>instance_id*/: Option<String>,
    pub(super) client: Client,
    pub(super) session_ms/*>session_timeout_ms*/: i32,
    pub(super) rebalance_ms/*>rebalance_timeout_ms*/: i32,
    /// The name and metadata of each supported protocol, in order of preference.
    pub(super) protocols: Vec<(String, Bytes)>,
    /// The opaque assignment from the group's leader.
    pub(super) assignment: Bytes,
    /// The JoinGroup request that waits for the next generation.
    pub(super) joining/*>pending_join*/: Option<Token>,
    /// The SyncGroup request that waits for the leader's assignment.
    pub(super) syncing/*>pending_sync*/: Option<Token>,
    /// The member has not been in any generation yet, so it may expire while it waits to join.
    pub(super) is_new: bool,
    /// The member has sent SyncGroup in this generation, or does not need to.
    pub(super) synced/*>has_synced*/: bool,
    /// The time at which the member is removed, unless it makes contact.
    pub(super) deadline/*>session_deadline*/: Monotonic,
}

/// Converts a timeout from a request. A negative one becomes zero.
fn millis/*>duration_from_ms*/(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

impl Member {
    pub(super) fn new(join: &Join, deadline: Monotonic) -> Self {
        Self {
            instance: join.instance.clone(),
            client: join.client.clone(),
            session_ms: join.session_ms,
            rebalance_ms: join.rebalance_ms,
            protocols: join.protocols.clone(),
            assignment: Bytes::new(),
            joining: None,
            syncing: None,
            is_new: true,
            synced: false,
            deadline,
        }
    }

    /// Takes over the client, timeouts and protocols of a new JoinGroup request.
    pub(super) fn update(&mut self, join: &Join) {
        self.client = join.client.clone();
        self.session_ms = join.session_ms;
        self.rebalance_ms = join.rebalance_ms;
        self.protocols.clone_from(&join.protocols);
    }

    pub(super) fn session/*>session_timeout*/(&self) -> Duration {
        millis(self.session_ms)
    }

    pub(super) fn rebalance/*>rebalance_timeout*/(&self) -> Duration {
        millis(self.rebalance_ms)
    }

    /// Returns the member's metadata for a protocol, which is empty if it doesn't support the
    /// protocol.
    pub(super) fn metadata(&self, protocol: &str) -> Bytes {
        let entry = self.protocols.iter().find(|(name, _)| name == protocol);
        entry.map_or_else(Bytes::new, |(_, metadata)| metadata.clone())
    }

    pub(super) fn has/*>supports_protocol*/(&self, protocol: &str) -> bool {
        self.protocols.iter().any(|(name, _)| name == protocol)
    }
}
