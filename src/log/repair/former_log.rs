//! The log that a replica had before it installed a snapshot.
//!
//! It may hold records that other replicas have lost, and the present log gets them only from those. So it stays
//! beside the present one until the replica is in sync, or until room is short, and is set aside then (`kept_logs.rs`). Nothing
//! is written to it. See *A log that is rebuilt* in the formats.

use std::path::Path;
use std::time::Duration;

use corelog_base::GroupId;
use corelog_rt::timeout;

use super::kept_logs::set_aside;
use crate::disk::layout::former;
use crate::state::core::Core;
use crate::{Error, Log};

/// What the journal says of the replica, before its former log is removed.
const FLUSHED_WITHIN: Duration = Duration::from_secs(1);

impl Core {
    /// Others may need what only the journal has yet. Not if that could fail: nothing but this group is to suffer.
    pub(crate) fn settles_before_install(&self, group: GroupId) -> bool {
        let state = self.groups.get(&group);
        state.is_some_and(|state| {
            state.has_lost_state && state.corruption.is_empty() && !state.segments.is_unsure()
        })
    }

    /// The group needs its former log no more. False if it has none.
    pub(crate) fn forget_former(&mut self, group: GroupId) -> bool {
        let state = self.groups.get_mut(&group);
        state.is_some_and(|state| std::mem::take(&mut state.repair.may_have_former))
    }
}

impl Log {
    /// What is left of a former log that the group needs no more: the next one takes its place.
    pub(crate) async fn clear_former(&self, group: GroupId, folder: &Path) -> Result<(), Error> {
        let topic = self.with(|c| {
            let state = c.groups.get(&group);
            let state = state.filter(|state| !state.repair.may_have_former);
            state.map(|state| state.topic)
        });
        let Some(topic) = topic else {
            return Ok(());
        };
        let done = set_aside(&self.rt, &former(folder), folder).await;
        self.note_kept(topic);
        done
    }

    /// Sets aside a former log that the group has forgotten.
    pub(crate) fn drop_former(&self, group: GroupId) {
        if self.with(|c| c.disk.is_closing()) {
            return;
        }
        let log = self.clone();
        self.start(async move {
            // A start that finds a part of it is to know that the replica is in sync. A full disk may flush nothing
            // before there is the room that this makes.
            let _ = timeout(&log.rt, FLUSHED_WITHIN, log.flush()).await;
            let hold = log.hold(group).await;
            // The group may have installed another snapshot.
            let found = log.with(|c| {
                let state = c.groups.get(&group)?;
                Some(state.segments.folder())
            });
            let removed = match found {
                Some(folder) => log.clear_former(group, &folder).await,
                None => Ok(()),
            };
            if let Err(error) = removed {
                tracing::warn!("set aside the log before the present one: {error}");
            }
            log.release_hold(hold);
        });
    }

    /// Room is short: former logs go as soon as a quorum has confirmed their records, and repair no others meanwhile.
    pub(crate) fn drop_formers(&self) {
        let dropped = self.with(|c| {
            let groups = c.groups.iter();
            let may_have = groups.filter(|(_, state)| state.repair.may_have_former);
            may_have.map(|(id, _)| *id).collect::<Vec<GroupId>>()
        });
        for group in dropped {
            self.with(|c| c.forget_former(group));
            self.drop_former(group);
        }
    }
}
