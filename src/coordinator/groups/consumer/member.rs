//! A member of a consumer group (KIP-848).

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{Monotonic, TopicId};

use super::Assignment;
use crate::groups::Client;
pub(super) use crate::groups::standing::Phase;
use crate::groups::standing::{self, AWAY, Seat};

impl Phase {
    /// Returns the number under which a consumer group's records store this state.
    pub(super) fn number/*>to_consumer_code*/(self) -> i8 {
        match self {
            Phase::Stable => 0,
            Phase::Unrevoked => 1,
            Phase::Unreleased => 2,
        }
    }

    /// Decodes a member's state from a consumer group's record. An unknown number means stable.
    pub(super) fn of/*>from_consumer_code*/(code: i8) -> Phase {
        match code {
            1 => Phase::Unrevoked,
            2 => Phase::Unreleased,
            _ => Phase::Stable,
        }
    }
}

/// The subscription and the settings that a member has last sent.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(in super::super) struct Wishes/*>ConsumerMemberMetadata*/ {
    /// The `group.instance.id` of a static member.
    pub(super) instance: Option<String>,
    pub(super) rack: Option<String>,
    pub(super) client: Client,
    /// The topics that are subscribed by name.
    pub(super) topics: BTreeSet<String>,
    /// The regular expression of the subscribed topics.
    pub(super) pattern: Option<String>,
    pub(super) rebalance_ms/*>rebalance_timeout_ms*/: i32,
    /// The name of the preferred server-side assignor.
    pub(super) assignor: Option<String>,
    /// The additional metadata of a member that uses JoinGroup and SyncGroup.
    pub(super) classic: Option<ClassicWishes>,
}

/// The session timeout and the protocols from a classic member's JoinGroup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in super::super) struct ClassicWishes/*>ClassicJoinMetadata*/ {
    pub(super) session_ms/*>session_timeout_ms*/: i32,
    pub(super) protocols: Vec<(String, Bytes)>,
}

/// A member's epoch, its assigned partitions, and those that it must revoke.
pub(super) type Standing/*>CurrentPartitions*/ = standing::Standing<Assignment>;

/// A member of a consumer group, with its assignment and its deadlines.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(in super::super) struct Member/*>ConsumerMember*/ {
    pub(super) wishes/*>metadata*/: Wishes,
    pub(super) standing/*>current*/: Standing,
    /// The time at which the member is removed unless it sends a heartbeat.
    pub(super) deadline/*>session_deadline*/: Monotonic,
    /// The time at which the member is removed unless it has revoked its partitions.
    pub(super) revoke_by: Option<Monotonic>,
    /// The time at which a classic member is removed unless it has joined again or requested its
    /// assignment. It keeps its partitions until then, and heartbeats do not extend the time.
    pub(super) rejoin_by: Option<Monotonic>,
}

impl Member {
    pub(super) fn rebalance/*>rebalance_timeout*/(&self) -> Duration {
        Duration::from_millis(u64::try_from(self.wishes.rebalance_ms).unwrap_or(0))
    }

    /// Returns the earliest of the deadlines at which the member is removed.
    pub(super) fn due/*>expires_at*/(&self) -> Monotonic {
        let rebalance_deadlines = self.revoke_by.into_iter().chain(self.rejoin_by);
        rebalance_deadlines.fold(self.deadline, Monotonic::min)
    }

    /// Returns the partitions that no other member may get: those assigned, and those not yet
    /// revoked.
    pub(super) fn holds/*>owned_partitions*/(&self) -> impl Iterator<Item = (TopicId, i32)> + '_ {
        let current = &self.standing;
        current.assigned.each().chain(current.revoking.each())
    }
}

impl Seat for Member {
    type Held = Assignment;

    fn standing(&self) -> &Standing {
        &self.standing
    }

    fn is_released(&self) -> bool {
        // A classic member cannot announce a temporary leave, so it can always be replaced.
        self.standing.epoch == AWAY || self.wishes.classic.is_some()
    }
}
