//! Which topic takes the dead letters of a share group (KIP-1191).

use super::Image;
use crate::config::{
    DEAD_LETTER_TOPIC, TAKES_DEAD_LETTERS, broker_definition, group_definition, topic_definition,
};
use crate::{Error, Kind};

const COPIES: &str = "errors.deadletterqueue.copy.record.enable";
const CREATES: &str = "errors.deadletterqueue.auto.create.topics.enable";
const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";

impl Image {
    /// The name of a group's dead-letter topic. The topic need not exist.
    pub fn dead_letter_topic(&self, group: &str) -> Option<&str> {
        let name = self.group_configs(group)?.get(DEAD_LETTER_TOPIC)?;
        Some(name.as_str()).filter(|name| !name.is_empty())
    }

    /// Whether a group's dead letters have the keys and values of their originals.
    pub fn copies_dead_letters(&self, group: &str) -> bool {
        let own = self.group_configs(group);
        own.is_some_and(|own| self.layers().topic_value(own, group_definition(COPIES)) == "true")
    }

    /// Whether this node may write dead letters to a topic, or create it for them if it doesn't exist.
    ///
    /// # Errors
    /// `InvalidConfig`, with the setting that forbids it.
    pub fn check_dead_letter_topic(&self, name: &str) -> Result<(), Error> {
        let layers = self.layers();
        let of_broker = |name| {
            let definition = broker_definition(name).expect("a name of the table");
            layers.broker_value(definition).unwrap_or_default()
        };
        let prefix = of_broker(PREFIX);
        let takes = topic_definition(TAKES_DEAD_LETTERS);
        let why = match self.topic_named(name) {
            _ if !name.starts_with(&prefix) => {
                format!("the name of topic {name} doesn't start with {prefix:?} ({PREFIX})")
            }
            Some(topic) if layers.topic_value(topic.configs(), takes) != "true" => {
                format!("topic {name} takes no dead letters: set {TAKES_DEAD_LETTERS}=true on it")
            }
            None if of_broker(CREATES) != "true" => {
                format!(
                    "topic {name} doesn't exist: create it with {TAKES_DEAD_LETTERS}=true, or set {CREATES}=true"
                )
            }
            _ => return Ok(()),
        };
        Err(Error::new(Kind::InvalidConfig, why))
    }
}
