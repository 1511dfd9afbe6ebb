//! The authenticated identity of a client.

use std::fmt;
use std::sync::{Arc, LazyLock};

/// An identity as ACLs name it: `User:billing`. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Principal(Arc<str>);

const USER_PREFIX: &str = "User:";

impl Principal {
    /// Returns the principal `User:<name>`.
    pub fn user(name: &str) -> Self {
        Self(format!("{USER_PREFIX}{name}").into())
    }

    /// Returns `User:ANONYMOUS`, the principal of a client that has not authenticated.
    pub fn anonymous() -> Self {
        static ANONYMOUS: LazyLock<Principal> = LazyLock::new(|| Principal::user("ANONYMOUS"));
        ANONYMOUS.clone()
    }

    /// Returns the name without the prefix `User:`.
    pub fn name(&self) -> &str {
        &self.0[USER_PREFIX.len()..]
    }

    /// Returns the principal with its prefix `User:`.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}
