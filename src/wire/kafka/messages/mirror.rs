//! MirrorAppend and AlterMirror. Only corelog has them. Each list of a response has the order of the request's.

use std::time::Duration;

use bytes::Bytes;
use corelog_base::{
    CopyState, HoldState, LastLevel, MirrorCause, MirrorHold, MirrorProgress, MirrorReport,
    MirrorStanding, MirrorTarget, Offset, Role, TopicId,
};

use super::CreatableTopic;
use crate::kafka::table::{message, nullable_structure};
use crate::kafka::{Array, ErrorCode, Records};

/// The `level_age_ms` of [`LastLevel::Never`]. An unknown age is -1.
const NEVER_LEVEL: i64 = -2;

message! {
    request MirrorAppend => MirrorAppendResponse<'a>;

    MirrorAppendRequest<'a> {
        /// Names the mirror process. 0 claims nothing, and may only set `detail`.
        holder: u64 [0..],
        timeout_ms: i32 [0..],
        parts: Array<'a, MirrorAppendPart<'a>> [0..],
    }

    MirrorAppendPart<'a> {
        topic_id: TopicId [0..],
        partition: i32 [0..],
        generation: u32 [0..],
        /// The topic's id in the other cluster.
        source: TopicId [0..],
        /// Trims the log up to this offset; -1 leaves its start.
        log_start: i64 [0..] = -1,
        report: Option<MirrorReportData<'a>> [0..] nullable [0..],
        /// Null leaves it unchanged.
        detail: Option<&'a [u8]> [0..] nullable [0..],
        /// Whole batches without gaps between their offsets. Null or empty for a mere report.
        records: Records<'a> [0..],
        @tagged {
            0: progress: MirrorProgressData [0..],
        }
    }

    /// See [`MirrorProgress`]. Unknown values are -1.
    MirrorProgressData {
        is_present: bool [0..],
        level_end: i64 [0..] = -1,
        level_age_ms: i64 [0..] = -1,
        source_start: i64 [0..] = -1,
        delete_retention_ms: i64 [0..] = -1,
    }

    /// See [`MirrorReport`].
    MirrorReportData<'a> {
        state: i8 [0..],
        /// -1 if it was never seen.
        source_end: i64 [0..] = -1,
        lag_records: u64 [0..],
        lag_ms: u64 [0..],
        skipped_offsets: u64 [0..],
        message: &'a str [0..],
        @tagged {
            0: cause: i8 [0..],
        }
    }
}

nullable_structure!(MirrorReportData<'a>);

message! {
    response MirrorAppend;

    MirrorAppendResponse<'a> {
        throttle_time_ms: i32 [0..],
        /// Of the whole request, which then has no parts.
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        parts: Array<'a, MirrorAppendResult<'a>> [0..],
    }

    MirrorAppendResult<'a> {
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        log_start: i64 [0..] = -1,
        /// Of the committed records, exclusive.
        end: i64 [0..] = -1,
    }
}

message! {
    request AlterMirror => AlterMirrorResponse<'a>;

    /// The broker goes through the four parts in this order.
    AlterMirrorRequest<'a> {
        timeout_ms: i32 [0..] = 60_000,
        creations: Array<'a, MirrorCreation<'a>> [0..],
        changes: Array<'a, MirrorChange<'a>> [0..],
        /// Lists the topics with a target from this name on, inclusive. Null lists none.
        list_from: Option<&'a str> [0..] nullable [0..],
        /// Describes partitions that this broker leads.
        partitions: Array<'a, MirrorPartition<'a>> [0..],
    }

    MirrorCreation<'a> {
        topic: CreatableTopic<'a> [0..],
        target: MirrorTargetData<'a> [0..],
    }

    MirrorChange<'a> {
        topic_id: TopicId [0..],
        /// With the revision that it replaces.
        target: MirrorTargetData<'a> [0..],
    }

    MirrorPartition<'a> {
        topic: &'a str [0..],
        partition: i32 [0..],
    }

    /// See [`MirrorTarget`].
    MirrorTargetData<'a> {
        revision: u32 [0..],
        role: i8 [0..],
        generation: u32 [0..],
        source: TopicId [0..],
        reverse: bool [0..],
        note: &'a [u8] [0..],
    }
}

message! {
    response AlterMirror;

    AlterMirrorResponse<'a> {
        throttle_time_ms: i32 [0..],
        /// Of the whole request, which then has changed nothing.
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        creations: Array<'a, MirrorCreationResult<'a>> [0..],
        changes: Array<'a, MirrorChangeResult<'a>> [0..],
        /// Sorted by name.
        topics: Array<'a, ListedMirror<'a>> [0..],
        /// The `list_from` of the next page. Null on the last.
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
        /// The numbers that the controller gave the target.
        revision: u32 [0..],
        generation: u32 [0..],
    }

    ListedMirror<'a> {
        name: &'a str [0..],
        topic_id: TopicId [0..],
        partitions: u32 [0..],
        target: MirrorTargetData<'a> [0..],
    }

    /// See [`MirrorStanding`].
    MirrorPartitionResult<'a> {
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        role: i8 [0..],
        generation: u32 [0..],
        role_offset: i64 [0..],
        /// -1 if it was never promoted.
        promotion_offset: i64 [0..] = -1,
        log_start: i64 [0..],
        last_stable: i64 [0..],
        end: i64 [0..],
        report: Option<MirrorReportData<'a>> [0..] nullable [0..],
        report_age_ms: u64 [0..],
        detail: Option<&'a [u8]> [0..] nullable [0..],
        detail_age_ms: u64 [0..],
        @tagged {
            0: level_age_ms: i64 [0..] = -1,
            1: promotion_age_ms: i64 [0..] = -1,
            2: hold_from: i64 [0..] = -1,
            3: hold_state: i8 [0..],
        }
    }
}

impl AlterMirrorRequest<'_> {
    /// Of each list of a request. It bounds the response, where a partition may take 64 KiB.
    pub const PARTS_MAX: usize = 250;
}

impl<'a> MirrorReportData<'a> {
    /// Cuts the message to what a leader keeps.
    pub fn of(report: &'a MirrorReport) -> Self {
        Self {
            state: report.state as i8,
            source_end: report.source_end.map_or(-1, |end| end.0),
            lag_records: report.lag_records,
            lag_ms: millis(report.lag),
            skipped_offsets: report.skipped_offsets,
            cause: report.cause as i8,
            message: cut(&report.message),
        }
    }

    /// Cuts the message too. `None` if the state is not known.
    pub fn to_report(&self) -> Option<MirrorReport> {
        Some(MirrorReport {
            state: CopyState::of_number(self.state.cast_unsigned())?,
            source_end: offset(self.source_end),
            lag_records: self.lag_records,
            lag: Duration::from_millis(self.lag_ms),
            skipped_offsets: self.skipped_offsets,
            cause: MirrorCause::of_number(self.cause.cast_unsigned()),
            message: cut(self.message).to_owned(),
        })
    }
}

impl MirrorProgressData {
    pub fn of(progress: MirrorProgress) -> Self {
        Self {
            is_present: true,
            level_end: progress.level.map_or(-1, |(end, _)| end.0),
            level_age_ms: optional_millis(progress.level.map(|(_, age)| age)),
            source_start: progress.source_start.map_or(-1, |start| start.0),
            delete_retention_ms: optional_millis(progress.delete_retention),
        }
    }

    pub fn to_progress(&self) -> Option<MirrorProgress> {
        self.is_present.then(|| MirrorProgress {
            level: offset(self.level_end).zip(duration(self.level_age_ms)),
            source_start: offset(self.source_start),
            delete_retention: duration(self.delete_retention_ms),
        })
    }
}

impl<'a> MirrorTargetData<'a> {
    pub fn of(target: &'a MirrorTarget) -> Self {
        Self {
            revision: target.revision,
            role: target.role as i8,
            generation: target.generation,
            source: target.source,
            reverse: target.reverse,
            note: &target.note,
        }
    }

    /// `None` if the role is not known.
    pub fn to_target(&self) -> Option<MirrorTarget> {
        Some(MirrorTarget {
            revision: self.revision,
            role: Role::of_number(self.role.cast_unsigned())?,
            generation: self.generation,
            source: self.source,
            reverse: self.reverse,
            note: Bytes::copy_from_slice(self.note),
        })
    }
}

impl<'a> MirrorPartitionResult<'a> {
    pub fn of(standing: &'a MirrorStanding) -> Self {
        let report = standing.report.as_ref();
        let detail = standing.detail.as_ref();
        Self {
            error_code: ErrorCode::NONE,
            error_message: None,
            role: standing.role as i8,
            generation: standing.generation,
            role_offset: standing.role_offset.0,
            promotion_offset: standing.promotion_offset.map_or(-1, |offset| offset.0),
            log_start: standing.log_start.0,
            last_stable: standing.last_stable.0,
            end: standing.end.0,
            report: report.map(|(report, _)| MirrorReportData::of(report)),
            report_age_ms: report.map_or(0, |(_, age)| millis(*age)),
            detail: detail.map(|(detail, _)| &detail[..]),
            detail_age_ms: detail.map_or(0, |(_, age)| millis(*age)),
            level_age_ms: match standing.last_level {
                LastLevel::Unknown => -1,
                LastLevel::Never => NEVER_LEVEL,
                LastLevel::Ago(age) => optional_millis(Some(age)),
            },
            promotion_age_ms: optional_millis(standing.promotion_age),
            hold_from: standing.hold.map_or(-1, |hold| hold.from.0),
            hold_state: standing.hold.map_or(0, |hold| hold.state as i8),
        }
    }

    /// Ignores the error code. `None` if the role or the report's state is not known.
    pub fn to_standing(&self) -> Option<MirrorStanding> {
        let report = match &self.report {
            Some(report) => Some(report.to_report()?),
            None => None,
        };
        let detail = self.detail.map(Bytes::copy_from_slice);
        Some(MirrorStanding {
            role: Role::of_number(self.role.cast_unsigned())?,
            generation: self.generation,
            role_offset: Offset(self.role_offset),
            promotion_offset: offset(self.promotion_offset),
            log_start: Offset(self.log_start),
            last_stable: Offset(self.last_stable),
            end: Offset(self.end),
            report: report.map(|report| (report, Duration::from_millis(self.report_age_ms))),
            detail: detail.map(|detail| (detail, Duration::from_millis(self.detail_age_ms))),
            last_level: match self.level_age_ms {
                NEVER_LEVEL => LastLevel::Never,
                age => duration(age).map_or(LastLevel::Unknown, LastLevel::Ago),
            },
            promotion_age: duration(self.promotion_age_ms),
            hold: offset(self.hold_from)
                .zip(HoldState::of_number(self.hold_state.cast_unsigned()))
                .map(|(from, state)| MirrorHold { from, state }),
        })
    }
}

fn offset(number: i64) -> Option<Offset> {
    (number >= 0).then_some(Offset(number))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn optional_millis(duration: Option<Duration>) -> i64 {
    duration.map_or(-1, |known| {
        i64::try_from(known.as_millis()).unwrap_or(i64::MAX)
    })
}

fn duration(millis: i64) -> Option<Duration> {
    u64::try_from(millis).ok().map(Duration::from_millis)
}

fn cut(message: &str) -> &str {
    let mut ends = (0..=message.len().min(MirrorReport::MESSAGE_BYTES_MAX)).rev();
    ends.find_map(|end| message.get(..end)).unwrap_or_default()
}
