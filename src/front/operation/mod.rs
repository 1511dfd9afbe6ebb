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
pub(crate) mod groups;
mod labels;
mod mutations;
pub(crate) mod offsets;
mod read;
mod rights;
mod stranded;
mod throttle;
pub(crate) mod transactions;
mod turn;
mod verification;

pub(crate) use accept::{Batches, Place};
pub(crate) use admin::{admin, create_missing, done};
pub(crate) use batch::{Refusal, Rules, TopicRef, Zstd};
pub(crate) use changes::Changes;
pub(crate) use elections::{RollCalls, ask_leaders, await_leaders, lacks_leader, outlast};
pub(crate) use error::{code, coordinator_code, source_number};
pub(crate) use fault::Fault;
pub use labels::{api_name, error_name};
pub(crate) use mutations::{Excess, Mutation, Mutations};
pub(crate) use read::{Memory, Patience, Read};
pub(crate) use rights::{Checked, Denied, Origin, Rights};
pub(crate) use stranded::Lookups;
pub(crate) use throttle::{Pacer, Throttle};
pub(crate) use turn::Turn;
