//! Every setting with its value, and where that comes from.

use std::sync::Arc;

use corelog_base::NodeId;
use corelog_cluster::{DescribedConfig, Image, Local, Node, Record, broker_definitions};

use super::sources::{BROKER, Sources};
use crate::config::broker_configs::creates_topics;
use crate::config::listeners::HostPort;
use crate::config::sasl::{AUDIENCE, ISSUER, JAAS, JWKS_AUTHORITY, JWKS_URL, MECHANISMS};
use crate::config::settings::SECRET;
use crate::config::tls::tls_key;
use crate::config::{KEYS, Key, Settings};
use crate::data_dir::member::Member;

/// One line of the list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Explained {
    pub name: String,
    /// As the setting would take it. None if it has no value, or gets one only at the start.
    pub value: Option<String>,
    /// The default in words, if it holds and is more than one fixed value.
    pub note: Option<String>,
    /// A file, a variable, a flag, or `default`.
    pub from: String,
    /// Why it has no effect, if so.
    pub idle: Option<String>,
}

const DEFAULT: &str = "default";

/// corelog's own settings, Kafka's that are obeyed, and those that were given without effect.
pub fn explain(sources: &mut Sources) -> Vec<Explained> {
    sources.find_cluster();
    let row = |name: String, default: Option<String>, note: Option<String>| {
        let (value, note, from) = match sources.values.get(&name) {
            Some(given) => (Some(given.text.clone()), None, given.from.clone()),
            None => (default, note, DEFAULT.to_owned()),
        };
        Explained {
            name,
            value,
            note,
            from,
            idle: None,
        }
    };
    let own = KEYS.iter().map(|key| {
        let value = own_default(key, &sources.settings);
        let note = Some(key.default().to_owned()).filter(|words| value.as_ref() != Some(words));
        row(key.name.to_owned(), value, note)
    });
    let defaults = defaults(members(&sources.settings));
    let kafkas = broker_definitions().iter().filter(|d| d.is_obeyed());
    let kafkas = kafkas.map(|definition| {
        let default = match definition.name {
            "auto.create.topics.enable" => creates_topics(&sources.settings).to_string(),
            name => {
                let found = defaults.iter().find(|config| config.name == name);
                found
                    .and_then(|config| config.value.clone())
                    .unwrap_or_default()
            }
        };
        row(format!("{BROKER}{}", definition.name), Some(default), None)
    });
    let idle = sources.idle().map(|idle| Explained {
        name: format!("{BROKER}{}", idle.name),
        value: Some(idle.value.clone()),
        note: None,
        from: idle.from.clone(),
        idle: Some(idle.why.clone()),
    });
    let of_listeners = sources
        .values
        .keys()
        .filter(|name| name.starts_with("listener.name.") || *name == JAAS);
    let own = own.chain(of_listeners.map(|name| row(name.clone(), None, None)));
    own.chain(kafkas).chain(idle).collect()
}

/// The value that one of corelog's own settings has if it is not given.
fn own_default(key: &Key, settings: &Settings) -> Option<String> {
    // A node of a cluster finds its id and its addresses when it starts.
    let is_alone = settings.names().is_empty();
    let is_placed = is_alone || !settings.kafka_listen.is_empty();
    let native = settings
        .native_listen()
        .ok()
        .flatten()
        .filter(|_| is_placed);
    match key.name {
        "cores" | "join" | "peers.listen" | "peers.advertise" | "rack" | SECRET => None,
        "security.token" | "security.token_file" | "security.names" => None,
        "security.dir" => settings
            .security_dir()
            .map(|dir| dir.path().display().to_string()),
        "protocol" | "kafka.protocol" | "native.protocol" | "http.protocol" => {
            settings.shown_protocol(key.name)
        }
        "sasl.admin_password_file" | MECHANISMS | JWKS_URL | JWKS_AUTHORITY | ISSUER | AUDIENCE => {
            None
        }
        name if tls_key(name).is_some() => None,
        "runtime" => Some(settings.runtime().to_string()),
        "acl.enforce" => Some(settings.enforces_acls().to_string()),
        "acl.super_users" | "audit.file" => None,
        "node_id" => is_alone.then(|| key.default().to_owned()),
        "kafka.listen" | "kafka.advertise" => is_placed.then(|| list(settings.kafka_places())),
        "native.listen" => native.map(|at| at.to_string()),
        "native.advertise" => native.map(|at| settings.native_host(at)),
        "kafka.memory_bytes" => Some(settings.request_memory().to_string()),
        _ => Some(key.default().to_owned()),
    }
}

fn list(places: Vec<HostPort>) -> String {
    let places: Vec<String> = places.iter().map(HostPort::to_string).collect();
    places.join(",")
}

/// How many nodes the cluster has, as far as this node can tell before it starts.
fn members(settings: &Settings) -> usize {
    let member = Member::peek(&settings.data).ok().flatten();
    let known = member.map_or(0, |member| member.voters.len() + member.learners.len());
    known.max(settings.join.len()).max(1)
}

/// The defaults in a cluster of this size. Some follow it, such as `default.replication.factor`.
fn defaults(members: usize) -> Vec<DescribedConfig> {
    let mut image = Image::new(Arc::new(Local::new(NodeId(0))));
    for id in (0..).take(members) {
        let _ = image.apply(&Record::Node(Node {
            id: NodeId(id),
            cores: 1,
            ..Node::default()
        }));
    }
    image.describe_broker(NodeId(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_is_a_value_that_its_setting_takes() {
        for key in KEYS {
            let mut settings = Settings::default();
            let Some(value) = own_default(key, &settings) else {
                continue;
            };
            assert_eq!(settings.set(key.name, &value), Ok(()));
            let words = value.split(' ').filter(|word| !word.ends_with("iB"));
            assert_eq!(words.count(), 1, "{}: {value}", key.name);
        }
    }
}
