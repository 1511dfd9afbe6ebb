//! Lists every setting with its effective value and the origin of that value.

use std::sync::Arc;

use corelog_base::NodeId;
use corelog_cluster::{
    DescribedConfig, MetadataImage, MetadataRecord, NodeRegistration, StaticBrokerConfig,
    broker_definitions,
};
use corelog_data_dir::member::LocalMember;

use super::sources::{BROKER_PREFIX, SettingsLoader};
use crate::broker_configs::auto_creates_topics_by_default;
use crate::listeners::HostPort;
use crate::sasl::{AUDIENCE, ISSUER, JAAS, JWKS_AUTHORITY, JWKS_URL, MECHANISMS};
use crate::settings::CLUSTER_SECRET_KEY;
use crate::tls::parse_tls_key;
use crate::{NodeSettings, SETTING_KEYS, SettingKey};

/// A setting with its effective value and origin: one row of the list that [`explain`] returns.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExplainedSetting {
    pub name: String,
    /// The value, in the syntax that the setting accepts. `None` if the setting is unset, or gets
    /// its value only at startup.
    pub value: Option<String>,
    /// A description of the default, if the default applies and is not simply `value`.
    pub default_note: Option<String>,
    /// The origin of the value: a file, an environment variable, a flag, or `default`.
    pub origin: String,
    /// The reason why the setting has no effect, or `None` if it is applied.
    pub ignored_reason: Option<String>,
}

/// The origin that is shown for a setting that nobody has set.
const DEFAULT_ORIGIN: &str = "default";

/// Lists corelog's settings, then the Kafka configs that the broker applies, then the Kafka configs
/// that were set but are ignored.
pub fn explain(sources: &mut SettingsLoader) -> Vec<ExplainedSetting> {
    sources.apply_quorum_settings();
    let row = |name: String, default: Option<String>, note: Option<String>| {
        let (value, note, from) = match sources.values.get(&name) {
            Some(given) => (Some(given.text.clone()), None, given.origin.clone()),
            None => (default, note, DEFAULT_ORIGIN.to_owned()),
        };
        ExplainedSetting { name, value, default_note: note, origin: from, ignored_reason: None }
    };

    let corelog_rows = SETTING_KEYS.iter().map(|key| {
        let value = default_value(key, &sources.settings);
        let note = Some(key.default().to_owned())
            .filter(|description| value.as_ref() != Some(description));
        row(key.name.to_owned(), value, note)
    });

    let defaults = default_broker_configs(estimate_node_count(&sources.settings));
    let applied = broker_definitions().iter().filter(|d| d.is_applied_from_file());
    let kafka_rows = applied.map(|definition| {
        let default = match definition.name {
            "auto.create.topics.enable" => {
                auto_creates_topics_by_default(&sources.settings).to_string()
            }
            name => defaults
                .iter()
                .find(|config| config.name == name)
                .and_then(|config| config.value.clone())
                .unwrap_or_default(),
        };
        row(format!("{BROKER_PREFIX}{}", definition.name), Some(default), None)
    });

    let ignored_rows = sources.ignored_settings().map(|ignored| ExplainedSetting {
        name: format!("{BROKER_PREFIX}{}", ignored.name),
        value: Some(ignored.value.clone()),
        default_note: None,
        origin: ignored.origin.clone(),
        ignored_reason: Some(ignored.reason.clone()),
    });

    let per_listener_names =
        sources.values.keys().filter(|name| name.starts_with("listener.name.") || *name == JAAS);
    let corelog_rows =
        corelog_rows.chain(per_listener_names.map(|name| row(name.clone(), None, None)));
    corelog_rows.chain(kafka_rows).chain(ignored_rows).collect()
}

/// Returns the effective default of a corelog setting, or `None` if it has none or gets one only at
/// startup.
fn default_value(key: &SettingKey, settings: &NodeSettings) -> Option<String> {
    // A member of a cluster determines its id and its addresses at startup.
    let is_alone = settings.peer_names().is_empty();
    let is_address_known = is_alone || !settings.kafka_listen.is_empty();
    let native = settings.native_listen().ok().flatten().filter(|_| is_address_known);

    match key.name {
        "cores" | "join" | "peers.listen" | "peers.advertise" | "rack" | CLUSTER_SECRET_KEY => None,
        "machine" | "security.token" | "security.token_file" | "security.names" => None,
        "security.dir" => settings.security_dir().map(|dir| dir.path().display().to_string()),
        "protocol" | "kafka.protocol" | "native.protocol" | "http.protocol" => {
            settings.common_protocol(key.name)
        }
        "sasl.admin_password_file" | MECHANISMS | JWKS_URL | JWKS_AUTHORITY | ISSUER | AUDIENCE => {
            None
        }
        name if parse_tls_key(name).is_some() => None,
        "runtime" => Some(settings.runtime().to_string()),
        "acl.enforce" => Some(settings.enforces_acls().to_string()),
        "acl.super_users" | "audit.file" | "tier.credentials" | "tier.ca_file"
        | "tier.kms_key_id" => None,
        "node_id" => is_alone.then(|| key.default().to_owned()),
        "kafka.listen" | "kafka.advertise" => {
            is_address_known.then(|| format_addresses(settings.kafka_listen_addresses()))
        }
        "native.listen" => native.map(|address| address.to_string()),
        "native.advertise" => native.map(|address| settings.native_advertised_host(address)),
        "kafka.memory_bytes" => Some(settings.request_memory().to_string()),
        // Only the start determines whether the default budgets fit.
        _ => Some(key.default().replace(", less if memory is short", "")),
    }
}

/// Joins the addresses with commas.
fn format_addresses(addresses: Vec<HostPort>) -> String {
    let addresses: Vec<String> = addresses.iter().map(HostPort::to_string).collect();
    addresses.join(",")
}

/// Estimates the size of the cluster before startup, from `member.json` and `--join`.
fn estimate_node_count(settings: &NodeSettings) -> usize {
    let member = LocalMember::load_blocking(&settings.data_dir).ok().flatten();
    let stored_count = member.map_or(0, |member| member.voters.len() + member.learners.len());
    stored_count.max(settings.join.len()).max(1)
}

/// Returns the default broker configs in a cluster of `node_count` nodes. Some defaults depend on
/// the size, such as `default.replication.factor`.
fn default_broker_configs(node_count: usize) -> Vec<DescribedConfig> {
    let mut image = MetadataImage::new(Arc::new(StaticBrokerConfig::new(NodeId(0))));
    for id in (0..).take(node_count) {
        let _ = image.apply(&MetadataRecord::Node(NodeRegistration {
            id: NodeId(id),
            cores: 1,
            ..NodeRegistration::default()
        }));
    }
    image.describe_broker(NodeId(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_is_a_value_that_its_setting_takes() {
        for key in SETTING_KEYS {
            let mut settings = NodeSettings::default();
            let Some(value) = default_value(key, &settings) else {
                continue;
            };

            assert_eq!(settings.set(key.name, &value), Ok(()));
            let words = value.split(' ').filter(|word| !word.ends_with("iB"));
            assert_eq!(words.count(), 1, "{}: {value}", key.name);
        }
    }
}
