//! The interfaces between the table of calls and the codecs.

use bytes::Bytes;
use corelog_base::GatheredBytes;

use crate::remote::frame::{Frame, FrameError, PeerRequest, PeerResponse};
use crate::remote::header::{RawHeader, RequestHeader, ResponseHeader};

/// The encoding of one kind of request between brokers.
pub(in crate::remote) trait RequestCodec {
    /// Returns the complete frame. Panics if this codec has no encoding for the request.
    fn encode_request(header: RequestHeader, request: &PeerRequest) -> GatheredBytes;

    /// Decodes the bytes after the header. Fails if they are malformed.
    fn decode_request(header: RequestHeader, body: &[u8]) -> Result<Frame, FrameError>;
}

/// The encoding of one kind of response between brokers.
pub(in crate::remote) trait ResponseCodec {
    /// Returns the complete frame. Panics if this codec has no encoding for the response.
    fn encode_response(header: ResponseHeader, response: &PeerResponse) -> GatheredBytes;

    /// Decodes the bytes after the header. Fails if they are malformed.
    fn decode_response(header: ResponseHeader, body: &[u8]) -> Result<Frame, FrameError>;
}

/// The encoding of one kind of frame that gets no response.
pub(in crate::remote) trait NotificationCodec {
    /// Returns the complete frame. Panics if this codec has no encoding for the notification.
    fn encode_notification(header: RawHeader, frame: &Frame) -> GatheredBytes;

    /// Decodes the bytes after the header. Fails if they are malformed.
    fn decode_notification(body: Bytes) -> Result<Frame, FrameError>;
}

/// Panics because a codec was given a message that it can't encode. Only a wrong row in the table
/// of calls can cause this.
#[track_caller]
pub(super) fn wrong_codec() -> ! {
    unreachable!("the table of calls assigns this message to the wrong codec")
}
