//! Translates Kafka's broker settings, from property files and environment variables, into
//! corelog's.

use std::collections::BTreeMap;

use corelog_cluster::{broker_definitions, nearest_name};

use super::authorization::{self, SUPER_USERS};
use super::kafka_keys::{RULES, Treatment, find_rule};
use crate::listeners::HostPort;
use crate::sasl::JAAS;
use crate::sasl_keys::{SaslTranslation, classify_sasl_setting};
use crate::settings::SETTING_KEYS;
use crate::tls::{parse_tls_key, split_tls_listener_prefix};

/// The way corelog handles one of Kafka's broker settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Translation {
    /// The broker applies the config under the same name.
    Applied,
    /// The setting maps to the corelog setting with this name and value.
    Mapped(&'static str, String),
    /// A TLS or SASL setting that has the same name in corelog.
    Security,
    /// The value requests what corelog does anyway, so it is dropped without a notice.
    Redundant,
    /// The setting has no effect, for the given reason.
    Ignored(String),
    /// The setting prevents startup. The text explains what to do instead.
    Refused(String),
    /// One of [`LISTENER_SETTINGS`], which are translated together.
    Listener,
    /// The name is unknown. Holds the closest known name, if one is similar.
    Unknown(Option<&'static str>),
}

pub(super) const PROCESS_ROLES: &str = "process.roles";
pub(super) const LISTENERS_KEY: &str = "listeners";
pub(super) const ADVERTISED_LISTENERS_KEY: &str = "advertised.listeners";
pub(super) const PROTOCOL_MAP_KEY: &str = "listener.security.protocol.map";
const CONTROLLER_LISTENERS_KEY: &str = "controller.listener.names";
/// The Kafka settings that together determine where clients connect.
const LISTENER_SETTINGS: [&str; 4] =
    [LISTENERS_KEY, ADVERTISED_LISTENERS_KEY, PROTOCOL_MAP_KEY, CONTROLLER_LISTENERS_KEY];

/// Decides how to handle one Kafka setting, without regard to the other settings.
pub(super) fn translate_setting(name: &str, value: &str) -> Translation {
    match name {
        _ if LISTENER_SETTINGS.contains(&name) => return Translation::Listener,
        // In Kafka, -1 requests an automatically generated id.
        "broker.id" | "node.id" if value == "-1" => return Translation::Redundant,
        "broker.id" | "node.id" => return Translation::Mapped("node_id", value.to_owned()),
        "broker.rack" if value.is_empty() => return Translation::Redundant,
        "broker.rack" => return Translation::Mapped("rack", value.to_owned()),
        "log.dir" | "log.dirs" => return translate_log_dirs(value),
        PROCESS_ROLES => return translate_process_roles(value),
        _ if parse_tls_key(name).is_some() && value.is_empty() => return Translation::Redundant,
        _ if parse_tls_key(name).is_some() => return Translation::Security,
        _ => {}
    }

    if let Some(meaning) = authorization::translate_setting(name, value) {
        return meaning;
    }
    if let Some(key) = classify_sasl_setting(name, value) {
        return translate_sasl_setting(key, value);
    }

    let name = split_tls_listener_prefix(name).map_or(name, |(_, rest)| rest);
    let definition = broker_definitions().iter().find(|d| d.name == name);
    // A config that is set to its default never needs a notice.
    if let Some(definition) = definition
        && definition.parse(value).ok().as_deref() == definition.default
    {
        return if definition.is_applied_from_file() {
            Translation::Applied
        } else {
            Translation::Redundant
        };
    }

    // Earlier versions started with any value of these configs.
    let was_unchecked = name.starts_with("log.local.retention.")
        || name.starts_with("remote.log.manager.")
        || name == "group.consumer.assignors";
    if was_unchecked
        && let Some(Err(message)) = definition.map(|definition| definition.parse(value))
    {
        return Translation::Ignored(message);
    }

    // A prefix rule such as `replica.` must not hide a config that the broker applies.
    let rule = find_rule(name)
        .filter(|rule| rule.name == name || !definition.is_some_and(|d| d.is_applied_from_file()));
    match rule {
        Some(rule) if value.is_empty() || equals_ignoring_case(value, rule.redundant_value) => {
            Translation::Redundant
        }
        Some(rule) => match rule.treatment {
            Treatment::Ignored => Translation::Ignored(rule.reason.to_owned()),
            Treatment::Refused => Translation::Refused(rule.reason.to_owned()),
        },
        None if definition.is_some() => Translation::Applied,
        None => Translation::Unknown(nearest_name(name, known_names())),
    }
}

/// Converts the classification of a SASL setting into a [`Translation`].
fn translate_sasl_setting(key: SaslTranslation, value: &str) -> Translation {
    match key {
        SaslTranslation::Applied { listener: None, name } if name != JAAS => {
            Translation::Mapped(name, value.to_owned())
        }
        SaslTranslation::Applied { .. } => Translation::Security,
        SaslTranslation::Redundant => Translation::Redundant,
        SaslTranslation::Ignored(reason) => Translation::Ignored(reason.to_owned()),
        SaslTranslation::Refused(reason) => Translation::Refused(reason.to_owned()),
    }
}

fn equals_ignoring_case(value: &str, word: Option<&str>) -> bool {
    word.is_some_and(|word| word.eq_ignore_ascii_case(value))
}

/// Returns whether `name` is a corelog setting that would not be applied as a Kafka setting, even
/// if it has one of Kafka's prefixes.
pub(super) fn is_corelog_only_setting(name: &str) -> bool {
    SETTING_KEYS.iter().any(|key| key.name == name)
        && matches!(
            translate_setting(name, "any"),
            Translation::Ignored(_) | Translation::Refused(_) | Translation::Unknown(_)
        )
}

/// Returns whether `name` is one of Kafka's broker settings.
pub(super) fn is_kafka_setting(name: &str) -> bool {
    // Some corelog settings share a prefix with Kafka's.
    if ["sasl.", "security."].iter().any(|section| name.starts_with(section))
        && SETTING_KEYS.iter().any(|key| key.name == name)
    {
        return false;
    }

    let is_translated = LISTENER_SETTINGS.contains(&name)
        || [PROCESS_ROLES, SUPER_USERS].contains(&name)
        || classify_sasl_setting(name, "").is_some();
    is_translated
        || find_rule(name).is_some()
        || broker_definitions().iter().any(|d| d.name == name)
}

/// Returns the complete Kafka names that can be suggested for a misspelled one.
fn known_names() -> impl Iterator<Item = &'static str> {
    let applied = broker_definitions().iter().map(|d| d.name);
    let ruled = RULES.iter().map(|rule| rule.name).filter(|name| !name.ends_with('.'));
    applied.chain(ruled).chain([SUPER_USERS])
}

/// Maps `log.dir` or `log.dirs` to `data`. A list of several directories is refused.
fn translate_log_dirs(value: &str) -> Translation {
    let mut dirs = value.split(',').map(str::trim).filter(|dir| !dir.is_empty());
    match (dirs.next(), dirs.next()) {
        (Some(only), None) => Translation::Mapped("data", only.to_owned()),
        (None, _) => Translation::Redundant,
        _ => Translation::Refused(
            "corelog keeps its data in one folder: name one, on a volume that is large enough"
                .into(),
        ),
    }
}

/// Accepts `process.roles` unless it lacks the role `broker`.
fn translate_process_roles(value: &str) -> Translation {
    let mut roles = value.split(',').map(str::trim);
    if value.is_empty() || roles.any(|role| role == "broker") {
        Translation::Redundant
    } else {
        Translation::Refused(
            "this is the file of a controller, and every node of corelog is a broker too: use the \
             file of a broker"
                .into(),
        )
    }
}

/// The values of corelog's listener settings that follow from Kafka's [`LISTENER_SETTINGS`].
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct ClientListeners {
    /// The value for `kafka.listen`.
    pub(super) listen: Option<String>,
    /// The value for `kafka.listen` if no client listener is set. As in Kafka's Docker images, it
    /// has the advertised ports on the wildcard address.
    pub(super) implied_listen: Option<String>,
    /// The value for `kafka.advertise`.
    pub(super) advertise: Option<String>,
    /// The value for `kafka.protocol`.
    pub(super) protocols: Option<String>,
    /// The names of the controller listeners. They are left out, because no client connects to
    /// them.
    pub(super) controller_listeners: Vec<String>,
}

/// Translates the Kafka settings that determine where clients connect.
///
/// # Errors
/// The name of the invalid setting, and the reason.
pub(super) fn client_listeners(
    kafka_settings: &BTreeMap<String, String>,
) -> Result<ClientListeners, (&'static str, String)> {
    let text = |name: &str| kafka_settings.get(name).map_or("", String::as_str);
    let controllers = controller_listener_names(kafka_settings);

    let mut client_listeners = ClientListeners::default();
    let mut client_addresses = |name: &'static str| {
        let value = text(name);
        if value.is_empty() {
            return Ok(Vec::new());
        }

        let addresses =
            HostPort::parse_list(value).map_err(|reason| (name, format!("{value:?} {reason}")))?;
        let is_controller_listener = |address: &HostPort| {
            let name = address.name.as_deref();
            name.is_some_and(|name| controllers.iter().any(|c| c == name))
        };
        let (dropped, kept): (Vec<_>, Vec<_>) =
            addresses.into_iter().partition(is_controller_listener);
        if name == LISTENERS_KEY {
            client_listeners.controller_listeners =
                dropped.into_iter().filter_map(|address| address.name).collect();
        }
        Ok(kept)
    };

    let listen = client_addresses(LISTENERS_KEY)?;
    let advertise = client_addresses(ADVERTISED_LISTENERS_KEY)?;
    let advertise: Vec<HostPort> = advertise.into_iter().map(HostPort::or_host_name).collect();
    for address in &advertise {
        let checked = address.clone().require_connectable();
        checked.map_err(|reason| (ADVERTISED_LISTENERS_KEY, format!("{address} {reason}")))?;
    }

    if listen.is_empty() {
        let on_wildcard =
            |address: &HostPort| HostPort { host: "0.0.0.0".into(), ..address.clone() };
        let implied: Vec<HostPort> = advertise.iter().map(on_wildcard).collect();
        client_listeners.implied_listen = join_addresses(&implied);
    } else {
        client_listeners.listen = join_addresses(&listen);
    }
    client_listeners.advertise = join_addresses(&advertise);

    let protocols = text(PROTOCOL_MAP_KEY);
    client_listeners.protocols = (!protocols.is_empty()).then(|| protocols.to_owned());
    Ok(client_listeners)
}

/// Returns `controller.listener.names` in upper case. The default is `CONTROLLER`.
fn controller_listener_names(kafka_settings: &BTreeMap<String, String>) -> Vec<String> {
    match kafka_settings.get(CONTROLLER_LISTENERS_KEY).map_or("", String::as_str) {
        "" => vec!["CONTROLLER".into()],
        names => names.split(',').map(|n| n.trim().to_uppercase()).collect(),
    }
}

/// Returns the address of the controller listener in `setting`, which is [`LISTENERS_KEY`] or
/// [`ADVERTISED_LISTENERS_KEY`]. As in Kafka, controllers connect to each other on the first
/// listener of `controller.listener.names`.
pub(super) fn controller_listener(
    kafka_settings: &BTreeMap<String, String>,
    setting: &str,
) -> Option<HostPort> {
    let first = controller_listener_names(kafka_settings).into_iter().next();
    let addresses = HostPort::parse_list(kafka_settings.get(setting)?).ok()?;
    addresses.into_iter().find(|address| address.name == first)
}

/// Joins the addresses with commas. Returns `None` if there are none.
fn join_addresses(addresses: &[HostPort]) -> Option<String> {
    let text = addresses.iter().map(HostPort::to_string).collect::<Vec<_>>();
    (!text.is_empty()).then(|| text.join(","))
}

/// Converts the name of an environment variable to a Kafka setting, as Kafka's Docker images do:
/// `KAFKA_LOG_DIRS` and `KAFKA_CFG_LOG_DIRS` become `log.dirs`. Returns `None` if the variable is
/// not a broker setting.
pub(super) fn setting_for_env_var(variable: &str) -> Option<String> {
    let name = variable.strip_prefix("KAFKA_")?;
    let name = match name.strip_prefix("CFG_") {
        Some(name) => name,
        None if is_non_broker_env_var(name) => return None,
        None => name,
    };

    // Three underscores become a hyphen, two become an underscore, and one becomes a dot. U+0001 is
    // a temporary placeholder for the underscore.
    let name = name.replace("___", "-").replace("__", "\u{1}");
    let name = name.replace('_', ".").replace('\u{1}', "_");
    (!name.is_empty()).then(|| name.to_lowercase())
}

/// Returns whether `KAFKA_<name>` is meant for the JVM, the logging or the scripts of a Docker
/// image, or is set by Kubernetes for a service named `kafka`.
fn is_non_broker_env_var(name: &str) -> bool {
    const NAMES: &[&str] =
        &["CLUSTERS", "DEBUG", "HOME", "MODE", "OPTS", "PORT", "VERSION", "VOLUME_DIR"];
    const PREFIXES: &[&str] = &[
        "CLUSTER_ID",
        "CONF_",
        "DAEMON_",
        "DEBUG_",
        "ENABLE_KRAFT",
        "GC_",
        "HEAP_",
        "INITIAL_",
        "JMX_",
        "JVM_",
        "KRAFT_",
        "LOG4J",
        "PORT_",
        "SERVICE_",
        "TOOLS_",
    ];

    NAMES.contains(&name) || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

#[cfg(test)]
#[path = "kafka_test.rs"]
mod tests;
