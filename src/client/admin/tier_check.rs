//! Verifies a partition's objects in the bucket, and gives up lost ones. Only corelog has this.

use std::ops::Range;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use corelog_base::{BucketLocation, Offset};
use corelog_wire::kafka::{CheckTierRequest, CheckTierResponse, ErrorCode, TierLocationData};

use super::tier::explain_unsupported;
use crate::error::check_code;
use crate::protocol::ANY_VERSION;
use crate::{Client, Error, TopicFilter, TopicPartition};

/// How long a leader may hold a poll.
const POLL_WAIT_MAX: Duration = Duration::from_secs(2);

/// The work that a partition's leader does for [`Client::check_tier`].
#[derive(Clone, Debug)]
pub enum TierCheckKind {
    /// Compares the objects with the partition's rows.
    Verify {
        /// The copy of the prefix to check instead of the cluster's own.
        copy: Option<BucketLocation>,
        reads_every_byte: bool,
    },
    /// Lets readers pass those of these offsets that are lost.
    GiveUp { offsets: Range<Offset>, is_preview: bool },
}

/// The result of [`Client::check_tier`].
#[derive(Clone, Default, Debug)]
pub struct TierCheckReport {
    /// The number of objects that a verification has found, and their size.
    pub object_count: u64,
    pub object_bytes: u64,
    /// The offsets that are lost or given up, each with its cause.
    pub losses: Vec<(Range<Offset>, String)>,
    /// The size of the leftover objects, and up to 1,000 of their keys.
    pub leftover_bytes: u64,
    pub leftover_keys: Vec<String>,
    /// Further facts, as sentences for the operator.
    pub notes: Vec<String>,
}

/// The result of one poll.
enum CheckState {
    /// The check has done this share of its offsets.
    Running(f64),
    Done(TierCheckReport),
}

impl Client {
    /// Runs a check at a partition's leader, and starts it again after an election. `on_progress`
    /// receives the share that is done, about once per second.
    ///
    /// # Errors
    /// If the leader refuses, the bucket fails, or no leader responds in time.
    pub async fn check_tier(
        &self,
        partition: &TopicPartition,
        kind: &TierCheckKind,
        on_progress: impl Fn(f64),
    ) -> Result<TierCheckReport, Error> {
        let check_id = AtomicI64::new(0);
        loop {
            match self.with_retries(|| self.poll_tier_check(partition, kind, &check_id)).await {
                Ok(CheckState::Running(share)) => on_progress(share),
                Ok(CheckState::Done(report)) => return Ok(report),
                Err(error) => return Err(explain_unsupported(error)),
            }
        }
    }

    /// Sends one request to the current leader, and updates `check_id`. An error code resets it.
    async fn poll_tier_check(
        &self,
        partition: &TopicPartition,
        kind: &TierCheckKind,
        check_id: &AtomicI64,
    ) -> Result<CheckState, Error> {
        let action = || format!("check the objects of {partition}");
        let metadata = self.metadata(TopicFilter::Named(&[&partition.topic])).await?;
        let topic = metadata.topics.get(&*partition.topic);
        let leader = topic.and_then(|topic| topic.partitions.get(&partition.partition)?.leader);
        let leader = leader
            .ok_or_else(|| Error::broker(ErrorCode::LEADER_NOT_AVAILABLE, None, &action()))?;

        let request = CheckTierRequest {
            topic: &partition.topic,
            partition_index: partition.partition.0,
            check_id: check_id.load(Relaxed),
            ..kind.to_request()
        };
        let reply = self.call_node(leader, ANY_VERSION, &request, POLL_WAIT_MAX).await?;
        let response: CheckTierResponse<'_> = reply.decode()?;
        check_id.store(response.check_id, Relaxed);
        check_code(response.error_code, response.error_message, action)?;

        if response.is_done {
            return Ok(CheckState::Done(TierCheckReport::from_response(&response)));
        }
        let done = response.checked_end_offset.abs_diff(response.start_offset);
        let total = response.end_offset.abs_diff(response.start_offset);
        Ok(CheckState::Running(done as f64 / total.max(1) as f64))
    }
}

impl TierCheckKind {
    fn to_request(&self) -> CheckTierRequest<'_> {
        match self {
            Self::Verify { copy, reads_every_byte } => CheckTierRequest {
                operation: if *reads_every_byte {
                    CheckTierRequest::VERIFY_EVERY_BYTE
                } else {
                    CheckTierRequest::VERIFY
                },
                location: copy.as_ref().map(TierLocationData::from_location).unwrap_or_default(),
                ..Default::default()
            },
            Self::GiveUp { offsets, is_preview } => CheckTierRequest {
                operation: if *is_preview {
                    CheckTierRequest::PREVIEW_GIVE_UP
                } else {
                    CheckTierRequest::GIVE_UP
                },
                start_offset: offsets.start.0,
                end_offset: offsets.end.0,
                ..Default::default()
            },
        }
    }
}

impl TierCheckReport {
    fn from_response(response: &CheckTierResponse<'_>) -> Self {
        let losses = response.losses.iter().map(|lost| {
            (Offset(lost.start_offset)..Offset(lost.end_offset), lost.message.to_owned())
        });
        Self {
            object_count: response.object_count.unsigned_abs(),
            object_bytes: response.object_bytes.unsigned_abs(),
            losses: losses.collect(),
            leftover_bytes: response.leftover_bytes.unsigned_abs(),
            leftover_keys: response.leftover_keys.iter().map(str::to_owned).collect(),
            notes: response.notes.iter().map(str::to_owned).collect(),
        }
    }
}
