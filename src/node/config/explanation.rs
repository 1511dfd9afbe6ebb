//! Every setting with its value, and where that comes from.

use corelog_cluster::broker_definitions;

use super::sources::{BROKER, Sources};
use crate::config::KEYS;
use crate::config::broker_configs::creates_topics;

/// One line of the list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Explained {
    pub name: String,
    pub value: String,
    /// A file, a variable, a flag, or `default`.
    pub from: String,
    /// Why it has no effect, if so.
    pub idle: Option<String>,
}

const DEFAULT: &str = "default";

/// corelog's own settings, Kafka's that are obeyed, and those that were given without effect.
pub fn explain(sources: &mut Sources) -> Vec<Explained> {
    sources.find_cluster();
    let row = |name: String, default: String| {
        let sources = sources.values.get(&name);
        let (value, from) = match sources {
            Some(value) => (value.text.clone(), value.from.clone()),
            None => (default, DEFAULT.to_owned()),
        };
        Explained {
            name,
            value,
            from,
            idle: None,
        }
    };
    let own = KEYS
        .iter()
        .map(|key| row(key.name.to_owned(), key.default().to_owned()));
    let kafkas = broker_definitions().iter().filter(|d| d.is_obeyed());
    let kafkas = kafkas.map(|definition| {
        let default = match definition.name {
            "auto.create.topics.enable" => creates_topics(&sources.settings).to_string(),
            _ => definition.default.unwrap_or("").to_owned(),
        };
        row(format!("{BROKER}{}", definition.name), default)
    });
    let idle = sources.idle().map(|idle| Explained {
        name: format!("{BROKER}{}", idle.name),
        value: idle.value.clone(),
        from: idle.from.clone(),
        idle: Some(idle.why.clone()),
    });
    own.chain(kafkas).chain(idle).collect()
}
