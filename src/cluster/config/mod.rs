//! Configurations: the table, what values are legal, and through which layers one is found.

mod broker;
mod describe;
mod doubts;
mod group;
mod layers;
mod local;
mod pairs;
mod shared;
mod topic;
mod types;

pub use broker::broker_definitions;
pub(crate) use broker::{NEAREST, broker_definition};
pub use describe::{ConfigSource, ConfigSynonym, DescribedConfig};
pub use group::group_definitions;
pub(crate) use group::{find_group_definition, group_definition};
pub(crate) use layers::Layers;
pub use local::Local;
pub(crate) use pairs::Contradiction;
pub(crate) use shared::{SHARED, Shared, is_shared};
pub use topic::topic_definitions;
pub(crate) use topic::{BALANCE, find_topic_definition, topic_definition};
pub use types::{Access, Check, ConfigType, Definition, nearest};
