//! Who is at the other end of a connection.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;

use corelog_base::Principal;

/// One a connection. Clones share it.
#[derive(Clone)]
pub(crate) struct Session(Rc<Inner>);

struct Inner {
    peer: SocketAddr,
    principal: RefCell<Principal>,
}

#[allow(dead_code)]
impl Session {
    pub(crate) fn new(peer: SocketAddr) -> Self {
        Self(Rc::new(Inner {
            peer,
            principal: RefCell::new(Principal::anonymous()),
        }))
    }

    pub(crate) fn peer(&self) -> SocketAddr {
        self.0.peer
    }

    pub(crate) fn principal(&self) -> Principal {
        self.0.principal.borrow().clone()
    }

    /// Only a certificate or a login names the principal, never a field of a request.
    pub(crate) fn authenticated_as(&self, principal: Principal) {
        self.0.principal.replace(principal);
    }
}
