//! Who may log in, what each principal may do, and how much of a node it may use: users, ACLs and quotas. All of it needs
//! feature level 5.
//!
//! Each part has a *revision*, which grows with each change of that part. It is the same on all nodes, so a caller may keep
//! what it has derived from a part until the revision changes.
//!
//! Nothing here knows whether ACLs are enforced, or who is a super user. The listeners decide both.

mod acl;
mod authorizer;
mod caller;
mod entries;
mod quotas;
mod request;
mod state;
mod users;

pub use crate::acl_terms::{AclOperation, PatternType, Permission, ResourceType};
pub use acl::{Acl, AclFilter, CLUSTER_RESOURCE, PatternFilter};
pub use authorizer::{Acls, Decision, Requester};
pub use caller::{Action, Caller, StoredLogin};
pub use entries::{SecurityEntries, SecurityEntry};
pub use quotas::{Quota, QuotaChange, QuotaEntity, QuotaKind, QuotaLimits, QuotaName, Quotas};
pub use request::{POLICY_PARTS_MAX, PolicyRequest};
pub use state::{Policy, PolicyChange};
pub use users::{Credential, SCRAM_ITERATIONS, ScramMechanism, TWIN_SALT_BYTES, UserChange, Users};
