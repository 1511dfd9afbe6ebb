//! What both listeners do with a broker: the checks of ACLs and of batches, the memory of reads, changes of the
//! metadata, requests to coordinators, and the numbers of errors. Nothing here knows a protocol's messages; the numbers are
//! Kafka's, which both protocols use.

mod accept;
mod admin;
mod batch;
mod changes;
mod elections;
mod envelope;
mod error;
mod fault;
pub mod groups;
mod labels;
mod mutations;
pub mod offsets;
mod read;
mod rights;
mod stranded;
mod throttle;
pub mod transactions;
mod turn;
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
