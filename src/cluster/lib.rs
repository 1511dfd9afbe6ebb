//! The cluster metadata: topics, partitions, nodes and configs, and the rules for changing them.
//!
//! This crate is pure: it has no I/O, no clock and no randomness. A change goes through three
//! steps:
//!
//! 1. A `plan_*` function validates it against an [`MetadataImage`], with Kafka's rules.
//! 2. The resulting [`MetadataRecord`]s are appended to the log of the metadata group.
//! 3. Once they are committed, they are applied to the image that the cores use.
//!
//! The format of records on disk is frozen: see [`encode`]. The crate also has the definitions of
//! configs ([`topic_definitions`], [`broker_definitions`]) and their typed values
//! ([`TopicSettings`], [`BrokerSettings`]).
//!
//! The crate never measures which nodes are reachable or how full their disks are. The controller
//! passes that in as [`ObservedState`].

mod acl_terms;
mod caller_codec;
mod codec;
mod config;
mod disk_space;
mod error;
mod group_settings;
mod id;
mod image;
mod load;
mod observed;
mod placement;
mod placement_rank;
mod plan;
mod policy;
mod record;
mod settings;
#[cfg(test)]
mod testing;
mod throttle;
mod tier;
mod tiering_settings;
mod topic_names;
mod v1;
mod v2;
mod v3;
mod v4;
mod v5;
mod v6;
mod v7;
mod v8;

pub use caller_codec::{decode_caller, encode_caller};
pub use codec::{decode, decode_policy_request, encode, encode_policy_request};
pub use config::{
    ConfigAccess, ConfigDefinition, ConfigSource, ConfigType, ConfigValidator, ConnectionLimits,
    DEAD_LETTER_TOPIC, REGISTRY_ID_FLOOR, SchemaValidation, ShareOffsetReset, StaticBrokerConfig,
    SubjectStrategy, broker_definitions, group_definitions, nearest_name, topic_definitions,
};
pub use error::{Error, ErrorKind};
pub use group_settings::{GroupSettings, ShareSettings, StreamsSettings};
pub use id::ClusterId;
pub use image::{
    ACL_SCOPE_FEATURE, AclScope, ConfigSynonym, CopyCause, DIRECTORY_COPY_FEATURE, DescribedConfig,
    DirectoryCopies, MachineKey, MetadataChange, MetadataImage, NodeAclMode, SchemaIdGuard,
    TopicImage,
};
pub use load::core_of;
pub use observed::{DiskUsage, ObservedState, ReplicaSize};
pub use plan::{
    AdmissionRequest, ConfigChange, ConfigFileReport, ConfigOperation, ConfigResource,
    MetadataReplica, MirrorRequest, NewPartitions, PAIR_PATTERNS_BYTES_MAX, PARTITIONS_MAX,
    PARTITIONS_PER_TOPIC_MAX, PRODUCER_IDS_PER_BLOCK, Reassignment, SurvivingReplica, TierRequest,
    TopicSpec, check_formed, drains_without_space, drains_without_target, find_duplicates,
    moves_held_by_pins, plan_add_partitions, plan_admit, plan_bootstrap, plan_config_file_report,
    plan_configs, plan_create_topic, plan_delete_topic, plan_finalize_upgrade,
    plan_force_reconfigure, plan_maintenance, plan_mirror, plan_move_completion, plan_node_state,
    plan_policy, plan_producer_ids, plan_reassign, plan_register_node, plan_replication_factor,
    plan_tier,
};
pub use policy::{
    Acl, AclDecision, AclFilter, AclOperation, Acls, CLUSTER_RESOURCE, CallerIdentity,
    POLICY_PARTS_MAX, PatternFilter, PatternType, Permission, PolicyChange, PolicyRequest,
    QuotaChange, QuotaEntity, QuotaKind, QuotaLimits, QuotaName, Quotas, Requester, ResolvedQuota,
    ResourceAction, ResourceType, SCRAM_ITERATIONS, ScramMechanism, SecurityEntries, SecurityEntry,
    SecurityPolicy, StoredLogin, TWIN_SALT_BYTES, UserChange, UserCredential, Users,
};
pub use record::{
    AdmittedNode, ConfigScope, ConfigsChanged, FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN, LEVEL_FEATURE,
    LEVEL_OF_DEFERRED_COMMITS, LEVEL_OF_FULL_REGISTRY, LEVEL_OF_MACHINES, LEVEL_OF_MAINTENANCE,
    LEVEL_OF_RAFT_BUNDLES, LEVEL_OF_SAFE_DEFAULTS, ListenerAddress, MetadataRecord,
    MetadataSnapshot, MoveReason, NodeConfigFile, NodeEndpoint, NodeRegistration, NodeState,
    OffsetFloor, PartitionMove, PartitionRegistration, SUPPORTED_FEATURE_LEVELS, TopicCreated,
};
pub use settings::{
    BrokerSettings, CleanupPolicy, CompactionSettings, Compression, Durability, GroupLimits,
    TopicSettings, TransactionLimits,
};
pub use throttle::ThrottledReplicas;
pub use tier::{OwnerToken, TierChange, TierMetadata};
pub use tiering_settings::TieringSettings;
pub use topic_names::{SCHEMAS_TOPIC, check_topic_name, is_internal};
