//! All findings of one core.

use corelog_rt::Runtime;

use crate::findings::{Reported, Summary, merge};
use crate::shard::Shard;

/// Those that were set, and those that are derived. Each source of derived findings has a line here.
pub(crate) fn report<R: Runtime>(shard: &Shard<R>) -> Vec<Reported> {
    let mut found = shard.findings.clone();
    super::disk::find(shard, &mut found);
    super::replicas::find(shard, &mut found);
    super::settings::find(shard, &mut found);
    found.report(shard.site.node, &shard.image)
}

/// The same, grouped and bounded.
pub(crate) fn summaries<R: Runtime>(shard: &Shard<R>) -> Vec<Summary> {
    merge(report(shard).into_iter().map(Summary::from))
}
