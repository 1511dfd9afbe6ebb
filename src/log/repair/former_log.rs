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
use crate::{Error, Log};

/// What the journal says of the replica, before its former log is removed.
const FLUSHED_WITHIN: Duration = Duration::from_secs(1);

/// Sets aside the log that one group had before a snapshot, once it is no longer kept for repairs.
pub(crate) struct FormerLog<'a> {
    log: &'a Log,
    group: GroupId,
}

impl<'a> FormerLog<'a> {
    pub(crate) fn new(log: &'a Log, group: GroupId) -> Self {
        Self { log, group }
    }

    /// What is left of a former log that the group needs no more: the next one takes its place.
    pub(super) async fn set_aside_if_released(&self, folder: &Path) -> Result<(), Error> {
        let topic = self.log.with(|c| {
            let state = c.groups.get(&self.group);
            let state = state.filter(|state| !state.repair.may_have_former());
            state.map(|state| state.topic)
        });
        let Some(topic) = topic else {
            return Ok(());
        };
        let done = set_aside(&self.log.rt, &former(folder), folder).await;
        self.log.note_kept(topic);
        done
    }

    /// Sets aside a former log that the group has forgotten.
    pub(crate) fn set_aside_in_background(&self) {
        let group = self.group;
        if self.log.with(|c| c.disk.is_closing()) {
            return;
        }
        let log = self.log.clone();
        self.log.start(async move {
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
                Some(folder) => {
                    FormerLog::new(&log, group)
                        .set_aside_if_released(&folder)
                        .await
                }
                None => Ok(()),
            };
            if let Err(error) = removed {
                tracing::warn!("set aside the log before the present one: {error}");
            }
            log.release_hold(hold);
        });
    }

    /// Room is short: former logs go as soon as a quorum has confirmed their records, and repair no others meanwhile.
    pub(crate) fn set_all_aside(log: &Log) {
        let dropped = log.with(|c| {
            let groups = c.groups.iter();
            let may_have = groups.filter(|(_, state)| state.repair.may_have_former());
            may_have.map(|(id, _)| *id).collect::<Vec<GroupId>>()
        });
        for group in dropped {
            log.with(|c| c.forget_former(group));
            FormerLog::new(log, group).set_aside_in_background();
        }
    }
}
