//! Who is at the other end of a connection.

use std::cell::{Cell, OnceCell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, Weak};

use corelog_base::Principal;
use corelog_tls::rustls::pki_types::CertificateDer;

use super::budget::Pools;
use super::hurry::Hurry;
use crate::access::{Grants, Password, Viewer};
use crate::quota::Account;

/// One a connection. Clones share it.
#[derive(Clone)]
pub struct Session(Rc<Inner>);

struct Inner {
    peer: SocketAddr,
    core_pools: Rc<Pools>,
    share: OnceCell<Rc<Pools>>,
    certificates: OnceCell<Vec<CertificateDer<'static>>>,
    account: Account,
    principal: RefCell<Principal>,
    is_node: Cell<bool>,
    password: Password,
    grants: RefCell<Grants>,
    hurry: Hurry,
    is_at_end: Cell<bool>,
    liveness: OnceCell<Arc<()>>,
}

impl Session {
    pub(crate) fn new(peer: SocketAddr, core_pools: Rc<Pools>) -> Self {
        Self(Rc::new(Inner {
            peer,
            core_pools,
            share: OnceCell::new(),
            certificates: OnceCell::new(),
            account: Account::default(),
            principal: RefCell::new(Principal::anonymous()),
            is_node: Cell::new(false),
            password: Password::default(),
            grants: RefCell::default(),
            hurry: Hurry::default(),
            is_at_end: Cell::new(false),
            liveness: OnceCell::new(),
        }))
    }

    pub(crate) fn peer(&self) -> SocketAddr {
        self.0.peer
    }

    /// The chain that the client has shown, and whose key it has. A listener with logins may not have checked who has
    /// signed it.
    pub(crate) fn certificates(&self) -> &[CertificateDer<'static>] {
        self.0.certificates.get().map_or(&[], Vec::as_slice)
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.0.certificates.get().is_some()
    }

    /// After each TLS handshake, also with an empty chain.
    pub(super) fn has_shown(&self, chain: &[CertificateDer<'static>]) {
        self.0.certificates.get_or_init(|| chain.to_vec());
    }

    /// All shared memory is taken from here: the principal's share if it has one, or else the core's.
    pub fn pools(&self) -> &Pools {
        self.0.share.get().unwrap_or(&self.0.core_pools)
    }

    /// A connection's principal doesn't change after its first login.
    pub(super) fn confine_to(&self, share: Rc<Pools>) {
        self.0.share.get_or_init(|| share);
    }

    pub fn account(&self) -> &Account {
        &self.0.account
    }

    /// Lets other cores see when the connection and its requests have ended.
    pub(crate) fn liveness(&self) -> Weak<()> {
        Arc::downgrade(self.0.liveness.get_or_init(Arc::default))
    }

    pub(crate) fn hurry(&self) -> &Hurry {
        &self.0.hurry
    }

    /// Its last fetch has found few records, and left none.
    pub(crate) fn is_at_end(&self) -> &Cell<bool> {
        &self.0.is_at_end
    }

    pub(crate) fn principal(&self) -> Principal {
        self.0.principal.borrow().clone()
    }

    /// Only a certificate or a login names the principal, never a field of a request.
    pub(crate) fn authenticated_as(&self, principal: Principal) {
        let was_node = self.0.is_node.replace(false);
        if self.0.principal.replace(principal.clone()) != principal || was_node {
            self.0.grants.take();
        }
    }

    /// The client has shown the key of a node of this cluster, so it needs no ACL.
    pub(crate) fn authenticated_as_node(&self, principal: Principal) {
        self.authenticated_as(principal);
        self.0.is_node.set(true);
    }

    pub(crate) fn password(&self) -> &Password {
        &self.0.password
    }

    pub fn viewer(&self) -> Viewer {
        Viewer {
            principal: self.principal(),
            address: self.0.peer,
            is_node: self.0.is_node.get(),
        }
    }

    pub(crate) fn grants<O>(&self, visit: impl FnOnce(&mut Grants) -> O) -> O {
        visit(&mut self.0.grants.borrow_mut())
    }
}
