//! The node's settings and their validation. `keys.rs` has the table of keys, and `sources.rs`
//! reads their values from files, environment variables and flags.
//!
//! An unknown key is rejected, and the error suggests the most similar one.

#[path = "keys.rs"]
mod keys;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::NodeId;
use corelog_cluster::{MetadataImage, StaticBrokerConfig, nearest_name};
use corelog_data_dir::member::LocalMember;
use corelog_front::kafka::KafkaListenerConfig;
use corelog_peers::ClusterSecret;
use corelog_rt::RuntimeKind;

use crate::authorization::{self, AuthorizationSettings};
use crate::broker_configs::{parse_broker_configs, resolve_connection_overrides};
use crate::listeners::{HostPort, build_listeners};
use crate::peer_name::{PeerName, parse_peer_names};
use crate::protocols::ProtocolSettings;
use crate::sasl::{self, SaslSettings};
use crate::sasl_keys::{SaslTranslation, classify_sasl_setting};
use crate::security_dir::SecuritySettings;
use crate::tier::{self, TierSettings};
use crate::tls::{TlsSettings, parse_tls_key};
use crate::values::{
    parse_bool, parse_bytes, parse_core_choice, parse_host, parse_number, parse_path,
    parse_runtime_kind, parse_seconds,
};

pub use keys::{SETTING_KEYS, SettingKey};

/// The complete configuration of a node. The defaults suit a laptop: listeners on loopback, and
/// data below the working directory.
#[derive(Clone, Debug)]
pub struct NodeSettings {
    pub data_dir: PathBuf,
    pub node_id: Option<NodeId>,
    /// The CPUs to pin the cores to, or the number of cores.
    pub cores: CoreChoice,
    /// The I/O runtime. If `None`, startup selects `ring`, or `epoll` where io_uring is
    /// unavailable.
    pub runtime: Option<RuntimeKind>,
    /// Whether idle cores busy-poll instead of parking.
    pub spin: bool,
    pub latency: LatencyChoice,
    /// Whether other hosts may be served without TLS and authentication.
    pub insecure: bool,
    /// The nodes of `--join`, with which this node forms a cluster or which it joins. Empty for a
    /// single node.
    pub join: Vec<PeerName>,
    /// The address on which core 0 listens for peers. Core `i` uses the port plus `i`. If `None`,
    /// the address is derived from `join`.
    pub peers_listen: Option<SocketAddr>,
    /// The name that is advertised to peers. It is needed if the node can't identify itself in
    /// `join`.
    pub peers_advertise: Option<PeerName>,
    /// The node's rack. The replicas of a partition are placed in different racks.
    pub rack: Option<String>,
    /// The name that the nodes of this server share. If it is not set, the host supplies one.
    pub machine: Option<String>,
    /// The shared secret with which the nodes of the cluster authenticate each other.
    pub secret: Option<ClusterSecret>,
    pub security: SecuritySettings,
    /// The addresses of the Kafka listeners. Empty means the default, on loopback.
    pub kafka_listen: Vec<HostPort>,
    /// The addresses that are advertised to Kafka clients. A listener without one advertises its
    /// listen address.
    pub kafka_advertise: Vec<HostPort>,
    pub(crate) protocols: ProtocolSettings,
    pub(crate) tls: TlsSettings,
    pub(crate) sasl: SaslSettings,
    /// The address on which core 0 serves the native protocol. Core `i` uses the port plus `i`.
    pub native: NativeListen,
    /// The host that is advertised to native clients. The default is the listen address.
    pub native_advertise: Option<String>,
    /// The host of `native.listen`, if it is a name and not an IP address.
    pub(crate) native_host_name: Option<String>,
    /// The maximum number of client connections per core. The effective limit is lower if memory or
    /// file descriptors are short.
    pub connections_max: u32,
    /// The size of each core's memory pool for requests and responses. See
    /// `NodeSettings::request_memory` for the default.
    pub request_memory_bytes: Option<u64>,
    /// The time that a request may take to arrive, in addition to one second per MiB.
    pub request_wait: Duration,
    /// The time that a client may take to receive 1 MiB of a response.
    pub response_wait: Duration,
    pub http_listen: SocketAddr,
    /// The time after which an HTTP connection without a response is closed.
    pub http_wait: Duration,
    /// An additional address that serves only `/metrics`, without authentication.
    pub metrics_listen: Option<SocketAddr>,
    /// The address of the schema registry, or `None` if it is off.
    pub registry_listen: Option<SocketAddr>,
    /// The options of the storage layer.
    pub log: corelog_log::LogOptions,
    pub tier: TierSettings,
    pub(crate) authorization: AuthorizationSettings,
    pub log_level: corelog_logging::Level,
    pub log_format: corelog_logging::Format,
    /// The broker configs of the section `broker`, by their Kafka names.
    pub broker: BTreeMap<String, String>,
    /// A warning for each host in `max.connections.per.ip.overrides` that doesn't resolve.
    pub(crate) override_warnings: Vec<String>,
    /// The unresolved addresses of each `*.listen` setting.
    pub listen_addresses: BTreeMap<String, Vec<HostPort>>,
    /// Whether the settings file is a pipe, which a restart of the process would find empty.
    pub is_read_from_pipe: bool,
    /// The keys of [`SETTING_KEYS`] that were given a value, even if it equals the default.
    pub(crate) set_keys: BTreeSet<&'static str>,
}

/// The value of `native.listen`: where the native protocol is served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NativeListen {
    /// The listener is on loopback, 100 ports above the first Kafka listener: 9192 for 9092.
    Default,
    Address(SocketAddr),
    Off,
}

pub const DEFAULT_KAFKA_PORT: u16 = 9092;
/// The default size of a core's memory pool for requests and responses.
const DEFAULT_REQUEST_MEMORY_BYTES: u64 = 256 << 20;
/// The distance from the Kafka port to the default port of the native protocol.
const NATIVE_PORT_OFFSET: u16 = 100;

/// The value of `cores`: how many cores the node runs, and on which CPUs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CoreChoice {
    /// One core per CPU that the process may use.
    All,
    /// This number of cores.
    Count(u16),
    /// One core pinned to each of these CPUs.
    Cpus(Vec<usize>),
}

/// The value of `latency`: how long an idle CPU may take to wake up.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum LatencyChoice {
    /// The host's idle governor decides.
    #[default]
    Normal,
    /// The CPUs wake up as fast as they can without polling, and use more power when idle.
    Low,
}

impl Default for NodeSettings {
    fn default() -> Self {
        let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
        Self {
            data_dir: PathBuf::from("corelog-data"),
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
            machine: None,
            secret: None,
            security: SecuritySettings::default(),
            kafka_listen: Vec::new(),
            kafka_advertise: Vec::new(),
            protocols: ProtocolSettings::default(),
            tls: TlsSettings::default(),
            sasl: SaslSettings::default(),
            native: NativeListen::Default,
            native_advertise: None,
            native_host_name: None,
            connections_max: 16_384,
            request_memory_bytes: None,
            request_wait: Duration::from_secs(30),
            response_wait: Duration::from_secs(30),
            http_listen: SocketAddr::new(loopback, 9644),
            http_wait: Duration::from_secs(60),
            metrics_listen: None,
            registry_listen: None,
            log: corelog_log::LogOptions::default(),
            tier: TierSettings::default(),
            authorization: AuthorizationSettings::default(),
            log_level: corelog_logging::Level::default(),
            log_format: corelog_logging::Format::default(),
            broker: BTreeMap::new(),
            override_warnings: Vec::new(),
            listen_addresses: BTreeMap::new(),
            is_read_from_pipe: false,
            set_keys: BTreeSet::new(),
        }
    }
}

const BROKER_PREFIX: &str = "broker.";
pub(crate) const CLUSTER_SECRET_KEY: &str = "cluster.secret";
const JOIN_TOKEN_KEY: &str = "security.token";

/// Returns whether the value of the setting `name` must never be printed.
pub(crate) fn is_secret(name: &str) -> bool {
    [CLUSTER_SECRET_KEY, JOIN_TOKEN_KEY].contains(&name) || name.ends_with(sasl::JAAS)
}

impl NodeSettings {
    /// Returns whether `name` is a corelog setting, including the TLS settings of individual
    /// listeners.
    pub(crate) fn is_known_key(name: &str) -> bool {
        SETTING_KEYS.iter().any(|key| key.name == name) || parse_tls_key(name).is_some()
    }

    /// Parses `value` and stores it as the setting `name`.
    ///
    /// # Errors
    /// If the value is invalid or the key is unknown. The message suggests a similar key.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        if let Some(kafka_name) = name.strip_prefix(BROKER_PREFIX) {
            let mut value = value.to_owned();
            if kafka_name == corelog_cluster::ConnectionLimits::OVERRIDES {
                (value, self.override_warnings) = resolve_connection_overrides(&value);
            }

            // Validate the value on a scratch configuration. Only its text is stored.
            let mut scratch = StaticBrokerConfig::new(NodeId(0));
            scratch.set(kafka_name, &value).map_err(|e| e.to_string())?;
            self.broker.insert(kafka_name.to_owned(), value);
            return Ok(());
        }

        if let Some((listener, key)) = parse_tls_key(name) {
            let result = self.tls.set(listener, key, value);
            return result.map_err(|reason| format!("{name} {reason}"));
        }

        if let Some(SaslTranslation::Applied { listener, name: sasl_name }) =
            classify_sasl_setting(name, value)
        {
            let result = self.sasl.layer_mut(listener).set(sasl_name, value.trim());
            return result.map_err(|reason| format!("{name} {reason}"));
        }

        let Some(key) = SETTING_KEYS.iter().find(|key| key.name == name) else {
            let suggestion = nearest_name(name, SETTING_KEYS.iter().map(|key| key.name));
            let hint =
                suggestion.map_or(String::new(), |similar| format!(": did you mean {similar}?"));
            return Err(format!("there is no setting {name}{hint}"));
        };
        let trimmed = value.trim();
        if trimmed.is_empty() {
            return Err(format!("{name} has no value: give it one, or leave it out"));
        }

        self.set_keys.insert(key.name);
        // Keep the value out of the error message. A rejected URL may contain a password, and a
        // rejected source of credentials may be a key.
        if is_secret(name) || [sasl::JWKS_URL, tier::CREDENTIALS_KEY].contains(&name) {
            return (key.set)(self, value).map_err(|reason| format!("{name} {reason}"));
        }
        (key.set)(self, trimmed).map_err(|reason| format!("{name} = {trimmed:?} {reason}"))
    }

    /// Returns whether the key `name` of [`SETTING_KEYS`] was given a value.
    pub fn is_set(&self, name: &str) -> bool {
        self.set_keys.contains(name)
    }

    /// Checks that the settings are consistent, and don't expose the node by accident.
    ///
    /// # Errors
    /// One line per problem, with what to change.
    pub fn check(&self) -> Result<(), String> {
        self.check_with(|_| Ok(()))
    }

    /// Validates like [`NodeSettings::check`], and uses `check_resolves` to detect misspelled
    /// hosts. It is called only if `join` is rejected anyway, because a node that starts waits for
    /// its names to resolve.
    pub(crate) fn check_with(
        &self,
        check_resolves: impl Fn(&str) -> Result<(), String>,
    ) -> Result<(), String> {
        let mut errors = [self.protocol_errors(), self.tls_errors()].concat();
        if let Err(reason) = self.listeners() {
            errors.push(reason);
        }

        let native = self.native_listen().unwrap_or_else(|reason| {
            errors.push(reason);
            None
        });
        if native.is_some_and(|native| native.ip().is_unspecified())
            && self.native_advertise.is_none()
        {
            errors.push(
                "native.listen is every address, so it needs an advertised host: \
                 add --advertise-native HOST"
                    .into(),
            );
        }

        errors.extend(self.check_security_dir().err());
        if self.peers_listen.is_some_and(|peers| peers.port() == 0) {
            errors.push("peers.listen needs a fixed port to advertise to other nodes".into());
        }
        errors.extend(self.check_authorization().err());
        errors.extend(self.tier.check().err());
        errors.extend(self.exposure_errors(check_resolves));
        if let Err(error) = parse_broker_configs(self) {
            errors.push(error.to_string());
        }

        let memory = self.request_memory();
        let request = self.request_bytes_max();
        // The largest request must fit into three quarters of the pool.
        if memory / 4 * 3 < request {
            errors.push(format!(
                "kafka.memory_bytes of {memory} cannot hold one request of socket.request.max.bytes \
                 {request}: raise the one or lower the other"
            ));
        }

        if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
    }

    /// Returns the configured or selected I/O runtime. Before startup has selected one, the default
    /// is `ring`.
    pub fn runtime(&self) -> RuntimeKind {
        self.runtime.unwrap_or_default()
    }

    /// Returns the size in bytes of a core's memory pool for requests and responses. The default
    /// grows with `socket.request.max.bytes`.
    pub fn request_memory(&self) -> u64 {
        self.request_memory_bytes
            .unwrap_or_else(|| DEFAULT_REQUEST_MEMORY_BYTES.max(self.request_memory_needed()))
    }

    /// Returns the size in bytes of the smallest pool that holds the largest request.
    pub fn request_memory_needed(&self) -> u64 {
        // The largest request must fit into three quarters of the pool. Adding 4 rounds up.
        self.request_bytes_max() / 3 * 4 + 4
    }

    /// Returns `socket.request.max.bytes`, or 0 if the broker configs are invalid.
    fn request_bytes_max(&self) -> u64 {
        parse_broker_configs(self).map_or(0, |local| {
            let image = MetadataImage::new(Arc::new(local));
            image.broker_settings().request_bytes_max.into()
        })
    }

    /// Resolves and caches the host names of the Kafka listeners, so that no later step blocks on
    /// DNS. A name that doesn't resolve is left for [`NodeSettings::check`] to reject.
    pub(crate) fn resolve_listeners(&mut self) {
        for address in &mut self.kafka_listen {
            address.resolved = address.resolve().ok().map(|resolved| resolved.ip());
        }
    }

    /// Returns the Kafka listeners with their advertised addresses. There is at least one.
    ///
    /// # Errors
    /// If the listen addresses and the advertised addresses are invalid or don't match.
    pub fn listeners(&self) -> Result<Vec<KafkaListenerConfig>, String> {
        build_listeners(&self.kafka_listen_addresses(), &self.kafka_advertise)
    }

    /// Returns the listen addresses of the Kafka listeners, or the default address if none is set.
    pub(crate) fn kafka_listen_addresses(&self) -> Vec<HostPort> {
        if self.kafka_listen.is_empty() {
            vec![HostPort::loopback(DEFAULT_KAFKA_PORT)]
        } else {
            self.kafka_listen.clone()
        }
    }

    /// Returns a warning for each setting that is valid but probably not intended.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let data = self.data_dir.display().to_string();
        // A leading `~` stays unexpanded only if a directory with that literal name holds a
        // broker's data.
        if data.starts_with('~') {
            warnings.push(format!(
                "{data} is read as a directory named ~, because this broker's data is there: \
                 write ./{data}, or stop the broker and move that directory to the home directory"
            ));
        }

        if let Some(advertised) =
            self.kafka_advertise.iter().find(|advertised| advertised.is_wildcard())
        {
            warnings.push(format!(
                "the advertised address {advertised} sends each client to its own machine"
            ));
        }

        warnings.extend(self.single_broker_warning());
        warnings.extend(self.two_replica_warnings());
        warnings.extend_from_slice(&self.override_warnings);
        warnings.extend(self.authentication_warnings());
        warnings.extend(self.tier.warning());
        warnings
    }

    /// Returns the nodes of `join`. Without `join`, returns the node's own name if an earlier start
    /// has stored one, because the node then rejoins its cluster automatically.
    pub(crate) fn peer_names(&self) -> Vec<PeerName> {
        if !self.join.is_empty() {
            return self.join.clone();
        }
        let member = LocalMember::load_blocking(&self.data_dir).ok().flatten();
        let name = member.and_then(|member| member.name?.parse().ok());
        name.into_iter().collect()
    }

    /// Returns a warning for each replication factor of 2. Many a `server.properties` has it,
    /// because Kafka stays available with one of two replicas. Raft doesn't.
    fn two_replica_warnings(&self) -> Vec<String> {
        let internal = "internal topics get three replicas once there are three nodes";
        let advice = [
            ("default.replication.factor", "use 3"),
            ("offsets.topic.replication.factor", internal),
            ("transaction.state.log.replication.factor", internal),
        ];

        let is_two = |name: &str| self.broker.get(name).is_some_and(|v| v.trim() == "2");
        let two = advice.into_iter().filter(|(name, _)| is_two(name));
        let lines = two.map(|(name, text)| {
            format!(
                "warning: {name}=2: a partition with two replicas needs both for a quorum, so it is offline while \
                 either node is stopped; {text}"
            )
        });
        lines.collect()
    }

    /// Returns a warning if a single broker has a default replication factor or a minimum ISR above
    /// 1.
    fn single_broker_warning(&self) -> Option<String> {
        let is_alone = self.peer_names().is_empty();
        let keys = ["default.replication.factor", "min.insync.replicas"];
        let above_one = keys.iter().filter_map(|name| {
            let value = self.broker.get(*name)?;
            (value.trim().parse::<u32>().ok()? > 1).then(|| format!("{name}={value}"))
        });
        let above_one: Vec<String> = above_one.collect();
        (is_alone && !above_one.is_empty())
            .then(|| format!("{} needs as many brokers", above_one.join(", ")))
    }

    /// Returns the address on which core 0 serves the native protocol, or `None` if the protocol is
    /// off.
    ///
    /// # Errors
    /// If the port is 0, or the default port would exceed 65535.
    pub fn native_listen(&self) -> Result<Option<SocketAddr>, String> {
        let address = match self.native {
            NativeListen::Off => return Ok(None),
            NativeListen::Address(address) => Some(address).filter(|address| address.port() > 0),
            NativeListen::Default => {
                let kafka_port =
                    self.kafka_listen_addresses().first().map_or(0, |kafka| kafka.port);
                let port = kafka_port.checked_add(NATIVE_PORT_OFFSET);
                port.map(|port| SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port))
            }
        };

        let message = "the native protocol has no port that can be advertised: \
             name one with --listen-native ADDR, or off";
        address.map(Some).ok_or_else(|| message.into())
    }

    /// Parses and stores `native.listen`: an address, or `off`. May block on DNS.
    fn set_native_listen(&mut self, value: &str) -> Result<(), String> {
        (self.native, self.native_host_name) = if value.eq_ignore_ascii_case("off") {
            (NativeListen::Off, None)
        } else {
            let address = HostPort::parse(value.trim())?;
            (NativeListen::Address(address.resolve()?), address.host_name().map(str::to_owned))
        };
        Ok(())
    }

    /// Returns the host that is advertised to native clients.
    pub fn native_advertised_host(&self, listen: SocketAddr) -> String {
        let advertised = self.native_advertise.clone().or(self.native_host_name.clone());
        advertised.unwrap_or_else(|| listen.ip().to_string())
    }
}

#[cfg(test)]
#[path = "settings_test.rs"]
mod tests;
