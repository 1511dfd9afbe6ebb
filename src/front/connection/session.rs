//! Who is at the other end of a connection.

use std::cell::{Cell, OnceCell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;

use corelog_base::Principal;
use corelog_tls::rustls::pki_types::CertificateDer;

use super::hurry::Hurry;
use crate::access::{Grants, Viewer};
use crate::quota::Account;

/// One a connection. Clones share it.
#[derive(Clone)]
pub(crate) struct Session(Rc<Inner>);

struct Inner {
    peer: SocketAddr,
    certificates: OnceCell<Vec<CertificateDer<'static>>>,
    account: Account,
    principal: RefCell<Principal>,
    is_node: Cell<bool>,
    grants: RefCell<Grants>,
    hurry: Hurry,
    is_at_end: Cell<bool>,
}

impl Session {
    pub(crate) fn new(peer: SocketAddr) -> Self {
        Self(Rc::new(Inner {
            peer,
            certificates: OnceCell::new(),
            account: Account::default(),
            principal: RefCell::new(Principal::anonymous()),
            is_node: Cell::new(false),
            grants: RefCell::default(),
            hurry: Hurry::default(),
            is_at_end: Cell::new(false),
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

    pub(super) fn has_shown(&self, chain: &[CertificateDer<'static>]) {
        self.0.certificates.get_or_init(|| chain.to_vec());
    }

    pub(crate) fn account(&self) -> &Account {
        &self.0.account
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

    pub(crate) fn viewer(&self) -> Viewer {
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
