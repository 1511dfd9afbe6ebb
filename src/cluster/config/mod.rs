//! Kafka's broker, topic and group configs: their definitions, their validation, and the layers
//! through which their values are resolved.

mod broker;
mod connections;
mod group;
mod layers;
mod local;
mod pairs/*>constraints*/;
mod share_start;
mod shared/*>cluster_wide*/;
mod topic;
mod types;

pub use broker::broker_definitions;
pub(crate) use broker::{CORDONED, NEAREST, broker_definition};
pub use connections::ConnectionLimits;
pub use group::DEAD_LETTER_TOPIC;
pub use group::group_definitions;
pub(crate) use group::{find_group_definition, group_definition};
pub use layers::ConfigSource;
pub(crate) use layers::{Configs, Layers};
pub use local::Local;
pub(crate) use pairs::Contradiction;
pub use share_start::ShareStart;
pub(crate) use shared::{SHARED, Shared, is_shared};
pub use topic::topic_definitions;
pub(crate) use topic::{BALANCE, TAKES_DEAD_LETTERS, find_topic_definition, topic_definition};
pub use types::{Access, Check, ConfigType, Definition, nearest};
