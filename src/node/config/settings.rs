//! What a node obeys: one table of keys. `sources.rs` reads them from files, variables and flags.
//!
//! A key that is not in the table is refused, with the one that was probably meant.

mod keys;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::NodeId;
use corelog_cluster::{Image, Local, nearest};
use corelog_front::kafka::Listener;
use corelog_peers::Secret;
use corelog_rt::RuntimeKind;

use crate::config::authorization::{self, Authorization};
use crate::config::broker_configs::{configured, with_addresses};
use crate::config::listeners::{HostPort, listeners};
use crate::config::peer_name::{PeerName, names};
use crate::config::protocols::Protocols;
use crate::config::sasl::{self, SaslSettings};
use crate::config::sasl_keys::{SaslKey, sasl_key};
use crate::config::security_dir::SecuritySettings;
use crate::config::tls::{TlsSettings, tls_key};
use crate::config::values::{
    bytes, core_choice, flag, folder, host, number, runtime_kind, seconds,
};
use crate::data_dir::member::Member;

pub use keys::{KEYS, Key};

/// Everything that `serve` obeys. The defaults are for a laptop: loopback, data beside it.
#[derive(Clone, Debug)]
pub struct Settings {
    pub data: PathBuf,
    pub node_id: Option<NodeId>,
    /// CPU numbers to pin to, or how many cores to take.
    pub cores: CoreChoice,
    /// None leaves the choice to the start: the ring, or epoll where io_uring is refused.
    pub runtime: Option<RuntimeKind>,
    pub spin: bool,
    pub latency: LatencyChoice,
    /// Serve other hosts also without TLS and authentication.
    pub insecure: bool,
    /// The nodes that form a cluster with this one, and itself. Empty for a cluster of one.
    pub join: Vec<PeerName>,
    /// Where core 0 listens for other nodes; core i does at the port + i. None: as `join` has it.
    pub peers_listen: Option<SocketAddr>,
    /// The name of this node for others, if it cannot be found among those of `join`.
    pub peers_advertise: Option<PeerName>,
    /// Where this node stands: replicas of a partition go to different racks.
    pub rack: Option<String>,
    /// What only the nodes of this cluster know.
    pub secret: Option<Secret>,
    pub(crate) security: SecuritySettings,
    /// Where Kafka's protocol is served; on loopback if nothing is said.
    pub(crate) kafka_listen: Vec<HostPort>,
    /// What clients are told; the listen address where there is none.
    pub(crate) kafka_advertise: Vec<HostPort>,
    pub(crate) protocols: Protocols,
    pub(crate) tls: TlsSettings,
    pub(crate) sasl: SaslSettings,
    /// Where core 0 listens for corelog's own protocol; core i listens at the port + i.
    pub native: Native,
    /// Host that clients of it are told; the listen address if none.
    pub native_advertise: Option<String>,
    /// The host of `native.listen`, if it is written as a name.
    pub(crate) native_name: Option<String>,
    /// A core's; fewer where memory or descriptors are short.
    pub connections_max: u32,
    /// A core's pool for requests and responses; None for as much as they need.
    pub request_memory_bytes: Option<u64>,
    /// How long a request may take to arrive, beside a second for each MiB of it.
    pub request_wait: Duration,
    /// How long a client may take to receive 1 MiB of a response.
    pub response_wait: Duration,
    pub http_listen: SocketAddr,
    /// How long a connection may go without a response.
    pub http_wait: Duration,
    /// Where only `/metrics` is served, to anybody.
    pub metrics_listen: Option<SocketAddr>,
    pub log: corelog_log::Options,
    pub(crate) authorization: Authorization,
    pub log_level: corelog_logging::Level,
    pub log_format: corelog_logging::Format,
    /// Kafka's broker configurations, by Kafka's names.
    pub broker: BTreeMap<String, String>,
    /// A warning per host of `max.connections.per.ip.overrides` that has no address.
    pub(crate) skipped_overrides: Vec<String>,
}

/// Where corelog's own protocol is served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Native {
    /// On loopback, 100 ports above Kafka's protocol: 9192 beside 9092.
    Beside,
    At(SocketAddr),
    Off,
}

/// Where Kafka's protocol is served, if nothing is said.
pub(crate) const KAFKA_PORT: u16 = 9092;
/// For requests and responses of a core, if nothing is said.
const REQUEST_MEMORY_BYTES: u64 = 256 << 20;
/// How far above the port of Kafka's protocol the native one is, if nothing is said.
const NATIVE_PORTS_ABOVE: u16 = 100;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CoreChoice {
    /// One for each CPU of this process.
    All,
    Count(u16),
    Cpus(Vec<usize>),
}

/// How long a wake-up may take.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum LatencyChoice {
    /// What the host's idle governor decides.
    #[default]
    Normal,
    /// As little as the CPUs can do without polling, at the cost of their idle power.
    Low,
}

impl Default for Settings {
    fn default() -> Self {
        let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
        Self {
            data: PathBuf::from("corelog-data"),
            node_id: None,
            cores: CoreChoice::All,
            runtime: None,
            spin: false,
            latency: LatencyChoice::Normal,
            insecure: false,
            join: Vec::new(),
            peers_listen: None,
            peers_advertise: None,
            rack: None,
            secret: None,
            security: SecuritySettings::default(),
            kafka_listen: Vec::new(),
            kafka_advertise: Vec::new(),
            protocols: Protocols::default(),
            tls: TlsSettings::default(),
            sasl: SaslSettings::default(),
            native: Native::Beside,
            native_advertise: None,
            native_name: None,
            connections_max: 16_384,
            request_memory_bytes: None,
            request_wait: Duration::from_secs(30),
            response_wait: Duration::from_secs(30),
            http_listen: SocketAddr::new(loopback, 9644),
            http_wait: Duration::from_secs(60),
            metrics_listen: None,
            log: corelog_log::Options::default(),
            authorization: Authorization::default(),
            log_level: corelog_logging::Level::default(),
            log_format: corelog_logging::Format::default(),
            broker: BTreeMap::new(),
            skipped_overrides: Vec::new(),
        }
    }
}

const BROKER: &str = "broker.";
pub(crate) const SECRET: &str = "cluster.secret";
const TOKEN: &str = "security.token";

/// Whether the key's value is never repeated.
pub(crate) fn is_secret(name: &str) -> bool {
    [SECRET, TOKEN].contains(&name) || name.ends_with(sasl::JAAS)
}

impl Settings {
    /// Whether this is a setting of corelog's own.
    pub(crate) fn has(name: &str) -> bool {
        KEYS.iter().any(|key| key.name == name) || tls_key(name).is_some()
    }

    /// Sets one key.
    ///
    /// # Errors
    /// An unknown key, with a suggestion; a value that the key does not take.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        if let Some(kafka) = name.strip_prefix(BROKER) {
            let mut value = value.to_owned();
            if kafka == corelog_cluster::ConnectionLimits::OVERRIDES {
                (value, self.skipped_overrides) = with_addresses(&value);
            }
            let mut check = Local::new(NodeId(0));
            check.set(kafka, &value).map_err(|e| e.to_string())?;
            self.broker.insert(kafka.to_owned(), value);
            return Ok(());
        }
        if let Some((listener, key)) = tls_key(name) {
            let set = self.tls.set(listener, key, value);
            return set.map_err(|why| format!("{name} {why}"));
        }
        if let Some(SaslKey::Applied {
            listener,
            name: own,
        }) = sasl_key(name, value)
        {
            let set = self.sasl.layer(listener).set(own, value.trim());
            return set.map_err(|why| format!("{name} {why}"));
        }
        let Some(key) = KEYS.iter().find(|key| key.name == name) else {
            let near = nearest(name, KEYS.iter().map(|key| key.name));
            let hint = near.map_or(String::new(), |known| format!(": did you mean {known}?"));
            return Err(format!("there is no setting {name}{hint}"));
        };
        let trimmed = value.trim();
        if trimmed.is_empty() {
            return Err(format!("{name} has no value: give it one, or leave it out"));
        }
        // A URL that is refused may hold a password.
        if is_secret(name) || name == sasl::JWKS_URL {
            return (key.set)(self, value).map_err(|why| format!("{name} {why}"));
        }
        (key.set)(self, trimmed).map_err(|why| format!("{name} = {trimmed:?} {why}"))
    }

    /// What contradicts itself or would serve others by accident.
    ///
    /// # Errors
    /// What to change, in words: a line for each fault.
    pub fn check(&self) -> Result<(), String> {
        self.check_with(|_| Ok(()))
    }

    /// As [`Settings::check`]. `resolves` says why a host has no address. It is asked only if `join` is refused: a
    /// node that starts waits for its names.
    pub(crate) fn check_with(
        &self,
        resolves: impl Fn(&str) -> Result<(), String>,
    ) -> Result<(), String> {
        let mut wrong = [self.check_protocols(), self.check_tls()].concat();
        if let Err(why) = self.listeners() {
            wrong.push(why);
        }
        let native = self.native_listen().unwrap_or_else(|why| {
            wrong.push(why);
            None
        });
        if native.is_some_and(|native| native.ip().is_unspecified())
            && self.native_advertise.is_none()
        {
            wrong.push(
                "native.listen is every address, so clients must be told one: \
                 add --advertise-native HOST"
                    .into(),
            );
        }
        wrong.extend(self.check_security_dir().err());
        if self.peers_listen.is_some_and(|peers| peers.port() == 0) {
            wrong.push("peers.listen needs a port that other nodes can be told".into());
        }
        wrong.extend(self.check_authorization().err());
        wrong.extend(self.exposures(resolves));
        if let Err(error) = configured(self) {
            wrong.push(error.to_string());
        }
        let memory = self.request_memory();
        let request = self.request_bytes_max();
        if memory / 4 * 3 < request {
            wrong.push(format!(
                "kafka.memory_bytes of {memory} cannot hold one request of socket.request.max.bytes \
                 {request}: raise the one or lower the other"
            ));
        }
        if wrong.is_empty() {
            Ok(())
        } else {
            Err(wrong.join("\n"))
        }
    }

    /// The ring, until a start has chosen or unless another is named.
    pub(crate) fn runtime(&self) -> RuntimeKind {
        self.runtime.unwrap_or_default()
    }

    /// What requests and responses of a core may take.
    pub(crate) fn request_memory(&self) -> u64 {
        let needed = self.request_bytes_max() / 3 * 4 + 4;
        self.request_memory_bytes
            .unwrap_or(REQUEST_MEMORY_BYTES.max(needed))
    }

    /// `socket.request.max.bytes`; 0 if the configurations are wrong.
    fn request_bytes_max(&self) -> u64 {
        configured(self).map_or(0, |local| {
            let image = Image::new(Arc::new(local));
            image.broker_settings().request_bytes_max.into()
        })
    }

    /// Looks up the names of listeners, so that no later step has to. One that is not known stays, and
    /// [`Settings::check`] refuses it.
    pub(crate) fn resolve_listeners(&mut self) {
        for place in &mut self.kafka_listen {
            place.resolved = place.resolve().ok().map(|found| found.ip());
        }
    }

    /// Where Kafka's protocol is served, and what clients are told there. At least one.
    ///
    /// # Errors
    /// What clients cannot be told.
    pub fn listeners(&self) -> Result<Vec<Listener>, String> {
        listeners(&self.kafka_places(), &self.kafka_advertise)
    }

    /// Where Kafka's protocol is served. At least one.
    pub(crate) fn kafka_places(&self) -> Vec<HostPort> {
        if self.kafka_listen.is_empty() {
            vec![HostPort::loopback(KAFKA_PORT)]
        } else {
            self.kafka_listen.clone()
        }
    }

    /// What is taken, and may not be what was meant: a sentence each.
    pub(crate) fn doubts(&self) -> Vec<String> {
        let mut doubts = Vec::new();
        let data = self.data.display().to_string();
        // See `folder`.
        if data.starts_with('~') {
            doubts.push(format!(
                "{data} is taken for a folder that is called ~, because this broker's data is there: \
                 write ./{data}, or stop the broker and move the folder to where ~ leads"
            ));
        }
        if let Some(told) = self.kafka_advertise.iter().find(|told| told.is_anywhere()) {
            doubts.push(format!(
                "clients are told {told}, which leads each of them to its own machine"
            ));
        }
        doubts.extend(self.beyond_one_broker());
        doubts.extend(self.two_replicas());
        doubts.extend_from_slice(&self.skipped_overrides);
        doubts.extend(self.doubts_of_logins());
        doubts
    }

    /// The nodes of `join`; or this one's own name, if it was told one at an earlier start: then it goes back to its
    /// cluster without being told.
    pub(crate) fn names(&self) -> Vec<PeerName> {
        if !self.join.is_empty() {
            return self.join.clone();
        }
        let member = Member::peek(&self.data).ok().flatten();
        let name = member.and_then(|member| member.name?.parse().ok());
        name.into_iter().collect()
    }

    /// Kafka goes on with one of two replicas, so many a `server.properties` asks for two. Raft doesn't.
    fn two_replicas(&self) -> Vec<String> {
        let internal = "internal topics get three replicas once there are three nodes";
        let advice = [
            ("default.replication.factor", "use 3"),
            ("offsets.topic.replication.factor", internal),
            ("transaction.state.log.replication.factor", internal),
        ];
        let is_two = |name: &str| self.broker.get(name).is_some_and(|v| v.trim() == "2");
        let two = advice.into_iter().filter(|(name, _)| is_two(name));
        let lines = two.map(|(name, advice)| {
            format!(
                "warning: {name}=2: a partition with two replicas needs both for a quorum, so it is offline while \
                 either node is stopped; {advice}"
            )
        });
        lines.collect()
    }

    /// What can't come true on one broker alone.
    fn beyond_one_broker(&self) -> Option<String> {
        let is_alone = self.names().is_empty();
        let wanted = ["default.replication.factor", "min.insync.replicas"];
        let above_one = wanted.iter().filter_map(|name| {
            let value = self.broker.get(*name)?;
            (value.trim().parse::<u32>().ok()? > 1).then(|| format!("{name}={value}"))
        });
        let above_one: Vec<String> = above_one.collect();
        (is_alone && !above_one.is_empty())
            .then(|| format!("{} needs as many brokers", above_one.join(", ")))
    }

    /// Where core 0 listens for corelog's own protocol; none if it is off.
    ///
    /// # Errors
    /// A port that the other cores' cannot follow.
    pub fn native_listen(&self) -> Result<Option<SocketAddr>, String> {
        let address = match self.native {
            Native::Off => return Ok(None),
            Native::At(address) => Some(address).filter(|address| address.port() > 0),
            Native::Beside => {
                let first = self.kafka_places().first().map_or(0, |place| place.port);
                let port = first.checked_add(NATIVE_PORTS_ABOVE);
                port.map(|port| SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port))
            }
        };
        let none = "clients cannot be told the ports of the native protocol: \
             name one with --listen-native ADDR, or off";
        address.map(Some).ok_or_else(|| none.into())
    }

    fn set_native_listen(&mut self, value: &str) -> Result<(), String> {
        (self.native, self.native_name) = if value.eq_ignore_ascii_case("off") {
            (Native::Off, None)
        } else {
            let place = HostPort::parse(value.trim())?;
            (
                Native::At(place.resolve()?),
                place.host_name().map(str::to_owned),
            )
        };
        Ok(())
    }

    /// The host that native clients are told.
    pub(crate) fn native_host(&self, listen: SocketAddr) -> String {
        let told = self.native_advertise.clone().or(self.native_name.clone());
        told.unwrap_or_else(|| listen.ip().to_string())
    }
}

#[cfg(test)]
#[path = "settings_test.rs"]
mod tests;
