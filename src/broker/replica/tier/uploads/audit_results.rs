//! The steps by which a leader records the results of audits, and the patches for given-up offsets.

use std::ops::Range;

use corelog_base::{BucketLocation, LeaderEpoch, Offset, spans_jump_filler};
use corelog_tier::{
    AbortedSpan, AuditReport, DataObject, DataObjectBuilder, LostRange, ObjectKind, ObjectName,
    ObjectRow, PartitionPrefix, TierState,
};

use super::deletable::is_after_recovery;
use super::leader::UploadingLeader;

/// The objects that a leader expected in the bucket when an audit or a plan began.
pub(crate) struct BucketView {
    epoch: LeaderEpoch,
    location: Option<BucketLocation>,
    /// The number of changes that had called for an audit by then.
    change_count: u64,
    pub(crate) prefix: PartitionPrefix,
    pub(crate) state: TierState,
    pub(crate) local_start: Offset,
    pub(crate) losses: Vec<LostRange>,
}

impl BucketView {
    /// Returns the offsets that the bucket should have.
    pub(crate) fn offsets(&self) -> Range<Offset> {
        self.state.topic_start()..self.state.uploaded_end().max(self.local_start)
    }
}

impl UploadingLeader<'_, '_> {
    pub(crate) fn bucket_view(&mut self) -> BucketView {
        BucketView {
            epoch: self.uploads.epoch,
            location: self.cx.image.tier_location().cloned(),
            change_count: self.uploads.schedule.change_count,
            prefix: self.prefix(),
            state: self.state().clone(),
            local_start: self.replica.partition.local_start(),
            losses: self.progress_mut().losses.clone(),
        }
    }

    /// Records a loss that a read has found, as far as it concerns records that aren't local.
    pub(crate) fn record_failed_read(&mut self, lost: &LostRange) {
        let remote = self.state().topic_start()..self.replica.partition.local_start();
        let Some(lost) = lost.within(&remote) else {
            return;
        };

        let partition = self.replica.partition_label(self.cx);
        self.progress_mut().record_failed_read(lost, &partition);
    }

    /// Records the result of an audit, and narrows the report to what still matters. Returns `None`
    /// if the audit is outdated.
    pub(crate) fn finish_audit(
        &mut self,
        view: &BucketView,
        report: &mut AuditReport,
        is_owner: bool,
    ) -> Option<()> {
        if self.is_outdated(view) {
            return None;
        }
        self.uploads.schedule.finish_audit(view.change_count, self.now);

        // A sweep may have deleted the oldest objects meanwhile.
        let retained = self.state().topic_start()..view.offsets().end;
        report.losses = losses_within(&report.losses, &retained);

        report.unnamed.retain(|name, _| {
            self.is_left_behind(*name, view, &report.jump_rows) || self.is_leftover(*name, view)
        });
        if is_owner || report.unnamed.is_empty() {
            self.uploads.schedule.allow_sweeps();
            self.progress_mut().leftover_bytes = report.unnamed.values().sum();
        } else {
            // To a clone, the original's newer objects look unused.
            report.unnamed.clear();
            report.has_withheld_objects = true;
            self.uploads.schedule.plan_audit(self.now + self.options.upload_delay_max);
        }

        let partition = self.replica.partition_label(self.cx);
        let found = report.losses.iter().cloned();
        self.progress_mut().replace_losses(&view.losses, found, &partition);

        let local = self.replica.partition.local_start()..retained.end;
        for lost in &mut report.losses {
            if lost.overlaps(&local) {
                let start = lost.offsets.start.max(local.start);
                lost.error.message +=
                    &format!(". The disks still have the offsets from {start} on");
            }
        }

        Some(())
    }

    /// Completes a patch object. Returns `None` if its plan is outdated.
    pub(crate) fn finish_patch(
        &mut self,
        view: &BucketView,
        builder: DataObjectBuilder,
        aborted: Vec<AbortedSpan>,
    ) -> Option<DataObject> {
        if self.is_outdated(view) {
            return None;
        }

        self.finish_object(builder, aborted, self.rt.random(), view.state.clone())
    }

    /// Proposes stored patches unless they are proposed. Returns whether they have committed, or
    /// `None` if their plan is outdated.
    pub(crate) fn commit_patches(
        &mut self,
        view: &BucketView,
        patches: &[ObjectRow],
    ) -> Option<bool> {
        let mut state = self.state().clone();
        for patch in patches {
            state.add_patch(*patch);
        }
        if state == *self.state() {
            return Some(true);
        }

        if self.is_outdated(view) {
            return None;
        }
        if self.replica.may_propose_tier_state() {
            self.replica.propose_tier_state(state, self.cx);
        }
        Some(false)
    }

    /// Plans the audits that new losses, dropped rows and changed settings call for. Proposes to
    /// upload lost local records again, or else the discrepancies that the tier state lacks.
    pub(super) fn refresh_discrepancies(&mut self) {
        let location = self.cx.image.tier_location();
        let is_enabled = self.replica.assignment.settings.tiering.is_enabled;
        let uploaded_end = self.state().uploaded_end();
        let soon = self.now + self.options.owner_interval();
        let schedule = &mut self.uploads.schedule;
        schedule.follow_location(location, self.now);
        schedule.follow_tiering(is_enabled, soon);
        schedule.follow_uploaded_end(uploaded_end, soon);

        let local = self.replica.partition.local_start()..uploaded_end;
        let uploaded = self.state().topic_start()..local.end.max(local.start);
        let progress = self.replica.tiering.progress.get_or_insert_default();
        progress.losses = losses_within(&progress.losses, &uploaded);
        if std::mem::take(&mut progress.has_unaudited_loss) {
            // The audit finds the loss's extent, and may rebuild an index.
            self.uploads.schedule.plan_audit(self.now);
        } else if !progress.losses.is_empty() {
            // An operator may put the objects back.
            self.uploads.schedule.plan_audit(soon);
        }

        let losses = progress.losses.clone();
        let leftover_bytes = progress.leftover_bytes;
        if self.may_upload()
            && self.replica.may_propose_tier_state()
            && let Some(lost) = losses.iter().find_map(|lost| lost.within(&local))
        {
            self.replica.upload_again(&lost, self.cx);
        }

        let stored = self.state().discrepancies();
        let has_changed = stored.losses != losses || stored.leftover_bytes != leftover_bytes;
        if has_changed && self.replica.may_propose_tier_state() {
            let mut state = self.state().clone();
            state.record_discrepancies(losses, leftover_bytes);
            self.replica.propose_tier_state(state, self.cx);
        }
    }

    /// Returns whether an election, a move to another bucket, or a new patch has followed `view`.
    fn is_outdated(&self, view: &BucketView) -> bool {
        let patches = self.state().discrepancies().patches();
        let known_patches = view.state.discrepancies().patches();

        view.epoch != self.uploads.epoch
            || view.location.as_ref() != self.cx.image.tier_location()
            || patches.iter().any(|patch| !known_patches.contains(patch))
    }

    /// Returns whether an object that no row of `view` names may have records that a recovery has
    /// given up. It then ends where the offsets jump, or beyond the end of a log that has kept its
    /// offsets.
    fn is_left_behind(
        &self,
        name: ObjectName,
        view: &BucketView,
        jump_rows: &[Range<Offset>],
    ) -> bool {
        if !is_after_recovery(view.epoch) || name.epoch >= view.epoch {
            return false;
        }

        if !is_after_recovery(name.epoch) && name.next > self.replica.assignment.offset_floor {
            return true;
        }

        let rows = view.offsets();
        if name.next <= rows.start {
            spans_jump_filler(name.next..rows.start)
        } else if name.next > rows.end {
            spans_jump_filler(name.next..self.replica.partition.high_watermark())
        } else {
            let last_offset = name.next.plus(-1);
            jump_rows.iter().any(|row| row.contains(&last_offset))
        }
    }

    /// Returns whether an object that no row of `view` names needs an operator's decision.
    ///
    /// Any election may leave orphans below the log's end, so those are left to retention. Only in
    /// a recovered partition are leftovers protected from sweeps, until they expire.
    fn is_leftover(&self, name: ObjectName, view: &BucketView) -> bool {
        let settings = &self.replica.assignment.settings;
        let end = self.replica.partition.high_watermark();

        // This leader may be storing the object, also for records that it uploads again.
        let is_recent = name.kind != ObjectKind::Data || name.next > view.local_start;
        if settings.tiering.is_enabled && name.epoch == view.epoch && is_recent && name.next <= end
        {
            return false;
        }

        // Another history's objects look like orphans once the log has grown past them. Their
        // warning must not end just when retention approaches them.
        let mut deletable = self.deletable_objects();
        let has_limit = settings.retention_age.is_some() || settings.retention_bytes.is_some();
        if settings.cleanup.delete && has_limit && self.replica.leftover_bytes() == 0 {
            deletable.topic_start = end;
        }
        !deletable.contains(name)
    }
}

/// Returns the parts of `losses` that lie within `offsets`.
fn losses_within(losses: &[LostRange], offsets: &Range<Offset>) -> Vec<LostRange> {
    losses.iter().filter_map(|lost| lost.within(offsets)).collect()
}
