//! The sources of settings, in the order in which they count.

use std::collections::BTreeMap;
use std::path::Path;

use corelog_base::{SavedText, Unit};
use corelog_cluster::broker_definitions;

use super::file_format::{File, guessed_lines, read};
use super::idle::{Idle, idle_line};
use super::kafka::{
    self, Meaning, PROTOCOLS, client_listeners, is_corelogs, is_kafkas, setting_of,
};
use super::kafka_keys::rule;
use super::quorum::{self, Directory};
use crate::config::Settings;
use crate::config::listeners::HostPort;
use crate::config::peer_name::{first_address, needs_name_server};
use crate::config::settings::{CoreChoice, is_secret};
use crate::config::tls::is_tls_secret;

/// The section of Kafka's settings in TOML, in variables and behind `--set`.
pub(super) const BROKER: &str = "broker.";
const LISTEN: &str = "kafka.listen";
/// Shown in the place of what may be a secret.
const HIDDEN: &str = "hidden";

/// A setting as a source gives it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Pair {
    pub(super) name: String,
    pub(super) value: String,
    /// Where it stands, for whoever looks for it.
    pub(super) from: String,
}

/// What was given under a name, and where.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Value {
    pub(super) text: String,
    pub(super) from: String,
}

/// Settings out of several sources; a later one wins.
#[derive(Debug, Default)]
pub struct Sources {
    pub(super) settings: Settings,
    /// By corelog's names.
    pub(super) values: BTreeMap<String, Value>,
    /// All of Kafka's that were given, by its names.
    kafka: BTreeMap<String, String>,
    idle: BTreeMap<String, Idle>,
    wrong: Vec<String>,
    /// Warnings about how the file was read.
    doubts: Vec<String>,
    /// Variables that Kafka's images would read, and corelog does not.
    unread: Vec<String>,
    /// `kafka.listen` follows from `advertised.listeners`.
    listens_as_told: bool,
    /// Where to listen, by setting, before any name is resolved.
    places: BTreeMap<String, Vec<HostPort>>,
    /// What the start says about the cluster; None until [`Sources::find_cluster`] has looked.
    of_cluster: Option<Vec<String>>,
}

impl Sources {
    /// A file, in TOML or in Kafka's format.
    pub fn file(&mut self, path: &Path) {
        let shown = path.display().to_string();
        let bytes = std::fs::read(path).map_err(|e| format!("read {shown}: {e}"));
        let decode =
            |bytes: Vec<u8>| SavedText::decode(&bytes).map_err(|why| format!("{shown} {why}"));
        let file = bytes.and_then(decode).and_then(|saved| {
            self.doubts.extend(guessed_lines(&saved, &shown));
            read(&saved.text, &shown)
        });
        match file {
            Ok(File::Toml(pairs)) => self.take(pairs, true),
            Ok(File::Kafka { pairs, doubts }) => {
                self.doubts.extend(doubts);
                self.take_kafkas(pairs);
            }
            Err(why) => self.wrong.push(why),
        }
    }

    /// Variables that begin with `CORELOG_`: two underscores divide a section from its key; in the section
    /// `broker`, further ones stand for the dots of Kafka's names. An empty one counts as not set.
    pub fn variables(&mut self, variables: impl Iterator<Item = (String, String)>) {
        let pairs = variables.filter_map(|(variable, value)| {
            let name = variable.strip_prefix("CORELOG_")?;
            // These belong to the client commands.
            let is_other = matches!(
                name,
                "BOOTSTRAP" | "NATIVE_BOOTSTRAP" | "FORMAT" | "LOG" | "CONFIG" | "COMMAND_CONFIG"
            );
            if is_other || name.starts_with("MIRROR_") || is_of_a_service(name) || value.is_empty()
            {
                return None;
            }
            let name = name.to_lowercase().replace("__", ".");
            let name = match name.strip_prefix(BROKER) {
                Some(kafka) => format!("{BROKER}{}", kafka.replace('_', ".")),
                None => name,
            };
            let from = format!("environment variable {variable}");
            Some(Pair { name, value, from })
        });
        let pairs = self.readable(pairs);
        self.take(pairs, true);
    }

    /// Variables as Kafka's images read them, such as `KAFKA_LOG_DIRS`.
    pub fn kafka_variables(&mut self, variables: impl Iterator<Item = (String, String)>) {
        let pairs = variables.filter_map(|(variable, value)| {
            let name = setting_of(&variable).filter(|_| !value.is_empty())?;
            let from = format!("environment variable {variable}");
            Some(Pair { name, value, from })
        });
        let pairs = self.readable(pairs);
        self.translate(pairs, false);
    }

    /// Refuses variables that were not UTF-8. The caller has put U+FFFD in the place of such bytes, so that they do
    /// no harm in the variables of other programs.
    fn readable(&mut self, pairs: impl Iterator<Item = Pair>) -> Vec<Pair> {
        let (broken, readable): (Vec<_>, _) =
            pairs.partition(|pair| pair.value.contains(char::REPLACEMENT_CHARACTER));
        let wrong = broken
            .iter()
            .map(|pair| format!("{} is not UTF-8", pair.from));
        self.wrong.extend(wrong);
        readable
    }

    /// Notes variables that somebody means for a broker, and that are not read.
    pub fn unread_variables(&mut self, variables: impl Iterator<Item = (String, String)>) {
        // Others, such as KAFKA_BOOTSTRAP_SERVERS, are of a client that runs beside the broker.
        let is_brokers = |name: &String| setting_of(name).is_some_and(|name| is_kafkas(&name));
        let names = variables.map(|(variable, _)| variable);
        self.unread = names.filter(is_brokers).collect();
    }

    /// What a flag says.
    pub fn flag(&mut self, flag: &str, name: &str, value: &str) {
        let pair = Pair {
            name: name.to_owned(),
            value: value.to_owned(),
            from: flag.to_owned(),
        };
        self.take(vec![pair], true);
    }

    /// `--set KEY=VALUE`.
    pub fn assignment(&mut self, pair: &str) {
        match pair.split_once('=') {
            Some((name, value)) => self.flag("--set", name.trim(), value),
            None => {
                // What follows the key may be a secret.
                let key = pair.split(|c: char| !c.is_alphanumeric() && !"._-".contains(c));
                let key = key.take(1).collect::<String>();
                self.wrong.push(format!("--set {key} is not KEY=VALUE"));
            }
        }
    }

    /// Kafka's names, in Kafka's own format: unknown ones are left out, as Kafka does.
    fn take_kafkas(&mut self, pairs: Vec<Pair>) {
        let is_own = |Pair { name, .. }: &Pair| {
            let is_in_section = name.strip_prefix(BROKER).is_some_and(is_kafkas);
            is_corelogs(name) || ((Settings::has(name) || is_in_section) && !is_kafkas(name))
        };
        let (own, kafkas) = pairs.into_iter().partition(is_own);
        self.translate(kafkas, false);
        self.take(own, true);
    }

    /// corelog's names; Kafka's stand in their section.
    fn take(&mut self, pairs: Vec<Pair>, strict: bool) {
        let (kafkas, own): (Vec<_>, Vec<_>) = pairs
            .into_iter()
            .partition(|pair| pair.name.starts_with(BROKER));
        let bare = kafkas.into_iter().map(|pair| Pair {
            name: pair.name[BROKER.len()..].to_owned(),
            ..pair
        });
        self.translate(bare.collect(), strict);
        for pair in own {
            if is_kafkas(&pair.name) && !Settings::has(&pair.name) {
                let Pair { name, from, .. } = pair;
                self.wrong.push(format!(
                    "{from}: {name} is Kafka's: it stands in the section broker, as broker.{name}"
                ));
                continue;
            }
            self.set(&pair.name, &pair);
        }
    }

    fn set(&mut self, name: &str, pair: &Pair) {
        if name.ends_with(".listen") {
            let places = HostPort::all(&pair.value).unwrap_or_default();
            self.places.insert(name.to_owned(), places);
        }
        match self.settings.set(name, &pair.value) {
            Ok(()) => {
                self.listens_as_told &= name != LISTEN;
                let value = Value {
                    text: if is_secret(name) || is_tls_secret(name, &pair.value) {
                        HIDDEN.to_owned()
                    } else {
                        pair.value.clone()
                    },
                    from: pair.from.clone(),
                };
                self.values.insert(name.to_owned(), value);
            }
            Err(why) => self.wrong.push(format!("{}: {why}", pair.from)),
        }
    }

    /// With `strict`, a name that nobody knows is wrong.
    fn translate(&mut self, pairs: Vec<Pair>, strict: bool) {
        let mut listeners = Vec::new();
        let each = pairs.iter();
        self.kafka
            .extend(each.map(|pair| (pair.name.clone(), pair.value.clone())));
        let has_folders = self.kafka.get("log.dirs").is_some_and(|v| !v.is_empty());
        for pair in pairs {
            self.idle.remove(&pair.name);
            let is_misplaced = strict && is_corelogs(&pair.name);
            match kafka::meaning(&pair.name, &pair.value) {
                // Only a warning, because a node that has started with this must start again.
                Meaning::Idle(_) if is_misplaced => {
                    self.doubts.push(format!("warning: {}", misplaced(&pair)));
                    self.note(pair, "it belongs above [broker]".into());
                }
                Meaning::Refused(_) | Meaning::Unknown(_) if is_misplaced => {
                    self.wrong.push(misplaced(&pair));
                }
                Meaning::Own(..) if has_folders && pair.name == "log.dir" => {
                    self.note(pair, "log.dirs counts".into());
                }
                Meaning::Applied => self.set(&format!("{BROKER}{}", pair.name), &pair),
                Meaning::Own(name, value) => self.set(name, &Pair { value, ..pair }),
                Meaning::Security => self.set(&pair.name, &pair),
                Meaning::Silent => {}
                Meaning::Idle(why) => self.note(pair, why),
                Meaning::Refused(why) => {
                    self.wrong
                        .push(format!("{}: {}: {why}", pair.from, pair.name));
                }
                Meaning::Listener => listeners.push(pair),
                Meaning::Unknown(near) if strict => {
                    let hint = near.map_or(String::new(), |near| format!(": did you mean {near}?"));
                    self.wrong.push(format!(
                        "{}: there is no broker configuration {}{hint}",
                        pair.from, pair.name
                    ));
                }
                Meaning::Unknown(near) => {
                    let why = near.map_or("unknown".into(), |near| format!("unknown; {near}?"));
                    // It may be a secret whose name is misspelt.
                    let value = HIDDEN.to_owned();
                    self.note(Pair { value, ..pair }, why);
                }
            }
        }
        if !listeners.is_empty() {
            self.apply_listeners(&listeners);
        }
    }

    fn note(&mut self, pair: Pair, why: String) {
        let Pair { name, value, from } = pair;
        // Of a name that only begins as known ones do, nobody knows what it holds.
        let is_stranger = rule(&name).is_some_and(|rule| rule.name != name)
            && broker_definitions().iter().all(|known| known.name != name);
        let is_secret = is_stranger || name.contains("password") || name.contains("secret");
        let value = if is_secret { HIDDEN.into() } else { value };
        let idle = Idle {
            name: name.clone(),
            value,
            from,
            why,
        };
        self.idle.insert(name, idle);
    }

    /// Says anew where clients connect, after these of Kafka's settings for it have changed.
    fn apply_listeners(&mut self, changed: &[Pair]) {
        let from = |name: &str| changed.iter().find(|pair| pair.name == name);
        let client_listeners = match client_listeners(&self.kafka) {
            Ok(client_listeners) => client_listeners,
            Err((name, why)) => {
                let place = from(name).or(changed.first());
                let place = place.map_or("", |pair| pair.from.as_str());
                self.wrong.push(format!("{place}: {name}: {why}"));
                return;
            }
        };
        let is_free = self.listens_as_told || self.settings.kafka_listen.is_empty();
        if let (Some(pair), Some(value)) = (from("advertised.listeners"), client_listeners.implied)
            && is_free
        {
            let name = LISTEN.to_owned();
            let from = pair.from.clone();
            self.set(LISTEN, &Pair { name, value, from });
            self.listens_as_told = true;
        }
        let all = [
            ("listeners", LISTEN, client_listeners.listen),
            (PROTOCOLS, "kafka.protocol", client_listeners.protocols),
            (
                "advertised.listeners",
                "kafka.advertise",
                client_listeners.advertise,
            ),
        ];
        for (kafkas, own, value) in all {
            if let (Some(pair), Some(value)) = (from(kafkas), value) {
                let from = pair.from.clone();
                let name = own.to_owned();
                self.set(own, &Pair { name, value, from });
            }
        }
        let Some(listen) = from("listeners").cloned() else {
            return;
        };
        for name in client_listeners.dropped {
            let name = format!("listener {name}");
            let pair = Pair {
                name,
                ..listen.clone()
            };
            self.note(pair, "every node takes part in the metadata".into());
        }
    }

    /// Takes the members of the cluster from Kafka's settings. That needs all sources, so none may follow.
    pub(super) fn find_cluster(&mut self) {
        if self.of_cluster.is_some() {
            return;
        }
        let directory = Directory::of(&self.settings);
        let cores = cores(&self.settings.cores);
        let outcome = quorum::decide(&self.kafka, &self.settings, &directory, cores);
        let source = outcome.source;
        let from = self.idle.get(source).map(|idle| idle.from.clone());
        let from = from.unwrap_or_else(|| source.to_owned());
        if let Some(why) = outcome.refusal {
            self.wrong.push(format!("{from}: {source}: {why}"));
        }
        if !outcome.settings.is_empty() {
            self.idle.remove(source);
        }
        if let Some(name) = outcome.listener {
            self.idle.remove(&format!("listener {name}"));
        }
        for (own, value) in outcome.settings {
            let name = own.to_owned();
            let from = from.clone();
            self.set(own, &Pair { name, value, from });
        }
        self.of_cluster = Some(outcome.lines);
    }

    /// Times and sizes that people mean in different ways. They are not refused, because a node that has started
    /// with them must start again.
    fn ambiguities(&self) -> Vec<String> {
        let each = self
            .values
            .iter()
            .filter_map(|(name, Value { text, from })| {
                let unit = Unit::of_setting(name)?;
                let reading = unit.reading(text)?;
                let both = unit.ambiguity(text)?;
                let text = text.trim();
                Some(format!(
                    "warning: {from}: {name}={text} is read as {reading}. It {both}"
                ))
            });
        each.collect()
    }

    /// The settings, and lines to tell at the start. `explain` is the command that tells more.
    ///
    /// # Errors
    /// All that is wrong, one by one.
    pub fn finish(mut self, explain: &str) -> Result<(Settings, Vec<String>), Vec<String>> {
        self.find_cluster();
        let ambiguities = self.ambiguities();
        let of_cluster = self.of_cluster.unwrap_or_default();
        let mut wrong = self.wrong;
        let mut settings = self.settings;
        let between_nodes = self.kafka.get("security.inter.broker.protocol");
        settings.sasl.between_nodes = between_nodes.and_then(|protocol| protocol.parse().ok());
        settings.resolve_listeners();
        if let Err(why) = settings.check_with(|host| first_address(host).map(drop)) {
            wrong.extend(why.lines().map(str::to_owned));
            // The refusal may speak of a flag that nobody has typed.
            if why.contains("--join") {
                wrong.extend(of_cluster.iter().cloned());
            }
        }
        if !wrong.is_empty() {
            return Err(wrong);
        }
        let idle: Vec<Idle> = self.idle.into_values().collect();
        let mut lines: Vec<String> = idle_line(&idle, explain).into_iter().collect();
        if let Some(first) = self.unread.first() {
            let more = match self.unread.len() {
                1 => " is".to_owned(),
                count => format!(" and {} more variables are", count - 1),
            };
            lines.push(format!(
                "{first}{more} not read: start with --kafka-env, or use names such as \
                 CORELOG_BROKER__NUM_PARTITIONS"
            ));
        }
        lines.extend(self.doubts);
        lines.extend(settings.doubts());
        lines.extend(ambiguities);
        lines.extend(of_cluster);
        Ok((settings, lines))
    }

    /// The host names on which the node is to listen: see [`crate::wait_for_names`].
    pub fn listen_names(&mut self) -> Vec<String> {
        self.find_cluster();
        let hosts = self.places.values().flatten().map(|place| &place.host);
        hosts
            .filter(|host| needs_name_server(host))
            .cloned()
            .collect()
    }

    /// The settings as they were given, whether or not a start would take them together; or what can't be read.
    pub fn unchecked(self) -> Result<Settings, Vec<String>> {
        let is_read = self.wrong.is_empty();
        is_read.then_some(self.settings).ok_or(self.wrong)
    }

    /// Kafka's settings that were given and have no effect.
    pub(super) fn idle(&self) -> impl Iterator<Item = &Idle> {
        self.idle.values()
    }
}

/// Of one of corelog's own settings in the section of Kafka's.
fn misplaced(Pair { name, from, .. }: &Pair) -> String {
    format!(
        "{from}: {name} is corelog's setting: move it above [broker], or drop the prefix broker"
    )
}

/// How many cores a start on this machine takes.
fn cores(choice: &CoreChoice) -> usize {
    match choice {
        CoreChoice::All => {
            let allowed = corelog_rt::allowed_cpus().len();
            allowed.min(corelog_rt::cpus_in_time().unwrap_or(allowed))
        }
        CoreChoice::Count(count) => usize::from(*count),
        CoreChoice::Cpus(cpus) => cpus.len(),
    }
}

/// What Kubernetes sets for each service of a namespace, here for one that is called `corelog`:
/// `CORELOG_SERVICE_HOST`, `CORELOG_PORT_9092_TCP_ADDR` and so on. No setting is called like these.
fn is_of_a_service(name: &str) -> bool {
    name == "PORT" || ["SERVICE_", "PORT_"].iter().any(|p| name.starts_with(p))
}

#[cfg(test)]
#[path = "sources_test.rs"]
mod tests;
