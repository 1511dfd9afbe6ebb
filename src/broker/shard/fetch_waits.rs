//! Fetches that wait on this core for more bytes. A fetch may wait for several partitions.

use corelog_base::{GroupId, IdMap};

use crate::api::Isolation;
use crate::api::items::{FetchItem, SmallList};
use crate::replica::Replicas;
use crate::step::effects::Effects;
use crate::step::message::{FetchWatch, ReplyTo, ShardReply};

/// The fetches that wait on this core for more bytes, by wait id. Each replica that a fetch waits
/// for also stores that id.
#[derive(Default)]
pub(super) struct FetchWaits(IdMap<u64, FetchWait>);

/// A fetch that waits until enough new bytes are readable in its partitions.
struct FetchWait {
    /// The requester to notify once enough bytes are readable.
    notify: ReplyTo,
    isolation: Isolation,
    /// The number of bytes that must still become readable.
    missing_bytes: u64,
    /// The partitions at which this wait is registered.
    groups: SmallList<GroupId>,
}

impl FetchWaits {
    /// Registers a fetch that waits for `arm.bytes` more bytes in the partitions of `items`.
    pub(super) fn arm(
        &mut self,
        arm: FetchWatch,
        isolation: Isolation,
        items: &[FetchItem],
        replicas: &mut Replicas,
    ) {
        let wait_id = arm.notify_to.wait_id();
        let mut groups = SmallList::new();
        for item in items {
            if let Some(replica) = replicas.get_mut(&item.group) {
                replica.fetch_waiters_mut().register(wait_id);
                groups.push(item.group);
            }
        }
        let wait = FetchWait {
            notify: arm.notify_to,
            isolation,
            missing_bytes: arm.bytes,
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
                replica.fetch_waiters_mut().unregister(wait_id);
            }
        }
        Some(wait.notify)
    }

    /// Counts `bytes` that have become readable in a partition at this isolation level, and wakes
    /// the fetches that have enough now.
    pub(super) fn notify_readable(
        &mut self,
        group: GroupId,
        isolation: Isolation,
        bytes: u64,
        replicas: &mut Replicas,
        effects: &mut Effects,
    ) {
        let readers = replicas
            .get_mut(&group)
            .map(|replica| replica.fetch_waiters_mut());
        let armed: SmallList<u64> =
            readers.map_or_else(SmallList::new, |readers| readers.ids().collect());
        for wait_id in armed {
            let Some(wait) = self
                .0
                .get_mut(&wait_id)
                .filter(|wait| wait.isolation == isolation)
            else {
                continue;
            };
            wait.missing_bytes = wait.missing_bytes.saturating_sub(bytes);
            if wait.missing_bytes == 0
                && let Some(reply_to) = self.disarm(wait_id, replicas)
            {
                effects.reply(reply_to, ShardReply::FetchReady);
            }
        }
    }
}
