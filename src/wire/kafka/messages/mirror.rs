//! MirrorAppend and AlterMirror, which only corelog has. Each list in a response is in request
//! order.

use std::time::Duration;

use bytes::Bytes;
use corelog_base::{
    HoldState, LastCaughtUp, MirrorCause, MirrorHold, MirrorPartitionStatus, MirrorProgress,
    MirrorReport, MirrorRole, MirrorTarget, MirroringState, Offset, TopicId,
};

use super::CreatableTopic;
use crate::kafka::table::{message, nullable_structure};
use crate::kafka::{Array, ErrorCode, Records};

/// The age that encodes [`LastCaughtUp::Never`]. An unknown age is -1.
const NEVER_CAUGHT_UP: i64 = -2;

message! {
    request MirrorAppend => MirrorAppendResponse<'a>;

    /// Sends mirrored batches and status reports from the mirror process to the partitions'
    /// leaders.
    MirrorAppendRequest<'a> {
        /// The id of the mirror process, which claims the partitions. With 0, the request claims
        /// nothing and may only set `detail`.
        holder: u64 [0..],
        timeout_ms: i32 [0..],
        parts: Array<'a, MirrorAppendPart<'a>> [0..],
    }

    /// The batches and the report for one partition.
    MirrorAppendPart<'a> {
        topic_id: TopicId [0..],
        partition: i32 [0..],
        /// The generation of the topic's mirror role that the sender expects.
        generation: u32 [0..],
        /// The topic's id in the other cluster.
        source: TopicId [0..],
        /// The offset up to which to trim the log, or -1 to keep its start.
        log_start: i64 [0..] = -1,
        report: Option<MirrorReportData<'a>> [0..] nullable [0..],
        /// The process's opaque report on the topic's consumer groups. Null leaves it unchanged.
        detail: Option<&'a [u8]> [0..] nullable [0..],
        /// Complete batches without gaps between their offsets. Null or empty if the part only
        /// carries a report.
        records: Records<'a> [0..],
        @tagged {
            0: progress: MirrorProgressData [0..],
        }
    }

    /// The wire form of [`MirrorProgress`]: the observed state of a source partition. Unknown
    /// values are -1.
    MirrorProgressData {
        /// Whether the sender included its progress. False if the tagged field was absent.
        is_present: bool [0..],
        /// An end offset of the source's log. A mirror that reaches it has caught up to the time of
        /// that observation.
        caught_up_end: i64 [0..] = -1,
        /// The time since the source's log ended at that offset.
        caught_up_age_ms: i64 [0..] = -1,
        /// The source's log start offset.
        source_start: i64 [0..] = -1,
        /// The source's `delete.retention.ms`, if it compacts the topic.
        delete_retention_ms: i64 [0..] = -1,
    }

    /// The wire form of [`MirrorReport`]: the mirror process's state and lag for one partition.
    MirrorReportData<'a> {
        /// The number of a [`MirroringState`].
        state: i8 [0..],
        /// The end of the other cluster's log, or -1 if it was never seen.
        source_end: i64 [0..] = -1,
        lag_records: u64 [0..],
        lag_ms: u64 [0..],
        /// The number of offsets that the source deleted before they could be mirrored.
        skipped_offsets: u64 [0..],
        message: &'a str [0..],
        @tagged {
            /// The number of a [`MirrorCause`].
            0: cause: i8 [0..],
        }
    }
}

nullable_structure!(MirrorReportData<'a>);

message! {
    response MirrorAppend;

    MirrorAppendResponse<'a> {
        throttle_time_ms: i32 [0..],
        /// The error of the whole request. If it is set, `parts` is empty.
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        parts: Array<'a, MirrorAppendResult<'a>> [0..],
    }

    /// The result of MirrorAppend for one partition.
    MirrorAppendResult<'a> {
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        log_start: i64 [0..] = -1,
        /// The end offset of the committed records, exclusive.
        end: i64 [0..] = -1,
    }
}

message! {
    request AlterMirror => AlterMirrorResponse<'a>;

    /// Creates mirror topics, changes their targets, lists them, and describes their partitions.
    /// The broker does so in this order.
    AlterMirrorRequest<'a> {
        timeout_ms: i32 [0..] = 60_000,
        creations: Array<'a, MirrorCreation<'a>> [0..],
        changes: Array<'a, MirrorChange<'a>> [0..],
        /// The topic name from which to list topics that have a mirror target, inclusive. Null
        /// lists none.
        list_from: Option<&'a str> [0..] nullable [0..],
        /// The partitions to describe, which this broker must lead.
        partitions: Array<'a, MirrorPartition<'a>> [0..],
    }

    /// A topic to create together with its mirror target.
    MirrorCreation<'a> {
        topic: CreatableTopic<'a> [0..],
        target: MirrorTargetData<'a> [0..],
    }

    /// A new mirror target for an existing topic.
    MirrorChange<'a> {
        topic_id: TopicId [0..],
        /// The new target. Its revision is that of the target which it replaces.
        target: MirrorTargetData<'a> [0..],
    }

    /// A partition whose mirroring status is requested.
    MirrorPartition<'a> {
        topic: &'a str [0..],
        partition: i32 [0..],
    }

    /// The wire form of [`MirrorTarget`]: the desired mirroring role of a topic.
    MirrorTargetData<'a> {
        /// A counter that increases with each change of the target.
        revision: u32 [0..],
        /// The number of a [`MirrorRole`].
        role: i8 [0..],
        /// A counter that increases with each change of the role.
        generation: u32 [0..],
        /// The topic's id in the other cluster.
        source: TopicId [0..],
        /// Whether records are mirrored back to the other cluster.
        reverse: bool [0..],
        /// The state of the mirror commands, which is opaque to brokers.
        note: &'a [u8] [0..],
    }
}

message! {
    response AlterMirror;

    AlterMirrorResponse<'a> {
        throttle_time_ms: i32 [0..],
        /// The error of the whole request. If it is set, nothing was changed.
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        creations: Array<'a, MirrorCreationResult<'a>> [0..],
        changes: Array<'a, MirrorChangeResult<'a>> [0..],
        /// One page of the topics that have a mirror target, sorted by name.
        topics: Array<'a, ListedMirror<'a>> [0..],
        /// The `list_from` of the next page, or null on the last page.
        list_next: Option<&'a str> [0..] nullable [0..],
        partitions: Array<'a, MirrorPartitionResult<'a>> [0..],
    }

    MirrorCreationResult<'a> {
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
    }

    MirrorChangeResult<'a> {
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        /// The revision that the controller gave the new target.
        revision: u32 [0..],
        /// The generation that the controller gave the new target.
        generation: u32 [0..],
    }

    /// A topic with its mirror target.
    ListedMirror<'a> {
        name: &'a str [0..],
        topic_id: TopicId [0..],
        /// The number of partitions.
        partitions: u32 [0..],
        target: MirrorTargetData<'a> [0..],
    }

    /// The wire form of [`MirrorPartitionStatus`]: a partition's mirroring status at its leader.
    MirrorPartitionResult<'a> {
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        /// The number of a [`MirrorRole`].
        role: i8 [0..],
        generation: u32 [0..],
        /// The log end offset at which the partition entered its role.
        role_offset: i64 [0..],
        /// The log end offset at the last promotion, or -1 if there was none.
        promotion_offset: i64 [0..] = -1,
        log_start: i64 [0..],
        last_stable: i64 [0..],
        /// The end offset of the committed records, exclusive.
        end: i64 [0..],
        report: Option<MirrorReportData<'a>> [0..] nullable [0..],
        report_age_ms: u64 [0..],
        /// The mirror process's opaque report on the topic's consumer groups.
        detail: Option<&'a [u8]> [0..] nullable [0..],
        detail_age_ms: u64 [0..],
        @tagged {
            /// The time since the mirror was last caught up; -1 if unknown, -2 if never.
            0: caught_up_age_ms: i64 [0..] = -1,
            1: promotion_age_ms: i64 [0..] = -1,
            /// The first offset that a mirror hold keeps from deletion, or -1 without a hold.
            2: hold_from: i64 [0..] = -1,
            /// The number of a [`HoldState`].
            3: hold_state: i8 [0..],
        }
    }
}

impl AlterMirrorRequest<'_> {
    /// The maximum length of each list in a request. It bounds the response, in which a partition
    /// may take 64 KiB.
    pub const PARTS_MAX: usize = 250;
}

impl<'a> MirrorReportData<'a> {
    /// Converts a report, and truncates its message to the length that a leader keeps.
    pub fn from_report(report: &'a MirrorReport) -> Self {
        Self {
            state: report.state as i8,
            source_end: report.source_end.map_or(-1, |end| end.0),
            lag_records: report.lag_records,
            lag_ms: millis(report.lag),
            skipped_offsets: report.skipped_offsets,
            cause: report.cause as i8,
            message: truncate_message(&report.message),
        }
    }

    /// Converts back to a report, with a truncated message. Returns `None` for an unknown state.
    pub fn to_report(&self) -> Option<MirrorReport> {
        Some(MirrorReport {
            state: MirroringState::from_number(self.state.cast_unsigned())?,
            source_end: decode_offset(self.source_end),
            lag_records: self.lag_records,
            lag: Duration::from_millis(self.lag_ms),
            skipped_offsets: self.skipped_offsets,
            cause: MirrorCause::from_number(self.cause.cast_unsigned()),
            message: truncate_message(self.message).to_owned(),
        })
    }
}

impl MirrorProgressData {
    /// Converts the progress, with -1 for each unknown value.
    pub fn from_progress(progress: MirrorProgress) -> Self {
        Self {
            is_present: true,
            caught_up_end: progress.caught_up_to.map_or(-1, |(end, _)| end.0),
            caught_up_age_ms: optional_millis(progress.caught_up_to.map(|(_, age)| age)),
            source_start: progress.source_start.map_or(-1, |start| start.0),
            delete_retention_ms: optional_millis(progress.delete_retention),
        }
    }

    /// Converts back, or returns `None` if the sender included no progress.
    pub fn to_progress(&self) -> Option<MirrorProgress> {
        self.is_present.then(|| MirrorProgress {
            caught_up_to: decode_offset(self.caught_up_end)
                .zip(decode_duration(self.caught_up_age_ms)),
            source_start: decode_offset(self.source_start),
            delete_retention: decode_duration(self.delete_retention_ms),
        })
    }
}

impl<'a> MirrorTargetData<'a> {
    /// Converts a target, and borrows its note.
    pub fn from_target(target: &'a MirrorTarget) -> Self {
        Self {
            revision: target.revision,
            role: target.role as i8,
            generation: target.generation,
            source: target.source,
            reverse: target.reverse,
            note: &target.note,
        }
    }

    /// Converts back to a target. Returns `None` for an unknown role.
    pub fn to_target(&self) -> Option<MirrorTarget> {
        Some(MirrorTarget {
            revision: self.revision,
            role: MirrorRole::from_number(self.role.cast_unsigned())?,
            generation: self.generation,
            source: self.source,
            reverse: self.reverse,
            note: Bytes::copy_from_slice(self.note),
        })
    }
}

impl<'a> MirrorPartitionResult<'a> {
    /// Builds a successful result from a partition's status.
    pub fn from_status(status: &'a MirrorPartitionStatus) -> Self {
        let report = status.report.as_ref();
        let detail = status.detail.as_ref();

        Self {
            error_code: ErrorCode::NONE,
            error_message: None,
            role: status.role as i8,
            generation: status.generation,
            role_offset: status.role_offset.0,
            promotion_offset: status.promotion_offset.map_or(-1, |offset| offset.0),
            log_start: status.log_start.0,
            last_stable: status.last_stable.0,
            end: status.end.0,
            report: report.map(|(report, _)| MirrorReportData::from_report(report)),
            report_age_ms: report.map_or(0, |(_, age)| millis(*age)),
            detail: detail.map(|(detail, _)| &detail[..]),
            detail_age_ms: detail.map_or(0, |(_, age)| millis(*age)),
            caught_up_age_ms: match status.last_caught_up {
                LastCaughtUp::Unknown => -1,
                LastCaughtUp::Never => NEVER_CAUGHT_UP,
                LastCaughtUp::Ago(age) => optional_millis(Some(age)),
            },
            promotion_age_ms: optional_millis(status.promotion_age),
            hold_from: status.hold.map_or(-1, |hold| hold.from.0),
            hold_state: status.hold.map_or(0, |hold| hold.state as i8),
        }
    }

    /// Converts back to a status, and ignores the error code. Returns `None` for an unknown role or
    /// report state.
    pub fn to_status(&self) -> Option<MirrorPartitionStatus> {
        let report = match &self.report {
            Some(report) => Some(report.to_report()?),
            None => None,
        };
        let detail = self.detail.map(Bytes::copy_from_slice);

        Some(MirrorPartitionStatus {
            role: MirrorRole::from_number(self.role.cast_unsigned())?,
            generation: self.generation,
            role_offset: Offset(self.role_offset),
            promotion_offset: decode_offset(self.promotion_offset),
            log_start: Offset(self.log_start),
            last_stable: Offset(self.last_stable),
            end: Offset(self.end),
            report: report.map(|report| (report, Duration::from_millis(self.report_age_ms))),
            detail: detail.map(|detail| (detail, Duration::from_millis(self.detail_age_ms))),
            last_caught_up: match self.caught_up_age_ms {
                NEVER_CAUGHT_UP => LastCaughtUp::Never,
                age => decode_duration(age).map_or(LastCaughtUp::Unknown, LastCaughtUp::Ago),
            },
            promotion_age: decode_duration(self.promotion_age_ms),
            hold: decode_offset(self.hold_from)
                .zip(HoldState::from_number(self.hold_state.cast_unsigned()))
                .map(|(from, state)| MirrorHold { from, state }),
        })
    }
}

/// Converts an offset field, in which a negative number means none.
fn decode_offset(number: i64) -> Option<Offset> {
    (number >= 0).then_some(Offset(number))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Converts a duration to milliseconds, with -1 for none.
fn optional_millis(duration: Option<Duration>) -> i64 {
    duration.map_or(-1, |time| i64::try_from(time.as_millis()).unwrap_or(i64::MAX))
}

/// Converts a field in milliseconds, in which a negative number means none.
fn decode_duration(millis: i64) -> Option<Duration> {
    u64::try_from(millis).ok().map(Duration::from_millis)
}

/// Shortens a report's message to the maximum length, at a character boundary.
fn truncate_message(message: &str) -> &str {
    let mut ends = (0..=message.len().min(MirrorReport::MESSAGE_BYTES_MAX)).rev();
    ends.find_map(|end| message.get(..end)).unwrap_or_default()
}
