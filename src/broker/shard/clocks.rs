//! Keeps a core's steady clock up to date, and warns if the host's clock differs from it or from
//! the clocks of the other hosts.

use std::ops::{Range, RangeInclusive};

use corelog_base::TimestampMs;
use corelog_metrics::{Finding, FindingKind, FindingSubject};

use super::shard::Shard;
use crate::metadata::quorum_read::{CLOCK_SKEW_MS_MAX, QuorumReadResponse, cluster_time};
use crate::step::message::METADATA_CORE;

/// The health warning for a host clock that differs from those of the other hosts.
const CLOCK_SKEW: FindingKind = FindingKind::warning("clock");
/// The health warning for a host clock that has jumped away from the node's steady time.
const CLOCK_JUMP: FindingKind = FindingKind::warning("clock_jump");

/// The message about a jump forward that most nodes share. It has no number, so that it is equal on
/// all nodes and health shows it once.
const SHARED_JUMP_MESSAGE: &str = "the cluster was stopped for over 5 minutes, or its clocks were set forward together. \
    If the clocks are right, nothing needs doing: retention catches up within an hour. Otherwise correct them before then";

const MS_PER_MINUTE: u64 = 60_000;
/// The smallest clock difference that is shown in hours.
const SHOW_HOURS_FROM_MINUTES: u64 = 120;

impl Shard {
    /// Returns the time in the last deletion permit, or 0 before the first.
    pub(crate) fn permit_time(&self) -> TimestampMs {
        self.maintenance.permit_time()
    }

    /// Updates the steady clock from the host's clock, and sets or clears the warning about a jump.
    /// Called once per second.
    pub(super) fn check_host_clock(&mut self) {
        if !self.view().has_peers() {
            self.env.clock.forget_peers();
            self.findings.clear(CLOCK_SKEW, FindingSubject::Node);
        }
        self.env.update_clock();

        // Don't warn during startup, because the other nodes may still confirm the clock.
        if self.env.core() != METADATA_CORE || !self.boot.is_ready() {
            return;
        }

        let rt = &self.env.rt;
        let findings = &mut self.findings;
        let mut was_reported = false;
        for subject in [FindingSubject::Node, FindingSubject::Cluster] {
            was_reported |= findings.message(CLOCK_JUMP, subject).is_some();
            findings.clear(CLOCK_JUMP, subject);
        }

        let Some(ahead_ms) = self.env.clock.jump_ms(rt.now(), rt.wall()) else {
            return;
        };
        let message = format!(
            "its clock is {} the time that the node uses: the clock has jumped, or the node was stopped for a long time. \
             If the clock is right, nothing needs doing: retention uses it within an hour. Otherwise correct it before then",
            format_skew(ahead_ms)
        );
        if !was_reported {
            tracing::warn!(node = self.env.node.0, "{message}");
        }

        let majority_time = self.env.clock.majority_wall_time(rt.now());
        let is_shared = majority_time
            .is_some_and(|time| rt.wall().0.saturating_sub(time.0) <= CLOCK_SKEW_MS_MAX);
        if ahead_ms > 0 && is_shared {
            findings.set(CLOCK_JUMP, FindingSubject::Cluster, Finding::new(SHARED_JUMP_MESSAGE));
        } else {
            findings.set(CLOCK_JUMP, FindingSubject::Node, Finding::new(message));
        }
    }

    /// Adjusts the steady clock to the times in the responses to a quorum read, and sets or clears
    /// the warning about skew. `local_wall` is the local wall-clock time before and after the read.
    pub(crate) fn update_cluster_time(
        &mut self,
        responses: &[QuorumReadResponse],
        local_wall: Range<TimestampMs>,
    ) {
        let Some(comparison) = cluster_time(&self.image, responses) else {
            return;
        };

        let env = &mut self.env;
        env.clock.apply_cluster_time(comparison, env.rt.now(), env.rt.wall());
        env.update_clock();

        // Compare wall clocks with each other. The steady times all lag after a stop of the
        // cluster.
        if let Some(reached) = comparison.wall_lower_bound
            && env.core() == METADATA_CORE
        {
            let message = describe_skew(&local_wall, &(reached..=comparison.wall_upper_bound));
            self.findings.set_or_clear(CLOCK_SKEW, FindingSubject::Node, message.map(Finding::new));
        }
    }
}

/// Returns the warning for a host clock that differs from the others. A majority of the clocks has
/// reached the start of `majority`, and a majority has not passed its end.
fn describe_skew(
    local_wall: &Range<TimestampMs>,
    majority: &RangeInclusive<TimestampMs>,
) -> Option<String> {
    // The other clocks were read at some point during `local_wall`, so only a difference beyond
    // that interval counts.
    let ahead_of_most_ms = local_wall.start.0.saturating_sub(majority.end().0);
    let behind_most_ms = majority.start().0.saturating_sub(local_wall.end.0);
    let ahead_of_some_ms = local_wall.start.0.saturating_sub(majority.start().0);

    let (skew_ms, explanation) = if ahead_of_most_ms > CLOCK_SKEW_MS_MAX {
        (ahead_of_most_ms, "the clocks of most nodes, by which retention goes: correct it")
    } else if behind_most_ms > CLOCK_SKEW_MS_MAX {
        (
            -behind_most_ms,
            "the clocks of most nodes, so it deletes old records that much later: correct it",
        )
    } else if ahead_of_some_ms > CLOCK_SKEW_MS_MAX {
        (
            ahead_of_some_ms,
            "another node's, and too few nodes agree to show which is right: check all clocks",
        )
    } else {
        return None;
    };

    Some(format!("its clock is {} {explanation}", format_skew(skew_ms)))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_shows_that_a_clock_is_wrong() {
        let minute = |number: i64| TimestampMs(number * 60_000);
        let describe = |local, reached, not_passed| {
            describe_skew(&(minute(local)..minute(local)), &(minute(reached)..=minute(not_passed)))
        };

        assert_eq!([describe(9, 8, 8), describe(0, 0, 9)], [None, None]);
        for (message, expected) in [
            (describe(9, 0, 0), "9 min ahead of the clocks of most nodes"),
            (describe(0, 9, 9), "9 min behind the clocks of most nodes"),
            (describe(9, 0, 9), "9 min ahead of another node's"),
        ] {
            assert!(message.unwrap().contains(expected), "{expected}");
        }
    }
}
