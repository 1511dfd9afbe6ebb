//! The handlers of the administrative APIs, one file per API or family of APIs.
//!
//! A handler decodes the request, calls the broker, and encodes the response. Most requests consist
//! of *parts*, such as topics or ACLs, that succeed or fail independently. The handler checks each
//! part, passes on the valid ones, and merges their outcomes back into the order of the request.

pub(super) mod acls;
pub(super) mod alter_configs;
pub(super) mod alter_mirror;
pub(super) mod alter_replica_log_dirs;
pub(super) mod alter_tier;
pub(super) mod check_tier;
pub(super) mod client_quotas;
pub(super) mod consumer_group_describe;
pub(super) mod create_partitions;
pub(super) mod create_topics;
pub(super) mod delegation_tokens;
pub(super) mod delete_groups;
pub(super) mod delete_records;
pub(super) mod delete_topics;
pub(super) mod describe_cluster;
pub(super) mod describe_configs;
pub(super) mod describe_groups;
pub(super) mod describe_log_dirs;
pub(super) mod describe_producers;
pub(super) mod describe_quorum;
pub(super) mod describe_tier;
pub(super) mod describe_topic_partitions;
pub(super) mod elect_leaders;
pub(super) mod list_config_resources;
pub(super) mod list_groups;
pub(super) mod list_transactions;
mod logger;
pub(super) mod mirror_offsets;
pub(super) mod mirror_pair;
mod mirror_report;
mod mutation_quota;
pub(super) mod offset_delete;
mod policy;
pub(super) mod reassignments;
pub(super) mod share_offsets;
pub(super) mod unregister_broker;
pub(super) mod update_features;
pub(super) mod users;
pub(super) mod write_txn_markers;
