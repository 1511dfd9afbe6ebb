//! Warnings about stored configs that this version would reject.

use super::MetadataImage;
use crate::config::{ConfigDefinition, Configs, broker_definition, find_topic_definition};

/// The maximum number of warnings about stored configs. More would only flood the log.
const CONFIG_WARNINGS_MAX: usize = 32;

impl MetadataImage {
    /// Returns a warning for each stored config that an earlier version accepted and this version
    /// would reject. Such configs stay in effect until they are changed.
    pub fn config_warnings(&self) -> Vec<String> {
        let layers = self.layers();
        let mut warnings: Vec<String> = [layers.per_broker, layers.broker_defaults]
            .into_iter()
            .flatten()
            .flat_map(|configs| legacy_value_errors(configs, broker_definition))
            .collect();

        let contradictions = layers.broker_contradictions();
        warnings.extend(contradictions.into_iter().map(|(_, message)| message));

        for topic in self.topics().filter(|topic| !topic.configs().is_empty()) {
            let violations = layers.topic_contradictions(topic.configs()).into_iter();
            // Violations that the topic only inherits have been reported above.
            let violations = violations.filter(|(constraint, _)| {
                topic.configs().keys().any(|name| constraint.involves(name))
            });
            let violations = violations.map(|(_, message)| message);
            let messages =
                violations.chain(legacy_value_errors(topic.configs(), find_topic_definition));
            warnings.extend(messages.map(|message| format!("topic {}: {message}", topic.name)));
        }

        warnings.truncate(CONFIG_WARNINGS_MAX);
        warnings
    }
}

/// Returns the validation error of each value that was valid in an earlier version and no longer
/// is.
fn legacy_value_errors(
    configs: &Configs,
    find: impl Fn(&str) -> Option<&'static ConfigDefinition>,
) -> impl Iterator<Item = String> {
    configs.iter().filter_map(move |(name, value)| {
        let definition = find(name)?;
        definition.parse_stored(value)?;
        definition.parse(value).err()
    })
}
