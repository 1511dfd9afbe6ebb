//! Exposes the log level to Kafka's tools, as the logger `root` of the resource type
//! `BROKER_LOGGER`.

use corelog_base::NodeId;
use corelog_cluster::{ConfigChange, ConfigOperation, ConfigSource, ConfigType, DescribedConfig};
use corelog_front::kafka::ApiError;
use corelog_logging::Level;
use corelog_wire::kafka::ErrorCode;

/// The name of the only logger that corelog has.
const ROOT: &str = "root";

/// A validated change of this node's log level. `None` resets it to the setting `log.level`.
pub(super) struct LogLevelChange(Option<Level>);

/// Fails unless `resource_name` is this node's id. The log level is not in the metadata, so only
/// the node itself has it. Kafka's admin client sends the request to that node.
pub(super) fn check_is_local_node(resource_name: &str, local_node: NodeId) -> Result<(), ApiError> {
    if resource_name.parse() == Ok(local_node.0) {
        return Ok(());
    }
    let message = format!(
        "this is broker {local_node}: send requests for the log level of broker {resource_name:?} to that broker"
    );
    Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
}

/// Returns the current log level as the config `root`.
pub(super) fn describe_log_level() -> DescribedConfig {
    DescribedConfig {
        name: ROOT,
        value: Some(corelog_logging::level().to_string()),
        source: ConfigSource::DynamicBrokerLogger,
        kind: ConfigType::String,
        read_only: false,
        sensitive: false,
        synonyms: Vec::new(),
        documentation: "What is logged: this level and those above.",
    }
}

impl LogLevelChange {
    /// Parses a config change, which must set or delete the logger `root`.
    pub(super) fn from_config_change(change: &ConfigChange) -> Result<Self, ApiError> {
        let invalid = |message: String| ApiError::new(ErrorCode::INVALID_CONFIG, message);
        if change.name != ROOT {
            let name = &change.name;
            return Err(invalid(format!("there is no logger {name:?}, only {ROOT}")));
        }

        match change.operation {
            ConfigOperation::Set => {
                let level = change.value.as_deref().unwrap_or_default().parse();
                let level = level.map_err(|message| invalid(format!("the log level {message}")))?;
                Ok(Self(Some(level)))
            }
            ConfigOperation::Delete => Ok(Self(None)),
            ConfigOperation::Append | ConfigOperation::Subtract => {
                let message = "the log level is not a list: use SET or DELETE";
                Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
            }
        }
    }

    /// Sets or resets the log level of the process.
    pub(super) fn apply(&self) {
        match self.0 {
            Some(level) => corelog_logging::set_level(level),
            None => corelog_logging::reset_level(),
        }
    }
}
