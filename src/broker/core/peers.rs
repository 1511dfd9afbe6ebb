//! Sends Raft messages and questions to other nodes.
//!
//! Any frame may get lost. Raft repeats its messages, and a question ends with its time limit or with the connection.

use std::time::Duration;

use corelog_base::{CoreId, GroupId, NodeId};
use corelog_cluster::{LEVELS, core_of};
use corelog_consensus::PeerMessage;
use corelog_rt::local::Receiver;
use corelog_rt::timeout;

use super::core::{Closing, Core};
use super::transport::Traffic;
use crate::remote::{Answer, Forwarded, Frame, Question};
use crate::step::message::Reply;

/// A question that has no answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unanswered {
    /// It was never sent.
    Unsent,
    /// It may have been heard, and done.
    Lost,
}

pub(crate) fn send_raft(here: &Core, to: NodeId, message: PeerMessage) {
    let core = core_there(here, to, message.group());
    let traffic = if message.is_of_log() {
        Traffic::Bulk
    } else {
        Traffic::Urgent
    };
    // Raft sends again what is lost.
    here.peers
        .send(to, core, traffic, Frame::Raft(message).encode());
}

/// The core that owns a group on another node. A node that is not registered has only the
/// metadata's. A wrong answer costs a hop there, and no more.
pub(crate) fn core_there(here: &Core, node: NodeId, group: GroupId) -> CoreId {
    let cores = here.view(|view| view.image.node(node).map(|n| n.cores));
    core_of(group, cores.unwrap_or(1))
}

/// Whether a node runs a version that knows a level. One that has not registered may know the lowest only.
pub(crate) fn knows(here: &Core, node: NodeId, level: u16) -> bool {
    let known = here.view(|view| {
        let node = view.image.node(node);
        node.map(|node| *node.versions.end())
    });
    level <= *LEVELS.start() || known.is_some_and(|known| known >= level)
}

/// Asks a core of another broker, and waits for its answer at most for `limit`.
pub(crate) async fn ask_node(
    here: &Core,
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
pub(super) fn question_to(
    here: &Core,
    node: NodeId,
    core: CoreId,
    question: Question,
) -> Option<(Closing<'_>, Receiver<Reply>)> {
    if !knows(here, node, question.level()) {
        return None;
    }
    let (slot, receiver) = here.pending.with(|pending| pending.open_to(node));
    let open = here.closing(slot);
    let traffic = match question {
        Question::Forwarded(Forwarded::Append(..)) => Traffic::Bulk,
        _ => Traffic::Urgent,
    };
    let frame = Frame::Question {
        core: here.rt.core(),
        slot,
        question,
    };
    let is_sent = here.peers.send(node, core, traffic, frame.encode());
    is_sent.then_some((open, receiver))
}
