//! Keeps a core's steady clock up to date, and warns if the host's clock differs from it or from
//! the cluster's time.

use std::ops::Range;

use corelog_base::TimestampMs;

use super::shard::Shard;
use crate::metadata::quorum_read::{
    CLOCK_SKEW_MS_MAX, QuorumReadResponse, majority_times, member_nodes,
};
use crate::status::findings::{Finding, FindingKind, FindingSubject};
use crate::step::message::METADATA_CORE;

/// The health warning for a host clock that differs from the cluster's time.
const CLOCK_SKEW: FindingKind = FindingKind::warning("clock");
/// The health warning for a host clock that has jumped away from the node's steady time.
const CLOCK_JUMP: FindingKind = FindingKind::warning("clock_jump");

const MS_PER_MINUTE: u64 = 60_000;
/// The smallest clock difference that is shown in hours.
const SHOW_HOURS_FROM_MINUTES: u64 = 120;

/// Updates the steady clock from the host's clock, and sets or clears the warning about a jump.
/// Called once per second.
pub(super) fn check_host_clock(shard: &mut Shard) {
    if !shard.view().has_peers() {
        shard.site.clock.forget_peers();
        shard.findings.clear(CLOCK_SKEW, FindingSubject::Node);
    }
    shard.site.update_clock();
    // Don't warn during startup, because the other nodes may still confirm the clock.
    if shard.site.core() != METADATA_CORE || !shard.boot.is_ready() {
        return;
    }
    let rt = &shard.site.rt;
    let message = shard.site.clock.jump_ms(rt.now(), rt.wall()).map(|ahead_ms| {
        format!(
            "its clock is {} the time that the node uses: the clock has jumped, or the node was stopped for a long time. \
             The node adopts the clock within an hour, and then uses it for retention. If the clock is wrong, correct it before then",
            format_skew(ahead_ms)
        )
    });
    if let (Some(message), None) = (
        &message,
        shard.findings.message(CLOCK_JUMP, FindingSubject::Node),
    ) {
        tracing::warn!(node = shard.site.node.0, "{message}");
    }
    shard
        .findings
        .set_or_clear(CLOCK_JUMP, FindingSubject::Node, message.map(Finding::new));
}

/// Adjusts the steady clock to the times in the responses to a quorum read, and sets or clears the
/// warning about skew. `local_wall` is the local wall-clock time before and after the read.
pub(crate) fn update_cluster_time(
    shard: &mut Shard,
    responses: &[QuorumReadResponse],
    local_wall: Range<TimestampMs>,
) {
    let Some(comparison) = majority_times(&member_nodes(&shard.image), responses) else {
        return;
    };
    let site = &mut shard.site;
    site.clock
        .apply_cluster_time(comparison, site.rt.now(), site.rt.wall());
    site.update_clock();
    let Some(cluster_time) = comparison
        .lower_bound
        .filter(|_| site.core() == METADATA_CORE)
    else {
        return;
    };
    // The other clocks were read at some point during the quorum read, so only a difference beyond
    // that interval counts.
    let ahead_ms = local_wall.start.0.saturating_sub(cluster_time.0);
    let behind_ms = cluster_time.0.saturating_sub(local_wall.end.0);
    let (skew_ms, consequence) = if ahead_ms > behind_ms {
        (
            ahead_ms,
            "the age of records is measured by the cluster's time",
        )
    } else {
        (
            behind_ms.saturating_neg(),
            "it deletes old records that much later",
        )
    };
    let finding = (skew_ms.saturating_abs() > CLOCK_SKEW_MS_MAX).then(|| {
        let skew = format_skew(skew_ms);
        Finding::new(format!(
            "its clock is {skew} the cluster's time, on which a majority of the nodes agrees; {consequence}"
        ))
    });
    shard
        .findings
        .set_or_clear(CLOCK_SKEW, FindingSubject::Node, finding);
}

/// Formats a clock difference for a message, such as "5 min behind" or "3 h ahead of".
fn format_skew(ahead_ms: i64) -> String {
    let side = if ahead_ms < 0 { "behind" } else { "ahead of" };
    match ahead_ms.unsigned_abs() / MS_PER_MINUTE {
        minutes @ ..SHOW_HOURS_FROM_MINUTES => format!("{minutes} min {side}"),
        // Round to the nearest hour.
        minutes => format!("{} h {side}", (minutes + 30) / 60),
    }
}
