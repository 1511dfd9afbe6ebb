//! Fetches that wait on this core for more bytes. A fetch may wait for several partitions.

use corelog_base::{GroupId, IdMap};

use crate::api::Isolation;
use crate::api::items::{FetchItem, Few};
use crate::replica::Replicas;
use crate::step::effects::Effects;
use crate::step::message::{Arm, Reply, ReplyTo};

/// The fetches that wait on this core for more bytes, by wait id. Each replica that a fetch waits
/// for also stores that id.
#[derive(Default)]
pub(super) struct Waits/*>FetchWaits*/(IdMap<u64, Wait>);

/// A fetch that waits until enough new bytes are readable in its partitions.
struct Wait/*>FetchWait*/ {
    /// The requester to notify once enough bytes are readable.
    fire/*>notify*/: ReplyTo,
    isolation: Isolation,
    /// The number of bytes that must still become readable.
    missing/*>missing_bytes*/: u64,
    /// The partitions at which this wait is registered.
    groups: Few<GroupId>,
}

impl Waits {
    /// Registers a fetch that waits for `arm.bytes` more bytes in the partitions of `items`.
    pub(super) fn arm(
        &mut self,
        arm: Arm,
        isolation: Isolation,
        items: &[FetchItem],
        replicas: &mut Replicas,
    ) {
        let wait_id = arm.fire.wait_id();
        let mut groups = Few::new();
        for item in items {
            if let Some(replica) = replicas.get_mut(&item.group) {
                replica.readers().arm(wait_id);
                groups.push(item.group);
            }
        }
        let wait = Wait {
            fire: arm.fire,
            isolation,
            missing: arm.bytes,
            groups,
        };
        self.0.insert(wait_id, wait);
    }

    /// Removes a wait whose requester has gone or has enough bytes, and returns the requester's
    /// address. Returns `None` if the wait has fired already.
    pub(super) fn disarm(&mut self, wait_id: u64, replicas: &mut Replicas) -> Option<ReplyTo> {
        let wait = self.0.remove(&wait_id)?;
        for group in &wait.groups {
            if let Some(replica) = replicas.get_mut(group) {
                replica.readers().disarm(wait_id);
            }
        }
        Some(wait.fire)
    }

    /// Counts `bytes` that have become readable in a partition at this isolation level, and wakes
    /// the fetches that have enough now.
    pub(super) fn fire/*>notify_readable*/(
        &mut self,
        group: GroupId,
        isolation: Isolation,
        bytes: u64,
        replicas: &mut Replicas,
        effects: &mut Effects,
    ) {
        let readers = replicas.get_mut(&group).map(|replica| replica.readers());
        let armed: Few<u64> = readers.map_or_else(Few::new, |readers| readers.ids().collect());
        for wait_id in armed {
            let Some(wait) = self.0.get_mut(&wait_id).filter(|wait| wait.isolation == isolation) else {
                continue;
            };
            wait.missing = wait.missing.saturating_sub(bytes);
            if wait.missing == 0
                && let Some(reply_to) = self.disarm(wait_id, replicas)
            {
                effects.reply(reply_to, Reply::Fired);
            }
        }
    }
}
