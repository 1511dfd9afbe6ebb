//! The settings `ssl.*`, which have Kafka's names and semantics. They apply to all listeners, or to
//! one with the prefix `listener.name.NAME.`. This module reads no key files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use corelog_front::ListenerTls;
use corelog_tls::{
    ClientAuth, ExposeSecret, PrincipalRules, SecretString, StoreOptions, TlsVersions,
};

use crate::NodeSettings;
use crate::protocols::{Endpoint, ListenerKind};
use crate::settings::SETTING_KEYS;

/// The directory in which Kafka's Docker images look for the files named by
/// `KAFKA_SSL_KEYSTORE_FILENAME` and similar variables.
const DOCKER_SECRETS_DIR: &str = "/etc/kafka/secrets";
const CLIENT_AUTH: &str = "ssl.client.auth";

/// The settings that provide the key store, and those that provide the trust store. If a listener
/// sets any key of a group, it inherits no global key of that group.
const STORE_SOURCE_GROUPS: [&[&str]; 2] = [
    &[
        "ssl.keystore.location",
        "ssl.keystore.filename",
        "ssl.key.location",
        "ssl.keystore.key",
        "ssl.keystore.certificate.chain",
    ],
    &["ssl.truststore.location", "ssl.truststore.filename", "ssl.truststore.certificates"],
];

/// The TLS settings as they were given, and the TLS state that startup builds from them.
#[derive(Clone, Default, Debug)]
pub(crate) struct TlsSettings {
    /// The validated settings as listener (`None` for all), key and value. A later entry overrides
    /// an earlier one.
    entries: Vec<(Option<String>, &'static str, SecretString)>,
    /// The loaded TLS state of the listeners. Empty before startup.
    loaded: TlsListeners,
}

/// The loaded TLS state of each listener that uses TLS, by kind and name.
#[derive(Clone, Default, Debug)]
pub struct TlsListeners(BTreeMap<(ListenerKind, String), ListenerTls>);

/// The effective TLS settings of one listener.
#[derive(Clone, Default, Debug)]
pub struct TlsConfig {
    pub stores: StoreOptions,
    /// The files from which passwords must be read, by the key of the password setting.
    pub password_files: BTreeMap<&'static str, PathBuf>,
    pub client_auth: ClientAuth,
    /// The rules that map a certificate's subject to a principal.
    pub rules: PrincipalRules,
    pub versions: TlsVersions,
}

/// Splits a name such as `listener.name.external.ssl.client.auth` into the listener and the key.
/// Returns `None` unless the key starts with `ssl.`.
pub(super) fn split_tls_listener_prefix(name: &str) -> Option<(&str, &str)> {
    let rest = name.strip_prefix("listener.name.")?;
    let dot = rest.find(".ssl.")?;
    Some((&rest[..dot], &rest[dot + 1..]))
}

/// Returns the optional listener and the key of a supported TLS setting, or `None` for any other
/// name.
pub(super) fn parse_tls_key(name: &str) -> Option<(Option<&str>, &'static str)> {
    let (listener, name) = split_tls_listener_prefix(name)
        .map_or((None, name), |(listener, rest)| (Some(listener), rest));
    let key = SETTING_KEYS.iter().find(|key| key.name == name && name.starts_with("ssl."))?;
    Some((listener, key.name))
}

/// Returns whether the value of a TLS setting must never be printed. PEM text is hidden under every
/// TLS key, because it may be a misplaced private key.
pub(super) fn is_tls_secret(name: &str, value: &str) -> bool {
    let is_secret = |key: &str| key.ends_with(".password") || key == "ssl.keystore.key";
    parse_tls_key(name).is_some_and(|(_, key)| is_secret(key) || value.contains("-----"))
}

impl TlsSettings {
    /// Validates and stores a TLS setting for one listener, or for all if `listener` is `None`.
    ///
    /// # Errors
    /// If the value is invalid. The message doesn't include the value.
    pub(super) fn set(
        &mut self,
        listener: Option<&str>,
        key: &'static str,
        value: &str,
    ) -> Result<(), String> {
        if value.trim().is_empty() {
            return Err("has no value: give it one, or leave it out".into());
        }
        TlsConfig::default().apply(key, value)?;
        self.entries.push((listener.map(str::to_uppercase), key, value.into()));
        Ok(())
    }

    /// Returns the effective TLS settings of a listener: the global values with its overrides
    /// applied.
    pub(super) fn config(&self, endpoint: &Endpoint) -> TlsConfig {
        let entries_for = |wanted: Option<&str>| {
            let entries =
                self.entries.iter().filter(|(listener, ..)| listener.as_deref() == wanted);
            entries.map(|(_, key, value)| (*key, value)).collect::<Vec<_>>()
        };

        let mut global = entries_for(None);
        let overrides = entries_for(Some(&endpoint.name));
        for keys in STORE_SOURCE_GROUPS {
            if overrides.iter().any(|(key, _)| keys.contains(key)) {
                global.retain(|(key, _)| !keys.contains(key));
            }
        }

        // As in Kafka (KIP-684), a SASL listener requests client certificates only if that is set
        // for this listener.
        global.retain(|(key, _)| *key != CLIENT_AUTH || !endpoint.protocol.has_sasl());

        let mut config = TlsConfig::default();
        for (key, value) in global.into_iter().chain(overrides) {
            config
                .apply(key, value.expose_secret())
                .expect("the value was checked when it was set");
        }
        config
    }
}

impl TlsConfig {
    /// Parses and stores one `ssl.*` setting.
    fn apply(&mut self, key: &'static str, value: &str) -> Result<(), String> {
        let secrets_path = || Path::new(DOCKER_SECRETS_DIR).join(value.trim());
        let is_file =
            [".location", ".filename", ".credentials"].iter().any(|suffix| key.ends_with(suffix));
        let mut password_file = |key| drop(self.password_files.insert(key, secrets_path()));

        match key {
            _ if is_file && value.contains("-----") => {
                return Err("must name a file, but holds PEM text".into());
            }
            CLIENT_AUTH => self.client_auth = value.parse()?,
            "ssl.principal.mapping.rules" => self.rules = value.parse()?,
            "ssl.enabled.protocols" => self.versions = value.parse()?,
            "ssl.keystore.filename" => self.stores.keystore = Some(secrets_path()),
            "ssl.truststore.filename" => self.stores.truststore = Some(secrets_path()),
            "ssl.keystore.credentials" => password_file("ssl.keystore.password"),
            "ssl.key.credentials" => password_file("ssl.key.password"),
            "ssl.truststore.credentials" => password_file("ssl.truststore.password"),
            _ => {
                // A password that is given directly overrides an earlier password file.
                self.password_files.remove(key);
                let is_known = self.stores.set(key, value);
                let is_known =
                    is_known.map_err(|error| error.to_string().replace(&format!("{key} "), ""))?;
                assert!(is_known, "{key} is in the table, and nothing reads it");
            }
        }

        Ok(())
    }

    /// Returns whether a key or client authentication is configured, which shows that the operator
    /// expects TLS.
    fn implies_tls(&self) -> bool {
        self.stores.has_identity() || self.client_auth != ClientAuth::None
    }
}

impl TlsListeners {
    pub fn insert(&mut self, endpoint: &Endpoint, tls: ListenerTls) {
        self.0.insert((endpoint.kind, endpoint.name.clone()), tls);
    }

    /// Returns the TLS state of a listener, or `None` if it doesn't use TLS.
    pub fn get(&self, kind: ListenerKind, name: &str) -> Option<ListenerTls> {
        self.0.get(&(kind, name.to_owned())).cloned()
    }
}

impl NodeSettings {
    /// Returns each listener that uses TLS, with its effective settings.
    pub fn tls_configs(&self) -> Vec<(Endpoint, TlsConfig)> {
        let endpoints = self.endpoints().into_iter().filter(|endpoint| endpoint.protocol.has_tls());
        endpoints.map(|endpoint| (endpoint.clone(), self.tls.config(&endpoint))).collect()
    }

    /// Returns whether any listener requests or requires client certificates.
    pub fn checks_client_certificates(&self) -> bool {
        let configs = self.tls_configs();
        configs.iter().any(|(_, config)| config.client_auth != ClientAuth::None)
    }

    /// Stores the TLS state that startup has loaded.
    pub fn set_tls_listeners(&mut self, listeners: TlsListeners) {
        self.tls.loaded = listeners;
    }

    /// Returns the TLS state that startup has loaded.
    ///
    /// # Errors
    /// If a listener's protocol no longer matches that state, so that it might serve without TLS.
    pub fn tls_listeners(&self) -> Result<TlsListeners, String> {
        let started = &self.tls.loaded;
        let mut endpoints = self.endpoints().into_iter();
        match endpoints.find(|endpoint| {
            endpoint.protocol.has_tls() != started.get(endpoint.kind, &endpoint.name).is_some()
        }) {
            Some(endpoint) => Err(format!(
                "the protocol of the listener {} has changed during the start",
                endpoint.name
            )),
            None => Ok(started.clone()),
        }
    }

    /// Returns an error message for each listener that lacks a TLS setting, and for each TLS
    /// setting that would protect nothing.
    pub(super) fn tls_errors(&self) -> Vec<String> {
        let endpoints = self.endpoints();
        let configs = self.tls_configs();
        let lacking = |lacks: &dyn Fn(&TlsConfig) -> bool| {
            let incomplete = configs.iter().filter(|(_, config)| lacks(config));
            let names: Vec<&str> = incomplete.map(|(endpoint, _)| endpoint.name.as_str()).collect();
            // The stores in the node's security directory fill in for missing ones.
            (!names.is_empty() && self.node_stores().is_none()).then(|| names.join(", "))
        };

        let mut errors = Vec::new();
        if let Some(names) = lacking(&|config| !config.stores.has_identity()) {
            errors.push(format!(
                "there is no certificate for the TLS of {names}: run `corelog security init`, or set ssl.keystore.location"
            ));
        }
        if let Some(names) = lacking(&|config| {
            config.client_auth != ClientAuth::None && !config.stores.has_trust_store()
        }) {
            errors.push(format!(
                "ssl.client.auth of {names} needs the authorities of the clients: set ssl.truststore.location"
            ));
        }

        for (listener, key, value) in &self.tls.entries {
            let mut scratch = TlsConfig::default();
            let implies_tls =
                scratch.apply(key, value.expose_secret()).is_ok() && scratch.implies_tls();
            let find_endpoint =
                |name: &str| endpoints.iter().find(|endpoint| endpoint.name == name);
            errors.extend(match listener.as_deref().map(|name| (name, find_endpoint(name))) {
                None if implies_tls && configs.is_empty() => Some(format!(
                    "{key} is set, and no listener has TLS: add --protocol SSL, or name a listener SSL://HOST:PORT"
                )),
                Some((name, Some(endpoint))) if implies_tls && !endpoint.protocol.has_tls() => Some(format!(
                    "{key} is set for the listener {name}, which is {}: give it a protocol with TLS",
                    endpoint.protocol
                )),
                // Tolerate listeners that exist only in the protocol map, such as Kafka's
                // controller listener.
                Some((name, None)) if !self.protocols.has_entry_for(name) => {
                    let names: Vec<&str> = endpoints.iter().map(|endpoint| endpoint.name.as_str()).collect();
                    Some(format!("{key} is set for {name}, and the listeners are {}", names.join(", ")))
                }
                _ => None,
            });
        }

        errors.dedup();
        errors
    }
}

#[cfg(test)]
#[path = "tls_test.rs"]
mod tests;
