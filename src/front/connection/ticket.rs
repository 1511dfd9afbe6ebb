//! Counts one connection against the limits of its core, its address and, after the login, its
//! principal.

use std::cell::OnceCell;
use std::rc::Rc;
use std::time::Duration;

use super::budget::{Budget, Pools};
use super::lane::Lane;
use super::limits::Counted;
use super::options::Options;
use super::places::{Admission, Place};
use super::session::Session;

/// Counts an admitted connection against the limits of its core, address and principal until it is
/// dropped.
pub(super) struct Ticket/*>ConnectionPermit*/ {
    /// How long the connection waits before it is served, because its address connects too often.
    pub(super) delay: Duration,
    budget: Budget,
    options: Rc<Options>,
    session: Session,
    place/*>slot*/: Place,
    /// Counts the connection against its address.
    _of_address/*>_address_guard*/: Option<Counted>,
    /// Counts the connection against its principal, if that is limited.
    of_principal/*>principal_guard*/: OnceCell<Counted>,
}

impl Ticket {
    /// Admits a new connection, or returns `None` if a limit refuses it. A refused connection
    /// evicts no other.
    pub(super) fn new/*>acquire*/(
        budget: &Budget,
        options: &Rc<Options>,
        session: &Session,
        pipeline: &Lane,
    ) -> Option<Self> {
        let address = session.peer().ip().to_canonical();
        // Check the limits of the address first, because taking a slot may evict a connection.
        let (guard, delay) = match &budget.limits {
            Some(limiter) => (Some(limiter.count_address(address)?), limiter.pace(address)?),
            None => (None, Duration::ZERO),
        };
        let (slot, closed_address) = match budget.connections.take(address, pipeline) {
            Admission::Free(slot) => (Some(slot), None),
            Admission::Displaced(slot, evicted) => (Some(slot), Some(evicted)),
            Admission::Refused => (None, Some(address)),
        };
        if let Some((limiter, closed_address)) = budget.limits.as_ref().zip(closed_address) {
            limiter.note_full_core(closed_address, options.connections_max);
        }
        Some(Self {
            place: slot?,
            delay,
            budget: budget.clone(),
            options: Rc::clone(options),
            session: session.clone(),
            _of_address: guard,
            of_principal: OnceCell::new(),
        })
    }

    /// Applies the principal's limits after the login. Returns the connection's memory pools, or
    /// `None` if the principal has too many connections.
    ///
    /// Without ACLs, all clients count as one tenant, which may use all of a core's resources.
    pub(super) fn admit_principal(&self) -> Option<&Pools> {
        let access = &self.options.access;
        let principal = self.session.principal();
        if access.is_enforced() {
            let is_limited = access.privilege(&self.session.viewer()).is_none();
            if let Some(limiter) = self.budget.limits.as_ref().filter(|_| is_limited) {
                let guard = limiter.count_principal(principal.clone())?;
                self.of_principal.get_or_init(|| guard);
            }
            self.place.assign(principal.clone());
            self.session
                .confine_to(self.budget.share_of(principal, &self.options));
        }
        Some(self.session.pools())
    }
}
