//! What a leader knows of the mirror process, in memory only, and whether it takes a part of MirrorAppend.

use bytes::Bytes;
use corelog_base::{MirrorHold, MirrorReport, MirrorStanding, Monotonic, Role};
use corelog_partition::ControlSections;

use super::cx::{Cx, Outside};
use super::mirror_facts::{FactsTracker, checked_age, last_level, latest_facts, note_report};
use super::replica::{Replica, check_leads};
use super::role::target;
use crate::api::{MirrorEnds, MirrorHolder, MirrorPart};
use crate::{Error, MirrorRefusal, Result};

/// Each with the time at which it came.
#[derive(Default)]
pub(super) struct Feed {
    holder: Option<(MirrorHolder, Monotonic)>,
    report: Option<(MirrorReport, Monotonic)>,
    detail: Option<(Bytes, Monotonic)>,
    pub(super) facts: Option<FactsTracker>,
    /// As of the last round of upkeep.
    pub(super) hold: Option<MirrorHold>,
}

impl Feed {
    /// A report is about one role.
    pub(super) fn forget_report(&mut self) {
        self.report = None;
    }

    /// Takes note of a committed control entry. A new role begins with the facts of its entry.
    pub(super) fn note_commit(&mut self, sections: &ControlSections) {
        if sections.role.is_some() {
            self.facts = None;
            self.hold = None;
        } else if let Some(tracker) = &mut self.facts
            && sections.facts.is_some()
        {
            tracker.note_commit();
        }
    }

    fn claim(&mut self, holder: &MirrorHolder, now: Monotonic) -> Result<()> {
        if let Some((other, heard)) = &self.holder
            && other.id != holder.id
            && other.connection.strong_count() > 0
            && now.since(*heard) < MirrorReport::SILENCE_MAX
        {
            return Err(Error::Mirror(MirrorRefusal::Holder));
        }
        self.holder = Some((holder.clone(), now));
        Ok(())
    }
}

impl Replica {
    /// Takes a part's report and detail. Unless it fails, the caller appends the batches in the same step.
    pub(crate) fn admit_mirrored(
        &mut self,
        holder: &MirrorHolder,
        part: &mut MirrorPart,
        cx: &mut Cx<'_>,
    ) -> Result<MirrorEnds> {
        check_leads(self, cx.node)?;
        self.check_health()?;
        if !self.partition.is_ready() {
            let leader = None;
            let epoch = self.leadership.epoch;
            return Err(Error::NotLeader { leader, epoch });
        }
        let target = target(self, cx.image).ok_or(Error::Mirror(MirrorRefusal::Role))?;
        let is_current = target.generation == part.generation;
        let writes = !part.batches.is_empty() || part.log_start.is_some();
        let state = self.partition.role();
        let has_followed = state.generation == part.generation;
        let is_mirror = (state.role, state.generation) == (Role::Mirror, part.generation);
        if writes && !(is_current && is_mirror) {
            return Err(Error::Mirror(MirrorRefusal::Role));
        }
        if target.source != part.source {
            return Err(Error::Mirror(MirrorRefusal::Source));
        }
        let feed = self.feed.get_or_insert_default();
        let now = cx.outside.now();
        if holder.id != 0 {
            feed.claim(holder, now)?;
        }
        if let Some(detail) = part.detail.take() {
            feed.detail = Some((detail, now));
        }
        if holder.id != 0 && is_current && has_followed {
            note_report(self, part.report.as_ref(), part.progress, cx);
        }
        if let Some(report) = part.report.take().filter(|_| is_current) {
            self.feed.get_or_insert_default().report = Some((report, now));
        }
        // Each batch is checked too. But the later batches of a misplaced part must not fit by chance.
        let end = self.batches.mirrored_end();
        let end = end.unwrap_or(self.partition.next_offset());
        match part.batches.first() {
            Some((first, _)) if first.base_offset != end => {
                Err(Error::Mirror(MirrorRefusal::Offset { end }))
            }
            _ => Ok(MirrorEnds {
                log_start: self.partition.log_start(),
                end: self.partition.high_watermark(),
            }),
        }
    }

    /// It is current only on a leader that knows what is committed.
    pub(crate) fn mirror_standing(&self, outside: &dyn Outside) -> MirrorStanding {
        let now = outside.now();
        let wall = outside.wall();
        let state = self.partition.role();
        let feed = self.feed.as_deref();
        let report = feed.and_then(|feed| feed.report.clone());
        let detail = feed.and_then(|feed| feed.detail.clone());
        MirrorStanding {
            role: state.role,
            generation: state.generation,
            role_offset: state.offset,
            promotion_offset: state.promotion_offset,
            log_start: self.partition.visible_start(),
            last_stable: self.partition.last_stable(),
            end: self.partition.high_watermark(),
            report: report.map(|(report, at)| (report, now.since(at))),
            detail: detail.map(|(detail, at)| (detail, now.since(at))),
            last_level: last_level(self, wall),
            promotion_age: latest_facts(self)
                .promoted_at
                .and_then(|time| checked_age(time, wall)),
            hold: feed.and_then(|feed| feed.hold),
        }
    }
}
