//! The cluster metadata: topics, partitions, nodes and configs, and the rules for changing them.
//!
//! This crate is pure: it has no I/O, no clock and no randomness. A change goes through three
//! steps:
//!
//! 1. A `plan_*` function validates it against an [`Image`], with Kafka's rules.
//! 2. The resulting [`Record`]s are appended to the log of the metadata group.
//! 3. Once they are committed, they are applied to the image that the cores use.
//!
//! The format of records on disk is frozen: see [`encode`]. The crate also has the definitions of
//! configs ([`topic_definitions`], [`broker_definitions`]) and their typed values
//! ([`TopicSettings`], [`BrokerSettings`]).
//!
//! The crate never measures which nodes are reachable or how full their disks are. The controller
//! passes that in as [`Observed`].

mod acl_terms;
mod caller_codec;
mod codec;
mod config;
mod error;
mod fit/*>placement_rank*/;
mod groups/*>group_settings*/;
mod id;
mod image;
mod load;
mod names/*>topic_names*/;
mod observed;
mod placement;
mod plan;
mod policy;
mod record;
mod settings;
mod space/*>disk_space*/;
#[cfg(test)]
mod testing;
mod throttle;
mod v1;
mod v2;
mod v3;
mod v4;
mod v5;
mod v6;
mod v7;

pub use caller_codec::{decode_caller, encode_caller};
pub use codec::{decode, decode_policy_request, encode, encode_policy_request};
pub use config::{
    Access, Check, ConfigSource, ConfigType, ConnectionLimits, DEAD_LETTER_TOPIC, Definition,
    Local, ShareStart, broker_definitions, group_definitions, nearest, topic_definitions,
};
pub use error::{Error, Kind};
pub use groups::{GroupSettings, ShareSettings, StreamsSettings};
pub use id::ClusterId;
pub use image::{
    ACL_SCOPE_FEATURE, AclScope, AclStance, Change, ConfigSynonym, DescribedConfig, Image, Topic,
};
pub use load::core_of;
pub use names::{check_topic_name, is_internal};
pub use observed::{DiskUsage, Observed, ReplicaSize};
pub use plan::{
    Admission, ConfigChange, ConfigOperation, ConfigResource, FileReport, MetadataReplica,
    MirrorRequest, NewPartitions, PAIR_PATTERNS_BYTES_MAX, PARTITIONS_MAX,
    PARTITIONS_PER_TOPIC_MAX, PRODUCER_IDS_A_BLOCK, Reassignment, Survivor, TopicSpec,
    check_mirror_level, check_pair_level, check_policy_level, drains_without_space,
    plan_add_partitions, plan_admit, plan_bootstrap, plan_configs, plan_create_topic,
    plan_delete_topic, plan_file, plan_finalize, plan_force_reconfigure, plan_level, plan_mirror,
    plan_moved, plan_node_state, plan_policy, plan_producer_ids, plan_reassign, plan_register_node,
    plan_replication_factor, plan_steps, repeated,
};
pub use policy::{
    Acl, AclFilter, AclOperation, Acls, Action, CLUSTER_RESOURCE, Caller, Credential, Decision,
    POLICY_PARTS_MAX, PatternFilter, PatternType, Permission, Policy, PolicyChange, PolicyRequest,
    Quota, QuotaChange, QuotaEntity, QuotaKind, QuotaLimits, QuotaName, Quotas, Requester,
    ResourceType, SCRAM_ITERATIONS, ScramMechanism, SecurityEntries, SecurityEntry, StoredLogin,
    TWIN_SALT_BYTES, UserChange, Users,
};
pub use record::{
    Admitted, ConfigScope, ConfigsChanged, Endpoint, LEVEL, LEVEL_FEATURE, LEVEL_OF_ENFORCEMENT,
    LEVEL_OF_JOIN_TOKENS, LEVEL_OF_LONG_REPORTS, LEVEL_OF_LOOKUPS, LEVEL_OF_MIRROR_FACTS,
    LEVEL_OF_SAFETY_RULES, LEVELS, ListenerAddress, MoveReason, Moving, Node, NodeFile, NodeState,
    Partition, Record, Snapshot, TopicCreated,
};
pub use settings::{
    BrokerSettings, Cleanup, Compaction, Compression, Durability, GroupLimits, TopicSettings,
    TransactionLimits,
};
pub use throttle::Throttled;
