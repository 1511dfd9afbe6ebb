//! The layers through which a configuration is found.

use std::collections::BTreeMap;

use super::{Access, Definition, Local, broker_definition, is_shared};

/// Values by the names of their configurations.
pub(crate) type Configs = BTreeMap<String, String>;

/// Where a value comes from. The names and the order are Kafka's.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ConfigSource {
    /// Set on the topic.
    DynamicTopic,
    /// Set on the group.
    DynamicGroup,
    /// Set on this broker while it runs.
    DynamicBroker,
    /// Set on all brokers while they run.
    DynamicDefaultBroker,
    /// From the node's configuration file or command line.
    StaticBroker,
    Default,
    /// The level of a logger: Kafka's tools show those of this source alone.
    DynamicBrokerLogger,
}

/// What lies below a topic's own configurations, for this node: the broker's dynamic ones, those
/// of all brokers, the configuration file, and the defaults. For a setting that belongs to the cluster, the cluster's
/// record takes the place of the file, and a value for one of several brokers doesn't count.
///
/// A value that is refused now, and that an earlier version took, counts as it did then. One that never
/// was legal is passed over.
#[derive(Clone, Copy, Default)]
pub(crate) struct Layers<'a> {
    pub(crate) broker: Option<&'a Configs>,
    pub(crate) brokers: Option<&'a Configs>,
    pub(crate) local: Option<&'a Local>,
    /// None until the cluster has recorded its settings.
    pub(crate) cluster: Option<&'a Configs>,
    /// The most members that the cluster ever had: some defaults follow it.
    pub(crate) members_most: u32,
}

/// How many replicas a topic has by default, in a cluster that ever had as many members.
const REPLICATION: (u32, &str) = (3, "3");

impl<'a> Layers<'a> {
    /// Every layer that has a legal value, the one that counts first.
    pub(crate) fn broker_values(
        &self,
        definition: &'static Definition,
    ) -> impl Iterator<Item = (ConfigSource, String)> + use<'a> {
        let of = |configs: Option<&'a Configs>| configs.and_then(|c| c.get(definition.name));
        let cluster = self.cluster.filter(|_| is_shared(definition.name));
        let broker = self
            .broker
            .filter(|_| cluster.is_none() || self.members_most <= 1);
        let file = match cluster {
            Some(_) => of(cluster).map(String::as_str),
            None => self.local.and_then(|local| local.get(definition.name)),
        };
        let layers = [
            (ConfigSource::DynamicBroker, of(broker).map(String::as_str)),
            (
                ConfigSource::DynamicDefaultBroker,
                of(self.brokers).map(String::as_str),
            ),
            (ConfigSource::StaticBroker, file),
            (ConfigSource::Default, self.default(definition)),
        ];
        layers.into_iter().filter_map(|(source, value)| {
            let value = definition.stored(value?)?;
            Some((source, value))
        })
    }

    fn default(&self, definition: &'static Definition) -> Option<&'static str> {
        let (members, replicas) = REPLICATION;
        match definition.name {
            "default.replication.factor"
            | "offsets.topic.replication.factor"
            | "transaction.state.log.replication.factor"
                if self.members_most >= members =>
            {
                Some(replicas)
            }
            _ => definition.default,
        }
    }

    /// None if no layer has one, not even the default.
    pub(crate) fn broker_value(&self, definition: &'static Definition) -> Option<String> {
        self.broker_values(definition)
            .map(|(_, value)| value)
            .next()
    }

    /// What counts for a topic, or a group, that has these configurations.
    pub(crate) fn topic_value(&self, configs: &Configs, definition: &'static Definition) -> String {
        self.topic_values(configs, definition)
            .map(|found| found.value)
            .next()
            .expect("every configuration of topics and groups has a default")
    }

    /// Every value that a topic's or a group's configuration has in some layer, the one that counts first.
    pub(crate) fn topic_values(
        &self,
        configs: &Configs,
        definition: &'static Definition,
    ) -> impl Iterator<Item = Found> + use<'a> {
        let own = configs
            .get(definition.name)
            .and_then(|value| definition.stored(value))
            .map(|value| Found {
                source: match definition.access {
                    Access::Group => ConfigSource::DynamicGroup,
                    _ => ConfigSource::DynamicTopic,
                },
                name: definition.name,
                written: value.clone(),
                value,
            });
        let layers = *self;
        let below = definition.synonyms.iter().flat_map(move |(name, factor)| {
            let synonym = broker_definition(name).expect("a name of the table");
            layers
                .broker_values(synonym)
                .map(move |(source, written)| Found {
                    source,
                    name: synonym.name,
                    value: scale(&written, *factor),
                    written,
                })
        });
        let default = definition.default.map(|value| Found {
            source: ConfigSource::Default,
            name: definition.name,
            value: value.to_string(),
            written: value.to_string(),
        });
        // The synonyms' own default is the topic's, so it stands in for it.
        let default = default.filter(|_| definition.synonyms.is_empty());
        own.into_iter().chain(below).chain(default)
    }
}

/// A value in one layer.
pub(crate) struct Found {
    pub(crate) source: ConfigSource,
    /// Of the configuration that has it: the topic's, or a broker's synonym.
    pub(crate) name: &'static str,
    /// In the topic's unit.
    pub(crate) value: String,
    /// In the unit of `name`.
    pub(crate) written: String,
}

/// Hours or minutes in milliseconds; -1 stays "no bound".
pub(super) fn scale(value: &str, factor: i64) -> String {
    match value.parse::<i64>() {
        Ok(number) if factor != 1 && number >= 0 => number.saturating_mul(factor).to_string(),
        _ => value.to_string(),
    }
}
