//! Configuration of topics and brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::NodeId;
use corelog_wire::kafka::{
    ConfigSource, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResponse, ErrorCode, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResource, IncrementalAlterConfigsResponse, IncrementalAlterableConfig,
};

use crate::backoff::Backoff;
use crate::client::ANY_VERSION;
use crate::error::check;
use crate::{Client, Error, Kind, Reply};

/// Kafka's number of a topic's configuration.
const TOPIC: i8 = 2;
/// Kafka's number of a group's configuration.
pub(crate) const GROUP: i8 = 32;
/// So many topics are asked for at a time.
const TOPICS_MAX: usize = 1_000;

/// By key.
type Values = BTreeMap<String, String>;

/// Whose configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ConfigResource {
    Topic(String),
    Group(String),
    Broker(NodeId),
    /// The log levels of a running broker.
    BrokerLogger(NodeId),
}

impl ConfigResource {
    /// Kafka's number of the kind, and the name.
    fn parts(&self) -> (i8, String) {
        match self {
            Self::Topic(name) => (TOPIC, name.clone()),
            Self::Group(name) => (GROUP, name.clone()),
            Self::Broker(node) => (4, node.to_string()),
            Self::BrokerLogger(node) => (8, node.to_string()),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigEntry {
    pub name: String,
    /// None if it is null, or sensitive and not shown.
    pub value: Option<String>,
    pub source: ConfigSource,
    pub read_only: bool,
    pub sensitive: bool,
}

impl ConfigEntry {
    pub(crate) fn of(config: &DescribeConfigsResourceResult<'_>) -> Self {
        Self {
            name: config.name.to_string(),
            value: config.value.map(str::to_string),
            source: ConfigSource::from_number(config.config_source),
            read_only: config.read_only,
            sensitive: config.is_sensitive,
        }
    }
}

/// One step of a change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ConfigChange {
    Set(String, String),
    /// Back to the default.
    Delete(String),
    /// Adds to a list.
    Append(String, String),
    /// Takes from a list.
    Subtract(String, String),
}

impl ConfigChange {
    fn wire(&self) -> IncrementalAlterableConfig<'_> {
        let (name, config_operation, value) = match self {
            Self::Set(name, value) => (name, 0, Some(value)),
            Self::Delete(name) => (name, 1, None),
            Self::Append(name, value) => (name, 2, Some(value)),
            Self::Subtract(name, value) => (name, 3, Some(value)),
        };
        IncrementalAlterableConfig {
            name,
            config_operation,
            value: value.map(String::as_str),
        }
    }
}

impl Client {
    /// Every setting of a resource, with defaults.
    ///
    /// # Errors
    /// If the cluster cannot be asked, or refuses.
    pub async fn describe_configs(
        &self,
        resource: &ConfigResource,
    ) -> Result<Vec<ConfigEntry>, Error> {
        let (resource_type, name) = resource.parts();
        let asked = DescribeConfigsResource {
            resource_type,
            resource_name: &name,
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest {
            resources: vec![asked].into(),
            ..Default::default()
        };
        let asked = self.answered(|| self.configs_of(resource, &request));
        described(&asked.await?, &name)
    }

    /// One setting of many topics, by topic. Those that are gone by now are left out.
    ///
    /// # Errors
    /// If the cluster cannot be asked.
    pub async fn topics_setting(
        &self,
        topics: &[&str],
        key: &str,
    ) -> Result<BTreeMap<String, String>, Error> {
        let found = self.topics_settings(topics, &[key]).await?.into_iter();
        Ok(found
            .filter_map(|(topic, values)| Some((topic, values.ok()?.remove(key)?)))
            .collect())
    }

    /// The effective values of some settings, by topic and key. Each topic has its own outcome.
    ///
    /// # Errors
    /// If the cluster cannot be asked.
    pub async fn topics_settings(
        &self,
        topics: &[&str],
        keys: &[&str],
    ) -> Result<BTreeMap<String, Result<Values, Error>>, Error> {
        let mut found = BTreeMap::new();
        for topics in topics.chunks(TOPICS_MAX) {
            let mut asked = Vec::new();
            for name in topics {
                asked.push(DescribeConfigsResource {
                    resource_type: TOPIC,
                    resource_name: name,
                    configuration_keys: Some(keys.to_vec().into()),
                });
            }
            let request = DescribeConfigsRequest {
                resources: asked.into(),
                ..Default::default()
            };
            let reply = self.answered(|| self.call_any(&request)).await?;
            let response: DescribeConfigsResponse<'_> = reply.read()?;
            for topic in response.results.iter() {
                let name = topic.resource_name;
                let checked = check(topic.error_code, topic.error_message, || {
                    format!("read the configuration of '{name}'")
                });
                let values = topic
                    .configs
                    .iter()
                    .filter_map(|config| Some((config.name.to_owned(), config.value?.to_owned())));
                found.insert(name.to_owned(), checked.map(|()| values.collect()));
            }
        }
        Ok(found)
    }

    /// Sets values on many topics. Each topic has its own outcome: it takes all of its values, or none.
    ///
    /// # Errors
    /// If the cluster cannot be asked.
    pub async fn set_topics_settings(
        &self,
        topics: &[(&str, &Values)],
        validate_only: bool,
    ) -> Result<BTreeMap<String, Result<(), Error>>, Error> {
        let mut outcomes = BTreeMap::new();
        // Kafka's controller takes 10,000 records per request, and writes one per value.
        for topics in topics.chunks(TOPICS_MAX / 4) {
            let mut resources = Vec::new();
            for (topic, values) in topics {
                let configs = values
                    .iter()
                    .map(|(name, value)| IncrementalAlterableConfig {
                        name,
                        config_operation: 0,
                        value: Some(value.as_str()),
                    });
                resources.push(IncrementalAlterConfigsResource {
                    resource_type: TOPIC,
                    resource_name: topic,
                    configs: configs.collect(),
                });
            }
            let request = IncrementalAlterConfigsRequest {
                resources: resources.into(),
                validate_only,
            };
            let reply = self
                .answered(|| self.call_controller(&request, Duration::ZERO))
                .await?;
            let response: IncrementalAlterConfigsResponse<'_> = reply.read()?;
            for result in response.responses.iter() {
                let name = result.resource_name;
                let outcome = check(result.error_code, result.error_message, || {
                    format!("change the configuration of '{name}'")
                });
                outcomes.insert(name.to_owned(), outcome);
            }
        }
        Ok(outcomes)
    }

    /// A broker's own settings are known only to itself.
    async fn configs_of(
        &self,
        resource: &ConfigResource,
        request: &DescribeConfigsRequest<'_>,
    ) -> Result<Reply, Error> {
        match resource {
            ConfigResource::Topic(_) | ConfigResource::Group(_) => self.call_any(request).await,
            ConfigResource::Broker(node) | ConfigResource::BrokerLogger(node) => {
                self.call_node(*node, ANY_VERSION, request, Duration::ZERO)
                    .await
            }
        }
    }

    /// Changes single settings; all of the changes, or none. Brokers since 2.3.
    ///
    /// # Errors
    /// If the cluster cannot be asked, or refuses.
    pub async fn alter_configs(
        &self,
        resource: &ConfigResource,
        changes: &[ConfigChange],
        validate_only: bool,
    ) -> Result<(), Error> {
        let (resource_type, name) = resource.parts();
        let altered = IncrementalAlterConfigsResource {
            resource_type,
            resource_name: &name,
            configs: changes.iter().map(ConfigChange::wire).collect(),
        };
        let request = IncrementalAlterConfigsRequest {
            resources: vec![altered].into(),
            validate_only,
        };
        let mut backoff = Backoff::new(self);
        loop {
            let asked = match resource {
                ConfigResource::Topic(_) | ConfigResource::Group(_) => {
                    self.call_controller(&request, Duration::ZERO).await
                }
                ConfigResource::Broker(node) | ConfigResource::BrokerLogger(node) => {
                    self.call_node(*node, ANY_VERSION, &request, Duration::ZERO)
                        .await
                }
            };
            match asked.and_then(|reply| altered_by(&reply, &name)) {
                Ok(()) => return Ok(()),
                // Elsewhere a client waits until a topic is known; who changes one means one that is.
                Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                    return Err(error);
                }
                Err(error) => self.recover(&mut backoff, error).await?,
            }
        }
    }
}

fn altered_by(reply: &Reply, name: &str) -> Result<(), Error> {
    let response: IncrementalAlterConfigsResponse<'_> = reply.read()?;
    for result in response.responses.iter() {
        check(result.error_code, result.error_message, || {
            format!("change the configuration of '{name}'")
        })?;
    }
    Ok(())
}

fn described(reply: &Reply, name: &str) -> Result<Vec<ConfigEntry>, Error> {
    let response: DescribeConfigsResponse<'_> = reply.read()?;
    let Some(result) = response.results.first() else {
        let context = format!("the broker says nothing of the configuration of '{name}'");
        return Err(Error::new(Kind::Protocol, context));
    };
    check(result.error_code, result.error_message, || {
        format!("read the configuration of '{name}'")
    })?;
    let configs = result.configs.iter();
    Ok(configs.map(|config| ConfigEntry::of(&config)).collect())
}
