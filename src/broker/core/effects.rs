//! Carries out the effects of a step, after the step has given the shard back.

use std::rc::Rc;

use super::core::Core;
use super::{announce, jobs, peers};
use crate::effects::Effects;
use crate::message::Message;
use crate::shard::lifecycle::applied;

pub(super) fn carry_out(here: &Rc<Core>, effects: Effects) {
    let me = here.rt.core();
    if let Some(why) = effects.fatal
        && !here.stopping()
    {
        panic!("{why}");
    }
    for (to, message) in effects.peers {
        peers::send_raft(here, to, message);
    }
    for node in effects.nodes {
        here.peers.know(&node);
    }
    if !effects.removed.is_empty() || !effects.deleted.is_empty() {
        let (nodes, groups) = (effects.removed, effects.deleted);
        here.shard.with(|shard| {
            shard.status_mut().forget(&nodes, &groups);
            shard.findings_mut().forget(&groups);
        });
    }
    for update in effects.metadata {
        here.post_to_others(|| Message::Metadata(update.clone()));
    }
    if !effects.leaders.is_empty() {
        here.post_to_others(|| Message::Leaders(effects.leaders.clone()));
        announce::tell_nodes(here, &effects.leaders);
        let resigned = effects.resigned;
        if !resigned.is_empty() {
            here.post_to_others(|| Message::Resigned(here.node, resigned.clone()));
            announce::tell_resigned(here, &resigned, &here.other_nodes());
        }
    }
    for (to, version) in effects.applied {
        if to == me {
            here.run(|shard, fx| applied(shard, me, version, fx));
        } else {
            here.post(to, Message::MetadataApplied { version });
        }
    }
    for (to, reply) in effects.replies {
        here.deliver(to, reply);
    }
    for job in effects.jobs {
        jobs::spawn(here, job);
    }
    if effects.flush {
        here.proposals.notify();
    }
}
