//! Every setting with its value, and where that comes from.

use corelog_cluster::broker_definitions;

use super::sources::{BROKER, Given};
use crate::KEYS;
use crate::facts::creates_topics;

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
pub fn explain(given: &mut Given) -> Vec<Explained> {
    given.find_cluster();
    let row = |name: String, default: String| {
        let given = given.values.get(&name);
        let (value, from) = match given {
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
            "auto.create.topics.enable" => creates_topics(&given.settings).to_string(),
            _ => definition.default.unwrap_or("").to_owned(),
        };
        row(format!("{BROKER}{}", definition.name), default)
    });
    let idle = given.idle().map(|idle| Explained {
        name: format!("{BROKER}{}", idle.name),
        value: idle.value.clone(),
        from: idle.from.clone(),
        idle: Some(idle.why.clone()),
    });
    own.chain(kafkas).chain(idle).collect()
}
