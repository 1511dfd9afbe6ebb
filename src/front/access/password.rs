//! The stored credential behind a connection's login, which the controller checks at each change.

use std::cell::{Cell, RefCell};

use corelog_cluster::{Credential, StoredLogin};

#[derive(Default)]
pub(crate) struct Password {
    /// None unless the client has logged in as a stored user.
    login: RefCell<Option<StoredLogin>>,
    has_own_change: Cell<bool>,
}

impl Password {
    pub(crate) fn login(&self) -> Option<StoredLogin> {
        self.login.borrow().clone()
    }

    pub(crate) fn set_login(&self, login: Option<StoredLogin>) {
        self.login.replace(login);
    }

    /// The client has changed its own user, which now has this credential. Tools send one request per mechanism, and the
    /// first one must not lock out the second.
    pub(crate) fn note_own_change(&self, next: Credential) {
        if let Some(login) = &mut *self.login.borrow_mut() {
            (login.credential, login.is_cleartext) = (next, false);
            self.has_own_change.set(true);
        }
    }

    /// True once after such a change.
    pub(crate) fn take_own_change(&self) -> bool {
        self.has_own_change.take()
    }
}
