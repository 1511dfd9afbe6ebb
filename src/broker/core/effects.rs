//! Executes the effects of a step, after the step has released the shard.

use std::mem::take;
use std::rc::Rc;

use super::core::Core;
use super::{announce, jobs, raft_sender, watches};
use crate::step::effects::Effects;
use crate::step::message::MeshMessage;

/// The number of elements for which a list of effects keeps its memory between steps.
const RETAINED_CAPACITY_MAX: usize = 1024;

/// Executes all effects of a step, and leaves `effects` empty: sends messages and replies, and
/// spawns jobs.
///
/// # Panics
/// If the step has reported a fatal error, unless the node is already stopping.
pub(super) fn execute(core: &Rc<Core>, effects: &mut Effects) {
    if let Some(reason) = effects.fatal_error.take()
        && !core.is_shutting_down()
    {
        panic!("{reason}");
    }

    if !effects.raft_messages.is_empty() {
        raft_sender::send(core, &effects.raft_messages);
        drain(&mut effects.raft_messages, drop);
    }

    drain(&mut effects.updated_nodes, |node| core.peers.update_node(&node));
    if !effects.removed_nodes.is_empty() || !effects.deleted_groups.is_empty() {
        let nodes = take(&mut effects.removed_nodes);
        let groups = take(&mut effects.deleted_groups);
        core.shard.with(|shard| {
            shard.status_mut().forget(&nodes, &groups);
            shard.findings_mut().remove_groups(&groups);
        });
    }

    drain(&mut effects.metadata_updates, |update| {
        core.post_to_other_cores(|| MeshMessage::Metadata(update.clone()))
    });

    if !effects.leader_changes.is_empty() {
        let leaders = take(&mut effects.leader_changes);
        let resigned = &effects.resigned_groups;
        core.post_to_other_cores(|| MeshMessage::Leaders(leaders.clone()));
        announce::announce_new_leaders(core, &leaders);
        if !resigned.is_empty() {
            let epoch_of = |group| core.view(|view| view.leadership(group).epoch);
            let with_epochs = || resigned.iter().map(|group| (*group, epoch_of(*group))).collect();
            core.post_to_other_cores(|| MeshMessage::Resigned(core.node, with_epochs()));
            announce::announce_resignations(core, resigned, &core.other_nodes());
        }
    }
    effects.resigned_groups.clear();

    drain(&mut effects.applied_updates, |(to, version)| {
        if to == core.rt.core() {
            core.run(|shard, effects| shard.handle_update_applied(to, version, effects))
        } else {
            core.post(to, MeshMessage::MetadataApplied { version })
        }
    });

    drain(&mut effects.replies, |(to, reply)| core.deliver_reply(to, reply));
    drain(&mut effects.watch_notices, |notice| watches::deliver_notice(core, notice));

    drain(&mut effects.jobs, |job| jobs::spawn(core, job));
    if take(&mut effects.needs_flush) {
        core.proposals_ready.notify();
    }
}

/// Passes each element of `list` to `handle`, and leaves the list empty with a bounded capacity.
fn drain<T>(list: &mut Vec<T>, handle: impl FnMut(T)) {
    if !list.is_empty() {
        list.drain(..).for_each(handle);
        list.shrink_to(RETAINED_CAPACITY_MAX);
    }
}
