//! Keeps a core's believed time up to date, and warns of a host's clock that differs.

use std::ops::Range;

use corelog_base::TimestampMs;

use super::shard::Shard;
use crate::metadata::quorum_read::{SKEW_MS_MAX, Witness, compare, members};
use crate::status::findings::{Finding, FindingKind, Subject};
use crate::step::message::METADATA_CORE;

const CLOCK: FindingKind = FindingKind::warning("clock");
const CLOCK_JUMP: FindingKind = FindingKind::warning("clock_jump");

/// To be called once a second.
pub(super) fn look(shard: &mut Shard) {
    if !shard.view().has_peers() {
        shard.site.clock.forget_peers();
        shard.findings.clear(CLOCK, Subject::Node);
    }
    shard.site.look_at_clock();
    // The other nodes may yet confirm the clock of a node that starts.
    if shard.site.core() != METADATA_CORE || !shard.boot.is_ready() {
        return;
    }
    let rt = &shard.site.rt;
    let why = shard.site.clock.jump_ms(rt.now(), rt.wall()).map(|ahead_ms| {
        format!(
            "its clock is {} the time that it believes: the clock has jumped, or the node was stopped for long. It follows \
             the clock within an hour, and deletes by it from then on. If the clock is wrong, set it right before",
            skew(ahead_ms)
        )
    });
    if let (Some(why), None) = (&why, shard.findings.why(CLOCK_JUMP, Subject::Node)) {
        tracing::warn!(node = shard.site.node.0, "{why}");
    }
    shard
        .findings
        .put(CLOCK_JUMP, Subject::Node, why.map(Finding::new));
}

/// `own` is what the wall clock said before and after the others were asked.
pub(crate) fn hear(shard: &mut Shard, witnesses: &[Witness], own: Range<TimestampMs>) {
    let Some(compared) = compare(&members(&shard.image), witnesses) else {
        return;
    };
    let site = &mut shard.site;
    site.clock.hear(compared, site.rt.now(), site.rt.wall());
    site.look_at_clock();
    let Some(reached) = compared.reached.filter(|_| site.core() == METADATA_CORE) else {
        return;
    };
    let ahead_ms = own.start.0.saturating_sub(reached.0);
    let behind_ms = reached.0.saturating_sub(own.end.0);
    let (ahead_ms, outcome) = if ahead_ms > behind_ms {
        (ahead_ms, "age goes by that time")
    } else {
        (
            behind_ms.saturating_neg(),
            "it deletes old records that much later",
        )
    };
    let finding = (ahead_ms.saturating_abs() > SKEW_MS_MAX).then(|| {
        let skew = skew(ahead_ms);
        Finding::new(format!(
            "its clock is {skew} the time that a majority of the nodes believes; {outcome}"
        ))
    });
    shard.findings.put(CLOCK, Subject::Node, finding);
}

fn skew(ahead_ms: i64) -> String {
    let side = if ahead_ms < 0 { "behind" } else { "ahead of" };
    match ahead_ms.unsigned_abs() / 60_000 {
        minutes @ ..120 => format!("{minutes} min {side}"),
        minutes => format!("{} h {side}", (minutes + 30) / 60),
    }
}
