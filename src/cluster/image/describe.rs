//! What DescribeConfigs tells: every configuration with its value, source and synonyms.

use corelog_base::NodeId;

use super::{Image, Topic};
use crate::config::{
    Access, ConfigSource, ConfigType, Configs, Definition, Layers, broker_definitions,
    group_definitions, topic_definitions,
};

/// One of the values that count for a configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigSynonym {
    pub name: &'static str,
    /// None if it must not be shown.
    pub value: Option<String>,
    pub source: ConfigSource,
}

/// A configuration as clients are told of it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedConfig {
    pub name: &'static str,
    /// None if there is none, or it must not be shown.
    pub value: Option<String>,
    pub source: ConfigSource,
    pub kind: ConfigType,
    pub read_only: bool,
    pub sensitive: bool,
    /// The value that counts first, then what would count without it.
    pub synonyms: Vec<ConfigSynonym>,
    pub documentation: &'static str,
}

impl Image {
    /// Every configuration of a topic.
    pub fn describe_topic(&self, topic: &Topic) -> Vec<DescribedConfig> {
        self.describe_topic_of(topic.configs())
    }

    /// Every configuration of a topic on which these are set.
    pub fn describe_topic_of(&self, configs: &Configs) -> Vec<DescribedConfig> {
        self.with_limits(self.describe_with(configs, topic_definitions()))
    }

    /// No batch is decompressed beyond the largest request, so that is the default which counts. A value that somebody
    /// has set is told as it is: tools that compare it with their own would set it again and again.
    fn with_limits(&self, mut all: Vec<DescribedConfig>) -> Vec<DescribedConfig> {
        let is_bounded = |config: &&mut DescribedConfig| {
            config.name == "max.decompressed.message.bytes"
                && config.source == ConfigSource::Default
        };
        if let Some(config) = all.iter_mut().find(is_bounded) {
            config.value = Some(self.broker_settings().request_bytes_max.to_string());
            for synonym in &mut config.synonyms {
                synonym.value.clone_from(&config.value);
            }
        }
        all
    }

    /// Every configuration of a group, whether there is one or not.
    pub fn describe_group(&self, group: &str) -> Vec<DescribedConfig> {
        let none = Configs::new();
        let configs = self.group_configs(group).unwrap_or(&none);
        self.describe_with(configs, group_definitions())
    }

    fn describe_with(
        &self,
        configs: &Configs,
        definitions: &'static [Definition],
    ) -> Vec<DescribedConfig> {
        let layers = self.layers();
        let describe = |definition: &'static Definition| {
            let found = layers.topic_values(configs, definition);
            let (values, synonyms) = found
                .map(|found| {
                    let synonym = ConfigSynonym {
                        name: found.name,
                        value: Some(found.written),
                        source: found.source,
                    };
                    (found.value, synonym)
                })
                .unzip();
            described(definition, values, synonyms)
        };
        definitions.iter().map(describe).collect()
    }

    /// Every configuration of a broker. The file of another node is not known here: its values
    /// are told without that layer.
    pub fn describe_broker(&self, node: NodeId) -> Vec<DescribedConfig> {
        let layers = Layers {
            broker: self.broker_configs(node),
            brokers: Some(self.brokers_configs()),
            local: (node == self.local().node()).then(|| self.local()),
            ..self.layers()
        };
        let describe = |definition: &'static Definition| {
            let (values, synonyms) = layers
                .broker_values(definition)
                .map(|(source, value)| {
                    let synonym = ConfigSynonym {
                        name: definition.name,
                        value: Some(value.clone()),
                        source,
                    };
                    (value, synonym)
                })
                .unzip();
            described(definition, values, synonyms)
        };
        self.with_limits(broker_definitions().iter().map(describe).collect())
    }

    /// What is set for all brokers (Kafka's resource BROKER with an empty name), and only that.
    pub fn describe_brokers(&self) -> Vec<DescribedConfig> {
        let set = broker_definitions().iter().filter_map(|definition| {
            let value = self.brokers_configs().get(definition.name)?;
            let synonym = ConfigSynonym {
                name: definition.name,
                value: Some(value.clone()),
                source: ConfigSource::DynamicDefaultBroker,
            };
            Some(described(definition, vec![value.clone()], vec![synonym]))
        });
        set.collect()
    }
}

fn described(
    definition: &'static Definition,
    values: Vec<String>,
    mut synonyms: Vec<ConfigSynonym>,
) -> DescribedConfig {
    let sensitive = definition.kind == ConfigType::Password;
    if sensitive {
        synonyms.iter_mut().for_each(|synonym| synonym.value = None);
    }
    DescribedConfig {
        name: definition.name,
        value: values.into_iter().next().filter(|_| !sensitive),
        source: synonyms.first().map_or(ConfigSource::Default, |s| s.source),
        kind: definition.kind,
        read_only: matches!(definition.access, Access::Told | Access::File),
        sensitive,
        synonyms,
        documentation: definition.meaning(),
    }
}
