//! Does the I/O for `formation.rs`: queries the peers, responds to them, and saves the decisions.
//!
//! It runs on the housekeeping thread, before any core starts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use corelog_admin::http::Board;
use corelog_base::{Monotonic, successor};
use corelog_cluster::{ClusterId, LEVELS};
use corelog_peers::{ClusterView, Credentials, Introduction};
use corelog_rt::{Runtime, Task, timeout};
use tokio::sync::{mpsc, watch};

use crate::config::peer_name::PeerName;
use crate::data_dir::identity::{self, Identity};
use crate::data_dir::member::Member;
use crate::error::{Context, Error};
use crate::host::peer_address::PeerAddress;
use crate::membership::decision::Decision;
use crate::membership::formation::Formation;
use crate::membership::query::{ASK_EVERY, ASKERS_MAX, ask, call};
use crate::membership::responder::{Contact, QuietPeriod, answer_all};

/// How often the log repeats what the start waits for.
const SAY_EVERY/*>WAIT_LOG_INTERVAL*/: Duration = Duration::from_secs(5);
/// How long a start must wait for the same reason before that reason is logged.
const SAY_AFTER/*>WAIT_LOG_DELAY*/: Duration = Duration::from_millis(500);

/// Returns this node's response to queries, without any information about a cluster.
pub(crate) fn introduce/*>build_introduction*/(
    local_address: &PeerAddress,
    member: &Member,
    join: &[PeerName],
    cores: u16,
) -> Introduction {
    Introduction {
        incarnation: member.incarnation,
        name: local_address.name.to_string(),
        join: join.iter().map(PeerName::to_string).collect(),
        node_id: None,
        cores,
        versions: LEVELS,
        agreed: None,
        founded: None,
        hears: None,
        refuses: None,
        history: None,
    }
}

/// Runs `formation` until this node has formed, joined or rejoined a cluster. The saved membership
/// then determines all later starts.
///
/// # Errors
/// If the node can't listen, can't belong to the cluster, or a write fails.
pub(crate) async fn form/*>run_formation*/(
    rt: &Runtime,
    dir: &Path,
    mut member: Member,
    local_address: &PeerAddress,
    mut formation: Formation,
    credentials: &Credentials,
    status: &Board,
) -> Result<(Identity, Member), Error> {
    member.name = Some(formation.about().name.clone());
    let listener = rt.listen(local_address.listen).await;
    let listener = listener.with_context(|| format!("listen on {}", local_address.listen))?;
    let (publisher, published) = watch::channel(formation.about().clone());
    let (contact_sender, mut contacts) = mpsc::channel(ASKERS_MAX);
    // A member repeats a contact that is dropped here.
    let on_contact = move |contact| drop(contact_sender.try_send(contact));
    let responder = answer_all(rt, listener, credentials.clone(), published, on_contact);
    let mut tasks = vec![responder];
    let mut quiet_period = QuietPeriod::new(rt.now(), formation.about().join.len());
    let (outcomes, mut responses) = mpsc::channel(ASKERS_MAX);
    let (announce, targets) = watch::channel(Calls::new());
    let mut polled = BTreeSet::new();
    let mut reporter = Waiting::new(rt, status).with_address(local_address);
    loop {
        hear_contacts(rt, &mut contacts, &mut quiet_period, &mut formation);
        for name in formation.names() {
            if polled.insert(name.clone()) {
                let poller = ask_again(rt, name, credentials, &outcomes, &targets);
                tasks.push(poller);
            }
        }
        if let Some(tls) = &credentials.tls {
            tls.set_forming(formation.is_forming() && quiet_period.waits(rt.now()).is_none());
        }
        match formation.decide_unless(quiet_period.waits(rt.now())) {
            Decision::Wait(reason) => reporter.say(reason),
            Decision::Call { member, why: reason } => {
                let local_name = formation.about().name.clone();
                announce.send_modify(|map| drop(map.insert(member, local_name)));
                reporter.say(reason);
            }
            Decision::Agree(view) => {
                // The agreement must be durable before any peer can see it.
                member = member.of(&view);
                member.save(rt, dir).await?;
                formation.agree(view);
                publisher.send_replace(formation.about().clone());
                continue;
            }
            Decision::Rejoin { cluster, lost } => {
                // Nothing is saved yet. After a crash, the next start draws a successor of this
                // incarnation.
                member.incarnation = successor(lost, rt.random());
                announce.send_replace(Calls::new());
                formation.rejoin(cluster, member.incarnation);
                publisher.send_replace(formation.about().clone());
                continue;
            }
            Decision::Enter(view) => {
                return store_membership(rt, dir, member, &formation, &view).await;
            }
            Decision::Refuse(reason) => return Err(reason.into()),
        }
        // Wake up even without a response, to log the wait and to notice the end of the quiet
        // period.
        if let Ok(Some((name, response))) = timeout(rt, SAY_AFTER, responses.recv()).await {
            formation.hear(&name, response);
        }
    }
}

/// Handles the queued contacts from members of an existing cluster. Each one restarts the quiet
/// period.
fn hear_contacts/*>drain_contacts*/(
    rt: &Runtime,
    contacts: &mut mpsc::Receiver<Contact>,
    quiet_period: &mut QuietPeriod,
    formation: &mut Formation,
) {
    while let Ok(contact) = contacts.try_recv() {
        quiet_period.hear(&contact, rt.now());
        if let Contact::Named(name) = contact {
            formation.called_by(name);
        }
    }
}

/// Saves and logs that this node now belongs to the cluster `view`.
async fn store_membership/*>complete_formation*/(
    rt: &Runtime,
    dir: &Path,
    mut member: Member,
    formation: &Formation,
    view: &ClusterView,
) -> Result<(Identity, Member), Error> {
    // A rejoining node that was admitted as a new member in the end replaces no directory.
    let mut members = view.members.iter();
    let is_new = members.any(|m| m.incarnation == member.incarnation && m.is_new);
    member.replaces |= formation.is_rejoining() && !is_new;
    let member = member.of(view);
    #[cfg(debug_assertions)]
    let member = Member {
        replaces: member.replaces && !super::planted::forgets_replacement(),
        ..member
    };
    let replica = member.me().expect("the cluster lists this node").replica;
    let identity = Identity {
        node: replica.node,
        cluster: ClusterId(view.cluster),
    };
    identity::store(rt, dir, identity, &member).await?;
    let is_learner = member.learners.iter().any(|peer| peer.replica == replica);
    let outcome = match (member.replaces, is_learner) {
        (true, _) => "back in the cluster, without the state that this node had",
        (false, true) => "joined the cluster",
        (false, false) => "formed a new cluster",
    };
    tracing::info!(cluster = %identity.cluster, node = identity.node.0, "{outcome}");
    Ok((identity, member))
}

/// Reports what a starting node waits for: on `/ready` at once, and in the log if the wait lasts.
pub(crate) struct Waiting/*>WaitReporter*/<'a> {
    rt: &'a Runtime,
    /// The state that `/ready` serves.
    board/*>status*/: &'a Board,
    /// The last reported reason for waiting.
    why/*>reason*/: String,
    /// This node's name and listen address, once known. They are logged because peers may be
    /// dialing another address.
    this_node: Option<String>,
    /// The time at which the current reason is logged next.
    due/*>next_log_at*/: Monotonic,
}

impl<'a> Waiting<'a> {
    pub(crate) fn new(rt: &'a Runtime, status: &'a Board) -> Self {
        Self {
            rt,
            board: status,
            why: String::new(),
            this_node: None,
            due: rt.now(),
        }
    }

    /// Adds this node's name and listen address to each log line.
    fn with_address(mut self, address: &PeerAddress) -> Self {
        self.this_node = Some(format!("{}, listening on {}", address.name, address.listen));
        self
    }

    /// Publishes a new reason on `/ready`, or logs an unchanged one if a line is due.
    pub(crate) fn say/*>report*/(&mut self, reason: String) {
        if reason != self.why {
            self.board.set_unready(Some(reason.clone()));
            self.why = reason;
            self.due = self.rt.now() + SAY_AFTER;
        } else if self.rt.now() >= self.due {
            tracing::info!(this_node = self.this_node, "{reason}");
            self.due = self.rt.now() + SAY_EVERY;
        }
    }
}

/// A queried peer name, with the response or the reason why there is none.
pub(super) type Heard/*>QueryOutcome*/ = (String, Result<Introduction, String>);

/// The members from which this node requests admission, each with the local name to announce.
///
/// A member that has refused stays in the map, because only the response to an announcement carries
/// the reason.
type Calls/*>AnnounceTargets*/ = BTreeMap<String, String>;

/// Spawns a task that polls the peer `name` and sends each outcome to `outcomes`. It announces this
/// node while `targets` contains the peer.
fn ask_again/*>spawn_peer_poller*/(
    rt: &Runtime,
    name: String,
    credentials: &Credentials,
    outcomes: &mpsc::Sender<Heard>,
    targets: &watch::Receiver<Calls>,
) -> Task<()> {
    let outcomes = outcomes.clone();
    let targets = targets.clone();
    let credentials = credentials.clone();
    Task::spawn(rt, async move |rt| {
        loop {
            let announce_as= targets.borrow().get(&name).cloned();
            let response = match announce_as{
                Some(local_name) => call(rt, &name, &credentials, &local_name).await,
                None => ask(rt, &name, &credentials).await,
            };
            let response = response.map_err(|reason| reason.to_string());
            if outcomes.send((name.clone(), response)).await.is_err() {
                return;
            }
            rt.sleep(ASK_EVERY).await;
        }
    })
}
