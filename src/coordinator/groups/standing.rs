//! Reconciles a member's current assignment with its target, in groups where the coordinator
//! assigns. An assignment consists of partitions (KIP-848), or of tasks in their roles (KIP-1071).

use std::collections::BTreeMap;

use corelog_base::CollectTree;

use crate::{Error, Result};

/// The epoch of a static member that has left temporarily, and keeps its assignment.
pub(super) const AWAY/*>STATIC_LEAVE_EPOCH*/: i32 = -2;

/// The progress of a member towards its target assignment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Phase/*>ReconciliationPhase*/ {
    /// The member has the full assignment of its epoch.
    #[default]
    Stable,
    /// The member has yet to confirm a revocation.
    Unrevoked,
    /// Other members have yet to release part of this member's target.
    Unreleased,
}

/// A set of partitions or tasks that can be assigned to a member.
pub(super) trait Held/*>AssignmentSet*/: Clone + Default + PartialEq {
    /// A partition or task, for which the epoch of its assignment is tracked.
    type One/*>Element*/: Clone + Ord;

    fn is_empty(&self) -> bool;
    fn and/*>intersection*/(&self, other: &Self) -> Self;
    fn minus/*>difference*/(&self, other: &Self) -> Self;
    fn plus/*>union*/(&self, other: &Self) -> Self;
    /// Returns the elements whose assignment epoch is tracked: all partitions, or the active tasks.
    fn dated/*>tracked_elements*/(&self) -> impl Iterator<Item = Self::One>;
}

/// A member's epoch and current assignment, on its way to the target assignment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Standing/*>ReconciliationState*/<H: Held> {
    /// The member epoch, or [`AWAY`] for a static member that has left temporarily.
    pub(super) epoch: i32,
    /// The epoch before the current one, which may still be accepted if a response was lost.
    pub(super) previous/*>previous_epoch*/: i32,
    pub(super) phase: Phase,
    /// The elements that the member may use.
    pub(super) assigned: H,
    /// The elements that the member must give up, and owns until it confirms that.
    pub(super) revoking: H,
    /// The epoch in which each element was assigned, including those being revoked.
    pub(super) since/*>assignment_epochs*/: BTreeMap<H::One, i32>,
}

/// The inputs to one step of a member's reconciliation.
pub(super) struct Target/*>ReconciliationInput*/<'a, H> {
    /// The epoch of the target assignment.
    pub(super) epoch: i32,
    /// The member's target assignment.
    pub(super) assigned: &'a H,
    /// The elements that the member reports as owned, or None if its heartbeat omits them.
    pub(super) owned: Option<&'a H>,
    /// Returns the part of a set that no other member still owns.
    pub(super) free/*>filter_available*/: &'a dyn Fn(&H) -> H,
}

impl<H: Held> Standing<H> {
    /// Returns whether the member has its full assignment for the target `epoch`.
    pub(super) fn is_settled/*>is_reconciled*/(&self, epoch: i32) -> bool {
        self.phase == Phase::Stable && self.epoch == epoch
    }

    /// Updates the assignment epochs: new elements get `epoch`, and those no longer owned are
    /// dropped.
    pub(super) fn dated/*>with_assignment_epochs*/(mut self, epoch: i32) -> Self {
        let previous = std::mem::take(&mut self.since);
        let elements = self.assigned.dated().chain(self.revoking.dated());
        let since = |element: &H::One| previous.get(element).copied().unwrap_or(epoch);
        self.since = elements.map(|element| (element.clone(), since(&element))).collect_tree();
        self
    }

    /// Returns the state in `epoch` of a static member that has left. It has nothing to revoke, and
    /// keeps its assignment for its successor.
    pub(super) fn left_at/*>after_static_leave*/(&self, epoch: i32) -> Self {
        let kept = Self {
            epoch,
            previous: 0,
            phase: Phase::Stable,
            assigned: self.assigned.clone(),
            revoking: H::default(),
            since: BTreeMap::new(),
        };
        // Date the elements to epoch 0, so that they count in whichever epoch the successor begins.
        kept.dated(0)
    }

    /// Returns the member's state after one step towards its target.
    ///
    /// Revocations come first, and the member stays in its epoch until it confirms them. It then
    /// receives the part of its target that is available.
    pub(super) fn next/*>reconcile*/(&self, target: &Target<'_, H>) -> Self {
        match self.phase {
            _ if self.is_settled(target.epoch) => self.clone(),
            Phase::Unrevoked if still_has(&self.revoking, target.owned) => self.clone(),
            _ => self.advance(target),
        }
    }

    /// Starts a revocation if the member owns elements outside its target. Otherwise moves it to
    /// the target epoch, and grants the available elements.
    fn advance(&self, target: &Target<'_, H>) -> Self {
        let retained = self.assigned.and(target.assigned);
        let revoking = self.assigned.minus(target.assigned);
        if !revoking.is_empty() && still_has(&revoking, target.owned) {
            return Self {
                phase: Phase::Unrevoked,
                assigned: retained,
                revoking,
                ..self.clone()
            }
            .dated(target.epoch);
        }
        let missing = target.assigned.minus(&self.assigned);
        let granted = (target.free)(&missing);
        Self {
            epoch: target.epoch,
            previous: if self.epoch == target.epoch {
                self.previous
            } else {
                self.epoch
            },
            phase: if granted == missing {
                Phase::Stable
            } else {
                Phase::Unreleased
            },
            assigned: retained.plus(&granted),
            revoking: H::default(),
            since: self.since.clone(),
        }
        .dated(target.epoch)
    }
}

/// Returns whether a member may still own any of `revoking`. That is assumed if it has not reported
/// what it owns.
fn still_has/*>may_still_own*/<H: Held>(revoking: &H, owned: Option<&H>) -> bool {
    owned.is_none_or(|owned| !owned.and(revoking).is_empty())
}

/// The identity and epoch that a heartbeat states.
pub(super) struct Claim/*>HeartbeatSender*/<'a> {
    pub(super) member/*>member_id*/: &'a str,
    pub(super) instance/*>instance_id*/: Option<&'a str>,
    pub(super) epoch: i32,
}

/// A member of a consumer or Streams group, as [`admit`] needs to see it.
pub(super) trait Seat/*>ReconciledMember*/ {
    /// The type of the member's assignment.
    type Held/*>Assigned*/: Held;

    /// Returns the member's epoch and current assignment.
    fn standing/*>reconciliation*/(&self) -> &Standing<Self::Held>;

    /// Returns whether another member may take over this static member's instance id.
    fn is_released/*>is_replaceable*/(&self) -> bool {
        self.standing().epoch == AWAY
    }
}

/// Checks a heartbeat's member id, instance id and epoch, and the group's capacity for a new
/// member.
///
/// `static_members` maps instance ids to member ids. `owned` returns the elements that the
/// heartbeat reports.
pub(super) fn admit/*>validate_sender*/<M: Seat>(
    sender: &Claim<'_>,
    members: &BTreeMap<String, M>,
    static_members: &BTreeMap<String, String>,
    members_max: u32,
    owned: impl FnOnce() -> Option<M::Held>,
) -> Result<()> {
    let epoch = sender.epoch;
    match sender.instance.map(|instance| static_members.get(instance)) {
        Some(Some(current_id)) if *current_id != sender.member => {
            return if epoch != 0 {
                Err(Error::FencedInstance)
            } else if members.get(current_id).is_none_or(Seat::is_released) {
                Ok(())
            } else {
                Err(Error::UnreleasedInstance)
            };
        }
        Some(None) if epoch != 0 => return Err(Error::UnknownMember),
        _ => {}
    }
    let Some(member) = members.get(sender.member) else {
        return match epoch {
            0 if u32::try_from(members.len()).is_ok_and(|count| count < members_max) => Ok(()),
            0 => Err(Error::GroupFull),
            _ => Err(Error::UnknownMember),
        };
    };
    let state = member.standing();
    // A member that rejoins with epoch 0 owns nothing. A member that missed the last response has
    // its previous epoch, and may own no more than it is assigned.
    let is_subset = |owned: M::Held| owned.minus(&state.assigned).is_empty();
    let missed_last_response = || epoch == state.previous && owned().is_some_and(is_subset);
    if epoch == 0 || epoch == state.epoch || epoch < state.epoch && missed_last_response() {
        Ok(())
    } else {
        Err(Error::FencedMemberEpoch)
    }
}
