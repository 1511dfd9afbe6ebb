//! Reads and changes the configuration of topics, groups and brokers.

use std::collections::BTreeMap;
use std::slice::Chunks;
use std::time::Duration;

use corelog_base::NodeId;
use corelog_wire::kafka::{
    ConfigSource, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResponse, DescribeConfigsResult, ErrorCode, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResource, IncrementalAlterConfigsResponse, IncrementalAlterableConfig,
};

use crate::error::check_code;
use crate::protocol::ANY_VERSION;
use crate::routing::backoff::Backoff;
use crate::{Client, Error, ErrorKind, Reply};

// Kafka's codes for the type of a resource that has a configuration.
const RESOURCE_TYPE_TOPIC: i8 = 2;
const RESOURCE_TYPE_BROKER: i8 = 4;
const RESOURCE_TYPE_BROKER_LOGGER: i8 = 8;
const RESOURCE_TYPE_GROUP: i8 = 32;

// Kafka's codes for the operations of IncrementalAlterConfigs.
const CONFIG_OPERATION_SET: i8 = 0;
const CONFIG_OPERATION_DELETE: i8 = 1;
const CONFIG_OPERATION_APPEND: i8 = 2;
const CONFIG_OPERATION_SUBTRACT: i8 = 3;

/// The most topics in one DescribeConfigs request.
const DESCRIBE_TOPICS_MAX: usize = 1_000;
/// The most groups in one DescribeConfigs request.
const DESCRIBE_GROUPS_MAX: usize = 500;
/// The most topics in one IncrementalAlterConfigs request. Kafka's controller accepts 10,000
/// records per request, and writes one per value.
const ALTER_TOPICS_MAX: usize = 250;

/// Configuration values by key.
type ConfigValues = BTreeMap<String, String>;

/// A resource whose configuration can be read and changed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ConfigResource {
    Topic(String),
    Group(String),
    Broker(NodeId),
    /// A broker that can't be reached. Another broker responds for it, without the values of its
    /// configuration file. Apache Kafka refuses this.
    OfflineBroker(NodeId),
    /// The values that are set at run time for all brokers.
    AllBrokers,
    /// The log levels of a running broker.
    BrokerLogger(NodeId),
}

impl ConfigResource {
    /// Returns the words for this resource in an error message.
    fn label(&self) -> String {
        match self {
            Self::AllBrokers => "all brokers".to_owned(),
            Self::Broker(node) | Self::OfflineBroker(node) => format!("broker {node}"),
            _ => format!("'{}'", self.type_and_name().1),
        }
    }

    /// Returns the resource type and resource name that Kafka's requests use.
    fn type_and_name(&self) -> (i8, String) {
        match self {
            Self::Topic(name) => (RESOURCE_TYPE_TOPIC, name.clone()),
            Self::Group(name) => (RESOURCE_TYPE_GROUP, name.clone()),
            Self::Broker(node) | Self::OfflineBroker(node) => {
                (RESOURCE_TYPE_BROKER, node.to_string())
            }
            Self::AllBrokers => (RESOURCE_TYPE_BROKER, String::new()),
            Self::BrokerLogger(node) => (RESOURCE_TYPE_BROKER_LOGGER, node.to_string()),
        }
    }
}

/// One setting of a resource, with its effective value and the source of that value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigEntry {
    pub name: String,
    /// The effective value, or `None` if it is null or is hidden as sensitive.
    pub value: Option<String>,
    pub source: ConfigSource,
    pub read_only: bool,
    pub sensitive: bool,
}

impl ConfigEntry {
    fn from_wire(config: &DescribeConfigsResourceResult<'_>) -> Self {
        Self {
            name: config.name.to_string(),
            value: config.value.map(str::to_string),
            source: ConfigSource::from_number(config.config_source),
            read_only: config.read_only,
            sensitive: config.is_sensitive,
        }
    }
}

/// A change to one setting. Each variant holds the key, and then the value if it needs one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ConfigChange {
    Set(String, String),
    /// Resets the setting to its default.
    Delete(String),
    /// Adds the value to a setting that is a list.
    Append(String, String),
    /// Removes the value from a setting that is a list.
    Subtract(String, String),
}

impl ConfigChange {
    /// Converts the change to an entry of IncrementalAlterConfigs.
    fn to_wire(&self) -> IncrementalAlterableConfig<'_> {
        let (name, config_operation, value) = match self {
            Self::Set(name, value) => (name, CONFIG_OPERATION_SET, Some(value)),
            Self::Delete(name) => (name, CONFIG_OPERATION_DELETE, None),
            Self::Append(name, value) => (name, CONFIG_OPERATION_APPEND, Some(value)),
            Self::Subtract(name, value) => (name, CONFIG_OPERATION_SUBTRACT, Some(value)),
        };
        IncrementalAlterableConfig { name, config_operation, value: value.map(String::as_str) }
    }
}

impl Client {
    /// Returns every setting of a resource, including defaults.
    ///
    /// # Errors
    /// If the cluster cannot be reached, or refuses the request.
    pub async fn describe_configs(
        &self,
        resource: &ConfigResource,
    ) -> Result<Vec<ConfigEntry>, Error> {
        decode_config_entries(&self.request_configs(resource).await?, &resource.label())
    }

    /// Returns every setting of a topic, and whether a reassignment has pinned its replicas.
    /// Apache Kafka doesn't report that.
    ///
    /// # Errors
    /// If the cluster cannot be reached, or refuses the request.
    pub async fn describe_topic_configs(
        &self,
        topic: &str,
    ) -> Result<(Vec<ConfigEntry>, Option<bool>), Error> {
        let resource = ConfigResource::Topic(topic.to_owned());
        let reply = self.request_configs(&resource).await?;
        let entries = decode_config_entries(&reply, &resource.label())?;

        let response: DescribeConfigsResponse<'_> = reply.decode()?;
        let result = response.results.first().unwrap_or_default();
        let is_pinned = (result.corelog_pin != 0).then_some(result.corelog_pin > 0);
        Ok((entries, is_pinned))
    }

    /// Requests all settings of one resource, with retries.
    async fn request_configs(&self, resource: &ConfigResource) -> Result<Reply, Error> {
        let (resource_type, name) = resource.type_and_name();
        let requested = DescribeConfigsResource {
            resource_type,
            resource_name: &name,
            configuration_keys: None,
        };
        let request =
            DescribeConfigsRequest { resources: vec![requested].into(), ..Default::default() };

        self.with_retries(|| self.send_describe_configs(resource, &request)).await
    }

    /// Returns the effective value of `key` for each topic. Omits a topic that has no such value or
    /// reports an error, for example because it was deleted.
    ///
    /// # Errors
    /// If the cluster cannot be reached.
    pub async fn topics_setting(
        &self,
        topics: &[&str],
        key: &str,
    ) -> Result<BTreeMap<String, String>, Error> {
        let settings = self.topics_settings(topics, &[key]).await?.into_iter();
        Ok(settings
            .filter_map(|(topic, values)| Some((topic, values.ok()?.remove(key)?)))
            .collect())
    }

    /// Returns the effective values of `keys`, by topic and key. Each topic has its own outcome.
    ///
    /// # Errors
    /// If the cluster cannot be reached.
    pub async fn topics_settings(
        &self,
        topics: &[&str],
        keys: &[&str],
    ) -> Result<BTreeMap<String, Result<ConfigValues, Error>>, Error> {
        let chunks = topics.chunks(DESCRIBE_TOPICS_MAX);
        self.describe_configs_in_chunks(RESOURCE_TYPE_TOPIC, chunks, Some(keys), |result| {
            check_code(result.error_code, result.error_message, || {
                format!("read the configuration of '{}'", result.resource_name)
            })?;
            let values = result
                .configs
                .iter()
                .filter_map(|config| Some((config.name.to_owned(), config.value?.to_owned())));
            Ok(values.collect())
        })
        .await
    }

    /// Returns the settings that these topics don't inherit. Each topic has its own outcome.
    ///
    /// # Errors
    /// If the cluster cannot be reached.
    pub async fn topics_overrides(
        &self,
        topics: &[&str],
    ) -> Result<BTreeMap<String, Result<Vec<ConfigEntry>, Error>>, Error> {
        let chunks = topics.chunks(DESCRIBE_TOPICS_MAX);
        self.describe_configs_in_chunks(RESOURCE_TYPE_TOPIC, chunks, None, |result| {
            check_code(result.error_code, result.error_message, || {
                format!("read the configuration of '{}'", result.resource_name)
            })?;
            let entries = result.configs.iter().map(|config| ConfigEntry::from_wire(&config));
            Ok(entries.filter(|entry| entry.source == ConfigSource::Topic).collect())
        })
        .await
    }

    /// Returns all settings of these groups, including defaults. Each group has its own outcome.
    /// Kafka has group settings from 4.0 on.
    ///
    /// # Errors
    /// If the cluster cannot be reached.
    pub async fn groups_settings(
        &self,
        groups: &[&str],
    ) -> Result<BTreeMap<String, Result<Vec<ConfigEntry>, Error>>, Error> {
        let chunks = groups.chunks(DESCRIBE_GROUPS_MAX);
        self.describe_configs_in_chunks(RESOURCE_TYPE_GROUP, chunks, None, |result| {
            check_code(result.error_code, None, || format!("group '{}'", result.resource_name))?;
            let entries = result.configs.iter().map(|config| ConfigEntry::from_wire(&config));
            Ok(entries.collect())
        })
        .await
    }

    /// Sends one DescribeConfigs request per chunk of resource names, and returns the decoded
    /// results by name. Without `keys`, it requests all settings.
    async fn describe_configs_in_chunks<T>(
        &self,
        resource_type: i8,
        name_chunks: Chunks<'_, &str>,
        keys: Option<&[&str]>,
        decode: fn(&DescribeConfigsResult<'_>) -> T,
    ) -> Result<BTreeMap<String, T>, Error> {
        let mut outcomes = BTreeMap::new();
        for names in name_chunks {
            let mut resources = Vec::new();
            for name in names {
                resources.push(DescribeConfigsResource {
                    resource_type,
                    resource_name: name,
                    configuration_keys: keys.map(|keys| keys.to_vec().into()),
                });
            }
            let request =
                DescribeConfigsRequest { resources: resources.into(), ..Default::default() };

            let reply = self.with_retries(|| self.call_any_broker(&request)).await?;
            let response: DescribeConfigsResponse<'_> = reply.decode()?;
            for result in response.results.iter() {
                outcomes.insert(result.resource_name.to_owned(), decode(&result));
            }
        }

        Ok(outcomes)
    }

    /// Sets configuration values on many topics. Each topic has its own outcome: either all of its
    /// values are set, or none.
    ///
    /// # Errors
    /// If the cluster cannot be reached.
    pub async fn set_topics_settings(
        &self,
        topics: &[(&str, &ConfigValues)],
        validate_only: bool,
    ) -> Result<BTreeMap<String, Result<(), Error>>, Error> {
        let mut outcomes = BTreeMap::new();
        for chunk in topics.chunks(ALTER_TOPICS_MAX) {
            let mut resources = Vec::new();
            for (topic, values) in chunk {
                let configs = values.iter().map(|(name, value)| IncrementalAlterableConfig {
                    name,
                    config_operation: CONFIG_OPERATION_SET,
                    value: Some(value.as_str()),
                });
                resources.push(IncrementalAlterConfigsResource {
                    resource_type: RESOURCE_TYPE_TOPIC,
                    resource_name: topic,
                    configs: configs.collect(),
                });
            }
            let request =
                IncrementalAlterConfigsRequest { resources: resources.into(), validate_only };

            let reply =
                self.with_retries(|| self.call_controller(&request, Duration::ZERO)).await?;
            let response: IncrementalAlterConfigsResponse<'_> = reply.decode()?;
            for result in response.responses.iter() {
                let name = result.resource_name;
                let outcome = check_code(result.error_code, result.error_message, || {
                    format!("change the configuration of '{name}'")
                });
                outcomes.insert(name.to_owned(), outcome);
            }
        }

        Ok(outcomes)
    }

    /// Sends `request` to a broker that can describe `resource`. Only a broker itself has its own
    /// settings.
    async fn send_describe_configs(
        &self,
        resource: &ConfigResource,
        request: &DescribeConfigsRequest<'_>,
    ) -> Result<Reply, Error> {
        match resource {
            ConfigResource::Topic(_)
            | ConfigResource::Group(_)
            | ConfigResource::OfflineBroker(_)
            | ConfigResource::AllBrokers => self.call_any_broker(request).await,
            ConfigResource::Broker(node) | ConfigResource::BrokerLogger(node) => {
                self.call_node(*node, ANY_VERSION, request, Duration::ZERO).await
            }
        }
    }

    /// Changes individual settings of a resource, either all or none. Needs Kafka 2.3 or later.
    ///
    /// # Errors
    /// If the cluster cannot be reached, or refuses the request.
    pub async fn alter_configs(
        &self,
        resource: &ConfigResource,
        changes: &[ConfigChange],
        validate_only: bool,
    ) -> Result<(), Error> {
        let (resource_type, name) = resource.type_and_name();
        let altered = IncrementalAlterConfigsResource {
            resource_type,
            resource_name: &name,
            configs: changes.iter().map(ConfigChange::to_wire).collect(),
        };
        let request =
            IncrementalAlterConfigsRequest { resources: vec![altered].into(), validate_only };

        let mut backoff = Backoff::new(self);
        loop {
            let result = match resource {
                ConfigResource::Topic(_)
                | ConfigResource::Group(_)
                | ConfigResource::OfflineBroker(_)
                | ConfigResource::AllBrokers => {
                    self.call_controller(&request, Duration::ZERO).await
                }
                ConfigResource::Broker(node) | ConfigResource::BrokerLogger(node) => {
                    self.call_node(*node, ANY_VERSION, &request, Duration::ZERO).await
                }
            };
            match result.and_then(|reply| check_alter_response(&reply, &resource.label())) {
                Ok(()) => return Ok(()),
                // Kafka counts this code as retriable, and other calls wait for the topic to
                // appear. A change is meant for a topic that exists, so it fails at once.
                Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                    return Err(error);
                }
                Err(error) => self.prepare_retry(&mut backoff, error).await?,
            }
        }
    }
}

/// Returns the first error in an IncrementalAlterConfigs response for the resource `label`.
fn check_alter_response(reply: &Reply, label: &str) -> Result<(), Error> {
    let response: IncrementalAlterConfigsResponse<'_> = reply.decode()?;
    for result in response.responses.iter() {
        check_code(result.error_code, result.error_message, || {
            format!("change the configuration of {label}")
        })?;
    }
    Ok(())
}

/// Returns the settings in a DescribeConfigs response for the single resource `label`.
fn decode_config_entries(reply: &Reply, label: &str) -> Result<Vec<ConfigEntry>, Error> {
    let response: DescribeConfigsResponse<'_> = reply.decode()?;
    let Some(result) = response.results.first() else {
        let context = format!("the broker's response omits the configuration of {label}");
        return Err(Error::new(ErrorKind::Protocol, context));
    };

    check_code(result.error_code, result.error_message, || {
        format!("read the configuration of {label}")
    })?;
    let configs = result.configs.iter();
    Ok(configs.map(|config| ConfigEntry::from_wire(&config)).collect())
}
