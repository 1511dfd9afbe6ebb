//! Fetches that wait on this core for more bytes. One may wait for several partitions.

use corelog_base::{GroupId, IdMap};

use crate::api::Isolation;
use crate::api::items::{FetchItem, Few};
use crate::replica::Replicas;
use crate::step::effects::Effects;
use crate::step::message::{Arm, Reply, ReplyTo};

/// By wait id. Each replica that a wait is armed at knows its id, too.
#[derive(Default)]
pub(super) struct Waits(IdMap<u64, Wait>);

struct Wait {
    fire: ReplyTo,
    isolation: Isolation,
    missing: u64,
    groups: Few<GroupId>,
}

impl Waits {
    pub(super) fn arm(
        &mut self,
        arm: Arm,
        isolation: Isolation,
        items: &[FetchItem],
        replicas: &mut Replicas,
    ) {
        let id = arm.fire.wait_id();
        let mut groups = Few::new();
        for item in items {
            if let Some(replica) = replicas.get_mut(&item.group) {
                replica.readers().arm(id);
                groups.push(item.group);
            }
        }
        let wait = Wait {
            fire: arm.fire,
            isolation,
            missing: arm.bytes,
            groups,
        };
        self.0.insert(id, wait);
    }

    /// The asker has gone, or has what it wanted. Fine if it has fired already.
    pub(super) fn disarm(&mut self, id: u64, replicas: &mut Replicas) -> Option<ReplyTo> {
        let wait = self.0.remove(&id)?;
        for group in &wait.groups {
            if let Some(replica) = replicas.get_mut(group) {
                replica.readers().disarm(id);
            }
        }
        Some(wait.fire)
    }

    /// `bytes` more can be read from a partition by readers of this kind: waits that have enough now
    /// fire.
    pub(super) fn fire(
        &mut self,
        at: GroupId,
        isolation: Isolation,
        bytes: u64,
        replicas: &mut Replicas,
        fx: &mut Effects,
    ) {
        let readers = replicas.get_mut(&at).map(|replica| replica.readers());
        let armed: Few<u64> = readers.map_or_else(Few::new, |readers| readers.ids().collect());
        for id in armed {
            let Some(wait) = self.0.get_mut(&id).filter(|w| w.isolation == isolation) else {
                continue;
            };
            wait.missing = wait.missing.saturating_sub(bytes);
            if wait.missing == 0
                && let Some(to) = self.disarm(id, replicas)
            {
                fx.reply(to, Reply::Fired);
            }
        }
    }
}
