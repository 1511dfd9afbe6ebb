//! The security protocol of each listener.
//!
//! The first that is given counts:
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

use crate::config::Settings;
use crate::config::listeners::{HostPort, PLAINTEXT};
use crate::config::sasl::ClearPasswords;

/// The names of the two listeners that have no other, as in `listener.name.native.ssl.client.auth`.
pub(crate) const NATIVE: &str = "NATIVE";
pub(crate) const HTTP: &str = "HTTP";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum ListenerKind {
    Kafka,
    Native,
    Http,
}

/// A listener for clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Endpoint {
    pub(crate) kind: ListenerKind,
    /// In capitals.
    pub(crate) name: String,
    /// None if its host doesn't resolve.
    pub(crate) at: Option<SocketAddr>,
    pub(crate) protocol: Protocol,
    /// It also serves clients without TLS, as `User:ANONYMOUS`: see [`Settings::is_turning_secure`].
    pub(crate) takes_plaintext: bool,
}

/// What the settings say.
#[derive(Clone, Default, Debug)]
pub(crate) struct Protocols {
    pub(super) all: Option<Protocol>,
    pub(super) native: Option<Protocol>,
    pub(super) http: Option<Protocol>,
    kafka: Option<Protocol>,
    /// By the names of Kafka's listeners, also of those that only Kafka has, such as the controllers'.
    by_name: BTreeMap<String, Protocol>,
}

impl Protocols {
    /// `kafka.protocol`, which is also Kafka's `listener.security.protocol.map`.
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
            let protocol: Protocol = protocol
                .parse()
                .map_err(|why| format!("is wrong: {name} {why}"))?;
            if by_name
                .insert(name.clone(), protocol)
                .is_some_and(|old| old != protocol)
            {
                return Err(format!("has two protocols for {name}"));
            }
        }
        (self.kafka, self.by_name) = (kafka, by_name);
        Ok(())
    }

    pub(super) fn knows(&self, listener: &str) -> bool {
        self.by_name.contains_key(listener)
    }

    fn of_name(&self, name: &str) -> Option<Protocol> {
        self.by_name.get(name).copied().or(name.parse().ok())
    }
}

/// The protocol of a secure node's listener that no setting gives one. HTTP on loopback has no TLS, so that a browser and
/// Prometheus on this machine need no trust store.
fn secure_protocol(kind: ListenerKind, at: Option<SocketAddr>) -> Protocol {
    match kind {
        ListenerKind::Http if at.is_some_and(|at| at.ip().is_loopback()) => Protocol::Plaintext,
        ListenerKind::Http => Protocol::Ssl,
        ListenerKind::Kafka | ListenerKind::Native => Protocol::SaslSsl,
    }
}

impl Settings {
    /// Kafka's listeners in their order, the native one unless it is off, and HTTP.
    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        // `--insecure` keeps listeners as they were, also on a node that has got a certificate since.
        let is_open = self.insecure || !self.is_secure();
        let endpoint = |kind, name: &str, at, given: Option<Protocol>| Endpoint {
            kind,
            name: name.to_owned(),
            at,
            protocol: given.or(self.protocols.all).unwrap_or(if is_open {
                Protocol::Plaintext
            } else {
                secure_protocol(kind, at)
            }),
            takes_plaintext: false,
        };
        let kafka = self.kafka_places().into_iter().map(|place| {
            let at = place.resolve().ok();
            let given = self.given_protocol(&place);
            endpoint(ListenerKind::Kafka, place.name_or_default(), at, given)
        });
        let mut all: Vec<Endpoint> = kafka.collect();
        let is_turning = self.is_turning_secure(&all);
        let single = |kind, name: &str, at, given: Option<Protocol>| {
            let mut one = endpoint(kind, name, Some(at), given);
            // A node whose settings for SASL are complete only for its other listeners must still start.
            let can_log_in = || self.sasl.of(name, ClearPasswords::Allowed).is_ok();
            if is_turning && given.or(self.protocols.all).is_none() && can_log_in() {
                one.protocol = secure_protocol(kind, Some(at));
                one.takes_plaintext = one.protocol.has_tls();
            }
            one
        };
        let native = self.native_listen().ok().flatten();
        all.extend(
            native.map(|at| single(ListenerKind::Native, NATIVE, at, self.protocols.native)),
        );
        all.push(single(
            ListenerKind::Http,
            HTTP,
            self.http_listen,
            self.protocols.http,
        ));
        all
    }

    /// Whether clients are moving to TLS and logins. Kafka's clients get a second listener for that. There is only one
    /// native listener and one for HTTP, so each of them serves old and new clients.
    fn is_turning_secure(&self, kafka: &[Endpoint]) -> bool {
        let authenticates = |one: &Endpoint| {
            one.protocol.has_sasl()
                || one.protocol.has_tls() && self.tls.config(one).client_auth != ClientAuth::None
        };
        self.insecure && kafka.iter().any(authenticates) && self.is_secure()
    }

    /// Whether HTTP gives a visitor without a login what `User:ANONYMOUS` gets from one of Kafka's listeners anyway.
    pub(crate) fn http_takes_anonymous(&self) -> bool {
        let is_open =
            |one: &Endpoint| one.kind == ListenerKind::Kafka && one.protocol == Protocol::Plaintext;
        let asked = self.protocols.http.or(self.protocols.all);
        self.insecure
            && !asked.is_some_and(Protocol::has_sasl)
            && self.endpoints().iter().any(is_open)
    }

    /// PLAINTEXT for a listener that there is not.
    pub(crate) fn protocol_of(&self, kind: ListenerKind, name: &str) -> Protocol {
        let mut endpoints = self.endpoints().into_iter();
        let found = endpoints.find(|one| one.kind == kind && one.name == name);
        found.map(|one| one.protocol).unwrap_or_default()
    }

    /// The value that holds for one of the four settings, if it is the same for all its listeners.
    pub(super) fn shown_protocol(&self, setting: &str) -> Option<String> {
        let kind = match setting {
            "kafka.protocol" => Some(ListenerKind::Kafka),
            "native.protocol" => Some(ListenerKind::Native),
            "http.protocol" => Some(ListenerKind::Http),
            _ => None,
        };
        let endpoints = self.endpoints().into_iter();
        let all = endpoints.filter(|one| kind.is_none_or(|kind| kind == one.kind));
        // No value stands for a listener that takes two protocols.
        let mut all = all.map(|one| Some(one.protocol).filter(|_| !one.takes_plaintext));
        let first = all.next()??;
        all.all(|protocol| protocol == Some(first))
            .then(|| first.to_string())
    }

    /// A line for each listener that would be less protected than its settings suggest.
    pub(super) fn check_protocols(&self) -> Vec<String> {
        let mut wrong = Vec::new();
        let endpoints = self.endpoints();
        let places = self.kafka_places();
        if let (Some(told), Some(first)) = (self.only_advertised_name(), endpoints.first())
            && let Some(promised) = self.protocols.of_name(told)
            && ![Protocol::Plaintext, first.protocol].contains(&promised)
        {
            wrong.push(format!(
                "clients are told an address of {told}, which is {promised}, and the listener {} is {}: give both the \
                 same name",
                first.name, first.protocol
            ));
        }
        // Kafka's own example names each protocol once, used or not. Any other name is somebody's listener.
        let is_stray = |(name, protocol): &(&String, &Protocol)| {
            let is_used = |place: &HostPort| self.written_name(place).unwrap_or(PLAINTEXT) == *name;
            **protocol != Protocol::Plaintext
                && *name != protocol.name()
                && !places.iter().any(is_used)
        };
        let left = places
            .iter()
            .find(|place| self.given_protocol(place).or(self.protocols.all).is_none());
        if let (Some((name, protocol)), Some(left)) =
            (self.protocols.by_name.iter().find(is_stray), left)
        {
            wrong.push(format!(
                "{name} is to be {protocol}, but no listener has this name, and the listener {left} has no protocol: \
                 correct kafka.protocol (listener.security.protocol.map)"
            ));
        }
        wrong
    }

    /// Of one of Kafka's listeners, without the setting for all.
    fn given_protocol(&self, place: &HostPort) -> Option<Protocol> {
        let named = match self.written_name(place) {
            Some(name) => self.protocols.of_name(name),
            // It is shown as PLAINTEXT, but nobody has asked for that.
            None => self
                .protocols
                .of_name(PLAINTEXT)
                .filter(|p| *p != Protocol::Plaintext),
        };
        named.or(self.protocols.kafka)
    }

    fn written_name<'a>(&'a self, place: &'a HostPort) -> Option<&'a str> {
        place.name.as_deref().or(self.only_advertised_name())
    }

    /// One listener and one advertised address belong together, whatever they are called.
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

    fn settings(pairs: &[(&str, &str)]) -> Settings {
        let mut settings = Settings::default();
        for (name, value) in pairs {
            settings.set(name, value).unwrap();
        }
        settings
    }

    fn check(pairs: &[(&str, &str)], expected: &str) {
        let settings = settings(pairs);
        let found: Vec<&str> = settings
            .endpoints()
            .iter()
            .map(|e| e.protocol.name())
            .collect();
        assert_eq!(found.join(" "), expected, "{pairs:?}");
        assert_eq!(settings.check_protocols(), [""; 0]);
    }

    #[test]
    fn the_nearest_setting_counts() {
        let all = ("protocol", "ssl");
        let map = "kafka.protocol";
        let three = (
            "kafka.listen",
            "A://127.0.0.1:1,PLAINTEXT://127.0.0.1:2,SSL://127.0.0.1:3",
        );
        check(&[], "PLAINTEXT PLAINTEXT PLAINTEXT");
        check(&[all], "SSL SSL SSL");
        check(
            &[
                all,
                (map, "PLAINTEXT:PLAINTEXT"),
                ("http.protocol", "plaintext"),
            ],
            "SSL SSL PLAINTEXT",
        );
        check(
            &[three, all, ("native.listen", "off")],
            "SSL PLAINTEXT SSL SSL",
        );
        check(
            &[three, (map, "a:ssl, plaintext:ssl,CONTROLLER:SSL,")],
            "SSL SSL SSL PLAINTEXT PLAINTEXT",
        );
        check(
            &[(map, "SSL"), ("native.protocol", "SSL")],
            "SSL SSL PLAINTEXT",
        );
        check(
            &[("kafka.advertise", "SSL://b:1")],
            "SSL PLAINTEXT PLAINTEXT",
        );
        check(
            &[(map, "SSL:SSL,PLAINTEXT:PLAINTEXT")],
            "PLAINTEXT PLAINTEXT PLAINTEXT",
        );
    }

    #[test]
    fn only_a_listener_that_insecure_leaves_open_takes_both_kinds_of_clients() {
        let turning = [
            ("security.dir", "keys"),
            ("insecure", "true"),
            (
                "kafka.listen",
                "PLAINTEXT://127.0.0.1:1,SASL_SSL://127.0.0.1:2",
            ),
            ("http.listen", "0.0.0.0:3"),
        ];
        for (change, both, anonymous) in [
            (("insecure", "true"), "NATIVE HTTP", true),
            (("insecure", "false"), "", false),
            (("protocol", "SASL_SSL"), "", false),
            (("native.protocol", "SASL_SSL"), "HTTP", true),
            (("http.listen", "127.0.0.1:3"), "NATIVE", true),
            (
                ("kafka.listen", "SASL_SSL://127.0.0.1:2"),
                "NATIVE HTTP",
                false,
            ),
            (("kafka.listen", "SSL://127.0.0.1:2"), "", false),
            (("security.dir", "off"), "", true),
        ] {
            let settings = settings(&[&turning[..], &[change]].concat());
            let found = settings
                .endpoints()
                .into_iter()
                .filter(|one| one.takes_plaintext);
            let found: Vec<String> = found.map(|one| one.name).collect();
            assert_eq!(found.join(" "), both, "{change:?}");
            assert_eq!(settings.http_takes_anonymous(), anonymous, "{change:?}");
        }
    }

    #[test]
    fn a_slip_never_leaves_a_listener_without_protection() {
        let refused = |pairs: &[(&str, &str)], why: &str| {
            let wrong = settings(pairs).check_protocols();
            assert!(wrong.iter().any(|line| line.contains(why)), "{wrong:?}");
        };
        let stray = ("kafka.protocol", "EXTRNAL:SSL");
        refused(&[stray], "no listener has this name");
        refused(
            &[stray, ("kafka.listen", "EXTERNAL://127.0.0.1:1")],
            "no listener has this name",
        );
        let pair = [
            ("kafka.listen", "PLAINTEXT://127.0.0.1:1"),
            ("kafka.advertise", "SSL://b:1"),
        ];
        refused(&pair, "give both the same name");
        for wrong in ["TLS", "A:SLL", "A:SSL,A:PLAINTEXT", "SSL,PLAINTEXT"] {
            assert!(
                Settings::default().set("kafka.protocol", wrong).is_err(),
                "{wrong}"
            );
        }
    }
}
