//! This node's configuration says something else than the cluster goes by.

use corelog_rt::Runtime;

use crate::findings::{Finding, FindingKind, Findings, Subject};
use crate::message::METADATA_CORE;
use crate::shard::Shard;

const SETTINGS: FindingKind = FindingKind::warning("settings");

pub(super) fn find<R: Runtime>(shard: &Shard<R>, found: &mut Findings) {
    if shard.site.core() != METADATA_CORE {
        return;
    }
    let overruled = shard.image.overruled();
    if !overruled.is_empty() {
        found.set(SETTINGS, Subject::Node, Finding::new(overruled.join("; ")));
    }
}
