//! Compares the two logs of one partition, without I/O.

use std::time::Duration;

use corelog_base::{
    LastCaughtUp, MirrorPartitionStatus, MirrorReport, MirrorRole, MirrorTarget, MirroringState,
    Offset,
};
use corelog_client::TopicPartition;

use super::logs::LogState;
use crate::difference::SwitchDirection;
use crate::{Difference, Severity};

/// The largest lag with which a switch may start. Producers are fenced until the lag is gone.
const LAG_MAX: Duration = Duration::from_secs(5);
/// The remedy for a difference that the mirror process resolves by itself.
pub(super) const PENDING_REMEDY: &str =
    "A planned switch waits for that, and needs 'corelog mirror run'.";

/// The logs of one partition at the old and the new primary.
pub(super) struct LogPair<'a> {
    pub partition: &'a TopicPartition,
    pub direction: SwitchDirection,
    /// The log at the cluster that accepts writes before the switch. It was read after `new`.
    pub old: &'a LogState,
    /// The log at the cluster that accepts writes after the switch.
    pub new: &'a LogState,
}

impl LogPair<'_> {
    /// Returns the differences of a partition whose records flow to the new primary.
    /// `reporting_cluster` is the id of the new primary, or of the old one if the new one is Kafka.
    pub(super) fn differences(&self, reporting_cluster: &str) -> Vec<Difference> {
        let mut differences = Vec::from_iter(self.check_mirror_process(reporting_cluster));
        differences.extend(self.check_reappearing_records());
        differences.extend(self.check_deleted_early());
        differences.extend(self.check_skipped_offsets());
        differences.extend(self.check_ends());
        differences.extend(self.check_last_caught_up());

        for status in [&self.old.mirror_status, &self.new.mirror_status].into_iter().flatten() {
            let warning = status.hold.and_then(|hold| hold.warning(status.role));
            differences.extend(
                warning.map(|warning| self.difference_from_text(Severity::Warning, &warning)),
            );
        }

        differences
    }

    /// Returns whether the old primary's log may end in a compaction gap: the mirror is shorter,
    /// but its process reports a message and no lag.
    pub(super) fn may_end_in_gap(&self) -> bool {
        let report = self.new.mirror_status.as_ref().and_then(fresh_report);
        self.new.end < self.old.end
            && report.is_some_and(|report| {
                report.state == MirroringState::Running
                    && report.lag_records == 0
                    && !report.message.is_empty()
            })
    }

    /// Returns the status from the cluster that receives the mirror process's reports.
    fn reported_status(&self) -> Option<&MirrorPartitionStatus> {
        self.new.mirror_status.as_ref().or(self.old.mirror_status.as_ref())
    }

    /// Returns a fatal difference if the mirror process is silent, lagging or not running, and so
    /// won't finish this partition soon.
    fn check_mirror_process(&self, cluster_id: &str) -> Option<Difference> {
        let status = self.reported_status()?;
        let Some(report) = fresh_report(status) else {
            let silent = self.difference(Severity::Fatal, "no mirror process reports on it");
            return Some(silent.with_remedy("Start 'corelog mirror run'.").transient());
        };

        // Only records below the last stable offset are mirrored back to Kafka, and the failback
        // aborts the transaction.
        let waits_for_transaction = self.new.mirror_status.is_none()
            && self.new.end == self.old.last_stable
            && self.old.last_stable < self.old.end;

        let difference = match report.state {
            MirroringState::Running | MirroringState::Retrying if waits_for_transaction => {
                return None;
            }
            MirroringState::Running if report.lag <= LAG_MAX => return None,
            MirroringState::Running => {
                let message = format!("the lag is {:.1?}, above {LAG_MAX:?}", report.lag);
                self.difference(Severity::Fatal, &message)
                    .with_remedy("Wait until 'corelog mirror status' shows less.")
            }
            state => {
                let reason = report.explain(status.role, cluster_id);
                self.difference_from_text(
                    Severity::Fatal,
                    &format!("its state is '{}': {reason}", state.name()),
                )
            }
        };

        Some(difference.transient())
    }

    /// Returns a warning if the switch makes records readable that the old primary has deleted.
    pub(super) fn check_reappearing_records(&self) -> Option<Difference> {
        let (old_side, new_side) = self.direction.side_names();
        let range = format_offset_range(self.new.start, self.old.start.min(self.new.end))?;
        // These offsets may hold only fillers and markers.
        let message = format!(
            "the {new_side} may still have records within {range}, which the {old_side} has deleted"
        );
        let remedy = "If no client may read them, use 'corelog topic trim' after the switch.";
        Some(self.difference(Severity::Warning, &message).with_remedy(remedy))
    }

    /// Returns a difference for the records that the source has deleted, and that
    /// `failback --new-offsets` may skip.
    pub(super) fn check_records_not_resent(&self, target: &MirrorTarget) -> Option<Difference> {
        let mut difference = self.check_deleted_early()?;

        // Without reverse mirroring, the source's offsets after the promotion usually held other
        // records.
        if !target.reverse {
            difference.severity = Severity::Warning;
        }

        // The usual remedy is a trim. Here that could delete records that have yet to go back.
        Some(difference.with_remedy(
            "Records that the source once had may not be sent again. Save what you need with \
             'corelog consume' before you delete the topic at the destination.",
        ))
    }

    /// Returns a warning if the old primary deleted offsets before they were mirrored.
    fn check_skipped_offsets(&self) -> Option<Difference> {
        let (old_side, _) = self.direction.side_names();
        let (report, _) = self.reported_status()?.report.as_ref()?;
        let count = Some(report.skipped_offsets).filter(|count| *count > 0)?;

        let message =
            format!("the {old_side} has deleted {count} offsets before they were mirrored");
        let remedy = "No cluster has their records, and consumers pass over the gap.";
        Some(self.difference(Severity::Warning, &message).with_remedy(remedy))
    }

    /// Returns a difference if the new primary has deleted records that the old one still has.
    fn check_deleted_early(&self) -> Option<Difference> {
        let (old_side, new_side) = self.direction.side_names();
        let range = format_offset_range(self.old.start, self.new.start.min(self.old.end))?;

        // The new primary once accepted writes up to this offset. If it deleted records at that
        // time, its standby has kept them as a safeguard.
        let former_primary_end = match self.direction {
            SwitchDirection::ToDestination => {
                self.new.mirror_status.as_ref().map(|new| new.role_offset)
            }
            SwitchDirection::ToSource => {
                self.old.mirror_status.as_ref().and_then(|old| old.promotion_offset)
            }
        };
        let is_safeguard = Some(self.new.start) <= former_primary_end;
        let severity = if is_safeguard { Severity::Warning } else { Severity::Blocking };

        let message = format!("the {new_side} has deleted {range}, which the {old_side} still has");
        Some(self.difference(severity, &message).with_remedy(format!(
            "Let the consumers that need these records read them at the {old_side} first. \
             'corelog topic trim' there then ends the difference."
        )))
    }

    /// Returns a difference if the log ends or last stable offsets disagree, or if the mirror
    /// process has yet to confirm the end of a Kafka log.
    fn check_ends(&self) -> Option<Difference> {
        let (old_side, new_side) = self.direction.side_names();
        let pending = |message: String| {
            Some(self.difference(Severity::Pending, &message).with_remedy(PENDING_REMEDY))
        };

        if let Some(range) = format_offset_range(self.new.end, self.old.end) {
            return pending(format!("the {new_side} has yet to get {range}"));
        }

        if let Some(range) = format_offset_range(self.old.end, self.new.end) {
            let remedy = match self.direction {
                SwitchDirection::ToDestination => "'corelog mirror failover' keeps these records.",
                SwitchDirection::ToSource => "Use 'corelog mirror failback --new-offsets'.",
            };
            let ahead =
                self.difference(Severity::Fatal, &format!("only the {new_side} has {range}"));
            return Some(ahead.with_remedy(remedy).transient());
        }

        if self.new.mirror_status.is_none() {
            // Somebody else may have written to Kafka, so the mirror process must confirm its end.
            let confirmed =
                self.reported_status().and_then(fresh_report).and_then(|report| report.source_end);
            let end = self.old.end;
            if confirmed != Some(end) || self.new.last_stable < end {
                return pending(format!(
                    "the records below offset {end} are not yet confirmed at the {new_side}"
                ));
            }
        } else if self.new.last_stable < self.old.last_stable {
            let message = format!(
                "the transaction from offset {} on has ended at the {old_side}, but is open at the \
                 {new_side}, where a switch aborts it",
                self.new.last_stable
            );
            let remedy =
                "If it was committed, save its records with 'corelog consume --read-uncommitted'.";
            return Some(self.difference(Severity::Blocking, &message).with_remedy(remedy));
        }

        None
    }

    /// Returns a warning if it is unknown when the mirror was last caught up.
    fn check_last_caught_up(&self) -> Option<Difference> {
        let status = self.new.mirror_status.as_ref()?;
        if status.role != MirrorRole::Mirror
            || matches!(status.last_caught_up, LastCaughtUp::Ago(_))
        {
            return None;
        }

        let message = "it is not known when the mirror last had all records, so missed tombstones may go unnoticed";
        Some(
            self.difference(Severity::Warning, message)
                .with_remedy("The cluster stores that once 'corelog mirror run' has caught up."),
        )
    }

    /// Creates a difference that names this partition.
    fn difference(&self, severity: Severity, message: &str) -> Difference {
        Difference::for_partition(self.partition, severity, message)
    }

    /// Creates a difference from a text whose first sentence is the cause. The rest is the remedy.
    fn difference_from_text(&self, severity: Severity, text: &str) -> Difference {
        let text = text.trim_end_matches('.');
        let (cause, remedy) =
            text.split_once(". ").unwrap_or((text, "See the log of 'corelog mirror run'"));
        self.difference(severity, cause).with_remedy(format!("{remedy}."))
    }
}

/// Returns the mirror process's report, unless the process has been silent for too long.
fn fresh_report(status: &MirrorPartitionStatus) -> Option<&MirrorReport> {
    let (report, age) = status.report.as_ref()?;
    (*age < MirrorReport::SILENCE_MAX).then_some(report)
}

/// Formats the offsets `start..end` as an inclusive range, such as "offsets 5 to 7". Returns `None`
/// if the range is empty.
pub(crate) fn format_offset_range(start: Offset, end: Offset) -> Option<String> {
    (start < end).then(|| format!("offsets {start} to {}", end.plus(-1)))
}

/// Describes the offsets that are stranded or lost at a source whose log doesn't end at the
/// promotion offset. A partition that was added after the promotion has no promotion offset.
pub(crate) fn describe_divergence(
    promotion_offset: Option<Offset>,
    source_end: Offset,
) -> Option<String> {
    let promotion_offset = promotion_offset.unwrap_or_default();
    let stranded = format_offset_range(promotion_offset, source_end)
        .map(|range| format!("{range} are stranded at the source"));
    stranded.or_else(|| {
        format_offset_range(source_end, promotion_offset)
            .map(|range| format!("the source has lost {range}"))
    })
}
