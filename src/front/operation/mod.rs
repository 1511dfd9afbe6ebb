//! The operations that both listeners share: ACL checks, batch validation, reads within a memory
//! budget, metadata changes, requests to coordinators, and error codes.
//!
//! Nothing here depends on a protocol's messages. The error codes are Kafka's, which both protocols
//! use.

mod accepted_batches;
mod admin;
mod api_error;
mod authorizer;
mod batch;
mod change_log;
mod cut_off;
mod elections;
mod envelope;
mod error;
pub mod groups;
mod metric_labels;
mod mutations;
pub mod offsets;
mod optional_number;
mod produce_errors;
mod read;
mod schema_checks;
mod schema_lookup;
mod schema_verifier;
mod sequences;
mod throttle;
mod time_slice;
pub mod transactions;
mod verification;
mod wait_limit;

pub(crate) use accepted_batches::{AcceptedBatches, BatchLocation};
pub(crate) use admin::auto_create_topics;
pub use admin::change_metadata;
pub use api_error::ApiError;
pub use authorizer::AuthorizationResult;
pub(crate) use authorizer::{AccessDenied, Authorizer, RequestOrigin};
pub(crate) use batch::{BatchRejection, BatchValidator, TopicRef, ZstdSupport};
pub use change_log::{PendingChangeLog, log_http_change};
pub(crate) use cut_off::CutOffLookups;
pub(crate) use elections::{
    LivenessProbe, await_leaders, is_leader_unknown, query_leaders, retry_during_elections,
};
pub use error::{broker_error_code, config_source_id, coordinator_error_code};
pub use metric_labels::{api_name, error_name};
pub use mutations::{MutationCharge, OverQuotaPolicy, PartitionMutation};
pub(crate) use optional_number::non_negative;
pub(crate) use produce_errors::{FailedBatches, is_notable_error};
pub(crate) use read::{FetchResults, FullFetch, count_delivered, fetch_under_acls};
pub use schema_lookup::{SchemaUse, SchemaVerdict};
pub(crate) use schema_verifier::SchemaVerifier;
pub(crate) use sequences::is_later_sequence;
pub(crate) use throttle::{ConnectionThrottle, SubscriptionPacer};
pub use time_slice::TimeSlice;
pub(crate) use wait_limit::WaitLimit;
