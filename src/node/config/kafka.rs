//! Translates Kafka's broker settings, from property files and environment variables, into
//! corelog's.

use std::collections::BTreeMap;

use corelog_cluster::{broker_definitions, nearest};

use super::authorization::{self, SUPER_USERS};
use super::kafka_keys::{RULES, Treatment, rule};
use crate::config::listeners::HostPort;
use crate::config::sasl::JAAS;
use crate::config::sasl_keys::{SaslKey, sasl_key};
use crate::config::settings::KEYS;
use crate::config::tls::{behind_listener, tls_key};

/// The way corelog handles one of Kafka's broker settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Meaning/*>Translation*/ {
    /// The broker applies the config under the same name.
    Applied,
    /// The setting maps to the corelog setting with this name and value.
    Own/*>Mapped*/(&'static str, String),
    /// A TLS or SASL setting that has the same name in corelog.
    Security,
    /// The value requests what corelog does anyway, so it is dropped without a notice.
    Silent/*>Redundant*/,
    /// The setting has no effect, for the given reason.
    Idle/*>Ignored*/(String),
    /// The setting prevents startup. The text explains what to do instead.
    Refused(String),
    /// One of [`LISTENERS`], which are translated together.
    Listener,
    /// The name is unknown. Holds the closest known name, if one is similar.
    Unknown(Option<&'static str>),
}

pub(super) const ROLES/*>PROCESS_ROLES*/: &str = "process.roles";
pub(super) const LISTEN/*>LISTENERS_KEY*/: &str = "listeners";
pub(super) const ADVERTISE/*>ADVERTISED_LISTENERS_KEY*/: &str = "advertised.listeners";
pub(super) const PROTOCOLS/*>PROTOCOL_MAP_KEY*/: &str = "listener.security.protocol.map";
const CONTROLLERS/*>CONTROLLER_LISTENERS_KEY*/: &str = "controller.listener.names";
/// The Kafka settings that together determine where clients connect.
const LISTENERS/*>LISTENER_SETTINGS*/: [&str; 4] = [LISTEN, ADVERTISE, PROTOCOLS, CONTROLLERS];

/// Decides how to handle one Kafka setting, without regard to the other settings.
pub(super) fn meaning/*>translate_setting*/(name: &str, value: &str) -> Meaning {
    match name {
        _ if LISTENERS.contains(&name) => return Meaning::Listener,
        // In Kafka, -1 requests an automatically generated id.
        "broker.id" | "node.id" if value == "-1" => return Meaning::Silent,
        "broker.id" | "node.id" => return Meaning::Own("node_id", value.to_owned()),
        "broker.rack" if value.is_empty() => return Meaning::Silent,
        "broker.rack" => return Meaning::Own("rack", value.to_owned()),
        "log.dir" | "log.dirs" => return folder(value),
        ROLES => return roles(value),
        _ if tls_key(name).is_some() && value.is_empty() => return Meaning::Silent,
        _ if tls_key(name).is_some() => return Meaning::Security,
        _ => {}
    }
    if let Some(meaning) = authorization::meaning(name, value) {
        return meaning;
    }
    if let Some(key) = sasl_key(name, value) {
        return of_sasl(key, value);
    }
    let name = behind_listener(name).map_or(name, |(_, rest)| rest);
    let definition = broker_definitions().iter().find(|d| d.name == name);
    // A config that is set to its default never needs a notice.
    if let Some(definition) = definition
        && definition.parse(value).ok().as_deref() == definition.default
    {
        return if definition.is_obeyed() {
            Meaning::Applied
        } else {
            Meaning::Silent
        };
    }
    // A prefix rule such as `replica.` must not hide a config that the broker applies.
    let rule =
        rule(name).filter(|rule| rule.name == name || !definition.is_some_and(|d| d.is_obeyed()));
    match rule {
        Some(rule) if value.is_empty() || is_word(value, rule.silent) => Meaning::Silent,
        Some(rule) => match rule.treatment {
            Treatment::Idle => Meaning::Idle(rule.why.to_owned()),
            Treatment::Refused => Meaning::Refused(rule.why.to_owned()),
        },
        None if definition.is_some() => Meaning::Applied,
        None => Meaning::Unknown(nearest(name, known())),
    }
}

/// Converts the classification of a SASL setting into a [`Meaning`].
fn of_sasl/*>translate_sasl_setting*/(key: SaslKey, value: &str) -> Meaning {
    match key {
        SaslKey::Applied {
            listener: None,
            name,
        } if name != JAAS => Meaning::Own(name, value.to_owned()),
        SaslKey::Applied { .. } => Meaning::Security,
        SaslKey::Silent => Meaning::Silent,
        SaslKey::Idle(reason) => Meaning::Idle(reason.to_owned()),
        SaslKey::Refused(reason) => Meaning::Refused(reason.to_owned()),
    }
}

fn is_word/*>equals_ignoring_case*/(value: &str, word: Option<&str>) -> bool {
    word.is_some_and(|word| word.eq_ignore_ascii_case(value))
}

/// Returns whether `name` is a corelog setting that would not be applied as a Kafka setting, even
/// if it has one of Kafka's prefixes.
pub(super) fn is_corelogs/*>is_corelog_only_setting*/(name: &str) -> bool {
    KEYS.iter().any(|key| key.name == name)
        && matches!(
            meaning(name, "any"),
            Meaning::Idle(_) | Meaning::Refused(_) | Meaning::Unknown(_)
        )
}

/// Returns whether `name` is one of Kafka's broker settings.
pub(super) fn is_kafkas/*>is_kafka_setting*/(name: &str) -> bool {
    // Some corelog settings share a prefix with Kafka's.
    if ["sasl.", "security."]
        .iter()
        .any(|section| name.starts_with(section))
        && KEYS.iter().any(|key| key.name == name)
    {
        return false;
    }
    let is_translated = LISTENERS.contains(&name)
        || [ROLES, SUPER_USERS].contains(&name)
        || sasl_key(name, "").is_some();
    is_translated || rule(name).is_some() || broker_definitions().iter().any(|d| d.name == name)
}

/// Returns the complete Kafka names that can be suggested for a misspelled one.
fn known/*>known_names*/() -> impl Iterator<Item = &'static str> {
    let applied = broker_definitions().iter().map(|d| d.name);
    let ruled = RULES.iter().map(|rule| rule.name);
    let ruled = ruled.filter(|name| !name.ends_with('.'));
    applied.chain(ruled).chain([SUPER_USERS])
}

/// Maps `log.dir` or `log.dirs` to `data`. A list of several directories is refused.
fn folder/*>translate_log_dirs*/(value: &str) -> Meaning {
    let mut dirs = value.split(',').map(str::trim).filter(|dir| !dir.is_empty());
    match (dirs.next(), dirs.next()) {
        (Some(only), None) => Meaning::Own("data", only.to_owned()),
        (None, _) => Meaning::Silent,
        _ => Meaning::Refused(
            "corelog keeps its data in one folder: name one, on a volume that is large enough"
                .into(),
        ),
    }
}

/// Accepts `process.roles` unless it lacks the role `broker`.
fn roles/*>translate_process_roles*/(value: &str) -> Meaning {
    let mut roles = value.split(',').map(str::trim);
    if value.is_empty() || roles.any(|role| role == "broker") {
        Meaning::Silent
    } else {
        Meaning::Refused(
            "this is the file of a controller, and every node of corelog is a broker too: use the \
             file of a broker"
                .into(),
        )
    }
}

/// The values of corelog's listener settings that follow from Kafka's [`LISTENERS`].
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct ClientListeners {
    /// The value for `kafka.listen`.
    pub(super) listen: Option<String>,
    /// The value for `kafka.listen` if no client listener is set. As in Kafka's Docker images, it
    /// has the advertised ports on the wildcard address.
    pub(super) implied/*>implied_listen*/: Option<String>,
    /// The value for `kafka.advertise`.
    pub(super) advertise: Option<String>,
    /// The value for `kafka.protocol`.
    pub(super) protocols: Option<String>,
    /// The names of the controller listeners. They are left out, because no client connects to
    /// them.
    pub(super) dropped/*>controller_listeners*/: Vec<String>,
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
        let addresses = HostPort::all(value).map_err(|reason| (name, format!("{value:?} {reason}")))?;
        let is_controller_listener = |address: &HostPort| {
            let name = address.name.as_deref();
            name.is_some_and(|name| controllers.iter().any(|c| c == name))
        };
        let (dropped, kept): (Vec<_>, Vec<_>) = addresses.into_iter().partition(is_controller_listener);
        if name == LISTEN {
            client_listeners.dropped = dropped.into_iter().filter_map(|address| address.name).collect();
        }
        Ok(kept)
    };
    let listen = client_addresses(LISTEN)?;
    let advertise = client_addresses(ADVERTISE)?;
    let advertise: Vec<HostPort> = advertise.into_iter().map(HostPort::or_host_name).collect();
    for address in &advertise {
        let checked = address.clone().for_clients();
        checked.map_err(|reason| (ADVERTISE, format!("{address} {reason}")))?;
    }
    if listen.is_empty() {
        let on_wildcard = |address: &HostPort| HostPort {
            host: "0.0.0.0".into(),
            ..address.clone()
        };
        let implied: Vec<HostPort> = advertise.iter().map(on_wildcard).collect();
        client_listeners.implied = join(&implied);
    } else {
        client_listeners.listen = join(&listen);
    }
    client_listeners.advertise = join(&advertise);
    let protocols = text(PROTOCOLS);
    client_listeners.protocols = (!protocols.is_empty()).then(|| protocols.to_owned());
    Ok(client_listeners)
}

/// Returns `controller.listener.names` in upper case. The default is `CONTROLLER`.
fn controller_listener_names(kafka_settings: &BTreeMap<String, String>) -> Vec<String> {
    match kafka_settings.get(CONTROLLERS).map_or("", String::as_str) {
        "" => vec!["CONTROLLER".into()],
        names => names.split(',').map(|n| n.trim().to_uppercase()).collect(),
    }
}

/// Returns the address of the controller listener in `setting`, which is [`LISTEN`] or
/// [`ADVERTISE`]. As in Kafka, controllers connect to each other on the first listener of
/// `controller.listener.names`.
pub(super) fn controller_listener(
    kafka_settings: &BTreeMap<String, String>,
    setting: &str,
) -> Option<HostPort> {
    let first = controller_listener_names(kafka_settings).into_iter().next();
    let addresses = HostPort::all(kafka_settings.get(setting)?).ok()?;
    addresses.into_iter().find(|address| address.name == first)
}

/// Joins the addresses with commas. Returns `None` if there are none.
fn join/*>join_addresses*/(addresses: &[HostPort]) -> Option<String> {
    let text = addresses.iter().map(HostPort::to_string).collect::<Vec<_>>();
    (!text.is_empty()).then(|| text.join(","))
}

/// Converts the name of an environment variable to a Kafka setting, as Kafka's Docker images do:
/// `KAFKA_LOG_DIRS` and `KAFKA_CFG_LOG_DIRS` become `log.dirs`. Returns `None` if the variable is
/// not a broker setting.
pub(super) fn setting_of/*>setting_for_env_var*/(variable: &str) -> Option<String> {
    let name = variable.strip_prefix("KAFKA_")?;
    let name = match name.strip_prefix("CFG_") {
        Some(name) => name,
        None if is_of_the_image(name) => return None,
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
fn is_of_the_image/*>is_non_broker_env_var*/(name: &str) -> bool {
    const NAMES: &[&str] = &[
        "CLUSTERS",
        "DEBUG",
        "HOME",
        "MODE",
        "OPTS",
        "PORT",
        "VERSION",
        "VOLUME_DIR",
    ];
    const BEGINNINGS/*>PREFIXES*/: &[&str] = &[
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
    NAMES.contains(&name) || BEGINNINGS.iter().any(|prefix| name.starts_with(prefix))
}

#[cfg(test)]
#[path = "kafka_test.rs"]
mod tests;
