//! Checks that the node is not exposed by accident. Loopback addresses need no protection. Any
//! other address needs TLS and authentication, or `--insecure`.

use std::net::SocketAddr;

use corelog_tls::{ClientAuth, Protocol};

use super::protocols::{Endpoint, ListenerKind, REGISTRY_LISTENER_NAME};
use super::sasl::{ClearPasswords, ListenerSasl};
use crate::NodeSettings;
use crate::peer_name::{PeerName, format_peer_names};

/// The commands that secure a cluster, for the error messages of this module.
const SECURE_CLUSTER_HINT: &str = "run `corelog security init` on the first machine, `corelog security token` there, and \
                         `corelog serve --token …` on the others";

impl NodeSettings {
    /// Returns whether any listener authenticates its clients, by SASL or by certificate.
    pub(crate) fn authenticates_clients(&self) -> bool {
        self.has_sasl_listener() || self.checks_client_certificates()
    }

    /// Returns whether other nodes, or clients that can write, may be on other hosts.
    pub fn serves_other_hosts(&self) -> bool {
        let endpoints = self.endpoints().into_iter().filter(|one| one.kind != ListenerKind::Http);
        let others = self.peers_listen.into_iter().chain(self.registry_listen);
        let mut addresses = endpoints.filter_map(|one| one.address).chain(others);
        addresses.any(|address| !address.ip().is_loopback())
            || self.join.iter().any(|name| !name.is_loopback())
    }

    fn has_sasl_listener(&self) -> bool {
        self.endpoints().iter().any(|endpoint| endpoint.protocol.has_sasl())
    }

    /// Returns each listener that requires a login, with its effective SASL settings. The HTTP
    /// listener requires a login as soon as any listener authenticates. The registry shares it.
    ///
    /// # Errors
    /// If the SASL settings of a listener are invalid. Only the first such listener is reported.
    pub fn sasl_listeners(&self) -> Result<Vec<(Endpoint, ListenerSasl)>, String> {
        let mut listeners = Vec::new();
        for endpoint in self.endpoints() {
            let is_http = endpoint.kind == ListenerKind::Http;
            if is_http && endpoint.name == REGISTRY_LISTENER_NAME {
                continue;
            }

            if endpoint.protocol.has_sasl() || is_http && self.authenticates_clients() {
                // Without `--insecure`, HTTP without TLS is allowed only on loopback.
                let clear_passwords = if endpoint.protocol.has_tls() || self.insecure || is_http {
                    ClearPasswords::Allowed
                } else {
                    ClearPasswords::Refused
                };
                let sasl = self.sasl.for_listener(&endpoint.name, clear_passwords)?;
                listeners.push((endpoint, sasl));
            }
        }

        Ok(listeners)
    }

    /// Checks that the peer address chosen at startup is protected. The address may come from
    /// `member.json`, which the validation of the settings doesn't cover.
    ///
    /// # Errors
    /// If clients could bypass authentication through that address.
    pub fn check_discovered_peer_address(&self, listen: Option<SocketAddr>) -> Result<(), String> {
        listen
            .filter(|_| self.authenticates_clients())
            .map_or(Ok(()), |listen| self.check_peer_listener(listen))
    }

    /// Checks that the node may listen for peers on `listen`.
    ///
    /// # Errors
    /// If the address is unprotected, so that any host that reaches it could join the cluster and
    /// read all data.
    fn check_peer_listener(&self, listen: SocketAddr) -> Result<(), String> {
        if listen.ip().is_loopback() || self.insecure || self.is_secure() {
            Ok(())
        } else {
            Err(format!(
                "{listen} serves other nodes without TLS and authentication: {SECURE_CLUSTER_HINT}; or accept the risk with \
                 --insecure"
            ))
        }
    }

    /// Returns whether the node may listen for peers without being configured to. It may not if
    /// clients could bypass authentication through that port.
    pub fn may_open_default_peer_port(&self) -> bool {
        self.is_secure() || self.insecure || !self.authenticates_clients()
    }

    /// Returns an error message for each setting that would expose the node to other hosts without
    /// protection. `check_resolves` returns an error for a host that doesn't resolve.
    pub(super) fn exposure_errors(
        &self,
        check_resolves: impl Fn(&str) -> Result<(), String>,
    ) -> Vec<String> {
        let mut errors = Vec::new();
        let listeners = self.sasl_listeners().unwrap_or_else(|error| {
            errors.push(error);
            Vec::new()
        });
        errors.extend(self.unused_sasl_error());
        errors.extend(self.inter_broker_protocol_error());
        if self.insecure {
            return errors;
        }

        let mut urls =
            listeners.iter().filter_map(|(_, sasl)| Some(&sasl.oauth.as_ref()?.jwks_url));
        if let Some(url) = urls.find(|url| !url.is_secure()) {
            errors.push(format!(
                "the key set {url} comes without TLS, so others could replace it and log in as anybody: use https, or \
                 accept the risk with --insecure"
            ));
        }

        let remote_peer = self.join.iter().find(|name| !name.is_loopback());
        if let Some(remote_peer) = remote_peer.filter(|_| !self.is_secure()) {
            errors.push(self.insecure_join_error(remote_peer, check_resolves));
            return errors;
        }

        let exposed = self.endpoints().into_iter().filter(|endpoint| !self.is_protected(endpoint));
        let exposed = exposed
            .filter_map(|endpoint| endpoint.address)
            .filter(|address| !address.ip().is_loopback());
        let exposed: Vec<String> = exposed.map(|address| address.to_string()).collect();
        if !exposed.is_empty() {
            let serve = if exposed.len() == 1 { "serves" } else { "serve" };
            let remedy = if self.is_secure() || self.authenticates_clients() {
                "give each listener TLS and a login (protocol SASL_SSL)"
            } else {
                SECURE_CLUSTER_HINT
            };
            errors.push(format!(
                "{} {serve} other hosts without TLS and authentication: {remedy}; or bind to 127.0.0.1, or accept the \
                 risk with --insecure",
                exposed.join(" and ")
            ));
        }

        errors.extend(self.peers_listen.and_then(|listen| self.check_peer_listener(listen).err()));
        errors
    }

    /// Returns warnings about SASL settings that no listener uses, and about listeners that
    /// `--insecure` leaves open on a node with a certificate.
    pub(super) fn authentication_warnings(&self) -> Vec<String> {
        let listeners = self.sasl_listeners().unwrap_or_default();
        let has_sasl =
            |name: &&String| listeners.iter().any(|(endpoint, _)| endpoint.name == **name);
        let unused = self.sasl.per_listener.keys().filter(|name| !has_sasl(name));
        let unused_warning = |name| {
            format!(
                "the SASL settings of listener {name} have no effect: no listener of this name has SASL"
            )
        };

        let is_open = self.insecure && self.is_secure() && !self.authenticates_clients();
        let open_warning = is_open.then(|| {
            "warning: this node has a certificate, but with --insecure its clients need no TLS and no login: leave it \
             out, or add --protocol SASL_SSL"
                .to_owned()
        });

        unused.map(unused_warning).chain(open_warning).collect()
    }

    /// Returns an error message if SASL is configured but no listener uses it. An operator who
    /// configures logins must never get an open node.
    fn unused_sasl_error(&self) -> Option<String> {
        (self.sasl.global.expects_logins() && !self.has_sasl_listener()).then(|| {
            "there are settings for SASL, but no listener has it: set the protocol SASL_SSL (--protocol, or Kafka's \
             listeners), or leave them out"
                .to_owned()
        })
    }

    /// Returns whether the listener has TLS and requires its clients to authenticate.
    fn is_protected(&self, endpoint: &Endpoint) -> bool {
        match (endpoint.kind, endpoint.protocol) {
            (_, Protocol::Plaintext | Protocol::SaslPlaintext) => false,
            (_, Protocol::SaslSsl) => true,
            (ListenerKind::Http, Protocol::Ssl) => self.authenticates_clients(),
            (_, Protocol::Ssl) => self.tls_configs().into_iter().any(|(candidate, config)| {
                candidate == *endpoint && config.client_auth == ClientAuth::Required
            }),
        }
    }

    /// Returns an error message if Kafka's `security.inter.broker.protocol` requests more
    /// protection than the connections between nodes would have.
    fn inter_broker_protocol_error(&self) -> Option<String> {
        let requested = self
            .sasl
            .inter_broker_protocol
            .filter(|_| !self.is_secure() && !self.join.is_empty())?;
        // The cluster secret authenticates nodes, which satisfies SASL_PLAINTEXT.
        let is_met =
            requested == Protocol::Plaintext || !requested.has_tls() && self.secret.is_some();
        (!is_met).then(|| {
            format!("security.inter.broker.protocol is {requested}, and nodes get that from their certificates: {SECURE_CLUSTER_HINT}")
        })
    }

    /// Builds the error message for an unsecured node whose `--join` list has `remote_peer`, a name
    /// that is not loopback. A name that doesn't resolve is reported first, because it may be a
    /// typing error.
    fn insecure_join_error(
        &self,
        remote_peer: &PeerName,
        check_resolves: impl Fn(&str) -> Result<(), String>,
    ) -> String {
        let mut remote_peers = self.join.iter().filter(|name| !name.is_loopback());
        // Stop at the first failure, because each lookup may wait for an unresponsive name server.
        match remote_peers.find_map(|name| Some((name, check_resolves(&name.host).err()?))) {
            Some((name, reason)) => format!(
                "--join names {name} ({reason}): correct the name, or give an address. If it is another machine's and \
                 will resolve later, the node can wait for it. That needs a secure cluster ({SECURE_CLUSTER_HINT}), or \
                 --insecure and a private network"
            ),
            None => format!(
                "with --join {}, nodes and clients reach each other over the network ({remote_peer}) without TLS and \
                 authentication: {SECURE_CLUSTER_HINT}; or keep to a private network, and accept the risk with --insecure",
                format_peer_names(&self.join)
            ),
        }
    }
}

#[cfg(test)]
#[path = "exposure_test.rs"]
mod tests;
