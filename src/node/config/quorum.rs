//! What Kafka's settings say about the cluster that this node is to be part of.
//!
//! Kafka's files name the controllers, never the brokers. Where each controller is a broker too, these names are
//! the members, and stand for `--join`. Without `--join`, the first row that fits decides:
//!
//! | the data directory | the settings | the node |
//! |---|---|---|
//! | belongs to a cluster | name this member as a controller | goes back to its cluster, and listens as they say |
//! | belongs to a cluster | any | starts as before; warns if it is alone and they say otherwise |
//! | is empty | name several controllers, and this node is one | forms a cluster with them |
//! | is empty | name several controllers, and this node is only a broker | is refused |
//! | is empty | name one other controller, or ZooKeeper | starts alone, and warns |
//! | is empty | name only this node, or nobody | starts alone |
//!
//! A broker with one controller, or with ZooKeeper, is often all that there is. With several controllers it hardly
//! ever is, and each broker that started alone would take a part of every topic's records.

use std::collections::BTreeMap;

use corelog_base::NodeId;

use super::kafka::{ADVERTISE, LISTEN, ROLES, controller_listener};
use crate::config::Settings;
use crate::config::listeners::HostPort;
use crate::config::peer_name::{PeerName, list, names};
use crate::config::settings::CoreChoice;
use crate::data_dir::member::Member;

const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers";
const ZOOKEEPER: &str = "zookeeper.connect";
const GUIDE: &str = "see \"A cluster\" in docs/from-kafka.md";
/// Nodes of one machine whose ports are closer than this may have their clients' ports in between.
const CORES_MAX: u16 = 256;

/// What follows from Kafka's settings about the cluster.
#[derive(Default, Debug)]
pub(super) struct Outcome {
    /// Kafka's setting that says it.
    pub(super) source: &'static str,
    /// corelog's own settings, with their values.
    pub(super) settings: Vec<(&'static str, String)>,
    /// The name of the controller's listener, if other nodes connect there.
    pub(super) listener: Option<String>,
    /// To tell at the start.
    pub(super) lines: Vec<String>,
    pub(super) refusal: Option<String>,
}

/// What the data directory says of its cluster.
#[derive(Clone, Debug)]
pub(super) enum Directory {
    Empty,
    /// It belongs to a cluster, or has agreed to form one.
    Member {
        name: Option<PeerName>,
        is_alone: bool,
    },
}

impl Directory {
    /// Only reads. The start itself says what is wrong with these files.
    pub(super) fn of(settings: &Settings) -> Self {
        let has_node = settings.data.join("node.json").exists();
        let member = Member::peek(&settings.data).ok().flatten();
        let member = member.map(|member| if has_node { member } else { member.or_blank() });
        match member.as_ref().map_or(0, |member| member.all().count()) {
            0 if !has_node => Self::Empty,
            count => Self::Member {
                name: member.and_then(|member| member.name?.parse().ok()),
                is_alone: count <= 1,
            },
        }
    }
}

/// `kafka` has all of Kafka's settings that were given. `cores` is how many `settings` ask for on this machine.
pub(super) fn decide(
    kafka: &BTreeMap<String, String>,
    settings: &Settings,
    directory: &Directory,
    cores: usize,
) -> Outcome {
    let file = File { kafka, settings };
    // Kafka prefers the voters too. A broker that is leaving ZooKeeper has both, and no roles yet.
    let is_zookeepers = !file.text(ZOOKEEPER).is_empty() && file.text(ROLES).is_empty();
    let mut sources = [VOTERS, BOOTSTRAP].into_iter();
    let source = match sources.find(|name| file.entries(name).next().is_some()) {
        _ if !settings.join.is_empty() => return Outcome::default(),
        _ if is_zookeepers => ZOOKEEPER,
        Some(source) => source,
        None => return Outcome::default(),
    };
    let mut outcome = Outcome {
        source,
        ..Outcome::default()
    };
    let count = file.entries(source).count();
    let is_controller = source != ZOOKEEPER && file.is_controller(source);
    let is_single = is_controller && count == 1 && file.is_only_controller(source);
    let controllers = file.controllers(source);
    match (directory, controllers) {
        _ if is_single => {}
        (Directory::Member { name, is_alone }, controllers) => {
            let controllers = controllers.unwrap_or_default();
            if let Some(own) = name.as_ref().filter(|own| controllers.contains(own)) {
                file.listen(Some(own), &controllers, cores, &mut outcome);
            }
            if *is_alone {
                let forms = is_controller && controllers.len() > 1;
                let join = forms.then(|| list(&controllers));
                outcome.lines.push(file.stays_alone(source, join));
            }
        }
        (Directory::Empty, _) if source == ZOOKEEPER || count == 1 => {
            outcome.lines.push(format!(
                "warning: this node will be alone, a cluster of its own: {}",
                file.lacks_brokers(source)
            ));
        }
        (Directory::Empty, Err(why)) => outcome.refusal = Some(why),
        (Directory::Empty, Ok(controllers)) if is_controller => {
            let join = list(&controllers);
            outcome.lines.push(format!(
                "{source} stands for --join {join}: these nodes form one cluster, once all have started"
            ));
            outcome.settings.push(("join", join));
            let own = file.own_name(source, &controllers);
            file.listen(own.as_ref(), &controllers, cores, &mut outcome);
        }
        (Directory::Empty, Ok(controllers)) => {
            outcome.refusal = Some(format!(
                "this node is none of these controllers, and would be a cluster of its own: {}. If the \
                 controllers are brokers too and run corelog, add --join {} instead. For a single node, \
                 leave this setting out",
                file.lacks_brokers(source),
                list(&controllers)
            ));
        }
    }
    outcome
}

struct File<'a> {
    kafka: &'a BTreeMap<String, String>,
    settings: &'a Settings,
}

impl File<'_> {
    fn text(&self, name: &str) -> &str {
        self.kafka.get(name).map_or("", |value| value.trim())
    }

    /// The parts of a list of `ID@HOST:PORT` or `HOST:PORT`, each with its id if it has one.
    fn entries(&self, name: &str) -> impl Iterator<Item = (Option<NodeId>, &str)> {
        let parts = self.text(name).split(',').map(str::trim);
        let parts = parts.filter(|part| !part.is_empty());
        parts.map(|part| match part.split_once('@') {
            Some((id, address)) => (id.trim().parse().ok().map(NodeId), address),
            None => (None, part),
        })
    }

    fn controllers(&self, source: &str) -> Result<Vec<PeerName>, String> {
        let addresses: Vec<&str> = self.entries(source).map(|(_, address)| address).collect();
        names(&addresses.join(",")).map_err(|why| format!("it stands for --join, which {why}"))
    }

    /// The address that the list gives for this node's id.
    fn voter(&self, source: &str) -> Option<&str> {
        let own = self.settings.node_id?;
        let mut entries = self.entries(source);
        entries.find_map(|(id, address)| (id == Some(own)).then_some(address))
    }

    fn is_controller(&self, source: &str) -> bool {
        let roles = self.text(ROLES);
        let has_role = roles.is_empty() || roles.split(',').any(|r| r.trim() == "controller");
        let has_ids = self.entries(source).any(|(id, _)| id.is_some());
        let is_left_out =
            has_ids && self.settings.node_id.is_some() && self.voter(source).is_none();
        has_role && !is_left_out
    }

    /// Of a list with one entry. Kafka lets further controllers name only the first one in `bootstrap.servers`.
    fn is_only_controller(&self, source: &str) -> bool {
        // An address that leads nowhere, such as 0.0.0.0, is of no other node.
        let Some(only) = self.controllers(source).ok().and_then(|mut all| all.pop()) else {
            return true;
        };
        let listeners = [LISTEN, ADVERTISE].map(|name| HostPort::all(self.text(name)));
        let mut listeners = listeners.into_iter().flatten().flatten();
        let is_here = only.is_loopback() || listeners.any(|place| place.host == only.host);
        let listener = controller_listener(self.kafka, LISTEN);
        source == VOTERS || is_here && listener.is_none_or(|place| place.port == only.port)
    }

    /// Which of the controllers this node is. If the settings don't say, the start goes by this machine's addresses.
    fn own_name(&self, source: &str, controllers: &[PeerName]) -> Option<PeerName> {
        if let Some(address) = self.voter(source) {
            return address.parse().ok();
        }
        let places = [ADVERTISE, LISTEN].map(|name| controller_listener(self.kafka, name));
        let fits = |place: HostPort| {
            let mut all = controllers.iter();
            all.find(|name| name.port == place.port && name.host == place.host)
        };
        let on_loopback = || {
            let port = controller_listener(self.kafka, LISTEN)?.port;
            let mut all = controllers.iter().filter(|name| name.port == port);
            all.next()
                .filter(|name| name.is_loopback() && all.next().is_none())
        };
        let named = places.into_iter().flatten().find_map(fits);
        named.or_else(on_loopback).cloned()
    }

    /// Other nodes connect where Kafka's controller listened, unless corelog's own settings say otherwise.
    fn listen(
        &self,
        own: Option<&PeerName>,
        all: &[PeerName],
        cores: usize,
        outcome: &mut Outcome,
    ) {
        if let (Some(own), None) = (own, &self.settings.peers_advertise) {
            outcome.settings.push(("peers.advertise", own.to_string()));
        }
        if let Some(listen) = self.settings.peers_listen {
            if let Some(own) = own.filter(|own| own.port != listen.port()) {
                outcome.lines.push(format!(
                    "warning: other nodes look for this one at {own}, as {} says, but peers.listen is \
                     {listen}: leave it out, unless one port is forwarded to the other",
                    outcome.source
                ));
            }
            return;
        }
        let listener = controller_listener(self.kafka, LISTEN);
        let port = listener.as_ref().map(|place| place.port);
        if let Some(HostPort {
            name, host, port, ..
        }) = listener
        {
            outcome.listener = name;
            // The start finds the address of this node's own name. Nodes on loopback serve no other host.
            let is_named =
                |own: &PeerName| own.port == port && (own.host == host || own.is_loopback());
            if !own.is_some_and(is_named) {
                let place = HostPort::of(host, port);
                outcome.settings.push(("peers.listen", place.to_string()));
            }
        }
        if let Some(port) = port.or(own.map(|own| own.port)) {
            let is_neighbour =
                |name: &&PeerName| own.is_some_and(|o| o.host == name.host && o != *name);
            let neighbours: Vec<u16> = all.iter().filter(is_neighbour).map(|n| n.port).collect();
            self.fit_cores(port, &neighbours, cores, outcome);
        }
    }

    /// Kafka's controller has one port, and a node has one per core from `port` on. `neighbours` are the first ports
    /// of other nodes on this machine.
    fn fit_cores(&self, port: u16, neighbours: &[u16], cores: usize, outcome: &mut Outcome) {
        let clients = self.settings.kafka_places().into_iter().map(|at| at.port);
        let native = self.settings.native_listen().ok().flatten();
        let others = native.into_iter().chain([self.settings.http_listen]);
        let taken = clients.chain(others.map(|at| at.port()));
        let taken = taken.chain(neighbours.iter().copied());
        let next = taken.filter(|taken| *taken > port).min();
        let room = usize::from(next.unwrap_or(u16::MAX) - port);
        let is_crowded = neighbours.iter().any(|n| n.abs_diff(port) < CORES_MAX);
        let why = format!(
            "each core listens for other nodes at a port of its own, from {port} on, and other \
             listeners are in the way"
        );
        let cure = "give the controllers ports with more free ones after them";
        match self.settings.cores {
            CoreChoice::All => {
                let room = if is_crowded { 1 } else { room };
                if cores > room {
                    outcome.settings.push(("cores", room.to_string()));
                    outcome.lines.push(format!(
                        "warning: this node uses {room} of {cores} cores: {why}. To use more, {cure}"
                    ));
                }
            }
            _ if cores > room => {
                outcome.refusal = Some(format!(
                    "{cores} cores don't fit: {why}. Start with --cores {room}, or {cure}"
                ));
            }
            _ => {}
        }
    }

    /// Why the node can't find the other brokers, and the line that names them.
    fn lacks_brokers(&self, source: &str) -> String {
        let told = self.settings.kafka_advertise.iter();
        let told = told.chain(&self.settings.kafka_listen);
        let told = told.filter_map(|place| place.to_string().parse::<PeerName>().ok());
        let host = told.into_iter().find(|name| !name.is_loopback());
        let host = host.map_or("HOST1".to_owned(), |name| name.host);
        format!(
            "{source} does not name the other brokers. If there are any, start each with the same list of \
             their hosts: --join {},HOST2:9292,HOST3:9292 --insecure",
            HostPort::of(host, 9292)
        )
    }

    /// `join` is the list that an empty directory would form a cluster with.
    fn stays_alone(&self, source: &str, join: Option<String>) -> String {
        let data = self.settings.data.display();
        let alone =
            format!("warning: this node stays alone, because {data} holds a cluster of one node");
        match join {
            Some(join) => format!(
                "{alone}, although {source} names several. To make one cluster, start one node with its data \
                 and --join {join}, and the others with empty directories. Their records must be copied: {GUIDE}"
            ),
            None => format!(
                "{alone}, and {}. Only one of them can keep its data directory: {GUIDE}",
                self.lacks_brokers(source)
            ),
        }
    }
}

#[cfg(test)]
#[path = "quorum_test.rs"]
mod tests;
