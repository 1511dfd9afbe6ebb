//! The settings `ssl.*`, for all listeners and behind `listener.name.NAME.` for one. They have Kafka's names and
//! meanings. Nothing here reads a file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use corelog_front::ListenerTls;
use corelog_tls::{ClientAuth, ExposeSecret, PrincipalRules, SecretString, Stores, Versions};

use crate::config::Settings;
use crate::config::protocols::{Endpoint, ListenerKind};
use crate::config::settings::KEYS;

/// Where Kafka's images look for the files that `KAFKA_SSL_KEYSTORE_FILENAME` and its like name.
const IMAGE_SECRETS: &str = "/etc/kafka/secrets";
const CLIENT_AUTH: &str = "ssl.client.auth";

/// A listener's own source of keys replaces all general ones, and so does its own source of authorities.
const SOURCES: [&[&str]; 2] = [
    &[
        "ssl.keystore.location",
        "ssl.keystore.filename",
        "ssl.key.location",
        "ssl.keystore.key",
        "ssl.keystore.certificate.chain",
    ],
    &[
        "ssl.truststore.location",
        "ssl.truststore.filename",
        "ssl.truststore.certificates",
    ],
];

#[derive(Clone, Default, Debug)]
pub(crate) struct TlsSettings {
    /// The listener (None for all), the key, and a value that the key takes. Later ones count more.
    given: Vec<(Option<String>, &'static str, SecretString)>,
    /// Empty before the start.
    started: TlsListeners,
}

/// The TLS of each listener that has it.
#[derive(Clone, Default, Debug)]
pub(crate) struct TlsListeners(BTreeMap<(ListenerKind, String), ListenerTls>);

/// What the settings say about one listener.
#[derive(Clone, Default, Debug)]
pub(crate) struct TlsConfig {
    pub(crate) stores: Stores,
    /// The keys of passwords that are in files, each with its file.
    pub(crate) password_files: BTreeMap<&'static str, PathBuf>,
    pub(crate) client_auth: ClientAuth,
    pub(crate) rules: PrincipalRules,
    pub(crate) versions: Versions,
}

/// The listener and the rest of a name such as `listener.name.external.ssl.client.auth`. None unless the rest starts
/// with `ssl.`.
pub(super) fn behind_listener(name: &str) -> Option<(&str, &str)> {
    let rest = name.strip_prefix("listener.name.")?;
    let dot = rest.find(".ssl.")?;
    Some((&rest[..dot], &rest[dot + 1..]))
}

/// The listener, if the name has one, and the key. None if it is no setting of TLS that is applied.
pub(super) fn tls_key(name: &str) -> Option<(Option<&str>, &'static str)> {
    let (listener, name) =
        behind_listener(name).map_or((None, name), |(one, rest)| (Some(one), rest));
    let key = KEYS
        .iter()
        .find(|key| key.name == name && name.starts_with("ssl."))?;
    Some((listener, key.name))
}

/// Whether a value is never shown. A key is also hidden where it doesn't belong.
pub(super) fn is_tls_secret(name: &str, value: &str) -> bool {
    let is_secret = |key: &str| key.ends_with(".password") || key == "ssl.keystore.key";
    tls_key(name).is_some_and(|(_, key)| is_secret(key) || value.contains("-----"))
}

impl TlsSettings {
    /// # Errors
    /// What the key takes. The value is not repeated.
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
        self.given
            .push((listener.map(str::to_uppercase), key, value.into()));
        Ok(())
    }

    pub(super) fn config(&self, endpoint: &Endpoint) -> TlsConfig {
        let of = |wanted: Option<&str>| {
            let given = self
                .given
                .iter()
                .filter(|(listener, ..)| listener.as_deref() == wanted);
            given
                .map(|(_, key, value)| (*key, value))
                .collect::<Vec<_>>()
        };
        let mut general = of(None);
        let own = of(Some(&endpoint.name));
        for keys in SOURCES {
            if own.iter().any(|(key, _)| keys.contains(key)) {
                general.retain(|(key, _)| !keys.contains(key));
            }
        }
        // As in Kafka (KIP-684), a listener with logins asks for certificates only by a setting of its own.
        general.retain(|(key, _)| *key != CLIENT_AUTH || !endpoint.protocol.has_sasl());
        let mut config = TlsConfig::default();
        for (key, value) in general.into_iter().chain(own) {
            config
                .apply(key, value.expose_secret())
                .expect("the value was checked when it was set");
        }
        config
    }
}

impl TlsConfig {
    fn apply(&mut self, key: &'static str, value: &str) -> Result<(), String> {
        let of_image = || Path::new(IMAGE_SECRETS).join(value.trim());
        let is_file = [".location", ".filename", ".credentials"]
            .iter()
            .any(|end| key.ends_with(end));
        let mut password_file = |key| drop(self.password_files.insert(key, of_image()));
        match key {
            _ if is_file && value.contains("-----") => {
                return Err("names a file, and holds PEM text".into());
            }
            CLIENT_AUTH => self.client_auth = value.parse()?,
            "ssl.principal.mapping.rules" => self.rules = value.parse()?,
            "ssl.enabled.protocols" => self.versions = value.parse()?,
            "ssl.keystore.filename" => self.stores.keystore = Some(of_image()),
            "ssl.truststore.filename" => self.stores.truststore = Some(of_image()),
            "ssl.keystore.credentials" => password_file("ssl.keystore.password"),
            "ssl.key.credentials" => password_file("ssl.key.password"),
            "ssl.truststore.credentials" => password_file("ssl.truststore.password"),
            _ => {
                self.password_files.remove(key);
                let is_known = self.stores.set(key, value);
                let is_known =
                    is_known.map_err(|why| why.to_string().replace(&format!("{key} "), ""))?;
                assert!(is_known, "{key} is in the table, and nothing reads it");
            }
        }
        Ok(())
    }

    fn asks_for_tls(&self) -> bool {
        self.stores.names_identity() || self.client_auth != ClientAuth::None
    }
}

impl TlsListeners {
    pub(crate) fn insert(&mut self, endpoint: &Endpoint, tls: ListenerTls) {
        self.0.insert((endpoint.kind, endpoint.name.clone()), tls);
    }

    /// None for a listener without TLS.
    pub(crate) fn of(&self, kind: ListenerKind, name: &str) -> Option<ListenerTls> {
        self.0.get(&(kind, name.to_owned())).cloned()
    }
}

impl Settings {
    /// The listeners with TLS.
    pub(crate) fn tls_configs(&self) -> Vec<(Endpoint, TlsConfig)> {
        let endpoints = self
            .endpoints()
            .into_iter()
            .filter(|one| one.protocol.has_tls());
        endpoints
            .map(|one| (one.clone(), self.tls.config(&one)))
            .collect()
    }

    /// Whether some listener authenticates clients by their certificates.
    pub fn checks_client_certificates(&self) -> bool {
        let configs = self.tls_configs();
        configs
            .iter()
            .any(|(_, config)| config.client_auth != ClientAuth::None)
    }

    pub(crate) fn start_tls(&mut self, listeners: TlsListeners) {
        self.tls.started = listeners;
    }

    /// # Errors
    /// A listener would serve without the TLS that it is to have.
    pub(crate) fn tls_listeners(&self) -> Result<TlsListeners, String> {
        let started = &self.tls.started;
        let mut endpoints = self.endpoints().into_iter();
        match endpoints
            .find(|one| one.protocol.has_tls() != started.of(one.kind, &one.name).is_some())
        {
            Some(one) => Err(format!(
                "the protocol of the listener {} has changed during the start",
                one.name
            )),
            None => Ok(started.clone()),
        }
    }

    /// A line for each listener that lacks a setting, and for each setting that would protect nothing.
    pub(super) fn check_tls(&self) -> Vec<String> {
        let endpoints = self.endpoints();
        let configs = self.tls_configs();
        let lacking = |lacks: &dyn Fn(&TlsConfig) -> bool| {
            let all = configs.iter().filter(|(_, config)| lacks(config));
            let names: Vec<&str> = all.map(|(one, _)| one.name.as_str()).collect();
            (!names.is_empty() && self.node_stores().is_none()).then(|| names.join(", "))
        };
        let mut wrong = Vec::new();
        if let Some(names) = lacking(&|config| !config.stores.names_identity()) {
            wrong.push(format!(
                "there is no certificate for the TLS of {names}: run `corelog security init`, or set ssl.keystore.location"
            ));
        }
        if let Some(names) = lacking(&|config| {
            config.client_auth != ClientAuth::None && !config.stores.names_trust()
        }) {
            wrong.push(format!(
                "ssl.client.auth of {names} needs the authorities of the clients: set ssl.truststore.location"
            ));
        }
        for (listener, key, value) in &self.tls.given {
            let mut alone = TlsConfig::default();
            let asks = alone.apply(key, value.expose_secret()).is_ok() && alone.asks_for_tls();
            let found = |name: &str| endpoints.iter().find(|one| one.name == name);
            wrong.extend(match listener.as_deref().map(|name| (name, found(name))) {
                None if asks && configs.is_empty() => Some(format!(
                    "{key} is set, and no listener has TLS: add --protocol SSL, or name a listener SSL://HOST:PORT"
                )),
                Some((name, Some(one))) if asks && !one.protocol.has_tls() => Some(format!(
                    "{key} is set for the listener {name}, which is {}: give it a protocol with TLS",
                    one.protocol
                )),
                // Kafka's controllers have listeners that are none here.
                Some((name, None)) if !self.protocols.knows(name) => {
                    let names: Vec<&str> = endpoints.iter().map(|one| one.name.as_str()).collect();
                    Some(format!("{key} is set for {name}, and the listeners are {}", names.join(", ")))
                }
                _ => None,
            });
        }
        wrong.dedup();
        wrong
    }
}

#[cfg(test)]
#[path = "tls_test.rs"]
mod tests;
