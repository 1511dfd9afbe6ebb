//! At most one task works on a group's files at a time. It takes a [`Hold`] first.

use corelog_base::GroupId;
use corelog_rt::oneshot;

use super::core::Core;
use crate::Log;

/// A group that is taken; given back by `Log::release_hold`.
pub(crate) struct Hold(GroupId);

impl Hold {
    pub(crate) fn group(&self) -> GroupId {
        self.0
    }
}

impl Core {
    pub(super) fn take(&mut self, group: GroupId) -> Option<Hold> {
        if self.busy.contains_key(&group) {
            return None;
        }
        self.busy.insert(group, Vec::new());
        Some(Hold(group))
    }

    pub(crate) fn is_held(&self, group: GroupId) -> bool {
        self.busy.contains_key(&group)
    }

    pub(crate) fn is_any_held(&self) -> bool {
        !self.busy.is_empty()
    }
}

impl Log {
    /// Waits until nobody works on the group, and takes it.
    pub(crate) async fn hold(&self, group: GroupId) -> Hold {
        loop {
            let waits = self.with(|c| {
                if let Some(hold) = c.take(group) {
                    return Ok(hold);
                }
                let (sender, receiver) = oneshot();
                c.busy.entry(group).or_default().push(sender);
                Err(receiver)
            });
            match waits {
                Ok(hold) => return hold,
                // The holder sends, or is dropped with the runtime, and this task with it.
                Err(receiver) => drop(receiver.await),
            }
        }
    }

    /// Sends a group's entries back to the journal, without waiting for runs that are under way.
    pub(crate) fn leave_bulk(&self, group: GroupId) {
        self.with(|c| {
            c.leave_bulk(group);
            c.fill();
        });
        self.wake.write.notify();
    }

    /// The same for a caller that holds the group. Afterwards the newest segment's file is the caller's alone, until its
    /// next settle cycle.
    pub(crate) async fn end_bulk(&self, group: GroupId) {
        self.leave_bulk(group);
        while let Some(progress) = self.with(|c| c.bulk_writer(group)) {
            progress.await;
        }
    }

    pub(crate) fn release_hold(&self, hold: Hold) {
        let waiting = self.with(|c| c.busy.remove(&hold.0).unwrap_or_default());
        for sender in waiting {
            // A waiter may have been dropped.
            let _ = sender.send(());
        }
        self.wake.settle.notify();
    }
}
