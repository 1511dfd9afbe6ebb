//! The cluster's security policy: users, ACLs and quotas.
//!
//! Each part has a *revision*, which increases with each change of that part and is the same on all
//! nodes. A caller may cache what it derives from a part until the revision changes.
//!
//! The listeners, and not this module, decide whether ACLs are enforced and who is a super user.

mod acl;
mod authority;
mod authorizer;
mod caller;
mod entries;
mod quotas;
mod request;
mod state;
mod users;

pub use crate::acl_terms::{AclOperation, PatternType, Permission, ResourceType};
pub use acl::{Acl, AclFilter, CLUSTER_RESOURCE, PatternFilter};
pub use authorizer::{AclDecision, Acls, Requester};
pub use caller::{CallerIdentity, ResourceAction, StoredLogin};
pub use entries::{SecurityEntries, SecurityEntry};
pub use quotas::{
    QuotaChange, QuotaEntity, QuotaKind, QuotaLimits, QuotaName, Quotas, ResolvedQuota,
};
pub use request::{POLICY_PARTS_MAX, PolicyRequest};
pub use state::{PolicyChange, SecurityPolicy};
pub use users::{
    SCRAM_ITERATIONS, ScramMechanism, TWIN_SALT_BYTES, UserChange, UserCredential, Users,
};
