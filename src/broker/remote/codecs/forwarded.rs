//! The encodings of the operations that a node forwards to a partition's leader.

use rkyv::{Archive, Deserialize, Serialize};

use bytes::Bytes;
use corelog_base::{GroupId, Offset, TimestampMs};

use super::traits::wrong_codec;
use super::v1::ErrorV1;
use crate::Error;
use crate::api::OffsetQuery;
use crate::remote::frame::{
    ConditionalAppend, ForwardedRequest, FrameError, PeerRequest, PeerResponse,
};

// The special timestamps of an offset lookup, as in Kafka's ListOffsets.
const LATEST_TIMESTAMP: i64 = -1;
const EARLIEST_TIMESTAMP: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL_TIMESTAMP: i64 = -4;
const LATEST_TIERED_TIMESTAMP: i64 = -5;
const EARLIEST_PENDING_UPLOAD_TIMESTAMP: i64 = -6;

/// The wire form of an operation that is forwarded to a partition's leader.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) enum ForwardedV1 {
    Read {
        group: u64,
        offset: i64,
    },
    Append {
        group: u64,
        batch: Vec<u8>,
    },
    /// Looks up the offset for a time, or for one of the negative special timestamps of
    /// ListOffsets.
    ListOffset {
        group: u64,
        timestamp: i64,
    },
}

/// The wire form of the response to a forwarded read: complete batches, or an error.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct RecordsV1(Result<Vec<u8>, ErrorV1>);

/// The wire form of a [`ConditionalAppend`].
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct ConditionalAppendV1 {
    group: u64,
    generation: u32,
    batch: Vec<u8>,
}

impl From<&PeerRequest> for ForwardedV1 {
    fn from(request: &PeerRequest) -> Self {
        let PeerRequest::Forwarded(forwarded) = request else { wrong_codec() };

        match forwarded {
            ForwardedRequest::Read(GroupId(group), Offset(offset)) => {
                Self::Read { group: *group, offset: *offset }
            }
            ForwardedRequest::Append(GroupId(group), _, batch) => {
                Self::Append { group: *group, batch: batch.to_vec() }
            }
            ForwardedRequest::Offset(GroupId(group), query) => Self::ListOffset {
                group: *group,
                timestamp: match query {
                    OffsetQuery::AtTime(time) => time.0.max(0),
                    OffsetQuery::Latest => LATEST_TIMESTAMP,
                    OffsetQuery::Earliest => EARLIEST_TIMESTAMP,
                    OffsetQuery::MaxTimestamp => MAX_TIMESTAMP,
                    OffsetQuery::EarliestLocal => EARLIEST_LOCAL_TIMESTAMP,
                    OffsetQuery::LatestTiered => LATEST_TIERED_TIMESTAMP,
                    OffsetQuery::EarliestPendingUpload => EARLIEST_PENDING_UPLOAD_TIMESTAMP,
                },
            },
            ForwardedRequest::AppendIfUnchanged(_) => wrong_codec(),
        }
    }
}

impl TryFrom<ForwardedV1> for PeerRequest {
    type Error = FrameError;

    fn try_from(forwarded: ForwardedV1) -> Result<Self, FrameError> {
        Ok(Self::Forwarded(match forwarded {
            ForwardedV1::Read { group, offset } => {
                ForwardedRequest::Read(GroupId(group), Offset(offset))
            }
            ForwardedV1::Append { group, batch } => {
                let header = corelog_record::verify_batch(&batch).map_err(|_| FrameError)?;
                ForwardedRequest::Append(GroupId(group), header, Bytes::from(batch).into())
            }
            ForwardedV1::ListOffset { group, timestamp } => {
                let query = match timestamp {
                    0.. => OffsetQuery::AtTime(TimestampMs(timestamp)),
                    LATEST_TIMESTAMP => OffsetQuery::Latest,
                    EARLIEST_TIMESTAMP => OffsetQuery::Earliest,
                    MAX_TIMESTAMP => OffsetQuery::MaxTimestamp,
                    EARLIEST_LOCAL_TIMESTAMP => OffsetQuery::EarliestLocal,
                    LATEST_TIERED_TIMESTAMP => OffsetQuery::LatestTiered,
                    EARLIEST_PENDING_UPLOAD_TIMESTAMP => OffsetQuery::EarliestPendingUpload,
                    _ => return Err(FrameError),
                };
                ForwardedRequest::Offset(GroupId(group), query)
            }
        }))
    }
}

impl From<&PeerResponse> for RecordsV1 {
    fn from(response: &PeerResponse) -> Self {
        let PeerResponse::Records(result) = response else { wrong_codec() };

        Self(result.as_ref().map(|batches| batches.to_vec()).map_err(ErrorV1::from))
    }
}

impl TryFrom<RecordsV1> for PeerResponse {
    type Error = FrameError;

    fn try_from(RecordsV1(result): RecordsV1) -> Result<Self, FrameError> {
        Ok(Self::Records(match result {
            Ok(batches) => Ok(batches.into()),
            Err(error) => Err(Error::try_from(error)?),
        }))
    }
}

impl From<&PeerRequest> for ConditionalAppendV1 {
    fn from(request: &PeerRequest) -> Self {
        let PeerRequest::Forwarded(ForwardedRequest::AppendIfUnchanged(append)) = request else {
            wrong_codec()
        };

        Self { group: append.group.0, generation: append.generation, batch: append.batch.to_vec() }
    }
}

impl TryFrom<ConditionalAppendV1> for PeerRequest {
    type Error = FrameError;

    fn try_from(append: ConditionalAppendV1) -> Result<Self, FrameError> {
        Ok(Self::Forwarded(ForwardedRequest::AppendIfUnchanged(ConditionalAppend {
            group: GroupId(append.group),
            generation: append.generation,
            header: corelog_record::verify_batch(&append.batch).map_err(|_| FrameError)?,
            batch: Bytes::from(append.batch).into(),
        })))
    }
}
