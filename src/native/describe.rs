//! Describes a topic's effective settings.

use corelog_base::ColdSort;
use corelog_wire::kafka::ConfigSource;
use corelog_wire::native::Api;
use corelog_wire::native::v1::{DescribeTopicRequest, DescribeTopicResponse};

use crate::error::check_code;
use crate::{Client, Error};

/// A topic's replication factor and effective settings, including defaults.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicDescription {
    /// The number of replicas per partition. If partitions differ, it is the lowest.
    pub replicas: i16,
    /// All settings, sorted by name.
    pub configs: Vec<TopicConfig>,
}

/// One effective setting of a topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicConfig {
    /// The setting's Kafka name, such as `retention.ms`, or corelog's own, such as `durability`.
    pub name: String,
    /// The value. `None` if there is none, or if it is secret.
    pub value: Option<String>,
    /// The origin of the value, such as the topic or a default.
    pub source: ConfigSource,
}

impl TopicDescription {
    /// Returns the value of a setting, if it has one.
    pub fn config(&self, name: &str) -> Option<&str> {
        let config = self.configs.iter().find(|config| config.name == name)?;
        config.value.as_deref()
    }
}

impl Client {
    /// Fetches a topic's replication factor, and its effective settings with their sources.
    ///
    /// # Errors
    /// `Broker(UNKNOWN_TOPIC_OR_PARTITION)` if the topic doesn't exist.
    ///
    /// # Cancel safety
    /// Cancel safe: the call only reads.
    pub async fn describe_topic(&self, name: &str) -> Result<TopicDescription, Error> {
        let request = DescribeTopicRequest { name: name.to_owned() };

        self.call_any_node(Api::DescribeTopic, &request, |reply| {
            let response = reply.meta.read::<DescribeTopicResponse>()?;
            check_code(response.error.to_native(), &response.message, || {
                format!("describe topic '{name}'")
            })?;

            let configs = response.configs.iter().map(|config| TopicConfig {
                name: config.name.as_str().to_owned(),
                value: config.value.as_ref().map(|value| value.as_str().to_owned()),
                source: ConfigSource::from_number(config.source),
            });
            let mut configs: Vec<TopicConfig> = configs.collect();
            configs.cold_sort_by(|a, b| a.name.cmp(&b.name));
            Ok(TopicDescription { replicas: response.replicas.to_native(), configs })
        })
        .await
    }
}
