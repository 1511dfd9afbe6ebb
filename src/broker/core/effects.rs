//! Executes the effects of a step, after the step has released the shard.

use std::mem::take;
use std::rc::Rc;

use super::core::Core;
use super::{announce, jobs, peers};
use crate::shard::lifecycle::applied;
use crate::step::effects::Effects;
use crate::step::message::Message;

/// The number of elements for which a list of effects keeps its memory between steps.
const KEPT_MAX/*>RETAINED_CAPACITY_MAX*/: usize = 1024;

/// Executes all effects of a step, and leaves `effects` empty: sends messages and replies, and
/// spawns jobs.
///
/// # Panics
/// If the step has reported a fatal error, unless the node is already stopping.
pub(super) fn carry_out/*>execute*/(core: &Rc<Core>, effects: &mut Effects) {
    if let Some(reason) = effects.fatal.take()
        && !core.stopping()
    {
        panic!("{reason}");
    }
    drain(&mut effects.peers, |(to, message)| {
        peers::send_raft(core, to, message)
    });
    drain(&mut effects.nodes, |node| core.peers.know(&node));
    if !effects.removed.is_empty() || !effects.deleted.is_empty() {
        let nodes = take(&mut effects.removed);
        let groups = take(&mut effects.deleted);
        core.shard.with(|shard| {
            shard.status_mut().forget(&nodes, &groups);
            shard.findings_mut().forget(&groups);
        });
    }
    drain(&mut effects.metadata, |update| {
        core.post_to_others(|| Message::Metadata(update.clone()))
    });
    if !effects.leaders.is_empty() {
        let leaders = take(&mut effects.leaders);
        let resigned = &effects.resigned;
        core.post_to_others(|| Message::Leaders(leaders.clone()));
        announce::tell_nodes(core, &leaders);
        if !resigned.is_empty() {
            core.post_to_others(|| Message::Resigned(core.node, resigned.clone()));
            announce::tell_resigned(core, resigned, &core.other_nodes());
        }
    }
    effects.resigned.clear();
    drain(&mut effects.applied, |(to, version)| {
        if to == core.rt.core() {
            core.run(|shard, effects| applied(shard, to, version, effects))
        } else {
            core.post(to, Message::MetadataApplied { version })
        }
    });
    drain(&mut effects.replies, |(to, reply)| core.deliver(to, reply));
    drain(&mut effects.jobs, |job| jobs::spawn(core, job));
    if take(&mut effects.flush) {
        core.proposals.notify();
    }
}

/// Passes each element of `list` to `handle`, and leaves the list empty with a bounded capacity.
fn drain<T>(list: &mut Vec<T>, handle: impl FnMut(T)) {
    if !list.is_empty() {
        list.drain(..).for_each(handle);
        list.shrink_to(KEPT_MAX);
    }
}
