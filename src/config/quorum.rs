//! Derives the node's cluster membership from Kafka's controller quorum settings.
//!
//! Kafka's files list the controllers, never the brokers. If each controller is also a broker, that
//! list is equivalent to `--join`. Without `--join`, the first matching row applies:
//!
//! | data directory | the settings list | result |
//! |---|---|---|
//! | in a cluster | this member as a controller | rejoins, on the controller's address |
//! | in a cluster | anything else | starts as before; warns if it is unexpectedly alone |
//! | empty | several controllers, including this node | forms a cluster with them |
//! | empty | only this node, or nothing | starts alone |
//! | empty | other controllers, or ZooKeeper | refuses to start |
//!
//! The settings of the last row don't show whether there are other brokers. If each such broker
//! started alone, each would receive a part of every topic's records.

use std::collections::BTreeMap;

use corelog_base::NodeId;
use corelog_data_dir::member::LocalMember;

use super::kafka::{ADVERTISED_LISTENERS_KEY, LISTENERS_KEY, PROCESS_ROLES, controller_listener};
use crate::NodeSettings;
use crate::listeners::HostPort;
use crate::peer_name::{PeerName, format_peer_names, parse_peer_names};
use crate::settings::CoreChoice;

const QUORUM_VOTERS: &str = "controller.quorum.voters";
const QUORUM_BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";
const ZOOKEEPER_CONNECT: &str = "zookeeper.connect";

/// Returns the setting for Kafka's other nodes of which `name` is a misspelling, if there is one.
pub(super) fn misspelled_quorum_setting(name: &str) -> Option<&'static str> {
    let settings = [QUORUM_VOTERS, QUORUM_BOOTSTRAP_SERVERS, ZOOKEEPER_CONNECT];
    let meant = corelog_base::nearest_name(name, settings.into_iter())?;

    // The common beginning makes short names, such as `zookeeper.port`, look near.
    let last_word = |name| str::rsplit(name, '.').next().unwrap_or_default();
    corelog_base::nearest_name(last_word(name), [last_word(meant)].into_iter())?;
    (meant != name).then_some(meant)
}
const MIGRATION_GUIDE_HINT: &str = "see \"A cluster\" in docs/from-kafka.md";
/// The distance that the peer ports of two nodes on one machine need for the largest number of
/// cores. If they are closer, the other node's client ports may lie between them.
const PEER_PORT_DISTANCE_MIN: u16 = 256;

/// The corelog settings and the messages that follow from Kafka's controller quorum settings.
#[derive(Default, Debug)]
pub(super) struct QuorumTranslation {
    /// The name of the Kafka setting that was translated.
    pub(super) source: &'static str,
    /// The corelog settings to apply, as names and values.
    pub(super) settings: Vec<(&'static str, String)>,
    /// The name of Kafka's controller listener, if it becomes the peer listener.
    pub(super) peer_listener_name: Option<String>,
    /// Notices and warnings to print at startup.
    pub(super) notices: Vec<String>,
    /// The reason why the node must not start, if any.
    pub(super) refusal: Option<String>,
}

/// The cluster membership that the data directory records.
#[derive(Clone, Debug)]
pub(super) enum StoredMembership {
    /// The directory belongs to no cluster.
    Empty,
    /// The node belongs to a cluster, or has agreed to form one.
    Member {
        /// The node's stored peer name.
        name: Option<PeerName>,
        /// Whether the node is the only member.
        is_alone: bool,
    },
}

impl StoredMembership {
    /// Reads the membership from the data directory, without changing any file. Errors are ignored,
    /// because startup reports them later.
    pub(super) fn read(settings: &NodeSettings) -> Self {
        let has_node = settings.data_dir.join("node.json").exists();
        let member = LocalMember::load_blocking(&settings.data_dir).ok().flatten();
        let member =
            member.map(|member| if has_node { member } else { member.without_unfinished_join() });

        match member.as_ref().map_or(0, |member| member.members().count()) {
            0 if !has_node => Self::Empty,
            count => Self::Member {
                name: member.and_then(|member| member.name?.parse().ok()),
                is_alone: count <= 1,
            },
        }
    }
}

/// Translates Kafka's controller quorum settings according to the table in the module
/// documentation. `kafka` holds all Kafka settings that were given. `cores` is the number of cores
/// that `settings` select on this machine.
pub(super) fn translate_quorum(
    kafka: &BTreeMap<String, String>,
    settings: &NodeSettings,
    membership: &StoredMembership,
    cores: usize,
) -> QuorumTranslation {
    let config = QuorumConfig { kafka, settings };
    // Like Kafka, prefer the voters to the bootstrap servers. A broker that is migrating from
    // ZooKeeper has both ZooKeeper and a quorum, but no roles yet.
    let uses_zookeeper =
        !config.value(ZOOKEEPER_CONNECT).is_empty() && config.value(PROCESS_ROLES).is_empty();
    let mut sources = [QUORUM_VOTERS, QUORUM_BOOTSTRAP_SERVERS].into_iter();
    let source = match sources.find(|name| config.entries(name).next().is_some()) {
        _ if !settings.join.is_empty() => return QuorumTranslation::default(),
        _ if uses_zookeeper => ZOOKEEPER_CONNECT,
        Some(source) => source,
        None if !config.value(ZOOKEEPER_CONNECT).is_empty() => ZOOKEEPER_CONNECT,
        None => return QuorumTranslation::default(),
    };

    let mut outcome = QuorumTranslation { source, ..QuorumTranslation::default() };
    let count = config.entries(source).count();
    let is_controller = source != ZOOKEEPER_CONNECT && config.is_controller(source);
    let is_single = is_controller && count == 1 && config.is_only_controller(source);
    let controllers = config.controllers(source);

    match (membership, controllers) {
        _ if is_single => {}
        (StoredMembership::Member { name, is_alone }, controllers) => {
            let controllers = controllers.unwrap_or_default();
            if let Some(local_name) =
                name.as_ref().filter(|local_name| controllers.contains(local_name))
            {
                config.derive_peer_settings(Some(local_name), &controllers, cores, &mut outcome);
            }

            if *is_alone {
                let could_form_cluster = is_controller && controllers.len() > 1;
                let join = could_form_cluster.then(|| format_peer_names(&controllers));
                outcome.notices.push(config.single_node_warning(source, join));
            }
        }
        (StoredMembership::Empty, _) if source == ZOOKEEPER_CONNECT || count == 1 => {
            outcome.refusal = Some(format!(
                "this node would be a cluster of its own: {}. For a single node, leave this setting out",
                config.missing_brokers_hint(source)
            ));
        }
        (StoredMembership::Empty, Err(reason)) => outcome.refusal = Some(reason),
        (StoredMembership::Empty, Ok(controllers)) if is_controller => {
            let join = format_peer_names(&controllers);
            outcome.notices.push(format!(
                "{source} stands for --join {join}: these nodes form one cluster, once all have started"
            ));
            outcome.settings.push(("join", join));
            let local_name = config.local_peer_name(source, &controllers);
            config.derive_peer_settings(local_name.as_ref(), &controllers, cores, &mut outcome);
        }
        (StoredMembership::Empty, Ok(controllers)) => {
            outcome.refusal = Some(format!(
                "this node is none of these controllers, and would be a cluster of its own: {}. If the \
                 controllers are brokers too and run corelog, add --join {} instead. For a single node, \
                 leave this setting out",
                config.missing_brokers_hint(source),
                format_peer_names(&controllers)
            ));
        }
    }

    outcome
}

/// A view of Kafka's and corelog's settings, for queries about the controller quorum. The methods
/// take the name of the setting that lists the controllers as `source`.
struct QuorumConfig<'a> {
    /// All Kafka settings that were given, by name.
    kafka: &'a BTreeMap<String, String>,
    settings: &'a NodeSettings,
}

impl QuorumConfig<'_> {
    /// Returns the trimmed value of a Kafka setting, or an empty string if it is not set.
    fn value(&self, name: &str) -> &str {
        self.kafka.get(name).map_or("", |value| value.trim())
    }

    /// Splits the setting `name`, a list of `ID@HOST:PORT` or `HOST:PORT`, into optional ids and
    /// addresses.
    fn entries(&self, name: &str) -> impl Iterator<Item = (Option<NodeId>, &str)> {
        let parts = self.value(name).split(',').map(str::trim).filter(|part| !part.is_empty());
        parts.map(|part| match part.split_once('@') {
            Some((id, address)) => (id.trim().parse().ok().map(NodeId), address),
            None => (None, part),
        })
    }

    /// Parses the controller addresses in the setting `source` as a `--join` list.
    fn controllers(&self, source: &str) -> Result<Vec<PeerName>, String> {
        let addresses: Vec<&str> = self.entries(source).map(|(_, address)| address).collect();
        parse_peer_names(&addresses.join(","))
            .map_err(|reason| format!("it stands for --join, which {reason}"))
    }

    /// Returns the address that the setting `source` lists for this node's id.
    fn local_voter_address(&self, source: &str) -> Option<&str> {
        let local_id = self.settings.node_id?;
        let mut entries = self.entries(source);
        entries.find_map(|(id, address)| (id == Some(local_id)).then_some(address))
    }

    /// Returns whether this node may be a controller: neither `process.roles` nor the ids in
    /// `source` exclude it.
    fn is_controller(&self, source: &str) -> bool {
        let roles = self.value(PROCESS_ROLES);
        let has_role = roles.is_empty() || roles.split(',').any(|r| r.trim() == "controller");
        let has_ids = self.entries(source).any(|(id, _)| id.is_some());
        let is_left_out = has_ids
            && self.settings.node_id.is_some()
            && self.local_voter_address(source).is_none();
        has_role && !is_left_out
    }

    /// Returns whether the single entry of `source` is this node. It need not be, because Kafka
    /// lets additional controllers list only the first one in `bootstrap.servers`.
    fn is_only_controller(&self, source: &str) -> bool {
        // An address that nobody can connect to, such as 0.0.0.0, can't be another node's.
        let Some(only) =
            self.controllers(source).ok().and_then(|mut controllers| controllers.pop())
        else {
            return true;
        };

        let listeners = [LISTENERS_KEY, ADVERTISED_LISTENERS_KEY]
            .map(|name| HostPort::parse_list(self.value(name)));
        let mut listeners = listeners.into_iter().flatten().flatten();
        let is_local = only.is_loopback() || listeners.any(|address| address.host == only.host);
        let listener = controller_listener(self.kafka, LISTENERS_KEY);
        source == QUORUM_VOTERS
            || is_local && listener.is_none_or(|address| address.port == only.port)
    }

    /// Returns the entry of `controllers` that is this node. If the settings don't determine it,
    /// returns `None`, and startup decides by this machine's addresses.
    fn local_peer_name(&self, source: &str, controllers: &[PeerName]) -> Option<PeerName> {
        if let Some(address) = self.local_voter_address(source) {
            return address.parse().ok();
        }

        let addresses = [ADVERTISED_LISTENERS_KEY, LISTENERS_KEY]
            .map(|name| controller_listener(self.kafka, name));
        let find_controller = |address: HostPort| {
            controllers.iter().find(|name| name.port == address.port && name.host == address.host)
        };
        let on_loopback = || {
            let port = controller_listener(self.kafka, LISTENERS_KEY)?.port;
            let mut candidates = controllers.iter().filter(|name| name.port == port);
            candidates.next().filter(|name| name.is_loopback() && candidates.next().is_none())
        };

        let named = addresses.into_iter().flatten().find_map(find_controller);
        named.or_else(on_loopback).cloned()
    }

    /// Adds the settings that make peers connect to the address of Kafka's controller listener.
    /// Explicit values of `peers.listen` and `peers.advertise` take precedence.
    fn derive_peer_settings(
        &self,
        local_name: Option<&PeerName>,
        controllers: &[PeerName],
        cores: usize,
        outcome: &mut QuorumTranslation,
    ) {
        if let (Some(local_name), None) = (local_name, &self.settings.peers_advertise) {
            outcome.settings.push(("peers.advertise", local_name.to_string()));
        }

        if let Some(listen) = self.settings.peers_listen {
            if let Some(local_name) =
                local_name.filter(|local_name| local_name.port != listen.port())
            {
                outcome.notices.push(format!(
                    "warning: other nodes connect to this one at {local_name}, according to {}, but peers.listen is \
                     {listen}: leave it out, unless one port is forwarded to the other",
                    outcome.source
                ));
            }
            return;
        }

        let listener = controller_listener(self.kafka, LISTENERS_KEY);
        let port = listener.as_ref().map(|address| address.port);
        if let Some(HostPort { name, host, port, .. }) = listener {
            outcome.peer_listener_name = name;
            // `peers.listen` is not needed if startup can resolve it from the node's name. A node
            // with a loopback name must not serve other hosts.
            let is_named = |local_name: &PeerName| {
                local_name.port == port && (local_name.host == host || local_name.is_loopback())
            };
            if !local_name.is_some_and(is_named) {
                let address = HostPort::new(host, port);
                outcome.settings.push(("peers.listen", address.to_string()));
            }
        }

        if let Some(port) = port.or(local_name.map(|local_name| local_name.port)) {
            let is_neighbour =
                |name: &&PeerName| local_name.is_some_and(|o| o.host == name.host && o != *name);
            let neighbours: Vec<u16> =
                controllers.iter().filter(is_neighbour).map(|n| n.port).collect();
            self.limit_cores_to_free_ports(port, &neighbours, cores, outcome);
        }
    }

    /// Limits the number of cores so that their peer ports don't collide with other listeners. An
    /// explicit `--cores` that doesn't fit is refused.
    ///
    /// Kafka's controller needs one port, but a node needs one per core, starting at `port`.
    /// `neighbours` are the first peer ports of the other nodes on this machine.
    fn limit_cores_to_free_ports(
        &self,
        port: u16,
        neighbours: &[u16],
        cores: usize,
        outcome: &mut QuorumTranslation,
    ) {
        let clients =
            self.settings.kafka_listen_addresses().into_iter().map(|address| address.port);
        let native = self.settings.native_listen().ok().flatten();
        let others = native.into_iter().chain([self.settings.http_listen]);
        let taken =
            clients.chain(others.map(|address| address.port())).chain(neighbours.iter().copied());
        let next_taken = taken.filter(|other| *other > port).min();
        let free_ports = usize::from(next_taken.unwrap_or(u16::MAX) - port);
        let is_crowded = neighbours.iter().any(|n| n.abs_diff(port) < PEER_PORT_DISTANCE_MIN);

        let reason = format!(
            "each core listens for other nodes at a port of its own, from {port} on, and other \
             listeners use some of these ports"
        );
        let remedy = "give the controllers ports with more free ones after them";
        match self.settings.cores {
            CoreChoice::All => {
                let free_ports = if is_crowded { 1 } else { free_ports };
                if cores > free_ports {
                    outcome.settings.push(("cores", free_ports.to_string()));
                    outcome.notices.push(format!(
                        "warning: this node uses {free_ports} of {cores} cores: {reason}. To use more, {remedy}"
                    ));
                }
            }
            _ if cores > free_ports => {
                outcome.refusal = Some(format!(
                    "{cores} cores don't fit: {reason}. Start with --cores {free_ports}, or {remedy}"
                ));
            }
            _ => {}
        }
    }

    /// Returns a message that explains why the other brokers are unknown, and shows the `--join`
    /// flag to use.
    fn missing_brokers_hint(&self, source: &str) -> String {
        let addresses = self.settings.kafka_advertise.iter().chain(&self.settings.kafka_listen);
        let addresses =
            addresses.filter_map(|address| address.to_string().parse::<PeerName>().ok());
        let host = addresses.into_iter().find(|name| !name.is_loopback());
        let host = host.map_or("HOST1".to_owned(), |name| name.host);

        format!(
            "{source} does not name the other brokers. If there are any, start each with the same list of \
             their hosts: --join {},HOST2:9292,HOST3:9292 --insecure",
            HostPort::new(host, 9292)
        )
    }

    /// Returns the warning that the data directory keeps this node in a cluster of its own. `join`
    /// lists the nodes with which an empty directory would form a cluster.
    fn single_node_warning(&self, source: &str, join: Option<String>) -> String {
        let data = self.settings.data_dir.display();
        let alone =
            format!("warning: this node stays alone, because {data} holds a cluster of one node");
        match join {
            Some(join) => format!(
                "{alone}, although {source} names several. To make one cluster, start one node with its data \
                 and --join {join}, and the others with empty directories. Their records must be copied: {MIGRATION_GUIDE_HINT}"
            ),
            None => format!(
                "{alone}, and {}. Only one of them can keep its data directory: {MIGRATION_GUIDE_HINT}",
                self.missing_brokers_hint(source)
            ),
        }
    }
}

#[cfg(test)]
#[path = "quorum_test.rs"]
mod tests;
