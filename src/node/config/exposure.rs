//! Who can reach this node: loopback is open, and any other address needs TLS and authentication, or `--insecure`.

use std::net::SocketAddr;

use corelog_tls::{ClientAuth, Protocol};

use super::protocols::{Endpoint, ListenerKind};
use super::sasl::{ClearPasswords, ListenerSasl};
use crate::config::Settings;
use crate::config::peer_name::{PeerName, list};

/// The way out of each refusal here.
const SECURE_IT: &str = "run `corelog security init` on the first machine, `corelog security token` there, and \
                         `corelog serve --token …` on the others";

impl Settings {
    /// Whether a listener for clients knows who they are, by a login or a certificate.
    pub(crate) fn authenticates(&self) -> bool {
        self.has_logins() || self.checks_client_certificates()
    }

    fn has_logins(&self) -> bool {
        self.endpoints()
            .iter()
            .any(|endpoint| endpoint.protocol.has_sasl())
    }

    /// The listeners that have logins, by their names. HTTP has them as soon as any listener authenticates.
    ///
    /// # Errors
    /// The first one whose settings can't hold.
    pub(crate) fn sasl_listeners(&self) -> Result<Vec<(Endpoint, ListenerSasl)>, String> {
        let mut found = Vec::new();
        for endpoint in self.endpoints() {
            let is_http = endpoint.kind == ListenerKind::Http;
            if endpoint.protocol.has_sasl() || is_http && self.authenticates() {
                // HTTP without TLS stays on this machine, unless the risk is accepted.
                let clear = if endpoint.protocol.has_tls() || self.insecure || is_http {
                    ClearPasswords::Allowed
                } else {
                    ClearPasswords::Refused
                };
                let sasl = self.sasl.of(&endpoint.name, clear)?;
                found.push((endpoint, sasl));
            }
        }
        Ok(found)
    }

    /// The start may find this address in `member.json`, where no check of the settings has seen it.
    ///
    /// # Errors
    /// It would be a way around the clients' logins.
    pub(crate) fn check_found_peers_address(
        &self,
        listen: Option<SocketAddr>,
    ) -> Result<(), String> {
        listen
            .filter(|_| self.authenticates())
            .map_or(Ok(()), |listen| self.check_peers_at(listen))
    }

    /// Whether other nodes may be served at this address.
    ///
    /// # Errors
    /// Whoever reaches it could join the cluster, and so read everything.
    fn check_peers_at(&self, listen: SocketAddr) -> Result<(), String> {
        if listen.ip().is_loopback() || self.insecure || self.is_secure() {
            Ok(())
        } else {
            Err(format!(
                "{listen} serves other nodes without TLS and authentication: {SECURE_IT}; or accept the risk with \
                 --insecure"
            ))
        }
    }

    /// Whether a node that was not asked to may listen for other nodes. It would be a way around the clients' logins.
    pub(crate) fn may_offer_peers(&self) -> bool {
        self.is_secure() || self.insecure || !self.authenticates()
    }

    /// What would serve others by accident, a line for each. `resolves` says why a host has no address.
    pub(super) fn exposures(&self, resolves: impl Fn(&str) -> Result<(), String>) -> Vec<String> {
        let mut wrong = Vec::new();
        let listeners = self.sasl_listeners().unwrap_or_else(|why| {
            wrong.push(why);
            Vec::new()
        });
        wrong.extend(self.sasl_without_listener());
        wrong.extend(self.unprotected_peers());
        if self.insecure {
            return wrong;
        }
        let mut urls = listeners
            .iter()
            .filter_map(|(_, sasl)| Some(&sasl.oauth.as_ref()?.url));
        if let Some(url) = urls.find(|url| !url.is_private()) {
            wrong.push(format!(
                "the key set {url} comes without TLS, so others could replace it and log in as anybody: use https, or \
                 accept the risk with --insecure"
            ));
        }
        let other = self.join.iter().find(|name| !name.is_loopback());
        if let Some(other) = other.filter(|_| !self.is_secure()) {
            wrong.push(self.refuse_join(other, resolves));
            return wrong;
        }
        let open = self
            .endpoints()
            .into_iter()
            .filter(|endpoint| !self.is_protected(endpoint));
        let open = open
            .filter_map(|endpoint| endpoint.at)
            .filter(|at| !at.ip().is_loopback());
        let open: Vec<String> = open.map(|at| at.to_string()).collect();
        if !open.is_empty() {
            let serve = if open.len() == 1 { "serves" } else { "serve" };
            let remedy = if self.is_secure() || self.authenticates() {
                "give each listener TLS and a login (protocol SASL_SSL)"
            } else {
                SECURE_IT
            };
            wrong.push(format!(
                "{} {serve} other hosts without TLS and authentication: {remedy}; or bind to 127.0.0.1, or accept the \
                 risk with --insecure",
                open.join(" and ")
            ));
        }
        wrong.extend(
            self.peers_listen
                .and_then(|listen| self.check_peers_at(listen).err()),
        );
        wrong
    }

    /// Settings for logins that no listener has, and listeners that `--insecure` leaves open on a secure node.
    pub(super) fn doubts_of_logins(&self) -> Vec<String> {
        let listeners = self.sasl_listeners().unwrap_or_default();
        let has = |name: &&String| {
            listeners
                .iter()
                .any(|(endpoint, _)| endpoint.name == **name)
        };
        let unused = self.sasl.own.keys().filter(|name| !has(name));
        let line = |name| {
            format!(
                "the SASL settings of listener {name} have no effect: no listener of this name has SASL"
            )
        };
        let is_open = self.insecure && self.is_secure() && !self.authenticates();
        let open = is_open.then(|| {
            "warning: this node has a certificate, but with --insecure its clients need no TLS and no login: leave it \
             out, or add --protocol SASL_SSL"
                .to_owned()
        });
        unused.map(line).chain(open).collect()
    }

    /// Asking for logins must never end in a node that is open.
    fn sasl_without_listener(&self) -> Option<String> {
        (self.sasl.all.expects_logins() && !self.has_logins()).then(|| {
            "there are settings for SASL, but no listener has it: set the protocol SASL_SSL (--protocol, or Kafka's \
             listeners), or leave them out"
                .to_owned()
        })
    }

    fn is_protected(&self, endpoint: &Endpoint) -> bool {
        match (endpoint.kind, endpoint.protocol) {
            (_, Protocol::Plaintext | Protocol::SaslPlaintext) => false,
            (_, Protocol::SaslSsl) => true,
            (ListenerKind::Http, Protocol::Ssl) => self.authenticates(),
            (_, Protocol::Ssl) => {
                let mut configs = self.tls_configs().into_iter();
                configs.any(|(one, config)| {
                    one == *endpoint && config.client_auth == ClientAuth::Required
                })
            }
        }
    }

    /// Kafka's `security.inter.broker.protocol` must not end in nodes that talk in the clear.
    fn unprotected_peers(&self) -> Option<String> {
        let asked = self
            .sasl
            .between_nodes
            .filter(|_| !self.is_secure() && !self.join.is_empty())?;
        let is_met = asked == Protocol::Plaintext || !asked.has_tls() && self.secret.is_some();
        (!is_met).then(|| {
            format!("security.inter.broker.protocol is {asked}, and nodes get that from their certificates: {SECURE_IT}")
        })
    }

    /// `other` is a name in `join` that doesn't say that it is this machine.
    fn refuse_join(
        &self,
        other: &PeerName,
        resolves: impl Fn(&str) -> Result<(), String>,
    ) -> String {
        let mut others = self.join.iter().filter(|name| !name.is_loopback());
        // The first one is enough: each look-up may wait for a silent name server.
        match others.find_map(|name| Some((name, resolves(&name.host).err()?))) {
            Some((name, why)) => format!(
                "--join names {name} ({why}): correct the name, or give an address. If it is another machine's and \
                 will resolve later, the node can wait for it. That needs a secure cluster ({SECURE_IT}), or \
                 --insecure and a private network"
            ),
            None => format!(
                "with --join {}, nodes and clients reach each other over the network ({other}) without TLS and \
                 authentication: {SECURE_IT}; or keep to a private network, and accept the risk with --insecure",
                list(&self.join)
            ),
        }
    }
}

#[cfg(test)]
#[path = "exposure_test.rs"]
mod tests;
