//! Lists every setting with its effective value and the origin of that value.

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

/// A setting with its effective value and origin: one row of the list that [`explain`] returns.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Explained/*>ExplainedSetting*/ {
    pub name: String,
    /// The value, in the syntax that the setting accepts. `None` if the setting is unset, or gets
    /// its value only at startup.
    pub value: Option<String>,
    /// A description of the default, if the default applies and is not simply `value`.
    pub note/*>default_note*/: Option<String>,
    /// The origin of the value: a file, an environment variable, a flag, or `default`.
    pub from/*>origin*/: String,
    /// The reason why the setting has no effect, or `None` if it is applied.
    pub idle/*>ignored_reason*/: Option<String>,
}

/// The origin that is shown for a setting that nobody has set.
const DEFAULT/*>DEFAULT_ORIGIN*/: &str = "default";

/// Lists corelog's settings, then the Kafka configs that the broker applies, then the Kafka configs
/// that were set but are ignored.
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
    let corelog_rows = KEYS.iter().map(|key| {
        let value = own_default(key, &sources.settings);
        let note = Some(key.default().to_owned()).filter(|description| value.as_ref() != Some(description));
        row(key.name.to_owned(), value, note)
    });
    let defaults = defaults(members(&sources.settings));
    let applied = broker_definitions().iter().filter(|d| d.is_obeyed());
    let kafka_rows = applied.map(|definition| {
        let default = match definition.name {
            "auto.create.topics.enable" => creates_topics(&sources.settings).to_string(),
            name => {
                defaults
                    .iter()
                    .find(|config| config.name == name)
                    .and_then(|config| config.value.clone())
                    .unwrap_or_default()
            }
        };
        row(format!("{BROKER}{}", definition.name), Some(default), None)
    });
    let ignored_rows = sources.idle().map(|ignored| Explained {
        name: format!("{BROKER}{}", ignored.name),
        value: Some(ignored.value.clone()),
        note: None,
        from: ignored.from.clone(),
        idle: Some(ignored.why.clone()),
    });
    let per_listener_names = sources
        .values
        .keys()
        .filter(|name| name.starts_with("listener.name.") || *name == JAAS);
    let corelog_rows = corelog_rows.chain(per_listener_names.map(|name| row(name.clone(), None, None)));
    corelog_rows.chain(kafka_rows).chain(ignored_rows).collect()
}

/// Returns the effective default of a corelog setting, or `None` if it has none or gets one only at
/// startup.
fn own_default/*>default_value*/(key: &Key, settings: &Settings) -> Option<String> {
    // A member of a cluster determines its id and its addresses at startup.
    let is_alone = settings.names().is_empty();
    let is_address_known = is_alone || !settings.kafka_listen.is_empty();
    let native = settings
        .native_listen()
        .ok()
        .flatten()
        .filter(|_| is_address_known);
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
        "kafka.listen" | "kafka.advertise" => is_address_known.then(|| list(settings.kafka_places())),
        "native.listen" => native.map(|address| address.to_string()),
        "native.advertise" => native.map(|address| settings.native_host(address)),
        "kafka.memory_bytes" => Some(settings.request_memory().to_string()),
        _ => Some(key.default().to_owned()),
    }
}

/// Joins the addresses with commas.
fn list/*>format_addresses*/(addresses: Vec<HostPort>) -> String {
    let addresses: Vec<String> = addresses.iter().map(HostPort::to_string).collect();
    addresses.join(",")
}

/// Estimates the size of the cluster before startup, from `member.json` and `--join`.
fn members/*>estimate_node_count*/(settings: &Settings) -> usize {
    let member = Member::peek(&settings.data).ok().flatten();
    let stored_count = member.map_or(0, |member| member.voters.len() + member.learners.len());
    stored_count.max(settings.join.len()).max(1)
}

/// Returns the default broker configs in a cluster of `node_count` nodes. Some defaults depend on
/// the size, such as `default.replication.factor`.
fn defaults/*>default_broker_configs*/(node_count: usize) -> Vec<DescribedConfig> {
    let mut image = Image::new(Arc::new(Local::new(NodeId(0))));
    for id in (0..).take(node_count) {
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
