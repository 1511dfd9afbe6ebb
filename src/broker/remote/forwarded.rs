//! Reads and appends that one node asks of a partition's leader on another, for dead letters and the status page.
//! Frozen: a change is a new version beside it. Only a node whose version knows feature level 5 is asked so.

use rkyv::{Archive, Deserialize, Serialize};

use bytes::{Bytes, BytesMut};
use corelog_base::{GroupId, Offset, TimestampMs};
use corelog_record::BatchHeader;

use super::frame::FrameError;
use super::v1::ErrorV1;
use super::{Answer, Question};
use crate::Error;
use crate::api::OffsetQuery;

#[derive(PartialEq, Debug)]
pub(crate) enum Forwarded {
    /// Batches from an offset on. The answer is `Records`.
    Read(GroupId, Offset),
    /// One batch, as from a producer with `acks=all`. The answer is `Produced`.
    Append(GroupId, BatchHeader, BytesMut),
    /// The answer is `End`.
    Offset(GroupId, OffsetQuery),
}

#[derive(Archive, Serialize, Deserialize)]
pub(super) enum ForwardedV1 {
    Read {
        group: u64,
        offset: i64,
    },
    Append {
        group: u64,
        batch: Vec<u8>,
    },
    /// `at` is as in ListOffsets: a time, or -1 latest, -2 earliest, -3 largest timestamp, -4 earliest local, -5 latest tiered.
    Offset {
        group: u64,
        at: i64,
    },
}

#[derive(Archive, Serialize, Deserialize)]
pub(super) struct RecordsV1(Result<Vec<u8>, ErrorV1>);

impl From<&Forwarded> for ForwardedV1 {
    fn from(forwarded: &Forwarded) -> Self {
        match forwarded {
            Forwarded::Read(GroupId(group), Offset(offset)) => Self::Read {
                group: *group,
                offset: *offset,
            },
            Forwarded::Append(GroupId(group), _, batch) => Self::Append {
                group: *group,
                batch: batch.to_vec(),
            },
            Forwarded::Offset(GroupId(group), query) => Self::Offset {
                group: *group,
                at: match query {
                    OffsetQuery::AtTime(time) => time.0.max(0),
                    OffsetQuery::Latest => -1,
                    OffsetQuery::Earliest => -2,
                    OffsetQuery::MaxTimestamp => -3,
                    OffsetQuery::EarliestLocal => -4,
                    OffsetQuery::LatestTiered => -5,
                },
            },
        }
    }
}

impl TryFrom<ForwardedV1> for Question {
    type Error = FrameError;

    fn try_from(forwarded: ForwardedV1) -> Result<Self, FrameError> {
        Ok(Self::Forwarded(match forwarded {
            ForwardedV1::Read { group, offset } => Forwarded::Read(GroupId(group), Offset(offset)),
            ForwardedV1::Append { group, batch } => {
                let header = corelog_record::verify(&batch).map_err(|_| FrameError)?;
                Forwarded::Append(GroupId(group), header, Bytes::from(batch).into())
            }
            ForwardedV1::Offset { group, at } => {
                let query = match at {
                    0.. => OffsetQuery::AtTime(TimestampMs(at)),
                    -1 => OffsetQuery::Latest,
                    -2 => OffsetQuery::Earliest,
                    -3 => OffsetQuery::MaxTimestamp,
                    -4 => OffsetQuery::EarliestLocal,
                    -5 => OffsetQuery::LatestTiered,
                    _ => return Err(FrameError),
                };
                Forwarded::Offset(GroupId(group), query)
            }
        }))
    }
}

impl RecordsV1 {
    pub(super) fn new(read: &crate::Result<Bytes>) -> Self {
        Self(
            read.as_ref()
                .map(|batches| batches.to_vec())
                .map_err(ErrorV1::from),
        )
    }
}

impl TryFrom<RecordsV1> for Answer {
    type Error = FrameError;

    fn try_from(RecordsV1(read): RecordsV1) -> Result<Self, FrameError> {
        Ok(Self::Records(match read {
            Ok(batches) => Ok(batches.into()),
            Err(error) => Err(Error::try_from(error)?),
        }))
    }
}
