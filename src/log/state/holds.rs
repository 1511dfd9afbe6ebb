//! At most one task works on a group's files at a time. It takes a [`Hold`] first.

use corelog_base::GroupId;
use corelog_rt::local::Sender;
use corelog_rt::oneshot;

use super::core::Core;
use crate::Log;

/// A group that is taken; given back by `Log::release_hold`.
pub(crate) struct Hold(GroupId);

/// What waits for the end of a [`Hold`].
#[derive(Default)]
pub(super) struct HeldGroup {
    waiters: Vec<Sender<()>>,
    /// A commit has found the group due to be settled. The holder may be settling those very entries.
    was_due: bool,
}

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
        self.busy.insert(group, HeldGroup::default());
        Some(Hold(group))
    }

    /// Queues a group that is due to be settled. If it is held, that is decided again at the end of
    /// the hold, and this returns false.
    pub(super) fn ask_unless_held(&mut self, group: GroupId) -> bool {
        if let Some(held) = self.busy.get_mut(&group) {
            held.was_due = true;
            return false;
        }
        self.ask(group);
        true
    }

    /// Ends a hold, and returns the tasks that wait for it.
    fn release(&mut self, Hold(group): Hold) -> Vec<Sender<()>> {
        let held = self.busy.remove(&group).expect("a hold is listed");
        let state = self.groups.get(&group).filter(|_| held.was_due);
        if state.is_some_and(|state| state.is_due_to_settle(group, self.options.settle_bytes)) {
            self.ask(group);
        }
        held.waiters
    }

    pub(crate) fn is_held(&self, group: GroupId) -> bool {
        self.busy.contains_key(&group)
    }

    pub(crate) fn has_hold_waiters(&self, group: GroupId) -> bool {
        self.busy
            .get(&group)
            .is_some_and(|held| !held.waiters.is_empty())
    }

    pub(crate) fn is_any_held(&self) -> bool {
        !self.busy.is_empty()
    }
}

impl Log {
    /// Waits until nobody works on the group, and takes it. The present holder is no longer paced.
    pub(crate) async fn hold(&self, group: GroupId) -> Hold {
        let is_held = self.with(|c| c.is_held(group));
        let _hurry = is_held.then(|| self.scheduler.hurry(group));
        self.hold_in_background(group).await
    }

    /// Takes a group for work that nobody waits for, so the present holder ends its cycle at its pace.
    pub(crate) async fn hold_in_background(&self, group: GroupId) -> Hold {
        loop {
            let waits = self.with(|c| {
                if let Some(hold) = c.take(group) {
                    return Ok(hold);
                }
                let (sender, receiver) = oneshot();
                c.busy.entry(group).or_default().waiters.push(sender);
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
        for sender in self.with(|c| c.release(hold)) {
            // A waiter may have been dropped.
            let _ = sender.send(());
        }
        self.wake.settle.notify();
    }
}
