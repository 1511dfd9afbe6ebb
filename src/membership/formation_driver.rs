//! Does the I/O for `formation.rs`: queries the peers, responds to them, and saves the decisions.
//!
//! It runs on the housekeeping thread, before any core starts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use corelog_admin::http::HttpState;
use corelog_base::{Monotonic, next_incarnation};
use corelog_cluster::ClusterId;
use corelog_config::PeerName;
use corelog_data_dir::identity::{self, NodeIdentity};
use corelog_data_dir::member::LocalMember;
use corelog_host::peer_address::PeerAddress;
use corelog_node_error::{Context, Error};
use corelog_peers::{ClusterView, Introduction, PeerCredentials};
use corelog_rt::{Runtime, Task, timeout};
use tokio::sync::{mpsc, watch};

use crate::decision::FormationDecision;
use crate::formation::ClusterFormation;
use crate::query::{PENDING_QUERIES_MAX, QUERY_INTERVAL, announce_to_peer, query_peer};
use crate::raising::supported_levels;
use crate::responder::{MemberContact, QuietPeriod, spawn_responder};

/// How often the log repeats what the start waits for.
const WAIT_LOG_INTERVAL: Duration = Duration::from_secs(5);
/// How long a start must wait for the same reason before that reason is logged.
const WAIT_LOG_DELAY: Duration = Duration::from_millis(500);

/// Returns this node's response to queries, without any information about a cluster.
pub(crate) fn build_introduction(
    local_address: &PeerAddress,
    member: &LocalMember,
    join: &[PeerName],
    cores: u16,
) -> Introduction {
    Introduction {
        incarnation: member.incarnation,
        name: local_address.name.to_string(),
        join: join.iter().map(PeerName::to_string).collect(),
        node_id: None,
        cores,
        versions: supported_levels(),
        agreed_cluster: None,
        membership: None,
        connected_nodes: None,
        join_refusal: None,
        history: None,
    }
}

/// Runs `formation` until this node has formed, joined or rejoined a cluster. The saved membership
/// then determines all later starts.
///
/// # Errors
/// If the node can't listen, can't belong to the cluster, or a write fails.
pub(crate) async fn run_formation(
    rt: &Runtime,
    dir: &Path,
    mut member: LocalMember,
    local_address: &PeerAddress,
    mut formation: ClusterFormation,
    credentials: &PeerCredentials,
    status: &HttpState,
) -> Result<(NodeIdentity, LocalMember), Error> {
    member.name = Some(formation.introduction().name.clone());
    let (publisher, published) = watch::channel(formation.introduction().clone());
    let (responder, mut contacts) = listen(rt, local_address, credentials, published).await?;
    let mut tasks = vec![responder];

    let mut quiet_period = QuietPeriod::new(rt.now(), formation.introduction().join.len());
    let (outcomes, mut responses) = mpsc::channel(PENDING_QUERIES_MAX);
    let (announce, targets) = watch::channel(AnnounceTargets::new());
    let mut polled = BTreeSet::new();
    let mut reporter = WaitReporter::new(rt, status).with_address(local_address);

    loop {
        drain_contacts(rt, &mut contacts, &mut quiet_period, &mut formation);
        for name in formation.peers_to_query() {
            if polled.insert(name.clone()) {
                let poller = spawn_peer_poller(rt, name, credentials, &outcomes, &targets);
                tasks.push(poller);
            }
        }

        if let Some(tls) = &credentials.tls {
            tls.set_forming(formation.is_forming() && quiet_period.wait_reason(rt.now()).is_none());
        }

        match formation.decide_or_defer(quiet_period.wait_reason(rt.now())) {
            FormationDecision::Wait(reason) => reporter.report(reason),
            FormationDecision::RequestAdmission { member, reason } => {
                let local_name = formation.introduction().name.clone();
                announce.send_modify(|map| drop(map.insert(member, local_name)));
                reporter.report(reason);
            }
            FormationDecision::Agree(view) => {
                // The agreement must be durable before any peer can see it.
                member = member.with_members(&view);
                member.save(rt, dir).await?;
                formation.agree(view);
                publisher.send_replace(formation.introduction().clone());
                continue;
            }
            FormationDecision::Rejoin { cluster, lost_incarnation: lost } => {
                // Nothing is saved yet. After a crash, the next start draws a successor of this
                // incarnation.
                member.incarnation = next_incarnation(lost, rt.random());
                announce.send_replace(AnnounceTargets::new());
                formation.rejoin(cluster, member.incarnation);
                publisher.send_replace(formation.introduction().clone());
                continue;
            }
            FormationDecision::BecomeMember(view) => {
                return complete_formation(rt, dir, member, &formation, &view).await;
            }
            FormationDecision::Refuse(reason) => return Err(reason.into()),
        }

        // Wake up even without a response, to log the wait and to notice the end of the quiet
        // period.
        if let Ok(Some((name, response))) = timeout(rt, WAIT_LOG_DELAY, responses.recv()).await {
            formation.handle_response(&name, response);
        }
    }
}

/// Waits until no member of an existing cluster expects a node at this address. A blank node
/// without `--join` calls this before it forms a cluster of its own, because it may be that
/// cluster's founder on a new disk.
///
/// # Errors
/// If the node can't listen.
pub(crate) async fn wait_until_unexpected(
    rt: &Runtime,
    local_address: &PeerAddress,
    introduction: Introduction,
    credentials: &PeerCredentials,
    status: &HttpState,
) -> Result<(), Error> {
    let (_publisher, published) = watch::channel(introduction);
    let (_responder, mut contacts) = listen(rt, local_address, credentials, published).await?;
    let mut quiet_period = QuietPeriod::new(rt.now(), 1);
    let mut reporter = WaitReporter::new(rt, status).with_address(local_address);

    while let Some(reason) = quiet_period.wait_reason(rt.now()) {
        reporter.report(reason);
        if let Ok(Some(contact)) = timeout(rt, WAIT_LOG_DELAY, contacts.recv()).await {
            quiet_period.restart(&contact, rt.now());
        }
    }
    Ok(())
}

/// Responds to queries with the `published` introduction, until the returned task is dropped. Also
/// returns the contacts from members of existing clusters.
pub(super) async fn listen(
    rt: &Runtime,
    local_address: &PeerAddress,
    credentials: &PeerCredentials,
    published: watch::Receiver<Introduction>,
) -> Result<(Task<()>, mpsc::Receiver<MemberContact>), Error> {
    let listener = rt.listen(local_address.listen).await;
    let listener = listener.with_context(|| format!("listen on {}", local_address.listen))?;

    let (contact_sender, contacts) = mpsc::channel(PENDING_QUERIES_MAX);
    // A member repeats a contact that is dropped here.
    let on_contact = move |contact| drop(contact_sender.try_send(contact));
    Ok((spawn_responder(rt, listener, credentials.clone(), published, on_contact), contacts))
}

/// Handles the queued contacts from members of an existing cluster. Each one restarts the quiet
/// period.
fn drain_contacts(
    rt: &Runtime,
    contacts: &mut mpsc::Receiver<MemberContact>,
    quiet_period: &mut QuietPeriod,
    formation: &mut ClusterFormation,
) {
    while let Ok(contact) = contacts.try_recv() {
        quiet_period.restart(&contact, rt.now());
        if let MemberContact::Announced(name) = contact {
            formation.handle_announcement(name);
        }
    }
}

/// Saves and logs that this node now belongs to the cluster `view`.
async fn complete_formation(
    rt: &Runtime,
    dir: &Path,
    mut member: LocalMember,
    formation: &ClusterFormation,
    view: &ClusterView,
) -> Result<(NodeIdentity, LocalMember), Error> {
    // A rejoining node that was admitted as a new member in the end replaces no directory.
    let is_new = view.members.iter().any(|m| m.incarnation == member.incarnation && m.is_new);
    member.is_replacement |= formation.is_rejoining() && !is_new;
    let member = member.with_members(view);
    #[cfg(debug_assertions)]
    let member = LocalMember {
        is_replacement: member.is_replacement && !super::planted::forgets_replacement(),
        ..member
    };

    let replica = member.local_entry().expect("the cluster lists this node").replica;
    let identity = NodeIdentity { node: replica.node, cluster: ClusterId(view.cluster) };
    identity::save_membership(rt, dir, identity, &member).await?;

    let is_learner = member.learners.iter().any(|peer| peer.replica == replica);
    let outcome = match (member.is_replacement, is_learner) {
        (true, _) => "this node is a member again, without its previous state",
        (false, true) => "joined the cluster",
        (false, false) => "formed a new cluster",
    };
    tracing::info!(cluster = %identity.cluster, node = identity.node.0, "{outcome}");
    Ok((identity, member))
}

/// Reports what a starting node waits for: on `/ready` at once, and in the log if the wait lasts.
pub struct WaitReporter<'a> {
    rt: &'a Runtime,
    /// The state that `/ready` serves.
    status: &'a HttpState,
    /// The last reported reason for waiting.
    reason: String,
    /// This node's name and listen address, once known. They are logged because peers may be
    /// dialing another address.
    this_node: Option<String>,
    /// The time at which the current reason is logged next.
    next_log_at: Monotonic,
}

impl<'a> WaitReporter<'a> {
    pub fn new(rt: &'a Runtime, status: &'a HttpState) -> Self {
        Self { rt, status, reason: String::new(), this_node: None, next_log_at: rt.now() }
    }

    /// Adds this node's name and listen address to each log line.
    fn with_address(mut self, address: &PeerAddress) -> Self {
        self.this_node = Some(format!("{}, listening on {}", address.name, address.listen));
        self
    }

    /// Publishes a new reason on `/ready`, or logs an unchanged one if a line is due.
    pub fn report(&mut self, reason: String) {
        if reason != self.reason {
            self.status.set_unready_reason(Some(reason.clone()));
            self.reason = reason;
            self.next_log_at = self.rt.now() + WAIT_LOG_DELAY;
        } else if self.rt.now() >= self.next_log_at {
            tracing::info!(this_node = self.this_node, "{reason}");
            self.next_log_at = self.rt.now() + WAIT_LOG_INTERVAL;
        }
    }
}

/// A queried peer name, with the response or the reason why there is none.
pub(super) type QueryOutcome = (String, Result<Introduction, String>);

/// The members from which this node requests admission, each with the local name to announce.
///
/// A member that has refused stays in the map, because only the response to an announcement carries
/// the reason.
type AnnounceTargets = BTreeMap<String, String>;

/// Spawns a task that polls the peer `name` and sends each outcome to `outcomes`. It announces this
/// node while `targets` contains the peer.
fn spawn_peer_poller(
    rt: &Runtime,
    name: String,
    credentials: &PeerCredentials,
    outcomes: &mpsc::Sender<QueryOutcome>,
    targets: &watch::Receiver<AnnounceTargets>,
) -> Task<()> {
    let outcomes = outcomes.clone();
    let targets = targets.clone();
    let credentials = credentials.clone();

    Task::spawn(rt, async move |rt| {
        loop {
            let announce_as = targets.borrow().get(&name).cloned();
            let response = match announce_as {
                Some(local_name) => announce_to_peer(rt, &name, &credentials, &local_name).await,
                None => query_peer(rt, &name, &credentials).await,
            };

            let response = response.map_err(|reason| reason.to_string());
            if outcomes.send((name.clone(), response)).await.is_err() {
                return;
            }
            rt.sleep(QUERY_INTERVAL).await;
        }
    })
}
