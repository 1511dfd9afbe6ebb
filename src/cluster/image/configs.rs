//! Configurations change, and the settings that follow from them.

use std::sync::Arc;

use corelog_base::{MirrorTarget, NodeId, TopicId};

use super::{Change, Configs, Image, Topic};
use crate::config::{Layers, broker_definition};
use crate::names::is_internal;
use crate::record::{ConfigScope, ConfigsChanged};
use crate::{BrokerSettings, Durability, TopicSettings, throttle};

impl Image {
    /// What a node may be sent per second for replicas that catch up there, in bytes: its
    /// `follower.replication.throttled.rate`. None if that has no limit.
    pub fn follower_rate(&self, node: NodeId) -> Option<u64> {
        let name = "follower.replication.throttled.rate";
        let layers = Layers {
            broker: self.broker_configs(node),
            ..self.layers()
        };
        let value = layers.broker_value(broker_definition(name)?)?;
        throttle::bytes(value.parse().ok()?)
    }

    pub(super) fn configure(&mut self, changed: &ConfigsChanged) -> Change {
        let change = |configs: &mut Configs| {
            for (name, value) in &changed.changes {
                match value {
                    Some(value) => configs.insert(name.clone(), value.clone()),
                    None => configs.remove(name),
                };
            }
        };
        match &changed.scope {
            ConfigScope::Topic(id) => {
                let topic = self.topics.get_mut(id).expect("the topic is there");
                let mut topic = Topic::clone(topic);
                change(&mut topic.configs);
                keep_durable(&topic.name, &mut topic.configs);
                topic.settings = TopicSettings::resolve(&topic.configs, &self.layers());
                self.topics.insert(*id, Arc::new(topic));
                return Change::TopicConfigured { topic: *id };
            }
            ConfigScope::Group(group) => {
                let configs = self.groups.entry(group.clone()).or_default();
                change(configs);
                if configs.is_empty() {
                    self.groups.remove(group);
                }
                return Change::Nothing;
            }
            ConfigScope::Brokers => change(&mut self.brokers),
            ConfigScope::Broker(node) => {
                let configs = self.broker.entry(*node).or_default();
                change(configs);
                if configs.is_empty() {
                    self.broker.remove(node);
                }
            }
        }
        self.resolve_all();
        Change::BrokersConfigured
    }

    pub(super) fn set_mirror(&mut self, id: TopicId, target: &MirrorTarget) -> Change {
        let topic = self.topics.get_mut(&id).expect("the topic is there");
        Arc::make_mut(topic).mirror = Some(target.clone());
        Change::TopicConfigured { topic: id }
    }

    /// After a change of the layers below the topics' own.
    pub(super) fn resolve_all(&mut self) {
        self.settings = BrokerSettings::resolve(&self.layers());
        let mut topics = std::mem::take(&mut self.topics);
        for topic in topics.values_mut() {
            let settings = TopicSettings::resolve(&topic.configs, &self.layers());
            if settings != topic.settings {
                Arc::make_mut(topic).settings = settings;
            }
        }
        self.topics = topics;
    }
}

/// Internal topics are flushed, whatever other topics are by default: what a coordinator has answered
/// decides about records that are. They don't inherit the brokers' cleanup policy either: older versions have created
/// them without one of their own, and retention would delete the coordinators' state.
pub(super) fn keep_durable(name: &str, configs: &mut Configs) {
    if is_internal(name) {
        let disk = Durability::Disk.name();
        configs.insert("durability".to_owned(), disk.to_owned());
        configs
            .entry("cleanup.policy".to_owned())
            .or_insert_with(|| "compact".to_owned());
    }
}
