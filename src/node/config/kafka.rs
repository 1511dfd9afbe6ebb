//! Kafka's broker settings, out of its property files and variables, in corelog's words.

use std::collections::BTreeMap;

use corelog_cluster::{broker_definitions, nearest};

use super::authorization::{self, SUPER_USERS};
use super::kafka_keys::{RULES, Treatment, rule};
use crate::config::listeners::HostPort;
use crate::config::sasl::JAAS;
use crate::config::sasl_keys::{SaslKey, sasl_key};
use crate::config::settings::KEYS;
use crate::config::tls::{behind_listener, tls_key};

/// What one of Kafka's settings means here.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Meaning {
    /// A configuration that the broker obeys, under the same name.
    Applied,
    /// A setting of corelog's own, and its value.
    Own(&'static str, String),
    /// A setting of TLS or SASL, which has the same name here.
    Security,
    /// It asks for what is so anyway.
    Silent,
    /// No effect here, and why.
    Idle(String),
    /// What to do instead.
    Refused(String),
    /// One of [`LISTENERS`]: they say together where clients connect.
    Listener,
    /// Nobody's name; the one that was probably meant.
    Unknown(Option<&'static str>),
}

pub(super) const ROLES: &str = "process.roles";
pub(super) const LISTEN: &str = "listeners";
pub(super) const ADVERTISE: &str = "advertised.listeners";
pub(super) const PROTOCOLS: &str = "listener.security.protocol.map";
const CONTROLLERS: &str = "controller.listener.names";
const LISTENERS: [&str; 4] = [LISTEN, ADVERTISE, PROTOCOLS, CONTROLLERS];

/// Without what the other settings say.
pub(super) fn meaning(name: &str, value: &str) -> Meaning {
    match name {
        _ if LISTENERS.contains(&name) => return Meaning::Listener,
        // Kafka gives an id itself if this is what it is told.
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
    if let Some(definition) = definition
        && definition.parse(value).ok().as_deref() == definition.default
    {
        return if definition.is_obeyed() {
            Meaning::Applied
        } else {
            Meaning::Silent
        };
    }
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

fn of_sasl(key: SaslKey, value: &str) -> Meaning {
    match key {
        SaslKey::Applied {
            listener: None,
            name,
        } if name != JAAS => Meaning::Own(name, value.to_owned()),
        SaslKey::Applied { .. } => Meaning::Security,
        SaslKey::Silent => Meaning::Silent,
        SaslKey::Idle(why) => Meaning::Idle(why.to_owned()),
        SaslKey::Refused(why) => Meaning::Refused(why.to_owned()),
    }
}

fn is_word(value: &str, word: Option<&str>) -> bool {
    word.is_some_and(|word| word.eq_ignore_ascii_case(value))
}

/// Whether the name is one of corelog's own that does nothing among Kafka's, even if it starts as those do.
pub(super) fn is_corelogs(name: &str) -> bool {
    KEYS.iter().any(|key| key.name == name)
        && matches!(
            meaning(name, "any"),
            Meaning::Idle(_) | Meaning::Refused(_) | Meaning::Unknown(_)
        )
}

/// Whether Kafka knows the name.
pub(super) fn is_kafkas(name: &str) -> bool {
    // Some of corelog's own only start as Kafka's do.
    if ["sasl.", "security."]
        .iter()
        .any(|section| name.starts_with(section))
        && KEYS.iter().any(|key| key.name == name)
    {
        return false;
    }
    let is_told = LISTENERS.contains(&name)
        || [ROLES, SUPER_USERS].contains(&name)
        || sasl_key(name, "").is_some();
    is_told || rule(name).is_some() || broker_definitions().iter().any(|d| d.name == name)
}

/// Every name that has a meaning of its own here.
fn known() -> impl Iterator<Item = &'static str> {
    let applied = broker_definitions().iter().map(|d| d.name);
    let ruled = RULES.iter().map(|rule| rule.name);
    let ruled = ruled.filter(|name| !name.ends_with('.'));
    applied.chain(ruled).chain([SUPER_USERS])
}

fn folder(value: &str) -> Meaning {
    let mut folders = value.split(',').map(str::trim).filter(|f| !f.is_empty());
    match (folders.next(), folders.next()) {
        (Some(only), None) => Meaning::Own("data", only.to_owned()),
        (None, _) => Meaning::Silent,
        _ => Meaning::Refused(
            "corelog keeps its data in one folder: name one, on a volume that is large enough"
                .into(),
        ),
    }
}

fn roles(value: &str) -> Meaning {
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

/// What the settings of [`LISTENERS`] say together.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct ClientListeners {
    /// `kafka.listen`.
    pub(super) listen: Option<String>,
    /// `kafka.listen` where no listener is given, as Kafka's images have it: the ports that clients are told, on
    /// every address.
    pub(super) implied: Option<String>,
    /// `kafka.advertise`.
    pub(super) advertise: Option<String>,
    /// `kafka.protocol`.
    pub(super) protocols: Option<String>,
    /// Listeners of controllers: no client connects there.
    pub(super) dropped: Vec<String>,
}

/// Translates all of Kafka's settings that say where clients connect.
///
/// # Errors
/// The setting that is wrong, and why.
pub(super) fn client_listeners(
    all: &BTreeMap<String, String>,
) -> Result<ClientListeners, (&'static str, String)> {
    let text = |name: &str| all.get(name).map_or("", String::as_str);
    let controllers = controller_listener_names(all);
    let mut client_listeners = ClientListeners::default();
    let mut of = |name: &'static str| {
        let value = text(name);
        if value.is_empty() {
            return Ok(Vec::new());
        }
        let places = HostPort::all(value).map_err(|why| (name, format!("{value:?} {why}")))?;
        let is_controllers = |place: &HostPort| {
            let name = place.name.as_deref();
            name.is_some_and(|name| controllers.iter().any(|c| c == name))
        };
        let (dropped, kept): (Vec<_>, Vec<_>) = places.into_iter().partition(is_controllers);
        if name == LISTEN {
            client_listeners.dropped = dropped.into_iter().filter_map(|place| place.name).collect();
        }
        Ok(kept)
    };
    let listen = of(LISTEN)?;
    let advertise = of(ADVERTISE)?;
    let advertise: Vec<HostPort> = advertise.into_iter().map(HostPort::or_host_name).collect();
    for place in &advertise {
        let told = place.clone().for_clients();
        told.map_err(|why| (ADVERTISE, format!("{place} {why}")))?;
    }
    if listen.is_empty() {
        let everywhere = |place: &HostPort| HostPort {
            host: "0.0.0.0".into(),
            ..place.clone()
        };
        let implied: Vec<HostPort> = advertise.iter().map(everywhere).collect();
        client_listeners.implied = join(&implied);
    } else {
        client_listeners.listen = join(&listen);
    }
    client_listeners.advertise = join(&advertise);
    let protocols = text(PROTOCOLS);
    client_listeners.protocols = (!protocols.is_empty()).then(|| protocols.to_owned());
    Ok(client_listeners)
}

fn controller_listener_names(all: &BTreeMap<String, String>) -> Vec<String> {
    match all.get(CONTROLLERS).map_or("", String::as_str) {
        "" => vec!["CONTROLLER".into()],
        names => names.split(',').map(|n| n.trim().to_uppercase()).collect(),
    }
}

/// The listener at which controllers reach each other, out of [`LISTEN`] or [`ADVERTISE`]. As in Kafka, it is the
/// first one of `controller.listener.names`.
pub(super) fn controller_listener(
    all: &BTreeMap<String, String>,
    setting: &str,
) -> Option<HostPort> {
    let first = controller_listener_names(all).into_iter().next();
    let places = HostPort::all(all.get(setting)?).ok()?;
    places.into_iter().find(|place| place.name == first)
}

fn join(places: &[HostPort]) -> Option<String> {
    let text = places.iter().map(HostPort::to_string).collect::<Vec<_>>();
    (!text.is_empty()).then(|| text.join(","))
}

/// Out of the name of a variable, as the images of Kafka read it: `KAFKA_LOG_DIRS` and
/// `KAFKA_CFG_LOG_DIRS` are `log.dirs`. None for those that are no settings of the broker.
pub(super) fn setting_of(variable: &str) -> Option<String> {
    let name = variable.strip_prefix("KAFKA_")?;
    let name = match name.strip_prefix("CFG_") {
        Some(name) => name,
        None if is_of_the_image(name) => return None,
        None => name,
    };
    // Three underscores are a hyphen, two are one, and one is a dot.
    let name = name.replace("___", "-").replace("__", "\u{1}");
    let name = name.replace('_', ".").replace('\u{1}', "_");
    (!name.is_empty()).then(|| name.to_lowercase())
}

/// What scripts around Kafka read: the Java machine, logging, the image itself, and what Kubernetes sets
/// for a service called `kafka`.
fn is_of_the_image(name: &str) -> bool {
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
    const BEGINNINGS: &[&str] = &[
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
    NAMES.contains(&name) || BEGINNINGS.iter().any(|b| name.starts_with(b))
}

#[cfg(test)]
#[path = "kafka_test.rs"]
mod tests;
