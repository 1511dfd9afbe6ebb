//! At most one task works on a group's files at a time. It takes a [`Hold`] first.

use corelog_base::GroupId;
use corelog_rt::local::{Receiver, Sender};
use corelog_rt::oneshot;

use super::core::Core;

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
    pub(super) fn release(&mut self, Hold(group): Hold) -> Vec<Sender<()>> {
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

    /// Takes the hold of a group, or returns a receiver that is woken when the present hold ends.
    pub(super) fn take_or_wait(&mut self, group: GroupId) -> Result<Hold, Receiver<()>> {
        if let Some(hold) = self.take(group) {
            return Ok(hold);
        }
        let (sender, receiver) = oneshot();
        self.busy.entry(group).or_default().waiters.push(sender);
        Err(receiver)
    }
}
