//! Where a member stands in a group whose coordinator assigns, and its next step to its target. What it has may be
//! partitions (KIP-848), or tasks in their roles (KIP-1071).

use std::collections::BTreeMap;

use corelog_base::CollectTree;

use crate::{Error, Result};

/// The epoch of a static member that is away.
pub(super) const AWAY: i32 = -2;

/// How far a member is on its way to its target.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Phase {
    /// It has what it is to have.
    #[default]
    Stable,
    /// It has yet to say that it let go of something.
    Unrevoked,
    /// Others have yet to let go of what it is to have.
    Unreleased,
}

/// What a member has, or is to have.
pub(super) trait Held: Clone + Default + PartialEq {
    /// One of those of which it counts since when a member has it.
    type One: Clone + Ord;

    fn is_empty(&self) -> bool;
    fn and(&self, other: &Self) -> Self;
    fn minus(&self, other: &Self) -> Self;
    fn plus(&self, other: &Self) -> Self;
    fn dated(&self) -> impl Iterator<Item = Self::One>;
}

/// Where a member stands.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Standing<H: Held> {
    /// -2 for a static member that is away.
    pub(super) epoch: i32,
    pub(super) previous: i32,
    pub(super) phase: Phase,
    pub(super) assigned: H,
    /// To be let go of.
    pub(super) revoking: H,
    /// Since which epoch it has each one, those to be let go of too.
    pub(super) since: BTreeMap<H::One, i32>,
}

/// What a step depends on.
pub(super) struct Target<'a, H> {
    pub(super) epoch: i32,
    pub(super) assigned: &'a H,
    /// What the member says that it has; None if it does not say.
    pub(super) owned: Option<&'a H>,
    /// What others leave it of this.
    pub(super) free: &'a dyn Fn(&H) -> H,
}

impl<H: Held> Standing<H> {
    /// Whether it has all that it is to have as of this epoch.
    pub(super) fn is_settled(&self, epoch: i32) -> bool {
        self.phase == Phase::Stable && self.epoch == epoch
    }

    /// What it did not have before is its own since this epoch.
    pub(super) fn dated(mut self, epoch: i32) -> Self {
        let known = std::mem::take(&mut self.since);
        let held = self.assigned.dated().chain(self.revoking.dated());
        let since = |one: &H::One| known.get(one).copied().unwrap_or(epoch);
        self.since = held.map(|one| (one.clone(), since(&one))).collect_tree();
        self
    }

    /// Of a static member that is not there: it has nothing to let go of, and keeps the rest for its
    /// successor, whatever epoch that begins with.
    pub(super) fn left_at(&self, epoch: i32) -> Self {
        let kept = Self {
            epoch,
            previous: 0,
            phase: Phase::Stable,
            assigned: self.assigned.clone(),
            revoking: H::default(),
            since: BTreeMap::new(),
        };
        kept.dated(0)
    }

    /// Where the member stands next. What it must let go of comes first; until it has said that it did, it stays in
    /// its epoch. Then it gets what is free.
    pub(super) fn next(&self, target: &Target<'_, H>) -> Self {
        match self.phase {
            _ if self.is_settled(target.epoch) => self.clone(),
            Phase::Unrevoked if still_has(&self.revoking, target.owned) => self.clone(),
            _ => self.advance(target),
        }
    }

    fn advance(&self, target: &Target<'_, H>) -> Self {
        let keeps = self.assigned.and(target.assigned);
        let revoking = self.assigned.minus(target.assigned);
        if !revoking.is_empty() && still_has(&revoking, target.owned) {
            return Self {
                phase: Phase::Unrevoked,
                assigned: keeps,
                revoking,
                ..self.clone()
            }
            .dated(target.epoch);
        }
        let wanted = target.assigned.minus(&self.assigned);
        let granted = (target.free)(&wanted);
        Self {
            epoch: target.epoch,
            previous: if self.epoch == target.epoch {
                self.previous
            } else {
                self.epoch
            },
            phase: if granted == wanted {
                Phase::Stable
            } else {
                Phase::Unreleased
            },
            assigned: keeps.plus(&granted),
            revoking: H::default(),
            since: self.since.clone(),
        }
        .dated(target.epoch)
    }
}

/// Whether a member that says this may still have some of them.
fn still_has<H: Held>(revoking: &H, owned: Option<&H>) -> bool {
    owned.is_none_or(|owned| !owned.and(revoking).is_empty())
}

/// Who a heartbeat says that it is from.
pub(super) struct Claim<'a> {
    pub(super) member: &'a str,
    pub(super) instance: Option<&'a str>,
    pub(super) epoch: i32,
}

pub(super) trait Seat {
    type Held: Held;

    fn standing(&self) -> &Standing<Self::Held>;

    /// Whether another member may come in place of this static one.
    fn is_released(&self) -> bool {
        self.standing().epoch == AWAY
    }
}

/// Whether a member may be here, in its epoch. `statics` are members by their instance.
pub(super) fn admit<M: Seat>(
    claim: &Claim<'_>,
    members: &BTreeMap<String, M>,
    statics: &BTreeMap<String, String>,
    members_max: u32,
    owned: impl FnOnce() -> Option<M::Held>,
) -> Result<()> {
    let epoch = claim.epoch;
    match claim.instance.map(|instance| statics.get(instance)) {
        Some(Some(holder)) if *holder != claim.member => {
            return match members.get(holder).is_none_or(Seat::is_released) {
                _ if epoch != 0 => Err(Error::FencedInstance),
                true => Ok(()),
                false => Err(Error::UnreleasedInstance),
            };
        }
        Some(None) if epoch != 0 => return Err(Error::UnknownMember),
        _ => {}
    }
    let Some(member) = members.get(claim.member) else {
        return match epoch {
            0 if u32::try_from(members.len()).is_ok_and(|n| n < members_max) => Ok(()),
            0 => Err(Error::GroupFull),
            _ => Err(Error::UnknownMember),
        };
    };
    let standing = member.standing();
    // One that starts anew has nothing; one that did not hear the last answer is an epoch behind, and has no more
    // than it had been told of.
    let within = |owned: M::Held| owned.minus(&standing.assigned).is_empty();
    let behind = || epoch == standing.previous && owned().is_some_and(within);
    if epoch == 0 || epoch == standing.epoch || epoch < standing.epoch && behind() {
        Ok(())
    } else {
        Err(Error::FencedMemberEpoch)
    }
}
