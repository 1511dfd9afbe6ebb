//! The encodings of the operations that a node forwards to a partition's leader.

use rkyv::{Archive, Deserialize, Serialize};

use bytes::Bytes;
use corelog_base::{GroupId, Offset, TimestampMs};

use super::traits::wrong_codec;
use super::v1::ErrorV1;
use crate::Error;
use crate::api::OffsetQuery;
use crate::remote::frame::{Forwarded, FrameError, PeerRequest, PeerResponse};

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
    /// `at` is as in ListOffsets: a time, or -1 latest, -2 earliest, -3 largest timestamp, -4 earliest local, -5 latest tiered.
    Offset {
        group: u64,
        at: i64,
    },
}

#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct RecordsV1(Result<Vec<u8>, ErrorV1>);

impl From<&PeerRequest> for ForwardedV1 {
    fn from(request: &PeerRequest) -> Self {
        let PeerRequest::Forwarded(forwarded) = request else {
            wrong_codec()
        };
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

impl TryFrom<ForwardedV1> for PeerRequest {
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

impl From<&PeerResponse> for RecordsV1 {
    fn from(response: &PeerResponse) -> Self {
        let PeerResponse::Records(read) = response else {
            wrong_codec()
        };
        Self(
            read.as_ref()
                .map(|batches| batches.to_vec())
                .map_err(ErrorV1::from),
        )
    }
}

impl TryFrom<RecordsV1> for PeerResponse {
    type Error = FrameError;

    fn try_from(RecordsV1(read): RecordsV1) -> Result<Self, FrameError> {
        Ok(Self::Records(match read {
            Ok(batches) => Ok(batches.into()),
            Err(error) => Err(Error::try_from(error)?),
        }))
    }
}
