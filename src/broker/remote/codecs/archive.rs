//! Frame bodies that are rkyv archives.

use std::marker::PhantomData;

use bytes::Bytes;
use corelog_base::GatheredBytes;
use rkyv::api::high::{HighDeserializer, HighSerializer, HighValidator};
use rkyv::bytecheck::CheckBytes;
use rkyv::ser::allocator::ArenaHandle;
use rkyv::util::AlignedVec;
use rkyv::{Archive, Deserialize, Serialize, rancor};

use super::traits::{RequestCodec, ResponseCodec};
use crate::remote::frame::{Frame, FrameError, PeerRequest, PeerResponse};
use crate::remote::header::{RequestHeader, ResponseHeader};

/// The codec of a request or response whose body is one archive of the wire type `T`.
pub(in crate::remote) struct Rkyv<T>(PhantomData<T>);

impl<T> RequestCodec for Rkyv<T>
where
    T: WireType + for<'a> From<&'a PeerRequest> + TryInto<PeerRequest>,
    FrameError: From<T::Error>,
{
    fn encode_request(header: RequestHeader, request: &PeerRequest) -> GatheredBytes {
        header.encode_with([T::from(request).to_archive()])
    }

    fn decode_request(header: RequestHeader, body: &[u8]) -> Result<Frame, FrameError> {
        Ok(header.into_frame(T::from_archive(body)?.try_into()?))
    }
}

impl<T> ResponseCodec for Rkyv<T>
where
    T: WireType + for<'a> From<&'a PeerResponse> + TryInto<PeerResponse>,
    FrameError: From<T::Error>,
{
    fn encode_response(header: ResponseHeader, response: &PeerResponse) -> GatheredBytes {
        header.encode_with([T::from(response).to_archive()])
    }

    fn decode_response(header: ResponseHeader, body: &[u8]) -> Result<Frame, FrameError> {
        Ok(header.into_frame(T::from_archive(body)?.try_into()?))
    }
}

/// A type that is sent to other brokers as an rkyv archive.
pub(in crate::remote) trait WireType: Sized {
    /// Serializes the value as an rkyv archive.
    fn to_archive(&self) -> Bytes;

    /// Validates and deserializes the archive that ends where `bytes` end.
    fn from_archive(bytes: &[u8]) -> Result<Self, FrameError>;
}

impl<T> WireType for T
where
    T: Archive + for<'a> Serialize<HighSerializer<AlignedVec, ArenaHandle<'a>, rancor::Error>>,
    T::Archived: for<'a> CheckBytes<HighValidator<'a, rancor::Error>>
        + Deserialize<T, HighDeserializer<rancor::Error>>,
{
    fn to_archive(&self) -> Bytes {
        // This fails only if a length overflows 32 bits, which the size limit of frames rules out.
        let bytes = rkyv::to_bytes::<rancor::Error>(self).expect("a bounded value is archived");
        Bytes::from(bytes.into_vec())
    }

    fn from_archive(bytes: &[u8]) -> Result<Self, FrameError> {
        // rkyv needs aligned bytes, and a received slice can have any alignment.
        let mut aligned = AlignedVec::<16>::with_capacity(bytes.len());
        aligned.extend_from_slice(bytes);
        rkyv::from_bytes::<T, rancor::Error>(&aligned).map_err(|_| FrameError)
    }
}
