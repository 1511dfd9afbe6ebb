//! What the start has decided, shared by all cores.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use corelog_base::Member;
use corelog_broker::Opened;
use corelog_cluster::{ClusterId, Local, Node};
use corelog_front::kafka::Listener;
use corelog_front::native::Address;
use corelog_peers::Quorum;

use crate::config::tls::TlsListeners;
use crate::cores::findings::Reporter;
use crate::logins::{Enforcement, Logins};
use crate::membership::metadata_link::CoreEnd;
use crate::membership::monitor::Context;
use crate::membership::split_brain::SplitBrain;
use crate::membership::staleness::Staleness;
use crate::membership::transport::TransportPlan;
use crate::security::start::SecurityTasks;

/// What all cores know.
pub(crate) struct Plan {
    pub(crate) dir: PathBuf,
    pub(crate) cluster: ClusterId,
    pub(crate) node: Node,
    /// The members of the controller quorum.
    pub(crate) voters: Vec<Member>,
    /// All other members.
    pub(crate) learners: Vec<Member>,
    /// This data directory took the place of a lost one.
    pub(crate) is_replaced: bool,
    pub(crate) staleness: Arc<Staleness>,
    /// None in a cluster of one that other nodes can't join.
    pub(crate) transport_plan: Option<TransportPlan>,
    pub(crate) core_end: CoreEnd,
    /// None if the node has no certificate, or no port for peers.
    pub(crate) security: Option<SecurityTasks>,
    /// Why this node takes no writes: see [`crate::membership::split_brain`].
    pub(crate) split_brain: SplitBrain,
    pub(crate) findings: Reporter,
    pub(crate) local: Arc<Local>,
    pub(crate) log: corelog_log::Options,
    pub(crate) door: corelog_front::Options,
    /// The status of the cluster. None where no housekeeping thread runs.
    pub(crate) status: Option<corelog_admin::Desk>,
    pub(crate) tls: TlsListeners,
    pub(crate) logins: Logins,
    pub(crate) enforcement: Enforcement,
    /// For Kafka's protocol; at least one.
    pub(crate) listeners: Vec<Listener>,
    /// Where each core listens for the native protocol, and what its clients are told; none if it
    /// is off.
    pub(crate) native: Option<(Vec<SocketAddr>, Address)>,
    /// Journal bytes that the start has read.
    pub(crate) recovered_bytes: AtomicU64,
    /// All of them are read: from now on the start may wait for other nodes.
    pub(crate) recovered: AtomicBool,
}

impl Plan {
    pub(crate) fn monitor_context(&self) -> Context<'_> {
        Context {
            dir: &self.dir,
            name: self.node.peers.as_ref().map(ToString::to_string),
            peers: self
                .transport_plan
                .as_ref()
                .map(|plan| (&plan.credentials, &plan.directories)),
            split_brain: &self.split_brain,
        }
    }

    /// For a log line that says whom this node waits for: they may be looking for it elsewhere.
    pub(super) fn listens(&self) -> Option<String> {
        let name = self.node.peers.as_ref()?;
        let listen = self.transport_plan.as_ref()?.listen.first()?;
        Some(format!("{name}, listening on {listen}"))
    }

    /// With whom a start compares its age, and the epoch of those members. The metadata's log counts above `member.json`,
    /// unless it ends before this node has joined.
    pub(super) fn quorum(&self, opened: &Opened) -> (Quorum, u32) {
        let me = self
            .voters
            .iter()
            .chain(&self.learners)
            .find(|member| member.node == self.node.id);
        let logged = opened
            .members_in_log()
            .filter(|said| me.is_some_and(|me| said.members().contains(me)));
        let (voters, epoch) = logged
            .as_ref()
            .map_or((&self.voters, 0), |said| (&said.voters, said.epoch));
        let quorum = Quorum {
            voters: voters.len(),
            is_voter: voters.iter().any(|voter| voter.node == self.node.id),
        };
        (quorum, epoch)
    }
}
