//! The steps of a tiered partition's leader: it cuts objects, and proposes those that are stored.

use std::ops::Range;
use std::time::Duration;

use corelog_base::{LeaderEpoch, Monotonic, Offset, TimestampMs};
use corelog_log::Log;
use corelog_rt::Runtime;
use corelog_tier::{
    AbortedSpan, ArrivalTimes, Chore, ChoreSchedule, DataObject, DataObjectBuilder,
    DataObjectFacts, FooterFormat, IndexObject, ObjectName, PartitionPrefix, TierOptions,
    TierProgress, TierState, TopicSummary, UploadObstacle, UploadPipeline,
};

use super::deletable::{DeletableObjects, is_after_recovery};
use crate::replica::clock::time_before;
use crate::replica::{Replica, ReplicaContext};

/// The divisor of the upload delay that gives the most by which a leader cuts earlier. Partitions
/// that begin together thus drift apart.
const DELAY_JITTER_DIVISOR: u32 = 8;

/// The state of one term's work with the bucket.
pub(crate) struct LeaderUploads {
    pub(super) epoch: LeaderEpoch,
    began_at: Monotonic,
    /// The end of the records that are due at once, because their age is unknown. So no election
    /// and no restart postpones an upload.
    inherited_end: Offset,
    /// The age at which other records are due.
    delay: Duration,
    arrivals: ArrivalTimes,
    /// The uploads that aren't committed. An idle partition has none.
    pipeline: Option<Box<UploadPipeline>>,
    /// The id of the claim for which the log is being read. Only the end of that read shows where
    /// the next object begins.
    reading: Option<u64>,
    /// The offset at which the last read failed, the time of the retry, and the cause.
    read_failure: Option<(Offset, Monotonic, ReadFailure)>,
    put_error: Option<corelog_tier::Error>,
    /// The earliest time of the next proposal.
    propose_at: Monotonic,
    pub(super) schedule: ChoreSchedule,
    /// Whether the term began with records that only the bucket has, and none was read on trial.
    needs_first_probe: bool,
}

/// The right to read the batches of a partition's next data object.
pub(crate) struct ReadClaim {
    /// A random number, which goes into the object's name.
    id: u64,
    /// The offsets that the object may have. They are below the last stable offset.
    pub(crate) offsets: Range<Offset>,
}

/// The reason why a read has yielded no object.
pub(crate) enum ReadFailure {
    /// The records were deleted or compacted.
    Outdated,
    /// The records or their aborted transactions are corrupt, or the disk has failed.
    Unreadable(String),
}

/// A ready leader with a tier state, during one step.
pub(crate) struct UploadingLeader<'a, 'b> {
    pub(super) replica: &'a mut Replica,
    pub(super) cx: &'a mut ReplicaContext<'b>,
    pub(super) uploads: &'a mut LeaderUploads,
    pub(super) rt: &'a Runtime,
    log: &'a Log,
    pub(super) options: &'a TierOptions,
    pub(super) now: Monotonic,
}

impl LeaderUploads {
    fn new(epoch: LeaderEpoch, inherited_end: Offset, rt: &Runtime, options: &TierOptions) -> Self {
        let random_part = |whole: Duration| whole.mul_f64(rt.random() as f64 / u64::MAX as f64);
        let delay_max = options.upload_delay_max;
        let now = rt.now();

        let mut schedule = ChoreSchedule::new(now + random_part(options.audit_interval()));
        if is_after_recovery(epoch) {
            schedule.audit_before_sweeps(now);
        }

        Self {
            epoch,
            began_at: now,
            inherited_end,
            delay: delay_max - random_part(delay_max / DELAY_JITTER_DIVISOR),
            arrivals: ArrivalTimes::default(),
            pipeline: None,
            reading: None,
            read_failure: None,
            put_error: None,
            propose_at: now,
            schedule,
            needs_first_probe: false,
        }
    }
}

impl Replica {
    /// Runs `step` if this replica is a ready leader with a tier state. Otherwise it drops what an
    /// earlier term has left.
    pub(crate) fn step_uploads<O>(
        &mut self,
        cx: &mut ReplicaContext<'_>,
        rt: &Runtime,
        log: &Log,
        options: &TierOptions,
        step: impl FnOnce(&mut UploadingLeader<'_, '_>) -> O,
    ) -> Option<O> {
        let partition = &self.partition;
        let is_tiered_leader = partition.tier_state().is_some() && partition.is_ready();
        let epoch = if is_tiered_leader { partition.leading_epoch() } else { None };
        if let Some(uploads) = &self.tiering.uploads
            && Some(uploads.epoch) != epoch
        {
            self.tiering.end_uploads();
        }
        let epoch = epoch?;

        // The uploads leave the replica during the step, so that the step can borrow both.
        let mut uploads = match self.tiering.uploads.take() {
            Some(uploads) => uploads,
            None => {
                self.tiering.progress =
                    Some(Box::new(TierProgress::new(self.committed_tier_state())));
                let inherited_end = partition.high_watermark();
                Box::new(LeaderUploads {
                    needs_first_probe: partition.visible_start() < partition.local_start(),
                    ..LeaderUploads::new(epoch, inherited_end, rt, options)
                })
            }
        };

        let mut leader = UploadingLeader {
            replica: self,
            cx,
            uploads: &mut uploads,
            rt,
            log,
            options,
            now: rt.now(),
        };
        leader.follow_partition();
        let output = step(&mut leader);

        self.tiering.uploads = Some(uploads);
        Some(output)
    }

    /// Returns whether this leader has yet to check that it can read its oldest object.
    pub(crate) fn needs_first_probe(&self) -> bool {
        let uploads = self.tiering.uploads.as_ref();
        uploads.is_some_and(|uploads| uploads.needs_first_probe)
    }

    fn committed_tier_state(&self) -> &TierState {
        let state = self.partition.tier_state();
        state.expect("an uploading leader has a tier state")
    }
}

impl UploadingLeader<'_, '_> {
    /// Proposes the stored objects if it is time, and refreshes the status. Returns the chores that
    /// are due.
    pub(crate) fn poll(&mut self) -> [Option<Chore>; Chore::ALL.len()] {
        self.refresh_discrepancies();
        self.propose_if_due();
        self.refresh_progress();
        self.uploads.schedule.advance(self.now, self.options);

        Chore::ALL.map(|chore| self.is_due(chore).then_some(chore))
    }

    pub(crate) fn is_due(&self, chore: Chore) -> bool {
        let schedule = &self.uploads.schedule;
        match chore {
            Chore::Upload => self.is_object_due() || self.is_merge_due(),
            Chore::Sweep => {
                !self.options.is_read_only && schedule.is_sweep_due(self.state(), self.now)
            }
            Chore::Audit => schedule.is_audit_due(self.now),
        }
    }

    pub(crate) fn prefix(&self) -> PartitionPrefix {
        let key = self.replica.assignment.key;
        PartitionPrefix { topic_id: key.topic, partition: key.partition }
    }

    /// Returns the committed tier state.
    pub(crate) fn state(&self) -> &TierState {
        self.replica.committed_tier_state()
    }

    /// Returns the approximate size of the stable records that no object has yet.
    pub(crate) fn bytes_awaiting_object(&self) -> u64 {
        let offsets = self.objects_end()..self.replica.partition.last_stable();
        self.log.estimate_bytes(self.replica.assignment.group, offsets)
    }

    /// Claims the read of the next data object, if that is due. The caller must pass the claim to
    /// [`Self::finish_read`] or [`Self::fail_read`].
    pub(crate) fn begin_read(&mut self) -> Option<ReadClaim> {
        if !self.is_object_due() {
            return None;
        }

        let id = self.rt.random();
        self.uploads.reading = Some(id);
        Some(ReadClaim { id, offsets: self.objects_end()..self.replica.partition.last_stable() })
    }

    /// Ends a read, and returns the object to store, unless it no longer continues the others.
    pub(crate) fn finish_read(
        &mut self,
        claim: &ReadClaim,
        builder: DataObjectBuilder,
        aborted: Vec<AbortedSpan>,
    ) -> Option<DataObject> {
        if self.uploads.reading != Some(claim.id) {
            return None;
        }
        self.uploads.reading = None;
        self.uploads.read_failure = None;

        // This also refuses a read that the local start has overtaken, whose aborted transactions
        // may be incomplete.
        let is_next = claim.offsets.start == self.objects_end();
        if !(is_next && self.may_upload() && self.pipeline_mut().has_capacity()) {
            return None;
        }

        let state = self.pipeline_mut().planned_state();
        let object = self.finish_object(builder, aborted, claim.id, state)?;
        self.pipeline_mut().push(object.row);
        Some(object)
    }

    /// Gives an object its name and its footer. Returns `None` if the topic was deleted.
    pub(super) fn finish_object(
        &self,
        builder: DataObjectBuilder,
        aborted: Vec<AbortedSpan>,
        random: u64,
        mut state: TierState,
    ) -> Option<DataObject> {
        // A restore needs only the patches.
        state.record_discrepancies(Vec::new(), 0);

        let topic = self.cx.image.topic(self.replica.assignment.key.topic)?;
        let timestamp_max = builder.timestamp_max();
        let facts = DataObjectFacts {
            format: FooterFormat::Checked,
            prefix: self.prefix(),
            epoch: self.uploads.epoch,
            random,
            retention_time: self.replica.row_retention_time(
                builder.end(),
                timestamp_max,
                self.cx.env,
            ),
            aborted,
            topic: TopicSummary {
                name: topic.name.clone(),
                partition_count: topic.partition_count(),
                settings: Vec::from_iter(topic.configs().clone()),
            },
            state,
        };
        Some(builder.finish(facts))
    }

    /// Ends a read without an object. The same offset is read again only after a pause.
    pub(crate) fn fail_read(&mut self, claim: &ReadClaim, failure: ReadFailure) {
        if self.uploads.reading != Some(claim.id) {
            return;
        }

        let retry_at = self.now + self.options.commit_interval();
        self.uploads.reading = None;
        self.uploads.read_failure = Some((claim.offsets.start, retry_at, failure));
    }

    /// Returns the index object to store, if one is due.
    pub(crate) fn begin_merge(&mut self) -> Option<IndexObject> {
        if !self.is_merge_due() {
            return None;
        }

        let prefix = self.prefix();
        let epoch = self.uploads.epoch;
        let pipeline = self.pipeline_mut();
        let rows = pipeline.rows_to_merge()?;
        let index = IndexObject::new(prefix, rows, epoch, IndexObject::random_after(rows));

        pipeline.begin_merge(&index);
        Some(index)
    }

    /// Returns whether an object is still to be stored.
    pub(crate) fn awaits(&self, name: ObjectName) -> bool {
        self.pipeline().is_some_and(|pipeline| pipeline.awaits(name))
    }

    /// Records why an object could not be stored, for the status.
    pub(crate) fn record_put_error(&mut self, error: corelog_tier::Error) {
        self.uploads.put_error = Some(error);
    }

    /// Records that the bucket has a data object.
    pub(crate) fn finish_upload(&mut self, name: ObjectName) {
        self.uploads.put_error = None;
        self.pipeline_mut().mark_stored(name);
    }

    /// Records that the bucket has an index object.
    pub(crate) fn finish_merge(&mut self, index: &IndexObject) {
        self.uploads.put_error = None;
        self.pipeline_mut().finish_merge(index);
    }

    pub(crate) fn deletable_objects(&self) -> DeletableObjects {
        let mut objects = DeletableObjects {
            origin: self.state().origin(),
            topic_start: self.state().topic_start(),
            epoch: self.uploads.epoch,
            protected_floor: None,
        };
        if is_after_recovery(objects.epoch) && self.replica.leftover_bytes() > 0 {
            objects.protected_floor = Some(self.replica.assignment.offset_floor);
        }

        #[cfg(debug_assertions)]
        if corelog_log::planted::is_enabled(corelog_log::planted::PlantedBug::SweepsToLocalStart) {
            objects.topic_start = self.replica.partition.local_start();
        }
        objects
    }

    /// Returns the time before which records have expired at `now`, if the topic deletes by age.
    pub(crate) fn retention_cutoff(&self, now: TimestampMs) -> Option<TimestampMs> {
        let settings = &self.replica.assignment.settings;
        let age = settings.retention_age.filter(|_| settings.cleanup.delete)?;
        Some(time_before(now, age))
    }

    /// Records that the probe of [`Replica::needs_first_probe`] begins.
    pub(crate) fn begin_first_probe(&mut self) {
        self.uploads.needs_first_probe = false;
    }

    /// Records that all of these objects were deleted.
    pub(crate) fn finish_sweep(&mut self, deleted: DeletableObjects) {
        if deleted.epoch == self.uploads.epoch {
            let next_at = self.now + self.options.commit_interval();
            self.uploads.schedule.finish_sweep(deleted.topic_start, next_at);
        }
    }

    pub(super) fn progress_mut(&mut self) -> &mut TierProgress {
        self.replica.tiering.progress.get_or_insert_default()
    }

    /// Adapts to the records, the tier state and the settings that have committed since the last
    /// step.
    fn follow_partition(&mut self) {
        let may_upload = self.may_upload();
        if let Some(pipeline) = &mut self.uploads.pipeline {
            pipeline
                .rebase(self.replica.committed_tier_state(), self.replica.may_propose_tier_state());
            if !may_upload || pipeline.is_drained() {
                self.uploads.pipeline = None;
            }
        }

        if !self.pipeline().is_some_and(UploadPipeline::is_storing) {
            self.uploads.put_error = None;
        }

        let objects_end = self.objects_end();
        let waiting = self.replica.offsets_awaiting_upload();
        let uploads = &mut *self.uploads;
        if let Some((failed_offset, ..)) = uploads.read_failure
            && failed_offset != objects_end
        {
            uploads.read_failure = None;
        }

        uploads.arrivals.forget_below(waiting.start);
        if !waiting.is_empty() {
            uploads.arrivals.observe(waiting.end, objects_end, self.now);
        }
    }

    pub(super) fn may_upload(&self) -> bool {
        self.replica.assignment.settings.tiering.allows_uploads()
            && !self.options.is_read_only
            && self.replica.accepts_appends()
    }

    fn pipeline(&self) -> Option<&UploadPipeline> {
        self.uploads.pipeline.as_deref()
    }

    fn pipeline_mut(&mut self) -> &mut UploadPipeline {
        self.uploads.pipeline.get_or_insert_with(|| {
            Box::new(UploadPipeline::new(self.replica.committed_tier_state()))
        })
    }

    /// Returns the offset at which the next data object begins.
    fn objects_end(&self) -> Offset {
        let end = match self.pipeline() {
            Some(pipeline) => pipeline.end(),
            None => self.state().uploaded_end(),
        };
        end.max(self.replica.partition.local_start())
    }

    fn is_object_due(&self) -> bool {
        let failure = self.uploads.read_failure.as_ref();
        self.uploads.reading.is_none()
            && self.may_upload()
            && failure.is_none_or(|(_, retry_at, _)| self.now >= *retry_at)
            && self.pipeline().is_none_or(UploadPipeline::has_capacity)
            && self.are_records_due(self.replica.partition.last_stable())
    }

    /// Returns whether the records between the last object and `end` should become an object.
    fn are_records_due(&self, end: Offset) -> bool {
        let start = self.objects_end();
        if start >= end {
            return false;
        }

        let is_inherited = start < self.uploads.inherited_end;
        let demand = self.replica.local_retention_demand();
        let is_wanted_by_retention = demand.is_some_and(|wanted_end| start < wanted_end);
        if is_inherited || is_wanted_by_retention {
            return true;
        }

        let group = self.replica.assignment.group;
        let has_waited = self.uploads.arrivals.age_of(start, self.now) >= self.uploads.delay;
        has_waited || self.log.estimate_bytes(group, start..end) >= self.options.object_bytes_max
    }

    fn is_merge_due(&self) -> bool {
        let rows = match self.pipeline() {
            Some(pipeline) => pipeline.rows_to_merge(),
            None => self.state().rows_to_merge(),
        };
        rows.is_some() && self.may_upload()
    }

    fn propose_if_due(&mut self) {
        if let Some(pipeline) = &mut self.uploads.pipeline
            && self.now >= self.uploads.propose_at
            && self.replica.may_propose_tier_state()
            && let Some(state) = pipeline.take_proposal(self.replica.partition.local_start())
        {
            // The interval grows with the term, so a short term keeps half of its uploads.
            let term_length = self.now.since(self.uploads.began_at);
            self.uploads.propose_at = self.now + term_length.min(self.options.commit_interval());
            self.replica.propose_tier_state(state, self.cx);
        }
    }

    fn refresh_progress(&mut self) {
        let waiting_for = self.backlog_age();
        let obstacle = self.find_obstacle();

        let progress = self.replica.tiering.progress.get_or_insert_default();
        progress.waiting_for = waiting_for;
        progress.set_obstacle(obstacle, self.now);
    }

    /// Returns the age of the oldest record that waits for its upload.
    fn backlog_age(&self) -> Duration {
        let waiting = self.replica.offsets_awaiting_upload();
        if waiting.is_empty() {
            return Duration::ZERO;
        }

        let group = self.replica.assignment.group;
        let mut age = self.uploads.arrivals.age_of(waiting.start, self.now);
        // Records from before this term have waited longer than this leader has seen them.
        if waiting.start < self.uploads.inherited_end
            && let Some(written) = self.log.written_before(group, waiting.start.plus(1))
            && let Ok(age_ms) = u64::try_from(self.cx.env.wall().0.saturating_sub(written.0))
        {
            age = age.max(Duration::from_millis(age_ms));
        }

        age
    }

    fn find_obstacle(&self) -> Option<UploadObstacle> {
        let tiering = self.replica.assignment.settings.tiering;
        let partition = &self.replica.partition;
        let offset = self.objects_end();

        if !tiering.is_enabled {
            return None;
        }
        if !tiering.allows_uploads() {
            return Some(UploadObstacle::CopyDisabled);
        }
        if self.options.is_read_only {
            return Some(UploadObstacle::ReadOnly);
        }

        if let Err(error) = self.replica.check_health() {
            let reason = error.to_string();
            return Some(UploadObstacle::CorruptRecords { offset, reason });
        }
        if let Some(error) = &self.uploads.put_error {
            return Some(UploadObstacle::Bucket(error.clone()));
        }
        if let Some((.., ReadFailure::Unreadable(reason))) = &self.uploads.read_failure {
            let reason = reason.clone();
            return Some(UploadObstacle::CorruptRecords { offset, reason });
        }

        let is_blocked = partition.last_stable() <= offset
            && self.uploads.arrivals.age_of(offset, self.now) >= self.options.commit_interval()
            && self.are_records_due(partition.high_watermark());
        if is_blocked && let Some(first_open) = partition.producers().first_unstable() {
            return Some(UploadObstacle::OpenTransaction(first_open));
        }

        None
    }
}
