//! Kafka's broker, topic and group configs: their definitions, their validation, and the layers
//! through which their values are resolved.

mod broker;
mod cluster_wide;
mod connections;
mod constraints;
mod group;
mod layers;
mod local;
pub(crate) mod schema_validation;
mod share_start;
mod topic;
mod types;

pub(crate) use broker::{CLUSTER_ONLY_CONFIGS, REGISTRY_VERSION_ACL};
pub(crate) use broker::{
    CORDONED_LOG_DIRS, MAINTENANCE_ENABLE, RACK_AWARE_SELECTOR, RANGE_ASSIGNOR_CLASS,
    REMOTE_COPY_RATE, REMOTE_FETCH_RATE, broker_definition,
};
pub use broker::{REGISTRY_ID_FLOOR, broker_definitions};
pub(crate) use cluster_wide::{CLUSTER_WIDE_SETTINGS, ClusterWideSetting, is_cluster_wide};
pub use connections::ConnectionLimits;
pub(crate) use constraints::Contradiction;
pub use group::DEAD_LETTER_TOPIC;
pub use group::group_definitions;
pub(crate) use group::{find_group_definition, group_definition};
pub use layers::ConfigSource;
pub(crate) use layers::{ConfigLayers, Configs, PINNED_BY_TIERING};
pub use local::StaticBrokerConfig;
pub use schema_validation::{SchemaValidation, SubjectStrategy};
pub use share_start::ShareOffsetReset;
pub use topic::topic_definitions;
pub(crate) use topic::{
    BALANCE_ENABLE, DEAD_LETTER_ENABLE, find_topic_definition, topic_definition,
};
pub(crate) use types::list_elements;
pub use types::{ConfigAccess, ConfigDefinition, ConfigType, ConfigValidator, nearest_name};
