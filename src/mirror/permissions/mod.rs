//! Compares permissions: those of the mirror, of the fence, and of applications.
//!
//! A broker reports what the mirror's own login may do, so that part is exact. For other principals
//! there are only the ACLs, which show neither super users nor `allow.everyone.if.no.acl.found`.
//! Nothing here changes an ACL.
//!
//! No request reports a login's principal. So if no ACL names the mirror, a writer whose ACLs give
//! exactly the login's operations is assumed to be the mirror.

mod acl_index;
mod applications;
mod comparison;
mod fence_acls;
mod findings;
mod login;
#[cfg(test)]
pub(crate) mod permissions_test;
mod requirements;
mod snapshot;

pub(crate) use acl_index::{AclIndex, EVERYONE};
pub(crate) use comparison::differences;
pub(crate) use fence_acls::{fence_acl, principals_to_fence, unfenceable_topic};
pub(crate) use login::LoginPermissions;
