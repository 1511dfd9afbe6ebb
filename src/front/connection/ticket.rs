//! What one connection counts against: its core, its address, and after the login its principal.

use std::cell::OnceCell;
use std::rc::Rc;
use std::time::Duration;

use super::budget::{Budget, Pools};
use super::lane::Lane;
use super::limits::Counted;
use super::options::Options;
use super::places::{Admission, Place};
use super::session::Session;

/// The connection counts until this is dropped.
pub(super) struct Ticket {
    /// The connection is served after this time, because its address connects too often.
    pub(super) delay: Duration,
    budget: Budget,
    options: Rc<Options>,
    session: Session,
    place: Place,
    _of_address: Option<Counted>,
    of_principal: OnceCell<Counted>,
}

impl Ticket {
    /// None if the connection is refused. It has displaced no other then.
    pub(super) fn new(
        budget: &Budget,
        options: &Rc<Options>,
        session: &Session,
        lane: &Lane,
    ) -> Option<Self> {
        let address = session.peer().ip().to_canonical();
        let (counted, delay) = match &budget.limits {
            Some(limits) => (Some(limits.count_address(address)?), limits.pace(address)?),
            None => (None, Duration::ZERO),
        };
        let (place, closed) = match budget.connections.take(address, lane) {
            Admission::Free(place) => (Some(place), None),
            Admission::Displaced(place, other) => (Some(place), Some(other)),
            Admission::Refused => (None, Some(address)),
        };
        if let Some((limits, closed)) = budget.limits.as_ref().zip(closed) {
            limits.note_full_core(closed, options.connections_max);
        }
        Some(Self {
            place: place?,
            delay,
            budget: budget.clone(),
            options: Rc::clone(options),
            session: session.clone(),
            _of_address: counted,
            of_principal: OnceCell::new(),
        })
    }

    /// The principal is known now. Gives the connection's memory, or None if the principal has too many connections.
    /// Without ACLs, all clients are one tenant, who may use all of a core.
    pub(super) fn admit_principal(&self) -> Option<&Pools> {
        let access = &self.options.access;
        let principal = self.session.principal();
        if access.is_enforced() {
            let is_limited = access.privilege(&self.session.viewer()).is_none();
            if let Some(limits) = self.budget.limits.as_ref().filter(|_| is_limited) {
                let counted = limits.count_principal(principal.clone())?;
                self.of_principal.get_or_init(|| counted);
            }
            self.place.assign(principal.clone());
            self.session
                .confine_to(self.budget.share_of(principal, &self.options));
        }
        Some(self.session.pools())
    }
}
