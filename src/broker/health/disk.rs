//! What a core's disk means for the cluster's health.

use corelog_rt::Runtime;

use crate::findings::{Finding, FindingKind, Findings, Subject};
use crate::shard::Shard;

const DISK_FULL: FindingKind = FindingKind::problem("disk_full");

pub(super) fn find<R: Runtime>(shard: &Shard<R>, found: &mut Findings) {
    if shard.site.log.is_stalled() {
        let why = "its disk is full, so it takes no records: free some space, or delete records";
        found.set(DISK_FULL, Subject::Node, Finding::new(why));
    }
}
