//! At most one task works on a group's files at a time. It takes a [`Hold`] first.

use corelog_base::GroupId;
use corelog_rt::local::{Receiver, Sender};
use corelog_rt::oneshot;

use super::core::Core;

/// A task's exclusive access to one group's files. It must be passed to
/// [`crate::Log::release_hold`], since dropping it releases nothing.
pub(crate) struct Hold/*>GroupHold*/(GroupId);

/// The tasks and work that wait for the end of a [`Hold`].
#[derive(Default)]
pub(super) struct HeldGroup {
    waiters: Vec<Sender<()>>,
    /// A commit has found the group due to be settled. This is checked again after the hold,
    /// because the holder may be settling those very entries.
    was_due: bool,
}

impl Hold {
    pub(crate) fn group(&self) -> GroupId {
        self.0
    }
}

impl Core {
    /// Takes exclusive access to a group, or returns None if another task has it.
    pub(super) fn take/*>try_hold*/(&mut self, group: GroupId) -> Option<Hold> {
        if self.busy.contains_key(&group) {
            return None;
        }
        self.busy.insert(group, HeldGroup::default());
        Some(Hold(group))
    }

    /// Queues a group that is due to be settled. If it is held, that is decided again at the end of
    /// the hold, and this returns false.
    pub(super) fn ask_unless_held/*>request_settle_unless_held*/(&mut self, group: GroupId) -> bool {
        if let Some(held) = self.busy.get_mut(&group) {
            held.was_due = true;
            return false;
        }
        self.ask(group);
        true
    }

    /// Ends a hold, and returns the tasks that wait for it.
    pub(super) fn release/*>end_hold*/(&mut self, Hold(group): Hold) -> Vec<Sender<()>> {
        let held = self.busy.remove(&group).expect("a held group is registered");
        let state = self.groups.get(&group).filter(|_| held.was_due);
        if state.is_some_and(|state| state.is_due_to_settle(group, self.options.settle_bytes)) {
            self.ask(group);
        }
        held.waiters
    }

    /// Returns whether a task has exclusive access to the group's files.
    pub(crate) fn is_held(&self, group: GroupId) -> bool {
        self.busy.contains_key(&group)
    }

    /// Returns whether tasks wait for exclusive access to the group.
    pub(crate) fn has_hold_waiters(&self, group: GroupId) -> bool {
        self.busy
            .get(&group)
            .is_some_and(|held| !held.waiters.is_empty())
    }

    /// Returns whether a task has exclusive access to any group.
    pub(crate) fn is_any_held(&self) -> bool {
        !self.busy.is_empty()
    }

    /// Takes the hold of a group, or returns a receiver that is woken when the present hold ends.
    pub(super) fn take_or_wait/*>hold_or_wait*/(&mut self, group: GroupId) -> Result<Hold, Receiver<()>> {
        if let Some(hold) = self.take(group) {
            return Ok(hold);
        }
        let (sender, receiver) = oneshot();
        self.busy.entry(group).or_default().waiters.push(sender);
        Err(receiver)
    }
}
