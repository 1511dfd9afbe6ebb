//! Starts the background loops of tiered storage.

use std::rc::Rc;

use crate::core::core::Core;

/// Spawns this core's loops at the first call that finds the metadata complete and with a bucket.
/// The core's upkeep calls this every second.
pub(crate) fn start_once_configured(core: &Rc<Core>) {
    let is_configured =
        core.view(|view| view.image.tier_location().is_some() && view.boot.is_complete());
    if is_configured && !core.tier.has_started.replace(true) {
        spawn_loops(core);
    }
}

fn spawn_loops(core: &Rc<Core>) {
    tracing::debug!(core = core.rt.core().0, "tiered storage starts");
    core.spawn_tier_task(super::retention::retention_read_loop(Rc::clone(core)));
}
