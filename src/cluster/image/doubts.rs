//! What stands in the metadata and would be refused today.

use super::Image;
use crate::config::{Configs, Definition, broker_definition, find_topic_definition};

/// A log is for reading: more of them say nothing new.
const DOUBTS_MAX: usize = 32;

impl Image {
    /// Configurations that an earlier version took and this one refuses, a sentence each: they count as
    /// they did, until somebody changes them.
    pub fn doubts(&self) -> Vec<String> {
        let layers = self.layers();
        let mut doubts: Vec<String> = [layers.broker, layers.brokers]
            .into_iter()
            .flatten()
            .flat_map(|configs| refused(configs, broker_definition))
            .collect();
        let contradictions = layers.broker_contradictions();
        doubts.extend(contradictions.into_iter().map(|(_, why)| why));
        for topic in self.topics().filter(|topic| !topic.configs().is_empty()) {
            let own = layers.topic_contradictions(topic.configs()).into_iter();
            // Those of all topics are told above.
            let own = own.filter(|(pair, _)| topic.configs().keys().any(|name| pair.has(name)));
            let own = own.map(|(_, why)| why);
            let all = own.chain(refused(topic.configs(), find_topic_definition));
            doubts.extend(all.map(|why| format!("topic {}: {why}", topic.name)));
        }
        doubts.truncate(DOUBTS_MAX);
        doubts
    }
}

fn refused(
    configs: &Configs,
    find: impl Fn(&str) -> Option<&'static Definition>,
) -> impl Iterator<Item = String> {
    configs.iter().filter_map(move |(name, value)| {
        let definition = find(name)?;
        definition.stored(value)?;
        definition.parse(value).err()
    })
}
