//! Runs `formation.rs` for a node without a cluster: asks, answers, and writes what was decided. This happens on the
//! housekeeping thread, before any core runs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use corelog_admin::http::Board;
use corelog_base::{Monotonic, successor};
use corelog_cluster::{ClusterId, LEVELS};
use corelog_peers::{Credentials, Introduction};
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
const SAY_EVERY: Duration = Duration::from_secs(5);
/// What is over sooner is not worth a line.
const SAY_AFTER: Duration = Duration::from_millis(500);

/// What this node tells others about itself before and after the cluster is formed.
pub(crate) fn introduce(
    own: &PeerAddress,
    member: &Member,
    join: &[PeerName],
    cores: u16,
) -> Introduction {
    Introduction {
        incarnation: member.incarnation,
        name: own.name.to_string(),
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

/// Forms a cluster with all nodes that `formation` names, and returns once this node belongs to it. What is
/// on the disk then decides about all later starts.
///
/// # Errors
/// Why this node cannot belong to that cluster, or what could not be written.
pub(crate) async fn form(
    rt: &Runtime,
    dir: &Path,
    mut member: Member,
    own: &PeerAddress,
    mut formation: Formation,
    credentials: &Credentials,
    board: &Board,
) -> Result<(Identity, Member), Error> {
    member.name = Some(formation.about().name.clone());
    let listener = rt.listen(own.listen).await;
    let listener = listener.with_context(|| format!("listen on {}", own.listen))?;
    let (about, told) = watch::channel(formation.about().clone());
    let (knock, mut knocks) = mpsc::channel(ASKERS_MAX);
    // A member that is not heard knocks again.
    let knocked = move |contact| drop(knock.try_send(contact));
    let mut tasks = vec![answer_all(rt, listener, credentials.clone(), told, knocked)];
    let mut listening = QuietPeriod::new(rt.now(), formation.about().join.len());
    let (heard, mut answers) = mpsc::channel(ASKERS_MAX);
    let (call, called) = watch::channel(Calls::new());
    let mut asked = BTreeSet::new();
    let mut waiting = Waiting::new(rt, board);
    waiting.this_node = Some(format!("{}, listening on {}", own.name, own.listen));
    loop {
        hear_contacts(rt, &mut knocks, &mut listening, &mut formation);
        for name in formation.names() {
            if asked.insert(name.clone()) {
                let heard = heard.clone();
                let called = called.clone();
                tasks.push(ask_again(rt, name, credentials.clone(), heard, called));
            }
        }
        if let Some(tls) = &credentials.tls {
            tls.set_forming(formation.is_forming() && listening.waits(rt.now()).is_none());
        }
        match formation.decide_unless(listening.waits(rt.now())) {
            Decision::Wait(why) => waiting.say(why),
            Decision::Call { member, why } => {
                let me = formation.about().name.clone();
                call.send_modify(|calls| drop(calls.insert(member, me)));
                waiting.say(why);
            }
            Decision::Agree(founded) => {
                member = member.of(&founded);
                member.save(rt, dir).await?;
                formation.agree(founded);
                about.send_replace(formation.about().clone());
                continue;
            }
            Decision::Rejoin { cluster, lost } => {
                // Nothing is written yet: after a kill, the next start succeeds this incarnation.
                member.incarnation = successor(lost, rt.random());
                call.send_replace(Calls::new());
                formation.rejoin(cluster, member.incarnation);
                about.send_replace(formation.about().clone());
                continue;
            }
            Decision::Enter(founded) => {
                let mut members = founded.members.iter();
                let is_new = members.any(|m| m.incarnation == member.incarnation && m.is_new);
                member.replaces |= formation.is_rejoining() && !is_new;
                return store_membership(rt, dir, member.of(&founded), founded.cluster).await;
            }
            Decision::Refuse(reason) => return Err(reason.into()),
        }
        // Without an answer it is still time to say for whom this node waits.
        if let Ok(Some((name, answer))) = timeout(rt, SAY_AFTER, answers.recv()).await {
            formation.hear(&name, answer);
        }
    }
}

fn hear_contacts(
    rt: &Runtime,
    knocks: &mut mpsc::Receiver<Contact>,
    listening: &mut QuietPeriod,
    formation: &mut Formation,
) {
    while let Ok(contact) = knocks.try_recv() {
        listening.hear(&contact, rt.now());
        if let Contact::Named(name) = contact {
            formation.called_by(name);
        }
    }
}

/// Writes down that this directory belongs to a cluster.
async fn store_membership(
    rt: &Runtime,
    dir: &Path,
    member: Member,
    cluster: [u8; 16],
) -> Result<(Identity, Member), Error> {
    #[cfg(debug_assertions)]
    let member = Member {
        replaces: member.replaces && !super::planted::forgets_replacement(),
        ..member
    };
    let mine = member.me().expect("it is a member itself").replica;
    let identity = Identity {
        node: mine.node,
        cluster: ClusterId(cluster),
    };
    identity::store(rt, dir, identity, &member).await?;
    let is_learner = member.learners.iter().any(|peer| peer.replica == mine);
    let what = match (member.replaces, is_learner) {
        (true, _) => "back in the cluster, without the state that this node had",
        (false, true) => "joined the cluster",
        (false, false) => "formed a new cluster",
    };
    tracing::info!(cluster = %identity.cluster, node = identity.node.0, "{what}");
    Ok((identity, member))
}

/// Says for whom a start waits: `/ready` at once, and the log if it lasts.
pub(crate) struct Waiting<'a> {
    rt: &'a Runtime,
    board: &'a Board,
    why: String,
    /// Its name and its address, once they are known: the others may be looking for it elsewhere.
    this_node: Option<String>,
    /// When the log says it.
    due: Monotonic,
}

impl<'a> Waiting<'a> {
    pub(crate) fn new(rt: &'a Runtime, board: &'a Board) -> Self {
        Self {
            rt,
            board,
            why: String::new(),
            this_node: None,
            due: rt.now(),
        }
    }

    pub(crate) fn say(&mut self, why: String) {
        if why != self.why {
            self.board.set_unready(Some(why.clone()));
            self.why = why;
            self.due = self.rt.now() + SAY_AFTER;
        } else if self.rt.now() >= self.due {
            tracing::info!(this_node = self.this_node, "{why}");
            self.due = self.rt.now() + SAY_EVERY;
        }
    }
}

/// What a node says of itself, by the name under which it was asked.
pub(super) type Heard = (String, Result<Introduction, String>);

/// The members that are to let this node in, each with the name by which it can ask back. A member that has refused is
/// called on, because only the answer to a call has its reason.
type Calls = BTreeMap<String, String>;

fn ask_again(
    rt: &Runtime,
    name: String,
    credentials: Credentials,
    heard: mpsc::Sender<Heard>,
    called: watch::Receiver<Calls>,
) -> Task<()> {
    Task::spawn(rt, async move |rt| {
        loop {
            let call = called.borrow().get(&name).cloned();
            let answer = match call {
                Some(me) => self::call(rt, &name, &credentials, &me).await,
                None => ask(rt, &name, &credentials).await,
            };
            let answer = answer.map_err(|why| why.to_string());
            if heard.send((name.clone(), answer)).await.is_err() {
                return;
            }
            rt.sleep(ASK_EVERY).await;
        }
    })
}
