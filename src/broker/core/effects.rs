//! Carries out the effects of a step, after the step has given the shard back.

use std::mem::take;
use std::rc::Rc;

use super::core::Core;
use super::{announce, jobs, peers};
use crate::shard::lifecycle::applied;
use crate::step::effects::Effects;
use crate::step::message::Message;

/// A list keeps room for so many effects.
const KEPT_MAX: usize = 1024;

/// Leaves them empty.
pub(super) fn carry_out(here: &Rc<Core>, effects: &mut Effects) {
    if let Some(why) = effects.fatal.take()
        && !here.stopping()
    {
        panic!("{why}");
    }
    drain(&mut effects.peers, |(to, message)| {
        peers::send_raft(here, to, message)
    });
    drain(&mut effects.nodes, |node| here.peers.know(&node));
    if !effects.removed.is_empty() || !effects.deleted.is_empty() {
        let nodes = take(&mut effects.removed);
        let groups = take(&mut effects.deleted);
        here.shard.with(|shard| {
            shard.status_mut().forget(&nodes, &groups);
            shard.findings_mut().forget(&groups);
        });
    }
    drain(&mut effects.metadata, |update| {
        here.post_to_others(|| Message::Metadata(update.clone()))
    });
    if !effects.leaders.is_empty() {
        let leaders = take(&mut effects.leaders);
        let resigned = &effects.resigned;
        here.post_to_others(|| Message::Leaders(leaders.clone()));
        announce::tell_nodes(here, &leaders);
        if !resigned.is_empty() {
            here.post_to_others(|| Message::Resigned(here.node, resigned.clone()));
            announce::tell_resigned(here, resigned, &here.other_nodes());
        }
    }
    effects.resigned.clear();
    drain(&mut effects.applied, |(to, version)| {
        if to == here.rt.core() {
            here.run(|shard, fx| applied(shard, to, version, fx))
        } else {
            here.post(to, Message::MetadataApplied { version })
        }
    });
    drain(&mut effects.replies, |(to, reply)| here.deliver(to, reply));
    drain(&mut effects.jobs, |job| jobs::spawn(here, job));
    if take(&mut effects.flush) {
        here.proposals.notify();
    }
}

fn drain<T>(list: &mut Vec<T>, each: impl FnMut(T)) {
    if !list.is_empty() {
        list.drain(..).for_each(each);
        list.shrink_to(KEPT_MAX);
    }
}
