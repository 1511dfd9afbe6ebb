//! The ways to other brokers: Raft messages, questions and their answers, and news of leaders.
//!
//! Whatever is sent may get lost. Raft repeats its messages, questions end with their time limit or
//! with the connection, and a node that may have missed news is told of all leaders here anew.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{CoreId, GroupId, IdMap, LogIndex, NodeId};
use corelog_cluster::{LEVELS, Node, core_of};
use corelog_consensus::{In, PeerMessage};
use corelog_coordinator::Reply as Coordinated;
use corelog_rt::local::Receiver;
use corelog_rt::{Runtime, timeout};

use super::core::Closing;
use super::{Core, copies, health};
use crate::Error;
use crate::api::Leadership;
use crate::message::{METADATA_CORE, Message, Reply, ReplyTo, Request};
use crate::metadata::Controller;
use crate::remote::{Answer, Frame, LeaderNews, Question};
use crate::requests::handle;
use crate::shard::Shard;
use crate::survey::{CopiesNews, Reached};

/// Whether a frame may wait behind records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Traffic {
    /// Votes, heartbeats, questions and answers.
    Urgent,
    /// Appends, and pieces of segments.
    Bulk,
}

/// The way to other brokers. Nothing here blocks.
pub trait Peers: 'static {
    /// Sends a frame to a core of another broker. False if it was surely not sent.
    fn send(&self, to: NodeId, core: CoreId, traffic: Traffic, frame: Vec<Bytes>) -> bool;

    /// The metadata says where a node is.
    fn know(&self, node: &Node);
}

/// A cluster of one has nobody to send to.
pub struct NoPeers;

impl Peers for NoPeers {
    fn send(&self, to: NodeId, _core: CoreId, _traffic: Traffic, _frame: Vec<Bytes>) -> bool {
        panic!("a cluster of one sends nothing, but a message was made for node {to}");
    }

    fn know(&self, _node: &Node) {}
}

/// The nodes that know which partitions this core leads.
pub(crate) type Told = BTreeSet<NodeId>;

/// A question that has no answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unanswered {
    /// It was never sent.
    Unsent,
    /// It may have been heard, and done.
    Lost,
}

pub(crate) fn send_raft<R: Runtime>(here: &Core<R>, to: NodeId, message: PeerMessage) {
    let core = core_there(here, to, message.group());
    let traffic = match message.is_of_log() {
        true => Traffic::Bulk,
        false => Traffic::Urgent,
    };
    // Raft sends again what is lost.
    here.peers
        .send(to, core, traffic, Frame::Raft(message).encode());
}

/// The core that owns a group on another node. A node that is not registered has only the
/// metadata's. A wrong answer costs a hop there, and no more.
pub(crate) fn core_there<R: Runtime>(here: &Core<R>, node: NodeId, group: GroupId) -> CoreId {
    let cores = here
        .shard
        .with(|shard| shard.image.node(node).map(|n| n.cores));
    core_of(group, cores.unwrap_or(1))
}

/// Whether a node runs a version that knows a level. One that has not registered may know the lowest only.
pub(crate) fn knows<R: Runtime>(here: &Core<R>, node: NodeId, level: u16) -> bool {
    let known = here.shard.with(|shard| {
        let node = shard.image.node(node);
        node.map(|node| *node.versions.end())
    });
    level <= *LEVELS.start() || known.is_some_and(|known| known >= level)
}

/// Asks a core of another broker, and waits for its answer at most for `limit`.
pub(crate) async fn ask_node<R: Runtime>(
    here: &Core<R>,
    node: NodeId,
    core: CoreId,
    question: Question,
    limit: Duration,
) -> Result<Answer, Unanswered> {
    let asked = question_to(here, node, core, question);
    let (_open, receiver) = asked.ok_or(Unanswered::Unsent)?;
    match timeout(&here.rt, limit, receiver).await {
        Ok(Some(Reply::Remote(answer))) => Ok(answer),
        _ => Err(Unanswered::Lost),
    }
}

/// Sends a question to a core of another broker. Gives where the answer comes, which may get lost, and what
/// closes that place when it is dropped. None if the question was surely not sent.
pub(super) fn question_to<R: Runtime>(
    here: &Core<R>,
    node: NodeId,
    core: CoreId,
    question: Question,
) -> Option<(Closing<'_, R>, Receiver<Reply>)> {
    if !knows(here, node, question.level()) {
        return None;
    }
    let (slot, receiver) = here.pending.with(|pending| pending.open_to(node));
    let open = here.closing(slot);
    let frame = Frame::Question {
        core: here.rt.core(),
        slot,
        question,
    };
    let is_sent = here.peers.send(node, core, Traffic::Urgent, frame.encode());
    is_sent.then_some((open, receiver))
}

/// A frame from another broker. What cannot be read comes from a broker that speaks a version
/// which both have agreed on, so it is damage or an error there: it is told and dropped.
pub(crate) fn peer_frame<R: Runtime>(here: &Rc<Core<R>>, from: NodeId, bytes: Bytes) {
    match Frame::decode(bytes) {
        Ok(Frame::Raft(message)) => here.peer(message.from_node(from)),
        Ok(Frame::Question {
            core,
            slot,
            question,
        }) => {
            let node = Some(from);
            let to = ReplyTo { node, core, slot };
            let request = Request::of(question, to);
            here.run(|shard, fx| handle(shard, to, request, fx));
        }
        // An answer to a question of an earlier start means nothing to this one.
        Ok(Frame::Answer { slot, .. } | Frame::Findings { slot, .. })
            if !here.pending.with(|p| p.is_asked(from, slot)) => {}
        Ok(Frame::Answer { slot, answer }) => {
            let to = ReplyTo::here(here.rt.core(), slot);
            here.deliver(to, Reply::Remote(answer));
        }
        Ok(Frame::AskFindings { core, slot }) => health::answer(here, from, core, slot),
        Ok(Frame::Findings { slot, found }) => {
            here.deliver(ReplyTo::here(here.rt.core(), slot), Reply::Findings(found));
        }
        Ok(Frame::Leaders(news)) => hear_leaders(here, from, &news),
        Ok(Frame::Copies(news)) => copies::copies_told(here, from, news),
        Err(_) => tracing::warn!(node = from.0, "a frame of this node cannot be read"),
    }
}

/// Answers another broker. It asks again, or gives up, if the answer gets lost.
pub(super) fn answer<R: Runtime>(here: &Core<R>, node: NodeId, to: ReplyTo, reply: Reply) {
    let answer = match reply {
        Reply::Admin(reply) => Answer::Admin {
            applied: here.shard.with(|shard| {
                let controller = shard.controller.as_ref();
                controller.map_or(LogIndex(0), Controller::applied)
            }),
            reply,
        },
        Reply::Quorum(found) => {
            let clock = here.shard.with(|shard| shard.rounds.clock(&shard.site));
            Answer::Quorum(found, Some(clock))
        }
        Reply::Produce(outcomes) => Answer::Produced(outcomes),
        // The coordinator has the request: its answer follows.
        Reply::Coordinating => return,
        Reply::Coordinated(Err(error)) => Answer::Transaction(Err(error)),
        Reply::Coordinated(Ok(Coordinated::Transaction(answer))) => Answer::Transaction(Ok(answer)),
        Reply::Coordinated(Ok(Coordinated::Share(answer))) => Answer::Share(answer),
        Reply::Offsets(ends) => {
            let end = ends.into_iter().next().unwrap_or(Err(Error::Stopping));
            Answer::End(end.map(|end| end.offset))
        }
        Reply::Remains(copy) => Answer::Remains(copy),
        Reply::Inspected(told) => Answer::Inspected(told),
        Reply::History(told) => Answer::History(told),
        _ => unreachable!("no other question comes from another broker"),
    };
    let traffic = match answer {
        Answer::History(_) => Traffic::Bulk,
        _ => Traffic::Urgent,
    };
    let slot = to.slot;
    let frame = Frame::Answer { slot, answer }.encode();
    here.peers.send(node, to.core, traffic, frame);
}

fn hear_leaders<R: Runtime>(here: &Core<R>, from: NodeId, news: &[LeaderNews]) {
    let heard = here.shard.with(|shard| hear(&mut shard.leaders, news));
    if !heard.is_empty() {
        here.post_to_others(|| Message::Leaders(heard.clone()));
    }
    let resigned = news.iter().filter(|news| news.leadership.leader.is_none());
    let resigned: Vec<GroupId> = resigned.map(|news| news.group).collect();
    if !resigned.is_empty() {
        here.post_to_others(|| Message::Resigned(from, resigned.clone()));
        hear_resigned(here, from, &resigned);
    }
}

/// From another core of this node. It may have heard less than this one: a copy that has lost its leader, or never
/// had one, knows nothing that its leader doesn't know better.
pub(super) fn hear_core<R: Runtime>(here: &Core<R>, leaders: Vec<(GroupId, Leadership)>) {
    here.shard.with(|shard| {
        for (group, leadership) in leaders {
            let known = shard.leadership(group);
            let is_named = leadership.epoch == known.epoch && leadership.leader.is_some();
            if leadership.epoch > known.epoch || is_named {
                shard.leaders.insert(group, leadership);
            }
        }
    });
}

/// Only who is taken for the leader can say that there is none: others may be cut off. It leads no more in that epoch.
pub(super) fn hear_resigned<R: Runtime>(here: &Core<R>, from: NodeId, groups: &[GroupId]) {
    here.shard.with(|shard| {
        for group in groups {
            let known = shard.leaders.get_mut(group);
            if let Some(known) = known.filter(|known| known.leader == Some(from)) {
                known.leader = None;
            }
        }
    });
}

/// Partitions have new leaders. Each leader tells all nodes of itself, because a node without a
/// replica of the partition cannot know.
pub(super) fn tell_nodes<R: Runtime>(here: &Core<R>, leaders: &[(GroupId, Leadership)]) {
    let others = other_nodes(here);
    if others.is_empty() {
        return;
    }
    let news: Vec<LeaderNews> = leaders
        .iter()
        .filter(|(_, leadership)| leadership.leader == Some(here.node))
        .map(|(group, leadership)| LeaderNews {
            group: *group,
            leadership: *leadership,
        })
        .collect();
    if news.is_empty() {
        return;
    }
    tell_led(here, news, &others);
}

/// What this node led has no leader. Nodes without a copy would send clients here until there is one.
pub(super) fn tell_resigned<R: Runtime>(here: &Core<R>, groups: &[GroupId], nodes: &[NodeId]) {
    let news = here.shard.with(|shard| {
        let groups = groups.iter().map(|group| LeaderNews {
            group: *group,
            leadership: shard.leadership(*group),
        });
        let news = groups.filter(|news| news.leadership.leader.is_none());
        news.collect::<Vec<LeaderNews>>()
    });
    if !news.is_empty() {
        tell(here, &Frame::Leaders(news), nodes);
    }
}

/// Tells all leaders here to nodes that may have missed some. Called by the clock. All leaders are much,
/// so a small frame goes ahead, which a node that is away doesn't take. It goes out even where nobody is
/// led: so this node learns who is there.
pub(super) fn tell_missed<R: Runtime>(here: &Core<R>) {
    let mut others = other_nodes(here);
    here.told
        .with(|told| others.retain(|node| !told.contains(node)));
    others.retain(|node| send_news(here, *node, &Frame::Leaders(Vec::new())));
    if !others.is_empty() {
        here.told.with(|told| told.extend(&others));
        tell_led(here, here.shard.with(|shard| led_here(shard)), &others);
        let here_too = here
            .shard
            .with(|shard| shard.replicas.keys().copied().collect::<Vec<_>>());
        tell_resigned(here, &here_too, &others);
    }
}

/// Tells who leads, and which copies are behind. A partition where none is belongs to that: the nodes may
/// have heard otherwise, from this leader or the one before.
fn tell_led<R: Runtime>(here: &Core<R>, news: Vec<LeaderNews>, nodes: &[NodeId]) {
    let leads_metadata = here.shard.with(|shard| {
        let leader = shard.leadership(GroupId::METADATA).leader;
        shard.controller.is_some() && leader == Some(here.node)
    });
    let copies: CopiesNews = here.survey.with(|survey| {
        let metadata = leads_metadata.then_some(GroupId::METADATA);
        let groups = news.iter().map(|news| news.group).chain(metadata);
        groups
            .map(|group| (group, survey.behind(group).to_vec()))
            .collect()
    });
    here.post_to_others(|| Message::Copies(here.node, copies.clone()));
    tell(here, &Frame::Leaders(news), nodes);
    tell(here, &Frame::Copies(copies), nodes);
}

/// A node to which this was surely not sent is told everything anew.
pub(super) fn tell<R: Runtime>(here: &Core<R>, news: &Frame, nodes: &[NodeId]) {
    for node in nodes {
        if !send_news(here, *node, news) {
            here.told.with(|told| told.remove(node));
        }
    }
}

/// False if it was surely not sent.
fn send_news<R: Runtime>(here: &Core<R>, node: NodeId, news: &Frame) -> bool {
    here.peers
        .send(node, METADATA_CORE, Traffic::Urgent, news.encode())
}

pub(super) fn other_nodes<R: Runtime>(here: &Core<R>) -> Vec<NodeId> {
    here.shard.with(|shard| {
        let nodes = shard.image.nodes().map(|node| node.id);
        nodes.filter(|node| *node != here.node).collect()
    })
}

/// A connection of this core to a broker came up, or the last one went down.
pub(crate) fn peer_changed<R: Runtime>(here: &Rc<Core<R>>, node: NodeId, is_reachable: bool) {
    here.run(|_, fx| {
        fx.inputs.push(match is_reachable {
            true => In::Reachable { node },
            false => In::Unreachable { node },
        });
    });
    here.told.with(|told| told.remove(&node));
    if here.rt.core() == METADATA_CORE {
        let reached = Reached {
            is_reachable,
            since: here.rt.wall(),
            at: here.rt.now(),
        };
        copies::hear_reach(here, node, reached);
        here.post_to_others(|| Message::Reach(node, reached));
    }
    if !is_reachable {
        drop(here.pending.with(|pending| pending.lose(node)));
    }
}

/// Frames to a broker may have got lost while it could be reached. So it may have missed news.
pub(crate) fn peer_lost<R: Runtime>(here: &Rc<Core<R>>, node: NodeId) {
    here.run(|_, fx| fx.inputs.push(In::Doubted { node }));
    here.told.with(|told| told.remove(&node));
    // A question may have waited for a connection that could not be made: nothing else ends it before its time.
    if here.survey.with(|survey| survey.lost_since(node).is_some()) {
        drop(here.pending.with(|pending| pending.lose(node)));
    }
}

/// Another node says which partitions it leads. Gives what other cores may not know.
fn hear(known: &mut IdMap<GroupId, Leadership>, news: &[LeaderNews]) -> Vec<(GroupId, Leadership)> {
    let mut heard = Vec::new();
    for LeaderNews { group, leadership } in news {
        let before = known.get(group).copied().unwrap_or(Leadership::UNKNOWN);
        if leadership.leader.is_some() && leadership.epoch >= before.epoch {
            known.insert(*group, *leadership);
            heard.push((*group, *leadership));
        }
    }
    heard
}

/// What all other nodes should know.
fn led_here<R: Runtime>(shard: &Shard<R>) -> Vec<LeaderNews> {
    let led = shard.replicas.keys().map(|group| LeaderNews {
        group: *group,
        leadership: shard.leadership(*group),
    });
    led.filter(|news| news.leadership.leader == Some(shard.site.node))
        .collect()
}
