//! Who is at the other end of a connection.

use std::cell::{OnceCell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;

use corelog_base::Principal;
use corelog_tls::rustls::pki_types::CertificateDer;

use crate::quota::Account;

/// One a connection. Clones share it.
#[derive(Clone)]
pub(crate) struct Session(Rc<Inner>);

struct Inner {
    peer: SocketAddr,
    certificates: OnceCell<Vec<CertificateDer<'static>>>,
    account: Account,
    principal: RefCell<Principal>,
}

#[allow(dead_code)]
impl Session {
    pub(crate) fn new(peer: SocketAddr) -> Self {
        Self(Rc::new(Inner {
            peer,
            certificates: OnceCell::new(),
            account: Account::default(),
            principal: RefCell::new(Principal::anonymous()),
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

    pub(crate) fn principal(&self) -> Principal {
        self.0.principal.borrow().clone()
    }

    /// Only a certificate or a login names the principal, never a field of a request.
    pub(crate) fn authenticated_as(&self, principal: Principal) {
        self.0.principal.replace(principal);
    }
}
