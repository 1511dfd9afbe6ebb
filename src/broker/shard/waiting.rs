//! Answers producers that have waited too long, so that their batches and requests take nothing any more.

use corelog_rt::Runtime;

use crate::effects::Effects;
use crate::replica;
use crate::replica::COMMIT_WAIT_MAX;
use crate::shard::Shard;
use crate::visits::ItemId;

/// A core may have many thousands of replicas, so they are looked at only if there is such a producer.
pub(super) fn end_waits<R: Runtime>(shard: &mut Shard<R>, fx: &mut Effects) {
    let now = shard.site.rt.now();
    let timed_out = shard.produces.timed_out(now);
    let oldest = shard.produces.oldest();
    if timed_out.is_empty() && oldest.is_none_or(|at| now.since(at) < COMMIT_WAIT_MAX) {
        return;
    }
    let waiting = shard.replicas.iter().filter(|(_, r)| replica::has_waits(r));
    let is_over = |item: ItemId| timed_out.contains(&item.visit());
    for id in waiting.map(|(id, _)| *id).collect::<Vec<_>>() {
        shard.with(id, fx, |one, cx| replica::end_waits(one, &is_over, cx));
    }
}
