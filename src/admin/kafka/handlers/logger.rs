//! The log level as Kafka's tools know it: the logger `root` of the resource BROKER_LOGGER.

use corelog_base::NodeId;
use corelog_cluster::{ConfigChange, ConfigOperation, ConfigSource, ConfigType, DescribedConfig};
use corelog_front::kafka::Fault;
use corelog_logging::Level;
use corelog_wire::kafka::ErrorCode;

const ROOT: &str = "root";

/// A checked change of the level. None goes back to the setting `log.level`.
pub(super) struct LevelChange(Option<Level>);

/// A level is no metadata, so only the node itself knows it. Kafka's admin client asks that node.
pub(super) fn check_node(asked: &str, own: NodeId) -> Result<(), Fault> {
    if asked.parse() == Ok(own.0) {
        return Ok(());
    }
    let why = format!("this is broker {own}: ask broker {asked:?} itself about its log level");
    Err(Fault::new(ErrorCode::INVALID_REQUEST, why))
}

pub(super) fn describe() -> DescribedConfig {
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

impl LevelChange {
    pub(super) fn of(change: &ConfigChange) -> Result<Self, Fault> {
        let invalid = |why: String| Fault::new(ErrorCode::INVALID_CONFIG, why);
        if change.name != ROOT {
            let name = &change.name;
            return Err(invalid(format!("there is no logger {name:?}, only {ROOT}")));
        }
        match change.operation {
            ConfigOperation::Set => {
                let level = change.value.as_deref().unwrap_or_default().parse();
                let level = level.map_err(|why| invalid(format!("the log level {why}")))?;
                Ok(Self(Some(level)))
            }
            ConfigOperation::Delete => Ok(Self(None)),
            ConfigOperation::Append | ConfigOperation::Subtract => {
                let why = "the log level is no list: use SET or DELETE";
                Err(Fault::new(ErrorCode::INVALID_REQUEST, why))
            }
        }
    }

    pub(super) fn apply(&self) {
        match self.0 {
            Some(level) => corelog_logging::set_level(level),
            None => corelog_logging::reset_level(),
        }
    }
}
