//! The broker configs from the local node's configuration file.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use corelog_base::{CollectTree, NodeId};

use super::{
    CLUSTER_ONLY_CONFIGS, CORDONED_LOG_DIRS, ConfigAccess, ConfigLayers, MAINTENANCE_ENABLE,
    broker_definition, broker_definitions, is_cluster_wide, nearest_name,
};
use crate::{Error, ErrorKind, SUPPORTED_FEATURE_LEVELS};

/// The local node's id and its static broker configs, by their Kafka names. They are not part of
/// the cluster metadata, which records only the values of cluster-wide settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StaticBrokerConfig {
    node: NodeId,
    configs: BTreeMap<&'static str, String>,
    feature_levels: RangeInclusive<u16>,
}

impl Default for StaticBrokerConfig {
    fn default() -> Self {
        Self::new(NodeId::default())
    }
}

impl StaticBrokerConfig {
    pub fn new(node: NodeId) -> Self {
        Self { node, configs: BTreeMap::new(), feature_levels: SUPPORTED_FEATURE_LEVELS }
    }

    /// Returns the same configs with a different node id.
    #[must_use]
    pub fn with_node(self, node: NodeId) -> Self {
        Self { node, ..self }
    }

    /// Returns the same configs for a node that supports other feature levels, as in a test that
    /// imitates an earlier release.
    #[must_use]
    pub fn with_feature_levels(self, feature_levels: RangeInclusive<u16>) -> Self {
        Self { feature_levels, ..self }
    }

    /// Returns the feature levels at which this node serves.
    pub(crate) fn feature_levels(&self) -> &RangeInclusive<u16> {
        &self.feature_levels
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.configs.get(name).map(String::as_str)
    }

    /// Returns the values that this node's file gives to cluster-wide settings.
    pub fn cluster_wide_values(&self) -> BTreeMap<String, String> {
        let shared = self.configs.iter().filter(|(name, _)| is_cluster_wide(name));
        let owned = shared.map(|(name, value)| ((*name).to_owned(), value.clone()));
        owned.collect_tree()
    }

    /// Validates and stores a config from the configuration file.
    ///
    /// # Errors
    /// `InvalidConfig` if the config is unknown or can't be set in a file, or the value is invalid.
    /// For an unknown name, the message suggests a similar one.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), Error> {
        let refuse = |message: String| Err(Error::new(ErrorKind::InvalidConfig, message));
        let Some(definition) = broker_definition(name) else {
            let settable =
                broker_definitions().iter().filter(|d| d.access != ConfigAccess::Informational);
            let hint = match nearest_name(name, settable.map(|d| d.name)) {
                Some(similar) => format!(": did you mean {similar}?"),
                None => String::new(),
            };
            return refuse(format!("there is no broker configuration {name}{hint}"));
        };

        if CLUSTER_ONLY_CONFIGS.contains(&name) {
            return refuse(format!(
                "{name} is not read from a file: use `corelog cluster config set`"
            ));
        }
        if definition.access == ConfigAccess::Informational
            || name == MAINTENANCE_ENABLE
            || name == CORDONED_LOG_DIRS && !value.trim().is_empty()
        {
            return refuse(format!("{name} cannot be set here: {}", definition.documentation));
        }

        match definition.parse(value) {
            Ok(value) => self.configs.insert(definition.name, value),
            Err(message) => return refuse(message),
        };
        Ok(())
    }

    /// Checks that the configs are consistent with each other.
    ///
    /// # Errors
    /// `InvalidConfig`, naming two configs that contradict each other.
    pub fn check(&self) -> Result<(), Error> {
        let layers = ConfigLayers { local: Some(self), ..ConfigLayers::default() };
        match layers.broker_contradictions().pop() {
            Some((_, message)) => Err(Error::new(ErrorKind::InvalidConfig, message)),
            None => Ok(()),
        }
    }

    /// Stores a fact about this node, such as an address or a directory, under a config name that
    /// users can't set.
    ///
    /// # Panics
    /// If the name is unknown or the value is invalid.
    pub fn set_informational(&mut self, name: &str, value: &str) {
        let definition = broker_definition(name).expect("the config is in the table");
        let value = definition.parse(value).expect("a legal value");
        self.configs.insert(definition.name, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_of_a_file() {
        let mut local = StaticBrokerConfig::new(NodeId(1));
        local.set("num.partitions", " 3 ").unwrap();
        assert_eq!(local.get("num.partitions"), Some("3"));

        let error = local.set("num.partition", "3").unwrap_err();
        assert!(error.message.contains("did you mean num.partitions?"), "{error}");
        let error = local.set("num.partitions", "0").unwrap_err();
        assert!(error.message.contains("at least 1"), "{error}");
        let error = local.set("log.dirs", "/tmp").unwrap_err();
        assert!(error.message.contains("cannot be set"), "{error}");
        let error = local.set(crate::REGISTRY_ID_FLOOR, "5000").unwrap_err();
        assert!(error.message.contains("cluster config set"), "{error}");

        local.set_informational("log.dirs", "/tmp");
        assert_eq!(local.get("log.dirs"), Some("/tmp"));
    }

    #[test]
    fn a_file_that_contradicts_itself() {
        let mut local = StaticBrokerConfig::new(NodeId(1));
        let heartbeat = "group.consumer.heartbeat.interval.ms";
        let session = "group.consumer.session.timeout.ms";

        local.set(heartbeat, "60000").unwrap();
        let error = local.check().unwrap_err();
        assert!(error.message.contains(session), "{error}");

        local.set(session, "60000").unwrap();
        assert!(local.check().is_err());

        local.set(session, "60001").unwrap();
        assert_eq!(local.check(), Ok(()));
    }

    #[test]
    fn a_retention_of_nothing_is_refused() {
        let mut local = StaticBrokerConfig::new(NodeId(1));
        for name in ["log.retention.ms", "log.retention.minutes", "log.retention.hours"] {
            for bad in ["0", "-2"] {
                let error = local.set(name, bad).unwrap_err();
                assert!(error.message.contains("at least 1, or -1"), "{error}");
            }
            local.set(name, "1").unwrap();
            local.set(name, "-1").unwrap();
        }
    }
}
