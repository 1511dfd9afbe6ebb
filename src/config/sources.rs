//! Merges the settings from a file, environment variables and flags, and records the origin of each
//! value.

use std::collections::BTreeMap;
use std::path::Path;

use corelog_auth::read_text_file;
use corelog_base::SettingUnit;
use corelog_cluster::broker_definitions;

use super::file_format::{FileFormat, parse_config_file};
use super::ignored::{IgnoredSetting, ignored_settings_notice};
use super::kafka::{
    self, PROTOCOL_MAP_KEY, Translation, client_listeners, is_corelog_only_setting,
    is_kafka_setting, setting_for_env_var,
};
use super::kafka_keys::{find_rule, protects_records};
use super::quorum::{self, StoredMembership};
use crate::NodeSettings;
use crate::listeners::HostPort;
use crate::peer_name::{needs_name_server, resolve_first_address};
use crate::settings::{CoreChoice, is_secret};
use crate::tls::is_tls_secret;

/// The prefix of Kafka's settings in TOML, in environment variables and in `--set`.
pub(super) const BROKER_PREFIX: &str = "broker.";
const KAFKA_LISTEN_KEY: &str = "kafka.listen";
/// The placeholder that is shown instead of a value that may be a secret.
const HIDDEN: &str = "hidden";

/// An unparsed setting, as one source provides it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct RawSetting {
    pub(super) name: String,
    pub(super) value: String,
    /// The file and line, environment variable or flag that set it, for messages.
    pub(super) origin: String,
}

/// The value of an applied setting with its origin, for display.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct AppliedValue {
    /// The value as it was written, or [`HIDDEN`] for a secret.
    pub(super) text: String,
    /// The file and line, environment variable or flag that set it.
    pub(super) origin: String,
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
pub struct SettingsLoader {
    pub(super) settings: NodeSettings,
    /// The values that were applied, by their corelog names.
    pub(super) values: BTreeMap<String, AppliedValue>,
    /// All Kafka settings that were given, by their Kafka names.
    kafka: BTreeMap<String, String>,
    /// The Kafka settings that have no effect, by name.
    ignored: BTreeMap<String, IgnoredSetting>,
    errors: Vec<String>,
    /// Warnings about how the sources were parsed.
    warnings: Vec<String>,
    /// The `KAFKA_*` variables that Kafka's Docker images would read, and that corelog skips
    /// without `--kafka-env`.
    unread_env_vars: Vec<String>,
    /// Whether `kafka.listen` was derived from `advertised.listeners`.
    is_listen_implied: bool,
    /// The startup notices about Kafka's quorum settings. `None` until
    /// [`SettingsLoader::apply_quorum_settings`] has run.
    quorum_notices: Option<Vec<String>>,
}

impl SettingsLoader {
    /// Loads a file: in Kafka's format if its name ends with `.properties`, and otherwise as TOML.
    pub fn load_file(&mut self, path: &Path) {
        self.settings.is_read_from_pipe = !path.is_file();
        let shown = path.display();
        let text = read_text_file(path).map_err(|error| format!("read {shown}: {error}"));
        let file = match text.and_then(|text| parse_config_file(&text, path)) {
            Ok(file) => file,
            Err(reason) => return self.errors.push(reason),
        };

        self.errors.extend(file.undecodable.iter().map(|error| format!("{shown}, {error}")));
        self.warnings.extend(file.warnings);
        match file.format {
            FileFormat::Toml => self.apply_corelog_settings(file.pairs),
            FileFormat::Properties => self.apply_kafka_file(file.pairs),
        }
    }

    /// Loads the environment variables that start with `CORELOG_`. Two underscores separate a
    /// section from its key. In the section `broker`, single underscores stand for the dots in
    /// Kafka's names. An empty variable counts as unset.
    pub fn load_env(&mut self, variables: impl Iterator<Item = (String, String)>) {
        let pairs = variables.filter_map(|(variable, value)| {
            let name = variable.strip_prefix("CORELOG_")?;
            // These belong to the client commands.
            let is_for_clients = matches!(
                name,
                "BOOTSTRAP"
                    | "NATIVE_BOOTSTRAP"
                    | "FORMAT"
                    | "LOG"
                    | "CONFIG"
                    | "COMMAND_CONFIG"
                    | "REGISTRY"
            );
            if is_for_clients
                || name.starts_with("MIRROR_")
                || is_kubernetes_service_var(name)
                || value.is_empty()
            {
                return None;
            }

            let name = name.to_lowercase().replace("__", ".");
            let name = match name.strip_prefix(BROKER_PREFIX) {
                Some(kafka) => format!("{BROKER_PREFIX}{}", kafka.replace('_', ".")),
                None => name,
            };
            let origin = format!("environment variable {variable}");
            Some(RawSetting { name, value, origin })
        });

        let pairs = self.reject_non_utf8(pairs);
        self.apply_corelog_settings(pairs);
    }

    /// Loads environment variables such as `KAFKA_LOG_DIRS`, as Kafka's Docker images do.
    pub fn load_kafka_env(&mut self, variables: impl Iterator<Item = (String, String)>) {
        let pairs = variables.filter_map(|(variable, value)| {
            let name = setting_for_env_var(&variable).filter(|_| !value.is_empty())?;
            let origin = format!("environment variable {variable}");
            Some(RawSetting { name, value, origin })
        });

        let pairs = self.reject_non_utf8(pairs);
        self.apply_kafka_settings(pairs, UnknownNames::Ignore);
    }

    /// Records an error for each value that was not UTF-8, and returns the other settings. The
    /// caller has replaced invalid bytes with U+FFFD, so that they do no harm in the variables of
    /// other programs.
    fn reject_non_utf8(&mut self, pairs: impl Iterator<Item = RawSetting>) -> Vec<RawSetting> {
        let (invalid, valid): (Vec<_>, _) =
            pairs.partition(|pair| pair.value.contains(char::REPLACEMENT_CHARACTER));
        let errors = invalid.iter().map(|pair| format!("{} is not UTF-8", pair.origin));
        self.errors.extend(errors);
        valid
    }

    /// Records the `KAFKA_*` variables that are meant for a broker, in order to warn that they are
    /// not read.
    pub fn record_unread_kafka_env(&mut self, variables: impl Iterator<Item = (String, String)>) {
        // Other variables, such as KAFKA_BOOTSTRAP_SERVERS, belong to a client on the same host.
        let is_broker_setting =
            |name: &String| setting_for_env_var(name).is_some_and(|name| is_kafka_setting(&name));
        let names = variables.filter(|(_, value)| !value.is_empty()).map(|(variable, _)| variable);
        self.unread_env_vars = names.filter(is_broker_setting).collect();
    }

    /// Sets `name` to `value`, with the command-line flag `flag` as its origin.
    pub fn load_flag(&mut self, flag: &str, name: &str, value: &str) {
        let pair =
            RawSetting { name: name.to_owned(), value: value.to_owned(), origin: flag.to_owned() };
        self.apply_corelog_settings(vec![pair]);
    }

    /// Applies the argument of `--set KEY=VALUE`.
    pub fn load_assignment(&mut self, argument: &str) {
        match argument.split_once('=') {
            Some((name, value)) => self.load_flag("--set", name.trim(), value),
            None => {
                // Print only the key, because the rest may be a secret.
                let key = argument
                    .split(|c: char| !c.is_alphanumeric() && !"._-".contains(c))
                    .take(1)
                    .collect::<String>();
                self.errors.push(format!("--set {key} is not KEY=VALUE"));
            }
        }
    }

    /// Applies the settings of a file in Kafka's format, which may contain corelog settings too.
    /// Unknown names are ignored, as in Kafka.
    fn apply_kafka_file(&mut self, pairs: Vec<RawSetting>) {
        let is_corelog_setting = |RawSetting { name, .. }: &RawSetting| {
            let is_in_section = name.strip_prefix(BROKER_PREFIX).is_some_and(is_kafka_setting);
            is_corelog_only_setting(name)
                || ((NodeSettings::is_known_key(name) || is_in_section) && !is_kafka_setting(name))
        };

        let (corelog_pairs, kafka_pairs) = pairs.into_iter().partition(is_corelog_setting);
        self.apply_kafka_settings(kafka_pairs, UnknownNames::Ignore);
        self.apply_corelog_settings(corelog_pairs);
    }

    /// Applies settings that use corelog's names, where Kafka's have the prefix `broker.`. Unknown
    /// names are errors.
    fn apply_corelog_settings(&mut self, pairs: Vec<RawSetting>) {
        let (kafka_pairs, corelog_pairs): (Vec<_>, Vec<_>) =
            pairs.into_iter().partition(|pair| pair.name.starts_with(BROKER_PREFIX));
        let bare = kafka_pairs
            .into_iter()
            .map(|pair| RawSetting { name: pair.name[BROKER_PREFIX.len()..].to_owned(), ..pair });
        self.apply_kafka_settings(bare.collect(), UnknownNames::Reject);

        for pair in corelog_pairs {
            if is_kafka_setting(&pair.name) && !NodeSettings::is_known_key(&pair.name) {
                let RawSetting { name, origin, .. } = pair;
                self.errors.push(format!(
                    "{origin}: {name} is a Kafka setting: put it in the section broker, as broker.{name}"
                ));
                continue;
            }
            self.set(&pair.name, &pair);
        }
    }

    /// Stores the value of `pair` as the corelog setting `name`, and records its origin or the
    /// error.
    fn set(&mut self, name: &str, pair: &RawSetting) {
        if name.ends_with(".listen") {
            let addresses = HostPort::parse_list(&pair.value).unwrap_or_default();
            self.settings.listen_addresses.insert(name.to_owned(), addresses);
        }

        match self.settings.set(name, &pair.value) {
            Ok(()) => {
                self.is_listen_implied &= name != KAFKA_LISTEN_KEY;
                let value = AppliedValue {
                    text: if is_secret(name) || is_tls_secret(name, &pair.value) {
                        HIDDEN.to_owned()
                    } else {
                        pair.value.clone()
                    },
                    origin: pair.origin.clone(),
                };
                self.values.insert(name.to_owned(), value);
            }
            Err(reason) => self.errors.push(format!("{}: {reason}", pair.origin)),
        }
    }

    /// Translates and applies settings that use Kafka's names.
    fn apply_kafka_settings(&mut self, pairs: Vec<RawSetting>, unknown_names: UnknownNames) {
        let strict = unknown_names == UnknownNames::Reject;
        let mut listeners = Vec::new();
        self.kafka.extend(pairs.iter().map(|pair| (pair.name.clone(), pair.value.clone())));
        let has_log_dirs = self.kafka.get("log.dirs").is_some_and(|v| !v.is_empty());

        for pair in pairs {
            self.ignored.remove(&pair.name);
            let is_misplaced = strict && is_corelog_only_setting(&pair.name);
            match kafka::translate_setting(&pair.name, &pair.value) {
                // This is only a warning, because a node that has started with this setting must be
                // able to start again.
                Translation::Ignored(_) if is_misplaced => {
                    self.warnings.push(format!("warning: {}", misplaced_setting_message(&pair)));
                    self.record_ignored(pair, "it belongs above [broker]".into());
                }
                Translation::Refused(_) | Translation::Unknown(_) if is_misplaced => {
                    self.errors.push(misplaced_setting_message(&pair));
                }
                Translation::Mapped(..) if has_log_dirs && pair.name == "log.dir" => {
                    self.record_ignored(pair, "log.dirs takes precedence".into());
                }
                Translation::Applied => self.set(&format!("{BROKER_PREFIX}{}", pair.name), &pair),
                Translation::Mapped(name, value) => self.set(name, &RawSetting { value, ..pair }),
                Translation::Security => self.set(&pair.name, &pair),
                Translation::Redundant => {}
                Translation::Ignored(reason) => self.record_ignored(pair, reason),
                Translation::Refused(reason) => {
                    self.errors.push(format!("{}: {}: {reason}", pair.origin, pair.name));
                }
                Translation::Listener => listeners.push(pair),
                Translation::Unknown(suggestion) if strict => {
                    let hint = suggestion.map_or(String::new(), |suggestion| {
                        format!(": did you mean {suggestion}?")
                    });
                    self.errors.push(format!(
                        "{}: there is no broker configuration {}{hint}",
                        pair.origin, pair.name
                    ));
                }
                Translation::Unknown(suggestion) => {
                    let reason = suggestion
                        .map_or("unknown".into(), |suggestion| format!("unknown; {suggestion}?"));
                    // The value may be a secret whose name is misspelled.
                    let value = HIDDEN.to_owned();
                    self.record_ignored(RawSetting { value, ..pair }, reason);
                }
            }
        }

        if !listeners.is_empty() {
            self.apply_listeners(&listeners);
        }
    }

    /// Records a setting as ignored, and hides its value if that may be a secret.
    fn record_ignored(&mut self, pair: RawSetting, reason: String) {
        let RawSetting { name, value, origin } = pair;

        // A name that matches only a prefix rule could hold anything, including a secret.
        let is_unknown = find_rule(&name).is_some_and(|rule| rule.name != name)
            && broker_definitions().iter().all(|definition| definition.name != name);
        let is_secret = is_unknown || name.contains("password") || name.contains("secret");
        let value = if is_secret { HIDDEN.into() } else { value };

        let ignored = IgnoredSetting { name: name.clone(), value, origin, reason };
        self.ignored.insert(name, ignored);
    }

    /// Derives corelog's listener settings again after a source has set the Kafka listener settings
    /// in `changed`. Only the counterparts of the changed settings are overwritten.
    fn apply_listeners(&mut self, changed: &[RawSetting]) {
        let find_changed = |name: &str| changed.iter().find(|pair| pair.name == name);
        let client_listeners = match client_listeners(&self.kafka) {
            Ok(client_listeners) => client_listeners,
            Err((name, reason)) => {
                let culprit = find_changed(name).or(changed.first());
                let location = culprit.map_or("", |pair| pair.origin.as_str());
                self.errors.push(format!("{location}: {name}: {reason}"));
                return;
            }
        };

        // An implied listen address never replaces an explicit one.
        let may_imply_listen = self.is_listen_implied || self.settings.kafka_listen.is_empty();
        if let (Some(pair), Some(value)) =
            (find_changed("advertised.listeners"), client_listeners.implied_listen)
            && may_imply_listen
        {
            let name = KAFKA_LISTEN_KEY.to_owned();
            let origin = pair.origin.clone();
            self.set(KAFKA_LISTEN_KEY, &RawSetting { name, value, origin });
            self.is_listen_implied = true;
        }

        let mappings = [
            ("listeners", KAFKA_LISTEN_KEY, client_listeners.listen),
            (PROTOCOL_MAP_KEY, "kafka.protocol", client_listeners.protocols),
            ("advertised.listeners", "kafka.advertise", client_listeners.advertise),
        ];
        for (kafka_name, corelog_name, value) in mappings {
            if let (Some(pair), Some(value)) = (find_changed(kafka_name), value) {
                let origin = pair.origin.clone();
                let name = corelog_name.to_owned();
                self.set(corelog_name, &RawSetting { name, value, origin });
            }
        }

        let Some(listen) = find_changed("listeners").cloned() else {
            return;
        };
        for name in client_listeners.controller_listeners {
            let name = format!("listener {name}");
            let pair = RawSetting { name, ..listen.clone() };
            self.record_ignored(pair, "every node is both a broker and a controller".into());
        }
    }

    /// Derives `join` and the peer settings from Kafka's controller quorum settings. Call it after
    /// all sources are loaded. Further calls do nothing.
    pub(super) fn apply_quorum_settings(&mut self) {
        if self.quorum_notices.is_some() {
            return;
        }

        let membership = StoredMembership::read(&self.settings);
        let cores = core_count(&self.settings.cores);
        let outcome = quorum::translate_quorum(&self.kafka, &self.settings, &membership, cores);

        let source = outcome.source;
        let origin = self.ignored.get(source).map(|idle| idle.origin.clone());
        let origin = origin.unwrap_or_else(|| source.to_owned());
        if let Some(reason) = outcome.refusal {
            self.errors.push(format!("{origin}: {source}: {reason}"));
        }

        if !outcome.settings.is_empty() {
            self.ignored.remove(source);
        }
        if let Some(name) = outcome.peer_listener_name {
            self.ignored.remove(&format!("listener {name}"));
        }

        for (corelog_name, value) in outcome.settings {
            let name = corelog_name.to_owned();
            let origin = origin.clone();
            self.set(corelog_name, &RawSetting { name, value, origin });
        }

        self.quorum_notices = Some(outcome.notices);
    }

    /// Iterates over the times and sizes whose unit is ambiguous, each with a message.
    fn ambiguous_units(&self) -> impl Iterator<Item = (SettingUnit, String)> {
        self.values.iter().filter_map(|(name, AppliedValue { text, origin })| {
            let unit = SettingUnit::from_setting_name(name)?;
            let reading = unit.describe_value(text)?;
            let ambiguity = unit.ambiguity(text)?;
            let text = text.trim();
            Some((unit, format!("{origin}: {name}={text} is read as {reading}. It {ambiguity}")))
        })
    }

    /// Returns a message for each setting that has no effect or another one than it seems to have,
    /// so that records can be lost or leak.
    fn risks(&self) -> Vec<String> {
        let times = self.ambiguous_units().filter(|(unit, _)| *unit != SettingUnit::Bytes);
        let mut risks: Vec<String> = times.map(|(_, message)| message).collect();

        for IgnoredSetting { name, origin, reason, .. } in self.ignored.values() {
            // All names that begin like these settings are known, and ignored.
            if let Some(meant) = quorum::misspelled_quorum_setting(name) {
                risks.push(format!(
                    "{origin}: {name} has no effect, so this node may stay alone: did you mean {meant}?"
                ));
                continue;
            }

            let risk = match kafka::translate_setting(name, "any") {
                Translation::Unknown(similar)
                    if protects_records(name) || similar.is_some_and(protects_records) =>
                {
                    Some("records may be lost or leak")
                }
                _ => find_rule(name).and_then(|rule| rule.risk),
            };
            risks.extend(risk.map(|risk| {
                format!("{origin}: {name} has no effect ({reason}), so {risk}: replace it, or leave it out")
            }));
        }

        let mut unread = self.unread_env_vars.iter();
        let protective = unread.find(|variable| {
            setting_for_env_var(variable).is_some_and(|name| protects_records(&name))
        });
        risks.extend(protective.map(|variable| {
            format!(
                "{variable} is not read, so records may be lost or leak: start with --kafka-env, or unset \
                 the variable"
            )
        }));
        risks
    }

    /// Validates the settings, and returns them with the notices to print at startup.
    /// `explain_command` is the command that a notice recommends for details.
    ///
    /// # Errors
    /// All errors from loading and validation, one message each.
    pub fn finish(
        mut self,
        explain_command: &str,
    ) -> Result<(NodeSettings, Vec<String>), Vec<String>> {
        self.apply_quorum_settings();

        let sizes = self.ambiguous_units().filter(|(unit, _)| *unit == SettingUnit::Bytes);
        let mut doubts: Vec<String> = sizes.map(|(_, message)| message).collect();
        // A node that has started with these settings must be able to start again.
        let risks = self.risks();
        if self.settings.has_new_data_dir() {
            self.errors.extend(risks);
        } else {
            doubts.extend(risks);
        }

        let quorum_notices = self.quorum_notices.unwrap_or_default();
        let mut errors = self.errors;
        let mut settings = self.settings;

        let inter_broker_protocol = self.kafka.get("security.inter.broker.protocol");
        settings.sasl.inter_broker_protocol =
            inter_broker_protocol.and_then(|protocol| protocol.parse().ok());
        settings.resolve_listeners();
        if let Err(message) = settings.check_with(|host| resolve_first_address(host).map(drop)) {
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

        let ignored: Vec<IgnoredSetting> = self.ignored.into_values().collect();
        let mut notices: Vec<String> =
            ignored_settings_notice(&ignored, explain_command).into_iter().collect();
        if let Some(first) = self.unread_env_vars.first() {
            let more = match self.unread_env_vars.len() {
                1 => " is".to_owned(),
                count => format!(" and {} more variables are", count - 1),
            };
            notices.push(format!(
                "{first}{more} not read: start with --kafka-env, or use names such as \
                 CORELOG_BROKER__NUM_PARTITIONS"
            ));
        }

        notices.extend(self.warnings);
        notices.extend(settings.warnings());
        notices.extend(doubts.iter().map(|doubt| format!("warning: {doubt}")));
        notices.extend(quorum_notices);

        Ok((settings, notices))
    }

    /// Returns the host names in the listen addresses that need DNS. The start waits for them.
    pub fn listen_names(&mut self) -> Vec<String> {
        self.apply_quorum_settings();
        let hosts = self.settings.listen_addresses.values().flatten().map(|address| &address.host);
        hosts.filter(|host| needs_name_server(host)).cloned().collect()
    }

    /// Returns the valid settings that have been loaded, even if there are errors.
    pub fn valid_settings(&self) -> NodeSettings {
        let mut settings = self.settings.clone();
        settings.resolve_listeners();
        settings
    }

    /// Returns the settings without checking that they are consistent.
    ///
    /// # Errors
    /// All errors from loading, one message each.
    pub fn finish_unchecked(self) -> Result<NodeSettings, Vec<String>> {
        let is_loaded = self.errors.is_empty();
        is_loaded.then_some(self.settings).ok_or(self.errors)
    }

    /// Returns the Kafka settings that were given but have no effect.
    pub(super) fn ignored_settings(&self) -> impl Iterator<Item = &IgnoredSetting> {
        self.ignored.values()
    }
}

/// Returns the message for a corelog setting that was put into the section `broker`.
fn misplaced_setting_message(RawSetting { name, origin, .. }: &RawSetting) -> String {
    format!(
        "{origin}: {name} is corelog's setting: move it above [broker], or drop the prefix broker"
    )
}

/// Returns the number of cores that `choice` selects on this machine.
fn core_count(choice: &CoreChoice) -> usize {
    match choice {
        CoreChoice::All => {
            let allowed = corelog_rt::allowed_cpus().len();
            allowed.min(corelog_rt::effective_cpu_count().unwrap_or(allowed))
        }
        CoreChoice::Count(count) => usize::from(*count),
        CoreChoice::Cpus(cpus) => cpus.len(),
    }
}

/// Returns whether Kubernetes sets `CORELOG_<name>` for a service named `corelog`, like
/// `CORELOG_SERVICE_HOST` or `CORELOG_PORT_9092_TCP_ADDR`. No setting has such a name.
fn is_kubernetes_service_var(name: &str) -> bool {
    name == "PORT" || ["SERVICE_", "PORT_"].iter().any(|p| name.starts_with(p))
}

#[cfg(test)]
#[path = "sources_test.rs"]
mod tests;
