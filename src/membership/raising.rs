//! Decides when a node may start on a data directory whose feature level is too old to serve.
//!
//! Such a cluster stops all nodes, and starts them with this version. A node that meets an older
//! version instead must be able to go back. So it only queries its peers, until a majority of the
//! voters runs this version. Then it stores the new level in `member.json`, which earlier releases
//! refuse, and opens its logs. The controller raises the level in the metadata.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use corelog_admin::http::HttpState;
use corelog_base::NodeId;
use corelog_cluster::{FEATURE_LEVEL_MIN, SUPPORTED_FEATURE_LEVELS};
use corelog_config::NodeSettings;
use corelog_data_dir::identity::{DataDirState, NodeIdentity};
use corelog_data_dir::member::LocalMember;
use corelog_host::peer_address::PeerAddress;
use corelog_node_error::Error;
use corelog_peers::{Introduction, PeerCredentials};
use corelog_rt::{Runtime, Task, timeout};
use tokio::sync::watch;

use crate::decision::format_waits_for;
use crate::formation_driver::{QueryOutcome, WaitReporter, build_introduction, listen};
use crate::query::{QUERY_INTERVAL, QUERY_TIMEOUT, QueryError, query_peer};
use crate::responder::MemberContact;

/// The most peer names that a round queries. It is far more than any cluster has.
const QUERIED_NAMES_MAX: usize = 1024;

/// Returns the feature levels at which this node serves.
pub fn supported_levels() -> RangeInclusive<u16> {
    #[cfg(debug_assertions)]
    if let Some(levels) = super::planted::imitated_levels() {
        return levels;
    }
    SUPPORTED_FEATURE_LEVELS
}

/// Returns the error that ends a start beside the older `node`, in a cluster at feature `level`.
pub fn older_node_error(node: &str, level: u16) -> Error {
    Error::new(format!(
        "{node} runs an older version of corelog, and this node has feature level {level}. Versions can be mixed only \
         from feature level {FEATURE_LEVEL_MIN} on. Stop all nodes, and then start them with this version. Or start the \
         older version on this node again: see docs/upgrade.md"
    ))
}

/// A member whose data directory has a feature level below [`supported_levels`].
pub struct PendingRaise<'a> {
    rt: &'a Runtime,
    settings: &'a NodeSettings,
    identity: NodeIdentity,
    member: &'a LocalMember,
}

impl<'a> PendingRaise<'a> {
    /// Returns `None` unless the directory belongs to a cluster, and needs a raise.
    pub fn find(
        rt: &'a Runtime,
        settings: &'a NodeSettings,
        dir_state: &'a DataDirState,
    ) -> Option<Self> {
        match dir_state {
            DataDirState::Member(identity, member)
                if member.feature_level < *supported_levels().start() =>
            {
                Some(Self { rt, settings, identity: *identity, member })
            }
            _ => None,
        }
    }

    pub fn member(&self) -> &LocalMember {
        self.member
    }

    /// Queries each known peer once. It writes nothing, and opens no port.
    ///
    /// # Errors
    /// If a member responds with an older version.
    pub async fn refuse_older_nodes(&self, credentials: &PeerCredentials) -> Result<(), Error> {
        let outcomes = self.query_all(&self.known_names(), credentials).await;
        self.may_begin(&outcomes).map(drop)
    }

    /// Waits until the raise may begin, and stores the new feature level. From then on, only the
    /// previous release and this one start on the directory. Returns its new state.
    ///
    /// # Errors
    /// If a member responds with an older version, the node can't listen, or the write fails.
    pub async fn begin(
        &self,
        address: Option<&PeerAddress>,
        cores: u16,
        status: &HttpState,
    ) -> Result<DataDirState, Error> {
        if let Some(address) = address {
            self.wait_for_majority(address, cores, status).await?;
        }

        let feature_level = *supported_levels().start();
        let member = LocalMember { feature_level, ..self.member.clone() };
        member.save(self.rt, &self.settings.data_dir).await?;
        Ok(DataDirState::Member(self.identity, member))
    }

    /// Queries the peers in rounds until the raise may begin, and responds to their queries.
    async fn wait_for_majority(
        &self,
        address: &PeerAddress,
        cores: u16,
        status: &HttpState,
    ) -> Result<(), Error> {
        let credentials = self.settings.credentials();
        let (_publisher, published) = watch::channel(Introduction {
            membership: Some(self.member.to_cluster_view(self.identity.cluster.0)),
            ..build_introduction(address, self.member, &[], cores)
        });
        let (_responder, mut contacts) = listen(self.rt, address, &credentials, published).await?;

        let mut names = self.known_names();
        let mut reporter = WaitReporter::new(self.rt, status);
        loop {
            let outcomes = self.query_all(&names, &credentials).await;
            if self.may_begin(&outcomes)? {
                return Ok(());
            }
            reporter.report(wait_reason(&outcomes));
            self.rt.sleep(QUERY_INTERVAL).await;

            // A member that has moved, or has joined while this node was down, announces itself.
            while let Ok(contact) = contacts.try_recv() {
                if let MemberContact::Announced(name) = contact
                    && names.len() < QUERIED_NAMES_MAX
                {
                    names.insert(name);
                }
            }
        }
    }

    /// Returns the stored names of the other members, and the names in `--join`.
    fn known_names(&self) -> BTreeSet<String> {
        let others = self.member.members().filter(|peer| peer.replica.node != self.identity.node);
        let join = self.settings.join.iter().map(ToString::to_string);
        others.map(|peer| peer.name.clone()).chain(join).collect()
    }

    /// Queries all `names` concurrently.
    async fn query_all(
        &self,
        names: &BTreeSet<String>,
        credentials: &PeerCredentials,
    ) -> Vec<QueryOutcome> {
        let credentials = credentials.clone();
        let queries = Task::for_each(self.rt, names.clone(), async move |rt, name: String| {
            // The query's own timeout doesn't cover the lookup of the name.
            let response =
                timeout(rt, 2 * QUERY_TIMEOUT, query_peer(rt, &name, &credentials)).await;
            let response = response.unwrap_or(Err(QueryError::TimedOut));
            (name, response.map_err(|reason| reason.to_string()))
        });
        queries.await
    }

    /// Decides from one round of queries whether the raise may begin.
    ///
    /// # Errors
    /// If a member runs an older version, unless another one proves that the level is raised.
    fn may_begin(&self, outcomes: &[QueryOutcome]) -> Result<bool, Error> {
        let members = outcomes.iter().filter_map(|(name, response)| {
            let peer = response.as_ref().ok()?;
            let view = peer.membership.as_ref()?;
            (view.cluster == self.identity.cluster.0).then_some((name, peer, view))
        });
        let (older, current): (Vec<_>, Vec<_>) =
            members.partition(|(_, peer, _)| peer.versions.end() < supported_levels().end());

        // A node of this version publishes the metadata only at a raised level.
        if current.iter().any(|(.., view)| view.has_metadata()) {
            return Ok(true);
        }
        if let Some((name, ..)) = older.first() {
            let error = older_node_error(name, self.member.feature_level);
            return Err(error.context("nothing was changed"));
        }
        // A peer that has opened its logs has seen a majority. Its list of voters may be later.
        if current.iter().any(|(_, peer, _)| peer.history.is_some()) {
            return Ok(true);
        }

        let running = current.iter().filter_map(|(_, peer, view)| view.node_of(peer.incarnation));
        let running: BTreeSet<NodeId> = running.chain([self.identity.node]).collect();
        let voters = &self.member.voters;
        let running_voters = voters.iter().filter(|voter| running.contains(&voter.replica.node));
        Ok(2 * running_voters.count() > voters.len())
    }
}

/// Describes what the raise waits for, with the peers that don't respond.
fn wait_reason(outcomes: &[QueryOutcome]) -> String {
    let missing = outcomes
        .iter()
        .filter_map(|(name, response)| Some((name, response.as_ref().err()?.as_str())));
    let waits = format_waits_for(missing).unwrap_or_else(|| "waits for other members".into());
    format!(
        "{waits}: the feature level rises to {FEATURE_LEVEL_MIN} once a majority of the controller quorum runs this version. \
         If those nodes are gone for good, stop all nodes and run `corelog log recover` on the one that has the most data"
    )
}
