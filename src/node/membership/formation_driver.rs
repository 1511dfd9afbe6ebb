//! Nodes that name each other in `--join` look for each other and found their cluster, on the
//! housekeeping thread and before any core runs. [`crate::found`] decides; here it is asked, answered
//! and written. A start of a member looks for the others in the same way, to tell whom it waits for.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use corelog_base::{Random, entropy, successor};
use corelog_cluster::{ClusterId, LEVELS};
use corelog_front::http::Board;
use corelog_peers::{HEAD_BYTES, Introduction, Question, Refusal, Secret};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::answers::{Knocker, Listening, answer_all};
use crate::decision::{Decision, waits_for};
use crate::disk::on_disk;
use crate::found::Founding;
use crate::identity::{self, Identity};
use crate::member::Member;
use crate::name::Name;
use crate::own::{Own, resolve};
use crate::recover::{SAVE, went_on};

/// How long after an answer the same node is asked again.
pub(crate) const ASK_EVERY: Duration = Duration::from_millis(200);
/// A node that takes longer for its answer is silent.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(2);
/// Connections that wait for an answer at a time.
pub(crate) const ASKERS_MAX: usize = 64;
/// How often the log repeats what the start waits for.
const SAY_EVERY: Duration = Duration::from_secs(5);
/// What is over sooner is not worth a line.
const SAY_AFTER: Duration = Duration::from_millis(500);

/// What this node tells others about itself before and after the founding.
pub(crate) fn introduce(own: &Own, member: &Member, join: &[Name], cores: u16) -> Introduction {
    Introduction {
        incarnation: member.incarnation,
        name: own.name.to_string(),
        join: join.iter().map(Name::to_string).collect(),
        node_id: None,
        cores,
        versions: LEVELS,
        agreed: None,
        founded: None,
        hears: None,
        refuses: None,
    }
}

/// Founds a cluster with all nodes that `founding` names, and returns once this node belongs to it. What is
/// on the disk then decides about all later starts.
///
/// # Errors
/// Why this node cannot belong to that cluster, or what could not be written.
pub(crate) async fn found(
    dir: &Path,
    mut member: Member,
    own: &Own,
    mut founding: Founding,
    secret: &Secret,
    board: &Board,
) -> Result<(Identity, Member), String> {
    member.name = Some(founding.about().name.clone());
    let listener = corelog_front::listen(own.listen);
    let listener = listener.map_err(|e| format!("listen on {}: {e}", own.listen))?;
    let (about, told) = watch::channel(founding.about().clone());
    let mut tasks = JoinSet::new();
    let (knock, mut knocks) = mpsc::channel(ASKERS_MAX);
    // A member that is not heard knocks again.
    let knocked = move |knocker| drop(knock.try_send(knocker));
    tasks.spawn(answer_all(listener, secret.clone(), told, knocked));
    let mut listening = Listening::new(Instant::now());
    let (heard, mut answers) = mpsc::channel(ASKERS_MAX);
    let (call, called) = watch::channel(None);
    let mut asked = BTreeSet::new();
    let mut waiting = Waiting::new(board);
    loop {
        hear_knocks(&mut knocks, &mut listening, &mut founding);
        for name in founding.names() {
            if asked.insert(name.clone()) {
                let (secret, heard, called) = (secret.clone(), heard.clone(), called.clone());
                tasks.spawn(ask_again(name, secret, heard, called));
            }
        }
        match founding.decide_unless(listening.waits(Instant::now())) {
            Decision::Wait(why) => waiting.say(why),
            Decision::Call { member, why } => {
                call.send_replace(Some(Call {
                    member,
                    me: founding.about().name.clone(),
                }));
                waiting.say(why);
            }
            Decision::Agree(founded) => {
                member = member.of(&founded);
                member.write_down(dir).await?;
                founding.agree(founded);
                about.send_replace(founding.about().clone());
                continue;
            }
            Decision::ComeBack { cluster, lost } => {
                // Nothing is written yet: after a kill, the next start succeeds this incarnation.
                member.incarnation = successor(lost, entropy());
                call.send_replace(None);
                founding.come_back(cluster, member.incarnation);
                about.send_replace(founding.about().clone());
                continue;
            }
            Decision::Found(founded) => {
                let mut members = founded.members.iter();
                let is_new = members.any(|m| m.incarnation == member.incarnation && m.is_new);
                member.replaces |= founding.comes_back() && !is_new;
                let (dir, member) = (dir.to_owned(), member.of(&founded));
                return on_disk(move || settle(&dir, member, founded.cluster)).await;
            }
            Decision::Refuse(why) => return Err(why),
        }
        // Without an answer it is still time to say for whom this node waits.
        if let Ok(Some((name, answer))) = timeout(SAY_AFTER, answers.recv()).await {
            founding.hear(&name, answer);
        }
    }
}

fn hear_knocks(
    knocks: &mut mpsc::Receiver<Knocker>,
    listening: &mut Listening,
    founding: &mut Founding,
) {
    while let Ok(knocker) = knocks.try_recv() {
        listening.hear(&knocker, Instant::now());
        if let Knocker::Named(name) = knocker {
            founding.called_by(name);
        }
    }
}

/// Writes down that this directory belongs to a cluster.
fn settle(dir: &Path, member: Member, cluster: [u8; 16]) -> Result<(Identity, Member), String> {
    let mine = member.me().expect("it is a member itself").replica;
    let identity = Identity {
        node: mine.node,
        cluster: ClusterId(cluster),
    };
    identity::found(dir, identity, &member)?;
    let is_learner = member.learners.iter().any(|peer| peer.replica == mine);
    let what = match (member.replaces, is_learner) {
        (true, _) => "back in the cluster, without the state that this node had",
        (false, true) => "joined the cluster",
        (false, false) => "founded",
    };
    tracing::info!(cluster = %identity.cluster, node = identity.node.0, "{what}");
    Ok((identity, member))
}

/// Says for whom a start waits: `/ready` at once, and the log if it lasts.
pub(crate) struct Waiting<'a> {
    board: &'a Board,
    why: String,
    /// When the log says it.
    due: Instant,
}

impl<'a> Waiting<'a> {
    pub(crate) fn new(board: &'a Board) -> Self {
        Self {
            board,
            why: String::new(),
            due: Instant::now(),
        }
    }

    pub(crate) fn say(&mut self, why: String) {
        if why != self.why {
            self.board.set_unready(Some(why.clone()));
            self.why = why;
            self.due = Instant::now() + SAY_AFTER;
        } else if Instant::now() >= self.due {
            tracing::info!("{why}");
            self.due = Instant::now() + SAY_EVERY;
        }
    }
}

/// What a node says of itself, by the name under which it was asked.
type Heard = (String, Result<Introduction, String>);

/// A node that is to let this one in, and the name by which it can ask back.
#[derive(Clone)]
struct Call {
    member: String,
    me: String,
}

async fn ask_again(
    name: String,
    secret: Secret,
    heard: mpsc::Sender<Heard>,
    called: watch::Receiver<Option<Call>>,
) {
    loop {
        let call = called.borrow().clone();
        let call = call.filter(|call| call.member == name);
        let answer = match call {
            Some(Call { me, .. }) => self::call(&name, &secret, &me).await,
            None => ask(&name, &secret).await,
        };
        let answer = answer.map_err(|why| why.to_string());
        if heard.send((name.clone(), answer)).await.is_err() {
            return;
        }
        sleep(ASK_EVERY).await;
    }
}

/// Why a node doesn't say who it is. It is shown in a few words.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Unanswered {
    Refused(Refusal),
    Silent(String),
}

impl fmt::Display for Unanswered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(why) => why.fmt(f),
            Self::Silent(why) => why.fmt(f),
        }
    }
}

pub(crate) async fn ask(name: &str, secret: &Secret) -> Result<Introduction, Unanswered> {
    put(name, secret, |question| question.encode().to_vec()).await
}

/// Tells the node at `name` that it can ask this node, under the name `me`.
pub(crate) async fn call(
    name: &str,
    secret: &Secret,
    me: &str,
) -> Result<Introduction, Unanswered> {
    put(name, secret, |question| question.call(me)).await
}

/// Asks with the bytes that the question is written in.
async fn put(
    name: &str,
    secret: &Secret,
    write: impl FnOnce(&Question) -> Vec<u8>,
) -> Result<Introduction, Unanswered> {
    let name: Name = name.parse().map_err(Unanswered::Silent)?;
    let address = resolve(&name).await.map_err(Unanswered::Silent)?[0];
    let mut nonce = [0; 16];
    Random::new(entropy()).fill(&mut nonce);
    let question = Question::new(nonce, secret.clone());
    let asked = put_at(
        SocketAddr::new(address, name.port),
        &question,
        write(&question),
    );
    let answered = timeout(ANSWER_MAX, asked).await;
    answered.unwrap_or_else(|_| Err(Unanswered::Silent("no answer".into())))
}

async fn put_at(
    address: SocketAddr,
    question: &Question,
    written: Vec<u8>,
) -> Result<Introduction, Unanswered> {
    let told = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::ConnectionRefused => Unanswered::Silent("not started".to_owned()),
        _ => Unanswered::Silent(error.to_string()),
    };
    let mut stream = TcpStream::connect(address).await.map_err(told)?;
    stream.write_all(&written).await.map_err(told)?;
    let mut head = [0; HEAD_BYTES];
    stream.read_exact(&mut head).await.map_err(told)?;
    let length = question.length(&head).map_err(Unanswered::Refused)?;
    let mut json = vec![0; length];
    stream.read_exact(&mut json).await.map_err(told)?;
    question.read(&head, &json).map_err(Unanswered::Refused)
}

/// A member starts, and cannot be ready before a majority of the metadata's voters is there. `waits` is told who is
/// missing. Runs until it is dropped, unless this data has nothing to do with the nodes that run.
pub(crate) async fn look_for_others(
    identity: Identity,
    member: &Member,
    secret: &Secret,
    waits: &watch::Sender<Option<String>>,
) -> String {
    let others = member
        .voters
        .iter()
        .filter(|voter| voter.replica.node != identity.node);
    let mut missing: Vec<Heard> = others
        .map(|v| (v.name.clone(), Err("not asked yet".into())))
        .collect();
    let (heard, mut answers) = mpsc::channel(ASKERS_MAX);
    let mut tasks = JoinSet::new();
    for (name, _) in &missing {
        let (_, nobody) = watch::channel(None);
        tasks.spawn(ask_again(
            name.clone(),
            secret.clone(),
            heard.clone(),
            nobody,
        ));
    }
    loop {
        waits.send_replace(Some(words(identity, member, &missing)));
        let Some((name, answer)) = answers.recv().await else {
            // Nobody else decides about the metadata.
            return std::future::pending().await;
        };
        let mut known = missing.iter_mut().filter(|(other, _)| *other == name);
        if let Some((_, known)) = known.next() {
            *known = answer;
        }
        if let Some(why) = stranger(identity, member, &missing) {
            return why;
        }
    }
}

fn words(identity: Identity, member: &Member, others: &[Heard]) -> String {
    let missing = others.iter().filter_map(|(name, answer)| {
        let why = match answer {
            Err(why) => why.clone(),
            Ok(says) => {
                let cluster = went_on(identity, member, says)?;
                format!("went on without this node as cluster {cluster}: {SAVE}")
            }
        };
        Some((name, why))
    });
    let missing: Vec<_> = missing.collect();
    let silent = missing.iter().map(|(name, why)| (*name, &**why));
    waits_for(silent).unwrap_or_else(|| "waits for the cluster's metadata".into())
}

/// So many of this cluster's members belong to another cluster that the rest is no majority: whoever copied a
/// directory took the wrong one.
fn stranger(identity: Identity, member: &Member, others: &[Heard]) -> Option<String> {
    let founded = |(name, answer): &Heard| {
        let cluster = ClusterId(answer.as_ref().ok()?.founded.as_ref()?.cluster);
        (cluster != identity.cluster).then(|| (cluster, name.clone()))
    };
    let elsewhere: Vec<(ClusterId, String)> = others.iter().filter_map(founded).collect();
    let (cluster, _) = elsewhere.first()?;
    if elsewhere.len() * 2 < member.voters.len() {
        return None;
    }
    let says = |(name, answer): &Heard| {
        let cluster = went_on(identity, member, answer.as_ref().ok()?)?;
        Some(format!(
            "{name} went on without this node as cluster {cluster}: {SAVE}"
        ))
    };
    if let Some(why) = others.iter().find_map(says) {
        return Some(why);
    }
    let names: Vec<&str> = elsewhere.iter().map(|(_, name)| &**name).collect();
    Some(format!(
        "this data directory belongs to cluster {}, and {} to cluster {cluster}: start each node from \
         its own data directory",
        identity.cluster,
        names.join(" and ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use corelog_base::NodeId;
    use corelog_peers::{Founded, Introduced};

    /// So many of a cluster's nodes, this one included, answer from another cluster.
    fn check(nodes: i32, elsewhere: usize, ends: bool) {
        let member = |node: i32| Introduced {
            node,
            name: format!("{node}:1"),
            incarnation: u64::from(node.unsigned_abs()),
            replica: 0,
            is_learner: false,
            is_new: false,
        };
        let members: Vec<Introduced> = (1..=nodes).map(member).collect();
        let founded = |cluster| Founded {
            cluster: [cluster; 16],
            members: members.clone(),
            next_replica: 0,
        };
        let answer = |(number, member): (usize, &Introduced)| {
            let cluster = if number < elsewhere { 8 } else { 7 };
            let about = Introduction {
                incarnation: member.incarnation,
                name: member.name.clone(),
                join: Vec::new(),
                node_id: None,
                cores: 1,
                versions: LEVELS,
                agreed: None,
                founded: Some(founded(cluster)),
                hears: None,
                refuses: None,
            };
            (member.name.clone(), Ok(about))
        };
        let others: Vec<Heard> = members[1..].iter().enumerate().map(answer).collect();
        let identity = Identity {
            node: NodeId(1),
            cluster: ClusterId([7; 16]),
        };
        let why = stranger(identity, &Member::new().of(&founded(7)), &others);
        assert_eq!(why.is_some(), ends, "{elsewhere} of {nodes}: {why:?}");
    }

    #[test]
    fn a_start_ends_once_no_majority_can_come() {
        for (nodes, elsewhere) in [(2, 1), (3, 2), (4, 2), (5, 3)] {
            check(nodes, elsewhere - 1, false);
            check(nodes, elsewhere, true);
        }
    }
}
