//! The encodings of the calls for metrics and lookups, whose bodies are opaque to the broker.
//!
//! Decoding copies a body, because it outlives the connection's receive buffer.

use bytes::Bytes;
use corelog_base::GatheredBytes;

use super::traits::{RequestCodec, ResponseCodec, wrong_codec};
use crate::api::LookupService;
use crate::remote::frame::{Frame, FrameError, PeerRequest, PeerResponse};
use crate::remote::header::{RequestHeader, ResponseHeader};

/// The codec of the empty request for a node's metrics, and of the responses to all these calls.
pub(in crate::remote) struct StatusCodec;

impl RequestCodec for StatusCodec {
    fn encode_request(header: RequestHeader, _request: &PeerRequest) -> GatheredBytes {
        header.encode_with([])
    }

    fn decode_request(header: RequestHeader, _body: &[u8]) -> Result<Frame, FrameError> {
        Ok(header.into_frame(PeerRequest::Status))
    }
}

impl ResponseCodec for StatusCodec {
    fn encode_response(header: ResponseHeader, response: &PeerResponse) -> GatheredBytes {
        let PeerResponse::Status(body) = response else { wrong_codec() };
        header.encode_with([body.clone()])
    }

    fn decode_response(header: ResponseHeader, body: &[u8]) -> Result<Frame, FrameError> {
        Ok(header.into_frame(PeerResponse::Status(Bytes::copy_from_slice(body))))
    }
}

/// The codec of the status page's requests for details.
pub(in crate::remote) struct StatusLookupCodec;

impl RequestCodec for StatusLookupCodec {
    fn encode_request(header: RequestHeader, request: &PeerRequest) -> GatheredBytes {
        encode_lookup(header, request)
    }

    fn decode_request(header: RequestHeader, body: &[u8]) -> Result<Frame, FrameError> {
        Ok(decode_lookup(header, LookupService::StatusPage, body))
    }
}

/// The codec of the requests to a schema registry.
pub(in crate::remote) struct RegistryLookupCodec;

impl RequestCodec for RegistryLookupCodec {
    fn encode_request(header: RequestHeader, request: &PeerRequest) -> GatheredBytes {
        encode_lookup(header, request)
    }

    fn decode_request(header: RequestHeader, body: &[u8]) -> Result<Frame, FrameError> {
        Ok(decode_lookup(header, LookupService::Registry, body))
    }
}

fn encode_lookup(header: RequestHeader, request: &PeerRequest) -> GatheredBytes {
    let PeerRequest::Lookup(_, query) = request else { wrong_codec() };
    header.encode_with([query.clone()])
}

fn decode_lookup(header: RequestHeader, service: LookupService, body: &[u8]) -> Frame {
    header.into_frame(PeerRequest::Lookup(service, Bytes::copy_from_slice(body)))
}
