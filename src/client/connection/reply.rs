//! A response that has not been decoded yet.

use bytes::Bytes;
use corelog_wire::kafka::Message;

use crate::Error;

/// The undecoded body of a response, with its API version. Decoded messages borrow from it.
#[derive(Clone, Debug)]
pub struct Reply {
    pub version: i16,
    pub body: Bytes,
}

impl Reply {
    /// Decodes the body as the response message `M`.
    ///
    /// # Errors
    /// `ErrorKind::Protocol` if the bytes are not that message.
    pub fn decode<'r, M: Message<'r>>(&'r self) -> Result<M, Error> {
        Ok(M::decode(self.version, &self.body)?)
    }
}
