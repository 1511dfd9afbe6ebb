//! The configuration that startup has resolved, shared by all cores.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use corelog_base::RaftMember;
use corelog_broker::OpenedBroker;
use corelog_cluster::{ClusterId, NodeRegistration, StaticBrokerConfig};
use corelog_config::TlsListeners;
use corelog_enrolment::SecurityTasks;
use corelog_front::kafka::KafkaListenerConfig;
use corelog_front::native::NativeAddress;
use corelog_membership::metadata_link::MetadataLinkCoreEnd;
use corelog_membership::monitor::MonitorContext;
use corelog_membership::split_brain::SplitBrainGuard;
use corelog_membership::staleness::DataDirStaleness;
use corelog_membership::transport::PeerTransportConfig;
use corelog_peers::AgeQuorum;

use crate::cores::findings::FindingReporter;
use crate::logins::{AclEnforcement, LoginConfig};

/// Everything that the cores need to start: the node's identity, its cluster, its listeners and the
/// handles that they share with the housekeeping thread.
pub(crate) struct NodePlan {
    pub(crate) data_dir: PathBuf,
    pub(crate) cluster: ClusterId,
    /// This node, as it registers in the metadata.
    pub(crate) node: NodeRegistration,
    /// The members of the controller quorum.
    pub(crate) voters: Vec<RaftMember>,
    /// The members outside the controller quorum.
    pub(crate) learners: Vec<RaftMember>,
    /// Whether this data directory replaces a lost one.
    pub(crate) is_replacement: bool,
    /// Whether the data directory is outdated, such as a restored backup.
    pub(crate) staleness: Arc<DataDirStaleness>,
    /// The configuration of connections to peers. `None` in a single-node cluster that other nodes
    /// can't join.
    pub(crate) transport_config: Option<PeerTransportConfig>,
    /// Core 0's end of the channels to the membership monitor.
    pub(crate) metadata_link: MetadataLinkCoreEnd,
    /// The security tasks that core 0 runs. `None` if the node has no certificate or no peer port.
    pub(crate) security: Option<SecurityTasks>,
    /// Stops writes while a rival cluster exists. See [`corelog_membership::split_brain`].
    pub(crate) split_brain: SplitBrainGuard,
    pub(crate) findings: FindingReporter,
    /// The Kafka broker configurations from this node's settings.
    pub(crate) local_config: Arc<StaticBrokerConfig>,
    pub(crate) log_options: corelog_log::LogOptions,
    pub(crate) tier_options: corelog_tier::TierOptions,
    pub(crate) tier_throttles: Arc<corelog_tier::TierThrottles>,
    /// The options that all client listeners share.
    pub(crate) listener_options: corelog_front::ListenerOptions,
    /// The handler of cluster status requests. `None` where no housekeeping thread runs.
    pub(crate) status: Option<corelog_admin::StatusService>,
    /// The name of this node's machine. `None` if it is unknown.
    pub(crate) machine: Option<String>,
    /// The schema registry. `None` if it is off.
    pub(crate) registry: Option<corelog_registry::Registry>,
    pub(crate) tls: TlsListeners,
    pub(crate) logins: LoginConfig,
    pub(crate) enforcement: AclEnforcement,
    /// The listeners for Kafka's protocol. There is at least one.
    pub(crate) kafka_listeners: Vec<KafkaListenerConfig>,
    /// Each core's address for the native protocol, and the advertised address. `None` if that
    /// protocol is off.
    pub(crate) native_listener: Option<(Vec<SocketAddr>, NativeAddress)>,
    /// The journal bytes that recovery has read so far.
    pub(crate) recovered_bytes: AtomicU64,
    /// Whether all journals are read. From then on, startup may wait for other nodes.
    pub(crate) is_recovered: AtomicBool,
}

impl NodePlan {
    /// Returns whether nodes on other machines can connect to this one.
    pub(crate) fn accepts_remote_peers(&self) -> bool {
        let mut addresses = self.transport_config.iter().flat_map(|config| &config.listen);
        addresses.any(|address| !address.ip().is_loopback())
    }

    /// Borrows the parts that the membership monitor needs.
    pub(crate) fn monitor_context(&self) -> MonitorContext<'_> {
        MonitorContext {
            dir: &self.data_dir,
            name: self.node.peers.as_ref().map(ToString::to_string),
            peers: self
                .transport_config
                .as_ref()
                .map(|plan| (&plan.credentials, &plan.directories)),
            split_brain: &self.split_brain,
        }
    }

    /// Formats this node's peer name and listen address. It is logged while the node waits for
    /// others, which may be dialing a different address.
    pub(super) fn describe_peer_address(&self) -> Option<String> {
        let name = self.node.peers.as_ref()?;
        let listen = self.transport_config.as_ref()?.listen.first()?;
        Some(format!("{name}, listening on {listen}"))
    }

    /// Returns the controller quorum with which startup checks whether the data directory is
    /// outdated, and the epoch of that membership. The metadata log takes precedence over
    /// `member.json`, unless it ends before this node joined.
    pub(super) fn quorum(&self, opened: &OpenedBroker) -> (AgeQuorum, u32) {
        let local_member =
            self.voters.iter().chain(&self.learners).find(|member| member.node == self.node.id);
        let logged = opened.members_in_log().filter(|membership| {
            local_member.is_some_and(|local_member| membership.members().contains(local_member))
        });

        let (voters, epoch) = logged
            .as_ref()
            .map_or((&self.voters, 0), |membership| (&membership.voters, membership.epoch));
        let quorum = AgeQuorum {
            voter_count: voters.len(),
            is_voter: voters.iter().any(|voter| voter.node == self.node.id),
        };
        (quorum, epoch)
    }
}
