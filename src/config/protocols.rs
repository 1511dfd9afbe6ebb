//! The security protocol of each listener.
//!
//! In each column, the first setting that is present wins:
//!
//! | Kafka's listeners | the native one | HTTP |
//! |---|---|---|
//! | the entry of the listener's name in `kafka.protocol` | | |
//! | the name, if it is a protocol: `SSL://…` | | |
//! | `kafka.protocol`, if it has no names | `native.protocol` | `http.protocol` |
//! | `protocol` | `protocol` | `protocol` |
//! | the default | the default | the default |

use std::collections::BTreeMap;
use std::net::SocketAddr;

use corelog_tls::{ClientAuth, Protocol};

use crate::NodeSettings;
use crate::listeners::{HostPort, PLAINTEXT};
use crate::sasl::ClearPasswords;

/// The fixed name of the native listener, as in `listener.name.native.ssl.client.auth`.
pub const NATIVE_LISTENER_NAME: &str = "NATIVE";
/// The fixed name of the HTTP listener.
pub const HTTP_LISTENER_NAME: &str = "HTTP";
/// The fixed name of the schema registry's listener. It has the logins of the HTTP listener.
pub const REGISTRY_LISTENER_NAME: &str = "REGISTRY";

/// The application protocol that a client listener serves.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ListenerKind {
    Kafka,
    Native,
    Http,
}

/// A client listener with its address and its effective security protocol.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoint {
    pub kind: ListenerKind,
    /// The listener name, in upper case.
    pub name: String,
    /// The listen address, or `None` if the host doesn't resolve.
    pub(crate) address: Option<SocketAddr>,
    pub protocol: Protocol,
    /// Whether this TLS listener also accepts clients without TLS, as `User:ANONYMOUS`. See
    /// `NodeSettings::is_migrating_to_secure`.
    pub accepts_plaintext: bool,
}

impl Endpoint {
    /// Returns the listener's name for the log, the metrics and the audit log. An unnamed listener
    /// is not called PLAINTEXT there.
    pub fn label(&self) -> String {
        match self.kind {
            ListenerKind::Kafka => self.protocol.label(&self.name).to_owned(),
            ListenerKind::Native | ListenerKind::Http => self.name.to_lowercase(),
        }
    }
}

/// The security protocols that are set explicitly, before defaults apply.
#[derive(Clone, Default, Debug)]
pub(crate) struct ProtocolSettings {
    /// The setting `protocol`, which applies to each listener without a more specific one.
    pub(super) global: Option<Protocol>,
    pub(super) native: Option<Protocol>,
    pub(super) http: Option<Protocol>,
    /// The entry of `kafka.protocol` that has no listener name.
    kafka: Option<Protocol>,
    /// The entries of `kafka.protocol`, by listener name. They may include listeners that exist
    /// only in Kafka, such as the controller's.
    by_name: BTreeMap<String, Protocol>,
}

impl ProtocolSettings {
    /// Parses and stores `kafka.protocol`, the equivalent of Kafka's
    /// `listener.security.protocol.map`.
    pub(super) fn set_kafka(&mut self, value: &str) -> Result<(), String> {
        let mut kafka = None;
        let mut by_name = BTreeMap::new();
        for part in value.split(',').filter(|part| !part.trim().is_empty()) {
            let Some((name, protocol)) = part.split_once(':') else {
                if kafka.replace(part.parse()?).is_some() {
                    return Err("has two protocols without a name: write NAME:PROTOCOL,…".into());
                }
                continue;
            };

            let name = name.trim().to_uppercase();
            let protocol: Protocol =
                protocol.parse().map_err(|reason| format!("is wrong: {name} {reason}"))?;
            if by_name.insert(name.clone(), protocol).is_some_and(|old| old != protocol) {
                return Err(format!("has two protocols for {name}"));
            }
        }

        (self.kafka, self.by_name) = (kafka, by_name);
        Ok(())
    }

    /// Returns whether `kafka.protocol` has an entry for this listener name.
    pub(super) fn has_entry_for(&self, listener: &str) -> bool {
        self.by_name.contains_key(listener)
    }

    /// Returns the protocol that `kafka.protocol` maps `name` to, or else the protocol that is
    /// called `name`.
    fn for_listener_name(&self, name: &str) -> Option<Protocol> {
        self.by_name.get(name).copied().or(name.parse().ok())
    }
}

/// Returns the default protocol of a listener on a secured node. HTTP on loopback has no TLS, so
/// that a browser or Prometheus on this machine needs no trust store.
fn default_secure_protocol(kind: ListenerKind, address: Option<SocketAddr>) -> Protocol {
    match kind {
        ListenerKind::Http if address.is_some_and(|address| address.ip().is_loopback()) => {
            Protocol::Plaintext
        }
        ListenerKind::Http => Protocol::Ssl,
        ListenerKind::Kafka | ListenerKind::Native => Protocol::SaslSsl,
    }
}

impl NodeSettings {
    /// Returns all client listeners: the Kafka listeners in their configured order, the native
    /// listener unless it is off, HTTP, and the schema registry unless it is off.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        // With `--insecure` the default stays PLAINTEXT, even after the node has got a certificate.
        let is_open = self.insecure || !self.is_secure();
        let new_endpoint = |kind, name: &str, address, configured: Option<Protocol>| Endpoint {
            kind,
            name: name.to_owned(),
            address,
            protocol: configured.or(self.protocols.global).unwrap_or(if is_open {
                Protocol::Plaintext
            } else {
                default_secure_protocol(kind, address)
            }),
            accepts_plaintext: false,
        };

        let kafka = self.kafka_listen_addresses().into_iter().map(|host_port| {
            let address = host_port.resolve().ok();
            let configured = self.configured_kafka_protocol(&host_port);
            new_endpoint(ListenerKind::Kafka, host_port.name_or_default(), address, configured)
        });
        let mut endpoints: Vec<Endpoint> = kafka.collect();

        let is_migrating = self.is_migrating_to_secure(&endpoints);
        let native_or_http = |kind, name: &str, address, configured: Option<Protocol>| {
            let mut listener = new_endpoint(kind, name, Some(address), configured);
            // The node must still start if its SASL settings are complete only for the other
            // listeners.
            let can_log_in = || self.sasl.for_listener(name, ClearPasswords::Allowed).is_ok();
            if is_migrating && configured.or(self.protocols.global).is_none() && can_log_in() {
                listener.protocol = default_secure_protocol(kind, Some(address));
                listener.accepts_plaintext = listener.protocol.has_tls();
            }
            listener
        };

        let native = self.native_listen().ok().flatten();
        endpoints.extend(native.map(|address| {
            native_or_http(
                ListenerKind::Native,
                NATIVE_LISTENER_NAME,
                address,
                self.protocols.native,
            )
        }));
        endpoints.push(native_or_http(
            ListenerKind::Http,
            HTTP_LISTENER_NAME,
            self.http_listen,
            self.protocols.http,
        ));
        endpoints.extend(self.registry_listen.map(|address| {
            let http = native_or_http(
                ListenerKind::Http,
                HTTP_LISTENER_NAME,
                address,
                self.protocols.http,
            );
            Endpoint { name: REGISTRY_LISTENER_NAME.to_owned(), ..http }
        }));

        endpoints
    }

    /// Returns whether clients are being migrated to TLS and logins. Kafka clients get a second
    /// listener for the migration. There is only one native listener and one HTTP listener, so each
    /// of these serves both old and new clients.
    fn is_migrating_to_secure(&self, kafka: &[Endpoint]) -> bool {
        let authenticates = |endpoint: &Endpoint| {
            endpoint.protocol.has_sasl()
                || endpoint.protocol.has_tls()
                    && self.tls.config(endpoint).client_auth != ClientAuth::None
        };
        self.insecure && kafka.iter().any(authenticates) && self.is_secure()
    }

    /// Returns whether HTTP treats a request without a login as `User:ANONYMOUS`. It does so only
    /// while a PLAINTEXT Kafka listener grants the same access anyway.
    pub fn http_allows_anonymous(&self) -> bool {
        let is_open = |endpoint: &Endpoint| {
            endpoint.kind == ListenerKind::Kafka && endpoint.protocol == Protocol::Plaintext
        };
        let configured = self.protocols.http.or(self.protocols.global);
        self.insecure
            && !configured.is_some_and(Protocol::has_sasl)
            && self.endpoints().iter().any(is_open)
    }

    /// Returns the security protocol of a listener, or PLAINTEXT if there is no such listener.
    pub fn protocol_of(&self, kind: ListenerKind, name: &str) -> Protocol {
        let mut endpoints = self.endpoints().into_iter();
        let matching = endpoints.find(|endpoint| endpoint.kind == kind && endpoint.name == name);
        matching.map(|endpoint| endpoint.protocol).unwrap_or_default()
    }

    /// Returns the effective value of `protocol`, `kafka.protocol`, `native.protocol` or
    /// `http.protocol`. Returns `None` if the listeners that the setting covers differ.
    pub(super) fn common_protocol(&self, setting: &str) -> Option<String> {
        let kind = match setting {
            "kafka.protocol" => Some(ListenerKind::Kafka),
            "native.protocol" => Some(ListenerKind::Native),
            "http.protocol" => Some(ListenerKind::Http),
            _ => None,
        };

        let endpoints = self.endpoints().into_iter();
        let covered = endpoints.filter(|endpoint| kind.is_none_or(|kind| kind == endpoint.kind));
        // No single value describes a listener that accepts two protocols.
        let mut protocols =
            covered.map(|endpoint| Some(endpoint.protocol).filter(|_| !endpoint.accepts_plaintext));
        let first = protocols.next()??;
        protocols.all(|protocol| protocol == Some(first)).then(|| first.to_string())
    }

    /// Returns an error message for each listener that would be less protected than its settings
    /// suggest.
    pub(super) fn protocol_errors(&self) -> Vec<String> {
        let mut errors = Vec::new();
        let endpoints = self.endpoints();
        let addresses = self.kafka_listen_addresses();

        if let (Some(advertised), Some(first)) = (self.only_advertised_name(), endpoints.first())
            && let Some(promised) = self.protocols.for_listener_name(advertised)
            && ![Protocol::Plaintext, first.protocol].contains(&promised)
        {
            errors.push(format!(
                "the advertised listener {advertised} is {promised}, but the listener {} is {}: give both the \
                 same name",
                first.name, first.protocol
            ));
        }

        // Kafka's sample file maps each protocol to itself, whether it is used or not. Any other
        // name is meant to match a listener.
        let is_unmatched = |(name, protocol): &(&String, &Protocol)| {
            let is_used = |address: &HostPort| {
                self.explicit_listener_name(address).unwrap_or(PLAINTEXT) == *name
            };
            **protocol != Protocol::Plaintext
                && *name != protocol.name()
                && !addresses.iter().any(is_used)
        };
        let without_protocol = addresses.iter().find(|address| {
            self.configured_kafka_protocol(address).or(self.protocols.global).is_none()
        });

        if let (Some((name, protocol)), Some(without_protocol)) =
            (self.protocols.by_name.iter().find(is_unmatched), without_protocol)
        {
            errors.push(format!(
                "{name} is mapped to {protocol}, but no listener has this name, and the listener {without_protocol} has no protocol: \
                 correct kafka.protocol (listener.security.protocol.map)"
            ));
        }

        errors
    }

    /// Returns the protocol that a Kafka listener gets from its name or from `kafka.protocol`. The
    /// global setting `protocol` is not considered.
    fn configured_kafka_protocol(&self, address: &HostPort) -> Option<Protocol> {
        let named = match self.explicit_listener_name(address) {
            Some(name) => self.protocols.for_listener_name(name),
            // An unnamed listener is displayed as PLAINTEXT, but that default name must not select
            // the protocol.
            None => {
                self.protocols.for_listener_name(PLAINTEXT).filter(|p| *p != Protocol::Plaintext)
            }
        };
        named.or(self.protocols.kafka)
    }

    /// Returns the name that the operator gave a listener, in its listen address or in the single
    /// advertised address.
    fn explicit_listener_name<'a>(&'a self, address: &'a HostPort) -> Option<&'a str> {
        address.name.as_deref().or(self.only_advertised_name())
    }

    /// Returns the listener name of the advertised address, if there is just one of them and one
    /// listener. These two are paired even if their names differ.
    fn only_advertised_name(&self) -> Option<&str> {
        match self.kafka_advertise.as_slice() {
            [only] if self.kafka_listen.len() <= 1 => only.name.as_deref(),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> NodeSettings {
        let mut settings = NodeSettings::default();
        for (name, value) in pairs {
            settings.set(name, value).unwrap();
        }
        settings
    }

    fn check(pairs: &[(&str, &str)], expected: &str) {
        let settings = settings(pairs);
        let protocols: Vec<&str> = settings.endpoints().iter().map(|e| e.protocol.name()).collect();
        assert_eq!(protocols.join(" "), expected, "{pairs:?}");
        assert_eq!(settings.protocol_errors(), [""; 0]);
    }

    #[test]
    fn the_nearest_setting_counts() {
        let global = ("protocol", "ssl");
        let map = "kafka.protocol";
        let three = ("kafka.listen", "A://127.0.0.1:1,PLAINTEXT://127.0.0.1:2,SSL://127.0.0.1:3");

        check(&[], "PLAINTEXT PLAINTEXT PLAINTEXT");
        check(&[global], "SSL SSL SSL");
        check(
            &[global, (map, "PLAINTEXT:PLAINTEXT"), ("http.protocol", "plaintext")],
            "SSL SSL PLAINTEXT",
        );
        check(&[three, global, ("native.listen", "off")], "SSL PLAINTEXT SSL SSL");
        check(
            &[three, (map, "a:ssl, plaintext:ssl,CONTROLLER:SSL,")],
            "SSL SSL SSL PLAINTEXT PLAINTEXT",
        );
        check(&[(map, "SSL"), ("native.protocol", "SSL")], "SSL SSL PLAINTEXT");
        check(&[("kafka.advertise", "SSL://b:1")], "SSL PLAINTEXT PLAINTEXT");
        check(&[(map, "SSL:SSL,PLAINTEXT:PLAINTEXT")], "PLAINTEXT PLAINTEXT PLAINTEXT");
    }

    #[test]
    fn only_a_listener_that_insecure_leaves_open_takes_both_kinds_of_clients() {
        let turning = [
            ("security.dir", "keys"),
            ("insecure", "true"),
            ("kafka.listen", "PLAINTEXT://127.0.0.1:1,SASL_SSL://127.0.0.1:2"),
            ("http.listen", "0.0.0.0:3"),
        ];

        for (change, both, anonymous) in [
            (("insecure", "true"), "NATIVE HTTP", true),
            (("insecure", "false"), "", false),
            (("protocol", "SASL_SSL"), "", false),
            (("native.protocol", "SASL_SSL"), "HTTP", true),
            (("http.listen", "127.0.0.1:3"), "NATIVE", true),
            (("kafka.listen", "SASL_SSL://127.0.0.1:2"), "NATIVE HTTP", false),
            (("kafka.listen", "SSL://127.0.0.1:2"), "", false),
            (("security.dir", "off"), "", true),
        ] {
            let settings = settings(&[&turning[..], &[change]].concat());
            let dual_protocol =
                settings.endpoints().into_iter().filter(|endpoint| endpoint.accepts_plaintext);
            let dual_protocol: Vec<String> = dual_protocol.map(|endpoint| endpoint.name).collect();

            assert_eq!(dual_protocol.join(" "), both, "{change:?}");
            assert_eq!(settings.http_allows_anonymous(), anonymous, "{change:?}");
        }
    }

    #[test]
    fn a_slip_never_leaves_a_listener_without_protection() {
        let refused = |pairs: &[(&str, &str)], expected: &str| {
            let errors = settings(pairs).protocol_errors();
            assert!(errors.iter().any(|line| line.contains(expected)), "{errors:?}");
        };

        let stray = ("kafka.protocol", "EXTRNAL:SSL");
        refused(&[stray], "no listener has this name");
        refused(&[stray, ("kafka.listen", "EXTERNAL://127.0.0.1:1")], "no listener has this name");

        let pair = [("kafka.listen", "PLAINTEXT://127.0.0.1:1"), ("kafka.advertise", "SSL://b:1")];
        refused(&pair, "give both the same name");

        for invalid in ["TLS", "A:SLL", "A:SSL,A:PLAINTEXT", "SSL,PLAINTEXT"] {
            assert!(NodeSettings::default().set("kafka.protocol", invalid).is_err(), "{invalid}");
        }
    }
}
