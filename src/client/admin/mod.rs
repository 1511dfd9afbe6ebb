//! The administrative methods of [`Client`](crate::Client), with one file per subject.
//!
//! A method builds its request, sends it, and converts the response to owned types. `retry.rs` has
//! the shared retry loops.

mod acls;
mod cluster;
mod configs;
mod elections;
mod features;
mod group_offsets;
mod groups;
mod health;
mod log_dirs;
mod moves;
mod offsets;
mod quotas;
mod retry;
mod status;
mod tier;
mod tier_check;
pub(crate) mod topics;
pub(crate) mod transactions;
mod users;

pub use acls::{Acl, AclOperation, AclPattern, AclPermission, AclResource};
pub use cluster::{ClusterInfo, ClusterNode, ControllerQuorum};
pub use configs::{ConfigChange, ConfigEntry, ConfigResource};
pub use elections::{OfflinePartitionReport, UncleanElectionStatus};
pub use features::BrokerFeature;
pub use group_offsets::{GroupOffsets, OffsetAndMetadata, PartitionOutcomes};
pub use groups::{DescribedGroup, DescribedMember, GroupHeartbeatReply, GroupMember, ListedGroup};
pub use health::{
    ClusterHealth, Finding, NodeHealth, OutOfSyncReplicaInfo, StopObstacle, UnhealthyPartitionInfo,
};
pub use log_dirs::{LogDir, ReplicaSize};
pub use moves::{DesiredNodeState, PartitionMove};
pub use offsets::{DeletedRecords, Isolation, ListedOffset, OffsetSpec};
pub use quotas::{QuotaEntity, QuotaValues};
pub use tier::{TierDescription, TierNodeInfo, TieredPartitionInfo, TieredTopicInfo};
pub use tier_check::{TierCheckKind, TierCheckReport};
pub use topics::{CreatedTopic, NewTopic};
pub use transactions::{DescribedTransaction, ListedTransaction, PartitionProducer};
pub use users::ScramUserInfo;
