//! Merges the settings from a file, environment variables and flags, and records the origin of each
//! value.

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

/// The prefix of Kafka's settings in TOML, in environment variables and in `--set`.
pub(super) const BROKER/*>BROKER_PREFIX*/: &str = "broker.";
const LISTEN/*>KAFKA_LISTEN_KEY*/: &str = "kafka.listen";
/// The placeholder that is shown instead of a value that may be a secret.
const HIDDEN: &str = "hidden";

/// An unparsed setting, as one source provides it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Pair/*>RawSetting*/ {
    pub(super) name: String,
    pub(super) value: String,
    /// The file and line, environment variable or flag that set it, for messages.
    pub(super) from/*>origin*/: String,
}

/// The value of an applied setting with its origin, for display.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Value/*>AppliedValue*/ {
    /// The value as it was written, or [`HIDDEN`] for a secret.
    pub(super) text: String,
    /// The file and line, environment variable or flag that set it.
    pub(super) from/*>origin*/: String,
}

/// The handling of a Kafka setting whose name is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum UnknownNames {
    /// The setting is an error. This applies to corelog's own formats.
    Reject,
    /// The setting is listed as ignored. This applies to Kafka's formats.
    Ignore,
}

/// Builds the node's settings from several sources, and collects their errors and warnings. A later
/// source overrides an earlier one.
#[derive(Debug, Default)]
pub struct Sources/*>SettingsLoader*/ {
    pub(super) settings: Settings,
    /// The values that were applied, by their corelog names.
    pub(super) values: BTreeMap<String, Value>,
    /// All Kafka settings that were given, by their Kafka names.
    kafka: BTreeMap<String, String>,
    /// The Kafka settings that have no effect, by name.
    idle/*>ignored*/: BTreeMap<String, Idle>,
    wrong/*>errors*/: Vec<String>,
    /// Warnings about how the sources were parsed.
    doubts/*>warnings*/: Vec<String>,
    /// The `KAFKA_*` variables that Kafka's Docker images would read, and that corelog skips
    /// without `--kafka-env`.
    unread/*>unread_env_vars*/: Vec<String>,
    /// Whether `kafka.listen` was derived from `advertised.listeners`.
    listens_as_told/*>is_listen_implied*/: bool,
    /// The unresolved addresses of each `*.listen` setting.
    places/*>listen_addresses*/: BTreeMap<String, Vec<HostPort>>,
    /// The startup notices about Kafka's quorum settings. `None` until [`Sources::find_cluster`]
    /// has run.
    of_cluster/*>quorum_notices*/: Option<Vec<String>>,
}

impl Sources {
    /// Loads a file in TOML or in Kafka's properties format.
    pub fn file/*>load_file*/(&mut self, path: &Path) {
        let shown = path.display().to_string();
        let bytes = std::fs::read(path).map_err(|e| format!("read {shown}: {e}"));
        let decode =
            |bytes: Vec<u8>| SavedText::decode(&bytes).map_err(|reason| format!("{shown} {reason}"));
        let file = bytes.and_then(decode).and_then(|saved| {
            self.doubts.extend(guessed_lines(&saved, &shown));
            read(&saved.text, &shown)
        });
        match file {
            Ok(File::Toml(pairs)) => self.take(pairs),
            Ok(File::Kafka { pairs, doubts: warnings }) => {
                self.doubts.extend(warnings);
                self.take_kafkas(pairs);
            }
            Err(reason) => self.wrong.push(reason),
        }
    }

    /// Loads the environment variables that start with `CORELOG_`. Two underscores separate a
    /// section from its key. In the section `broker`, single underscores stand for the dots in
    /// Kafka's names. An empty variable counts as unset.
    pub fn variables/*>load_env*/(&mut self, variables: impl Iterator<Item = (String, String)>) {
        let pairs = variables.filter_map(|(variable, value)| {
            let name = variable.strip_prefix("CORELOG_")?;
            // These belong to the client commands.
            let is_for_clients = matches!(
                name,
                "BOOTSTRAP" | "NATIVE_BOOTSTRAP" | "FORMAT" | "LOG" | "CONFIG" | "COMMAND_CONFIG"
            );
            if is_for_clients || name.starts_with("MIRROR_") || is_of_a_service(name) || value.is_empty()
            {
                return None;
            }
            let name = name.to_lowercase().replace("__", ".");
            let name = match name.strip_prefix(BROKER) {
                Some(kafka) => format!("{BROKER}{}", kafka.replace('_', ".")),
                None => name,
            };
            let origin = format!("environment variable {variable}");
            Some(Pair { name, value, from: origin })
        });
        let pairs = self.readable(pairs);
        self.take(pairs);
    }

    /// Loads environment variables such as `KAFKA_LOG_DIRS`, as Kafka's Docker images do.
    pub fn kafka_variables/*>load_kafka_env*/(&mut self, variables: impl Iterator<Item = (String, String)>) {
        let pairs = variables.filter_map(|(variable, value)| {
            let name = setting_of(&variable).filter(|_| !value.is_empty())?;
            let origin = format!("environment variable {variable}");
            Some(Pair { name, value, from: origin })
        });
        let pairs = self.readable(pairs);
        self.translate(pairs, UnknownNames::Ignore);
    }

    /// Records an error for each value that was not UTF-8, and returns the other settings. The
    /// caller has replaced invalid bytes with U+FFFD, so that they do no harm in the variables of
    /// other programs.
    fn readable/*>reject_non_utf8*/(&mut self, pairs: impl Iterator<Item = Pair>) -> Vec<Pair> {
        let (invalid, valid): (Vec<_>, _) =
            pairs.partition(|pair| pair.value.contains(char::REPLACEMENT_CHARACTER));
        let errors = invalid
            .iter()
            .map(|pair| format!("{} is not UTF-8", pair.from));
        self.wrong.extend(errors);
        valid
    }

    /// Records the `KAFKA_*` variables that are meant for a broker, in order to warn that they are
    /// not read.
    pub fn unread_variables/*>record_unread_kafka_env*/(&mut self, variables: impl Iterator<Item = (String, String)>) {
        // Other variables, such as KAFKA_BOOTSTRAP_SERVERS, belong to a client on the same host.
        let is_broker_setting = |name: &String| setting_of(name).is_some_and(|name| is_kafkas(&name));
        let names = variables.map(|(variable, _)| variable);
        self.unread = names.filter(is_broker_setting).collect();
    }

    /// Sets `name` to `value`, with the command-line flag `flag` as its origin.
    pub fn flag/*>load_flag*/(&mut self, flag: &str, name: &str, value: &str) {
        let pair = Pair {
            name: name.to_owned(),
            value: value.to_owned(),
            from: flag.to_owned(),
        };
        self.take(vec![pair]);
    }

    /// Applies the argument of `--set KEY=VALUE`.
    pub fn assignment/*>load_assignment*/(&mut self, argument: &str) {
        match argument.split_once('=') {
            Some((name, value)) => self.flag("--set", name.trim(), value),
            None => {
                // Print only the key, because the rest may be a secret.
                let key = argument.split(|c: char| !c.is_alphanumeric() && !"._-".contains(c));
                let key = key.take(1).collect::<String>();
                self.wrong.push(format!("--set {key} is not KEY=VALUE"));
            }
        }
    }

    /// Applies the settings of a file in Kafka's format, which may contain corelog settings too.
    /// Unknown names are ignored, as in Kafka.
    fn take_kafkas/*>apply_kafka_file*/(&mut self, pairs: Vec<Pair>) {
        let is_corelog_setting = |Pair { name, .. }: &Pair| {
            let is_in_section = name.strip_prefix(BROKER).is_some_and(is_kafkas);
            is_corelogs(name) || ((Settings::has(name) || is_in_section) && !is_kafkas(name))
        };
        let (corelog_pairs, kafka_pairs) = pairs.into_iter().partition(is_corelog_setting);
        self.translate(kafka_pairs, UnknownNames::Ignore);
        self.take(corelog_pairs);
    }

    /// Applies settings that use corelog's names, where Kafka's have the prefix `broker.`. Unknown
    /// names are errors.
    fn take/*>apply_corelog_settings*/(&mut self, pairs: Vec<Pair>) {
        let (kafka_pairs, corelog_pairs): (Vec<_>, Vec<_>) = pairs
            .into_iter()
            .partition(|pair| pair.name.starts_with(BROKER));
        let bare = kafka_pairs.into_iter().map(|pair| Pair {
            name: pair.name[BROKER.len()..].to_owned(),
            ..pair
        });
        self.translate(bare.collect(), UnknownNames::Reject);
        for pair in corelog_pairs {
            if is_kafkas(&pair.name) && !Settings::has(&pair.name) {
                let Pair { name, from: origin, .. } = pair;
                self.wrong.push(format!(
                    "{origin}: {name} is a Kafka setting: put it in the section broker, as broker.{name}"
                ));
                continue;
            }
            self.set(&pair.name, &pair);
        }
    }

    /// Stores the value of `pair` as the corelog setting `name`, and records its origin or the
    /// error.
    fn set(&mut self, name: &str, pair: &Pair) {
        if name.ends_with(".listen") {
            let addresses = HostPort::all(&pair.value).unwrap_or_default();
            self.places.insert(name.to_owned(), addresses);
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
            Err(reason) => self.wrong.push(format!("{}: {reason}", pair.from)),
        }
    }

    /// Translates and applies settings that use Kafka's names.
    fn translate/*>apply_kafka_settings*/(&mut self, pairs: Vec<Pair>, unknown_names: UnknownNames) {
        let strict = unknown_names == UnknownNames::Reject;
        let mut listeners = Vec::new();
        self.kafka
            .extend(pairs.iter().map(|pair| (pair.name.clone(), pair.value.clone())));
        let has_log_dirs = self.kafka.get("log.dirs").is_some_and(|v| !v.is_empty());
        for pair in pairs {
            self.idle.remove(&pair.name);
            let is_misplaced = strict && is_corelogs(&pair.name);
            match kafka::meaning(&pair.name, &pair.value) {
                // This is only a warning, because a node that has started with this setting must be
                // able to start again.
                Meaning::Idle(_) if is_misplaced => {
                    self.doubts.push(format!("warning: {}", misplaced(&pair)));
                    self.note(pair, "it belongs above [broker]".into());
                }
                Meaning::Refused(_) | Meaning::Unknown(_) if is_misplaced => {
                    self.wrong.push(misplaced(&pair));
                }
                Meaning::Own(..) if has_log_dirs && pair.name == "log.dir" => {
                    self.note(pair, "log.dirs counts".into());
                }
                Meaning::Applied => self.set(&format!("{BROKER}{}", pair.name), &pair),
                Meaning::Own(name, value) => self.set(name, &Pair { value, ..pair }),
                Meaning::Security => self.set(&pair.name, &pair),
                Meaning::Silent => {}
                Meaning::Idle(reason) => self.note(pair, reason),
                Meaning::Refused(reason) => {
                    self.wrong
                        .push(format!("{}: {}: {reason}", pair.from, pair.name));
                }
                Meaning::Listener => listeners.push(pair),
                Meaning::Unknown(suggestion) if strict => {
                    let hint = suggestion.map_or(String::new(), |suggestion| format!(": did you mean {suggestion}?"));
                    self.wrong.push(format!(
                        "{}: there is no broker configuration {}{hint}",
                        pair.from, pair.name
                    ));
                }
                Meaning::Unknown(suggestion) => {
                    let reason = suggestion.map_or("unknown".into(), |suggestion| format!("unknown; {suggestion}?"));
                    // The value may be a secret whose name is misspelled.
                    let value = HIDDEN.to_owned();
                    self.note(Pair { value, ..pair }, reason);
                }
            }
        }
        if !listeners.is_empty() {
            self.apply_listeners(&listeners);
        }
    }

    /// Records a setting as ignored, and hides its value if that may be a secret.
    fn note/*>record_ignored*/(&mut self, pair: Pair, reason: String) {
        let Pair { name, value, from: origin } = pair;
        // A name that matches only a prefix rule could hold anything, including a secret.
        let is_unknown = rule(&name).is_some_and(|rule| rule.name != name)
            && broker_definitions().iter().all(|definition| definition.name != name);
        let is_secret = is_unknown || name.contains("password") || name.contains("secret");
        let value = if is_secret { HIDDEN.into() } else { value };
        let ignored = Idle {
            name: name.clone(),
            value,
            from: origin,
            why: reason,
        };
        self.idle.insert(name, ignored);
    }

    /// Derives corelog's listener settings again after a source has set the Kafka listener settings
    /// in `changed`. Only the counterparts of the changed settings are overwritten.
    fn apply_listeners(&mut self, changed: &[Pair]) {
        let find_changed = |name: &str| changed.iter().find(|pair| pair.name == name);
        let client_listeners = match client_listeners(&self.kafka) {
            Ok(client_listeners) => client_listeners,
            Err((name, reason)) => {
                let culprit = find_changed(name).or(changed.first());
                let location = culprit.map_or("", |pair| pair.from.as_str());
                self.wrong.push(format!("{location}: {name}: {reason}"));
                return;
            }
        };
        // An implied listen address never replaces an explicit one.
        let may_imply_listen = self.listens_as_told || self.settings.kafka_listen.is_empty();
        if let (Some(pair), Some(value)) = (find_changed("advertised.listeners"), client_listeners.implied)
            && may_imply_listen
        {
            let name = LISTEN.to_owned();
            let origin = pair.from.clone();
            self.set(LISTEN, &Pair { name, value, from: origin });
            self.listens_as_told = true;
        }
        let mappings = [
            ("listeners", LISTEN, client_listeners.listen),
            (PROTOCOLS, "kafka.protocol", client_listeners.protocols),
            (
                "advertised.listeners",
                "kafka.advertise",
                client_listeners.advertise,
            ),
        ];
        for (kafka_name, corelog_name, value) in mappings {
            if let (Some(pair), Some(value)) = (find_changed(kafka_name), value) {
                let origin = pair.from.clone();
                let name = corelog_name.to_owned();
                self.set(corelog_name, &Pair { name, value, from: origin });
            }
        }
        let Some(listen) = find_changed("listeners").cloned() else {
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

    /// Derives `join` and the peer settings from Kafka's controller quorum settings. Call it after
    /// all sources are loaded. Further calls do nothing.
    pub(super) fn find_cluster/*>apply_quorum_settings*/(&mut self) {
        if self.of_cluster.is_some() {
            return;
        }
        let membership = Directory::of(&self.settings);
        let cores = cores(&self.settings.cores);
        let outcome = quorum::decide(&self.kafka, &self.settings, &membership, cores);
        let source = outcome.source;
        let origin = self.idle.get(source).map(|idle| idle.from.clone());
        let origin = origin.unwrap_or_else(|| source.to_owned());
        if let Some(reason) = outcome.refusal {
            self.wrong.push(format!("{origin}: {source}: {reason}"));
        }
        if !outcome.settings.is_empty() {
            self.idle.remove(source);
        }
        if let Some(name) = outcome.listener {
            self.idle.remove(&format!("listener {name}"));
        }
        for (corelog_name, value) in outcome.settings {
            let name = corelog_name.to_owned();
            let origin = origin.clone();
            self.set(corelog_name, &Pair { name, value, from: origin });
        }
        self.of_cluster = Some(outcome.lines);
    }

    /// Returns a warning for each time or size whose unit is ambiguous. Such values are not
    /// rejected, because a node that has started with them must be able to start again.
    fn ambiguities/*>ambiguous_unit_warnings*/(&self) -> Vec<String> {
        let warnings = self
            .values
            .iter()
            .filter_map(|(name, Value { text, from: origin })| {
                let unit = Unit::of_setting(name)?;
                let reading = unit.reading(text)?;
                let ambiguity = unit.ambiguity(text)?;
                let text = text.trim();
                Some(format!(
                    "warning: {origin}: {name}={text} is read as {reading}. It {ambiguity}"
                ))
            });
        warnings.collect()
    }

    /// Validates the settings, and returns them with the notices to print at startup.
    /// `explain_command` is the command that a notice recommends for details.
    ///
    /// # Errors
    /// All errors from loading and validation, one message each.
    pub fn finish(mut self, explain_command: &str) -> Result<(Settings, Vec<String>), Vec<String>> {
        self.find_cluster();
        let ambiguities = self.ambiguities();
        let quorum_notices = self.of_cluster.unwrap_or_default();
        let mut errors = self.wrong;
        let mut settings = self.settings;
        let inter_broker_protocol = self.kafka.get("security.inter.broker.protocol");
        settings.sasl.between_nodes = inter_broker_protocol.and_then(|protocol| protocol.parse().ok());
        settings.resolve_listeners();
        if let Err(message) = settings.check_with(|host| first_address(host).map(drop)) {
            errors.extend(message.lines().map(str::to_owned));
            // If `--join` was derived from Kafka's settings, the operator has never typed it. The
            // notices explain where it comes from.
            if message.contains("--join") {
                errors.extend(quorum_notices.iter().cloned());
            }
        }
        if !errors.is_empty() {
            return Err(errors);
        }
        let ignored: Vec<Idle> = self.idle.into_values().collect();
        let mut notices: Vec<String> = idle_line(&ignored, explain_command).into_iter().collect();
        if let Some(first) = self.unread.first() {
            let more = match self.unread.len() {
                1 => " is".to_owned(),
                count => format!(" and {} more variables are", count - 1),
            };
            notices.push(format!(
                "{first}{more} not read: start with --kafka-env, or use names such as \
                 CORELOG_BROKER__NUM_PARTITIONS"
            ));
        }
        notices.extend(self.doubts);
        notices.extend(settings.doubts());
        notices.extend(ambiguities);
        notices.extend(quorum_notices);
        Ok((settings, notices))
    }

    /// Returns the host names in the listen addresses that need DNS. See [`crate::wait_for_names`].
    pub fn listen_names(&mut self) -> Vec<String> {
        self.find_cluster();
        let hosts = self.places.values().flatten().map(|address| &address.host);
        hosts
            .filter(|host| needs_name_server(host))
            .cloned()
            .collect()
    }

    /// Returns the settings without checking that they are consistent.
    ///
    /// # Errors
    /// All errors from loading, one message each.
    pub fn unchecked/*>finish_unchecked*/(self) -> Result<Settings, Vec<String>> {
        let is_loaded = self.wrong.is_empty();
        is_loaded.then_some(self.settings).ok_or(self.wrong)
    }

    /// Returns the Kafka settings that were given but have no effect.
    pub(super) fn idle/*>ignored_settings*/(&self) -> impl Iterator<Item = &Idle> {
        self.idle.values()
    }
}

/// Returns the message for a corelog setting that was put into the section `broker`.
fn misplaced/*>misplaced_setting_message*/(Pair { name, from: origin, .. }: &Pair) -> String {
    format!(
        "{origin}: {name} is corelog's setting: move it above [broker], or drop the prefix broker"
    )
}

/// Returns the number of cores that `choice` selects on this machine.
fn cores/*>core_count*/(choice: &CoreChoice) -> usize {
    match choice {
        CoreChoice::All => {
            let allowed = corelog_rt::allowed_cpus().len();
            allowed.min(corelog_rt::cpus_in_time().unwrap_or(allowed))
        }
        CoreChoice::Count(count) => usize::from(*count),
        CoreChoice::Cpus(cpus) => cpus.len(),
    }
}

/// Returns whether Kubernetes sets `CORELOG_<name>` for a service named `corelog`, like
/// `CORELOG_SERVICE_HOST` or `CORELOG_PORT_9092_TCP_ADDR`. No setting has such a name.
fn is_of_a_service/*>is_kubernetes_service_var*/(name: &str) -> bool {
    name == "PORT" || ["SERVICE_", "PORT_"].iter().any(|p| name.starts_with(p))
}

#[cfg(test)]
#[path = "sources_test.rs"]
mod tests;
