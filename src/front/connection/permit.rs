//! Counts one connection against the limits of its core, its address and, after the login, its
//! principal.

use std::cell::OnceCell;
use std::rc::Rc;
use std::time::Duration;

use super::budget::{ListenerBudget, MemoryPools};
use super::limits::ConnectionCountGuard;
use super::options::ListenerOptions;
use super::pipeline::RequestPipeline;
use super::session::ClientSession;
use super::slots::{ConnectionSlot, SlotAdmission};

/// Counts an admitted connection against the limits of its core, address and principal until it is
/// dropped.
pub(super) struct ConnectionPermit {
    /// How long the connection waits before it is served, because its address connects too often.
    pub(super) delay: Duration,
    budget: ListenerBudget,
    options: Rc<ListenerOptions>,
    session: ClientSession,
    slot: ConnectionSlot,
    /// Counts the connection against its address.
    _address_guard: Option<ConnectionCountGuard>,
    /// Counts the connection against its principal, if that is limited.
    principal_guard: OnceCell<ConnectionCountGuard>,
}

impl ConnectionPermit {
    /// Admits a new connection, or returns `None` if a limit refuses it. A refused connection
    /// evicts no other.
    pub(super) fn acquire(
        budget: &ListenerBudget,
        options: &Rc<ListenerOptions>,
        session: &ClientSession,
        pipeline: &RequestPipeline,
    ) -> Option<Self> {
        let address = session.peer().ip().to_canonical();
        // Check the limits of the address first, because taking a slot may evict a connection.
        let (guard, delay) = match &budget.limiter {
            Some(limiter) => (
                Some(limiter.admit_address(address)?),
                limiter.charge_connection_rate(address)?,
            ),
            None => (None, Duration::ZERO),
        };
        let (slot, closed_address) = match budget.connection_slots.acquire(address, pipeline) {
            SlotAdmission::Free(slot) => (Some(slot), None),
            SlotAdmission::Evicted(slot, evicted) => (Some(slot), Some(evicted)),
            SlotAdmission::Refused => (None, Some(address)),
        };
        if let Some((limiter, closed_address)) = budget.limiter.as_ref().zip(closed_address) {
            limiter.report_full_core(closed_address, options.connections_max);
        }
        Some(Self {
            slot: slot?,
            delay,
            budget: budget.clone(),
            options: Rc::clone(options),
            session: session.clone(),
            _address_guard: guard,
            principal_guard: OnceCell::new(),
        })
    }

    /// Applies the principal's limits after the login. Returns the connection's memory pools, or
    /// `None` if the principal has too many connections.
    ///
    /// Without ACLs, all clients count as one tenant, which may use all of a core's resources.
    pub(super) fn admit_principal(&self) -> Option<&MemoryPools> {
        let access = &self.options.access;
        let principal = self.session.principal();
        if access.is_enforced() {
            let is_limited = access.acl_exemption(&self.session.identity()).is_none();
            if let Some(limiter) = self.budget.limiter.as_ref().filter(|_| is_limited) {
                let guard = limiter.admit_principal(principal.clone())?;
                self.principal_guard.get_or_init(|| guard);
            }
            self.slot.set_principal(principal.clone());
            self.session
                .set_principal_pools(self.budget.principal_share(principal, &self.options));
        }
        Some(self.session.pools())
    }
}
