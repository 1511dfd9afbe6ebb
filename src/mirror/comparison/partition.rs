//! Compares the two logs of one partition, without I/O.

use std::time::Duration;

use corelog_base::{
    CopyState, LastLevel, MirrorReport, MirrorStanding, MirrorTarget, Offset, Role,
};
use corelog_client::TopicPartition;

use super::logs::Log;
use crate::difference::SwitchDirection;
use crate::{Difference, Severity};

/// Producers stop until the lag is gone, so no switch starts with more.
const LAG_MAX: Duration = Duration::from_secs(5);
pub(super) const WAITS_FOR_RUN: &str =
    "A planned switch waits for that, and needs 'corelog mirror run'.";

/// A partition in both clusters.
pub(super) struct LogPair<'a> {
    pub at: &'a TopicPartition,
    pub direction: SwitchDirection,
    /// At the cluster that takes the writes before the switch. It was read after `new`.
    pub old: &'a Log,
    pub new: &'a Log,
}

impl LogPair<'_> {
    /// The differences of a partition whose records flow to the new primary. `reporting_cluster`
    /// is the id of the new primary, or of the old one if the new one is Kafka.
    pub(super) fn differences(&self, reporting_cluster: &str) -> Vec<Difference> {
        let mut found = Vec::from_iter(self.unready(reporting_cluster));
        found.extend(self.undeleted());
        found.extend(self.deleted_early());
        found.extend(self.skipped());
        found.extend(self.unequal_ends());
        found.extend(self.unknown_level());
        for standing in [&self.old.standing, &self.new.standing]
            .into_iter()
            .flatten()
        {
            let warning = standing.hold.and_then(|hold| hold.warning(standing.role));
            found.extend(warning.map(|warning| self.explained(Severity::Warning, &warning)));
        }
        found
    }

    /// Whether the mirror process reports no lag and a remark, although the ends differ.
    pub(super) fn may_end_in_gap(&self) -> bool {
        let report = self.new.standing.as_ref().and_then(fresh_report);
        self.new.end < self.old.end
            && report.is_some_and(|report| {
                report.state == CopyState::Running
                    && report.lag_records == 0
                    && !report.message.is_empty()
            })
    }

    /// The standing that has the reports of the mirror process.
    fn reported(&self) -> Option<&MirrorStanding> {
        self.new.standing.as_ref().or(self.old.standing.as_ref())
    }

    /// Why the mirror process can't be counted on to finish this partition soon.
    fn unready(&self, cluster_id: &str) -> Option<Difference> {
        let standing = self.reported()?;
        let Some(report) = fresh_report(standing) else {
            let silent = self.difference(Severity::Fatal, "no mirror process reports on it");
            return Some(
                silent
                    .with_remedy("Start 'corelog mirror run'.")
                    .transient(),
            );
        };
        // Only decided records go back to Kafka, and the failback aborts the transaction.
        let waits_for_transaction = self.new.standing.is_none()
            && self.new.end == self.old.last_stable
            && self.old.last_stable < self.old.end;
        let difference = match report.state {
            CopyState::Running | CopyState::Retrying if waits_for_transaction => return None,
            CopyState::Running if report.lag <= LAG_MAX => return None,
            CopyState::Running => {
                let message = format!("the lag is {:.1?}, above {LAG_MAX:?}", report.lag);
                self.difference(Severity::Fatal, &message)
                    .with_remedy("Wait until 'corelog mirror status' shows less.")
            }
            state => {
                let why = report.explain(standing.role, cluster_id);
                self.explained(
                    Severity::Fatal,
                    &format!("its state is '{}': {why}", state.name()),
                )
            }
        };
        Some(difference.transient())
    }

    /// The records that a switch makes readable again.
    pub(super) fn undeleted(&self) -> Option<Difference> {
        let (old_side, new_side) = self.direction.side_names();
        let range = offsets(self.new.start, self.old.start.min(self.new.end))?;
        // These offsets may hold only fillers and markers.
        let message = format!(
            "the {new_side} may still have records within {range}, which the {old_side} has deleted"
        );
        let remedy = "If no client may read them, use 'corelog topic trim' after the switch.";
        Some(
            self.difference(Severity::Warning, &message)
                .with_remedy(remedy),
        )
    }

    /// The records that the source has deleted, and that `failback --new-offsets` may pass over.
    pub(super) fn not_sent_again(&self, target: &MirrorTarget) -> Option<Difference> {
        let mut difference = self.deleted_early()?;
        // Without a way back, the source's offsets after the promotion usually held other records.
        if !target.reverse {
            difference.severity = Severity::Warning;
        }
        // The usual remedy is a trim. Here that could delete records that have yet to go back.
        Some(difference.with_remedy(
            "Records that the source once had may not be sent again. Save what you need with \
             'corelog consume' before you delete the topic at the destination.",
        ))
    }

    fn skipped(&self) -> Option<Difference> {
        let (old_side, _) = self.direction.side_names();
        let (report, _) = self.reported()?.report.as_ref()?;
        let count = Some(report.skipped_offsets).filter(|count| *count > 0)?;
        let message =
            format!("the {old_side} has deleted {count} offsets before they were mirrored");
        let remedy = "No cluster has their records, and consumers pass over the gap.";
        Some(
            self.difference(Severity::Warning, &message)
                .with_remedy(remedy),
        )
    }

    /// The records that only the old primary still has.
    fn deleted_early(&self) -> Option<Difference> {
        let (old_side, new_side) = self.direction.side_names();
        let range = offsets(self.old.start, self.new.start.min(self.old.end))?;
        // The new primary took writes up to this offset once. Its standby of that time has kept
        // what it deleted, as a safeguard.
        let own_end = match self.direction {
            SwitchDirection::ToDestination => self.new.standing.as_ref().map(|new| new.role_offset),
            SwitchDirection::ToSource => self
                .old
                .standing
                .as_ref()
                .and_then(|old| old.promotion_offset),
        };
        let is_safeguard = Some(self.new.start) <= own_end;
        let severity = if is_safeguard {
            Severity::Warning
        } else {
            Severity::Blocking
        };
        let message = format!("the {new_side} has deleted {range}, which the {old_side} still has");
        Some(self.difference(severity, &message).with_remedy(format!(
            "Let the consumers that need these records read them at the {old_side} first. \
             'corelog topic trim' there then ends the difference."
        )))
    }

    fn unequal_ends(&self) -> Option<Difference> {
        let (old_side, new_side) = self.direction.side_names();
        let pending = |message: String| {
            Some(
                self.difference(Severity::Pending, &message)
                    .with_remedy(WAITS_FOR_RUN),
            )
        };
        if let Some(range) = offsets(self.new.end, self.old.end) {
            return pending(format!("the {new_side} has yet to get {range}"));
        }
        if let Some(range) = offsets(self.old.end, self.new.end) {
            let remedy = match self.direction {
                SwitchDirection::ToDestination => "'corelog mirror failover' keeps these records.",
                SwitchDirection::ToSource => "Use 'corelog mirror failback --new-offsets'.",
            };
            let ahead =
                self.difference(Severity::Fatal, &format!("only the {new_side} has {range}"));
            return Some(ahead.with_remedy(remedy).transient());
        }
        if self.new.standing.is_none() {
            // Somebody else may have written to Kafka, so the mirror process must vouch for its end.
            let confirmed = self
                .reported()
                .and_then(fresh_report)
                .and_then(|report| report.source_end);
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
            let remedy = "If it was committed, save its records with 'corelog consume'.";
            return Some(
                self.difference(Severity::Blocking, &message)
                    .with_remedy(remedy),
            );
        }
        None
    }

    fn unknown_level(&self) -> Option<Difference> {
        let standing = self.new.standing.as_ref()?;
        if standing.role != Role::Mirror || matches!(standing.last_level, LastLevel::Ago(_)) {
            return None;
        }
        let message = "it is not known when the mirror last had all records, so missed tombstones may go unnoticed";
        Some(self.difference(Severity::Warning, message).with_remedy(
            "A cluster at feature level 7 stores that once a current 'corelog mirror run' has caught up.",
        ))
    }

    fn difference(&self, severity: Severity, message: &str) -> Difference {
        Difference::of_partition(self.at, severity, message)
    }

    /// For a text whose first sentence is the cause. Any further ones are the remedy.
    fn explained(&self, severity: Severity, text: &str) -> Difference {
        let text = text.trim_end_matches('.');
        let (cause, remedy) = text
            .split_once(". ")
            .unwrap_or((text, "See the log of 'corelog mirror run'"));
        self.difference(severity, cause)
            .with_remedy(format!("{remedy}."))
    }
}

fn fresh_report(standing: &MirrorStanding) -> Option<&MirrorReport> {
    let (report, age) = standing.report.as_ref()?;
    (*age < MirrorReport::SILENCE_MAX).then_some(report)
}

/// The offsets from `start` to the exclusive `end`, in words. None if there are none.
pub(crate) fn offsets(start: Offset, end: Offset) -> Option<String> {
    (start < end).then(|| format!("offsets {start} to {}", end.plus(-1)))
}

/// Why the old source can't go on with the records after the promotion. A partition that came
/// later has no promotion offset.
pub(crate) fn divergence(promotion: Option<Offset>, source_end: Offset) -> Option<String> {
    let promotion = promotion.unwrap_or_default();
    let stranded =
        offsets(promotion, source_end).map(|range| format!("{range} are stranded at the source"));
    stranded.or_else(|| {
        offsets(source_end, promotion).map(|range| format!("the source has lost {range}"))
    })
}
