//! The operations that both listeners share: ACL checks, batch validation, reads within a memory
//! budget, metadata changes, requests to coordinators, and error codes.
//!
//! Nothing here depends on a protocol's messages. The error codes are Kafka's, which both protocols
//! use.

mod accept/*>accepted_batches*/;
mod admin;
mod batch;
mod changes/*>change_log*/;
mod elections;
mod envelope;
mod error;
mod fault/*>api_error*/;
pub mod groups;
mod labels/*>metric_labels*/;
mod mutations;
pub mod offsets;
mod read;
mod rights/*>authorizer*/;
mod stranded/*>cut_off*/;
mod throttle;
pub mod transactions;
mod turn/*>time_slice*/;
mod verification;

pub(crate) use accept::{Batches, Place};
pub(crate) use admin::create_missing;
pub use admin::{admin, done};
pub(crate) use batch::{Refusal, Rules, TopicRef, Zstd};
pub use changes::Changes;
pub(crate) use elections::{RollCalls, ask_leaders, await_leaders, lacks_leader, outlast};
pub use error::{code, coordinator_code, source_number};
pub use fault::Fault;
pub use labels::{api_name, error_name};
pub use mutations::{Excess, Mutation, Mutations};
pub(crate) use read::{Memory, Patience, Read};
pub use rights::Checked;
pub(crate) use rights::{Denied, Origin, Rights};
pub(crate) use stranded::Lookups;
pub(crate) use throttle::{Pacer, Throttle};
pub use turn::Turn;
