//! What a core's disk means for the cluster's health.

use corelog_rt::Runtime;

use crate::findings::{Finding, FindingKind, Findings, Subject};
use crate::shard::Shard;

const DISK_FULL: FindingKind = FindingKind::problem("disk_full");

pub(super) fn find<R: Runtime>(shard: &Shard<R>, found: &mut Findings) {
    if shard.site.log.core_stats().disk_full {
        let why = "its disk is full up to its reserve, so it takes no records: free space, delete records or shorten retention";
        found.set(DISK_FULL, Subject::Node, Finding::new(why));
    }
}
