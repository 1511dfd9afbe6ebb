//! The encoding of requests that change the metadata of tiered storage.

use corelog_base::GatheredBytes;
use corelog_cluster::{MetadataRecord, TierChange, TierRequest, decode, encode};

use super::traits::{RequestCodec, wrong_codec};
use crate::api::admin::AdminRequest;
use crate::remote::frame::{Frame, FrameError, PeerRequest};
use crate::remote::header::RequestHeader;

/// The codec of [`AdminRequest::Tier`]. The body has metadata records: one that sets the expected
/// location if there is one, and then the change.
pub(in crate::remote) struct TierCodec;

impl RequestCodec for TierCodec {
    fn encode_request(header: RequestHeader, request: &PeerRequest) -> GatheredBytes {
        let PeerRequest::Admin(AdminRequest::Tier(request)) = request else {
            wrong_codec()
        };
        let expected = request
            .expected_location
            .clone()
            .map(TierChange::SetLocation);
        let changes = expected.into_iter().chain([request.change.clone()]);
        header.encode_with([encode(&Vec::from_iter(changes.map(MetadataRecord::Tier)))])
    }

    fn decode_request(header: RequestHeader, body: &[u8]) -> Result<Frame, FrameError> {
        let mut records = decode(body).map_err(|_| FrameError)?;
        let Some(MetadataRecord::Tier(change)) = records.pop() else {
            return Err(FrameError);
        };
        let expected_location = match records.as_slice() {
            [] => None,
            [MetadataRecord::Tier(TierChange::SetLocation(location))] => Some(location.clone()),
            _ => return Err(FrameError),
        };
        let request = Box::new(TierRequest {
            expected_location,
            change,
        });
        Ok(header.into_frame(PeerRequest::Admin(AdminRequest::Tier(request))))
    }
}
