//! The topic configs by which a topic refuses records that name no schema of its subject. Their
//! names and values are Confluent's.

use super::{ConfigLayers, Configs, topic_definition};

pub(crate) const KEY_VALIDATION: &str = "confluent.key.schema.validation";
pub(crate) const KEY_STRATEGY: &str = "confluent.key.subject.name.strategy";
pub(crate) const VALUE_VALIDATION: &str = "confluent.value.schema.validation";
pub(crate) const VALUE_STRATEGY: &str = "confluent.value.subject.name.strategy";

pub(crate) const BY_TOPIC: &str = "io.confluent.kafka.serializers.subject.TopicNameStrategy";
const BY_RECORD: &str = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
const BY_TOPIC_AND_RECORD: &str = "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy";
/// The accepted values of the two strategies.
pub(crate) const STRATEGIES: &[&str] = &[BY_TOPIC, BY_RECORD, BY_TOPIC_AND_RECORD];

/// The rule by which the subject of a key or a value is named.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SubjectStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    Topic,
    /// The name of the record's type, such as `shop.Order`.
    Record,
    /// Both, as in `orders-shop.Order`.
    TopicAndRecord,
}

/// The strategies by which a topic validates its keys and its values. `None` validates nothing.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct SchemaValidation {
    pub key: Option<SubjectStrategy>,
    pub value: Option<SubjectStrategy>,
}

impl SchemaValidation {
    /// Returns whether keys or values are validated.
    pub fn is_on(self) -> bool {
        self != Self::default()
    }

    /// Computes the validation of a topic on which `configs` are set.
    pub(crate) fn resolve(configs: &Configs, layers: &ConfigLayers<'_>) -> Self {
        let text = |name| layers.resource_value(configs, topic_definition(name));
        let part = |validation, strategy| {
            (text(validation) == "true").then(|| match text(strategy).as_str() {
                BY_RECORD => SubjectStrategy::Record,
                BY_TOPIC_AND_RECORD => SubjectStrategy::TopicAndRecord,
                _ => SubjectStrategy::Topic,
            })
        };

        Self {
            key: part(KEY_VALIDATION, KEY_STRATEGY),
            value: part(VALUE_VALIDATION, VALUE_STRATEGY),
        }
    }
}
