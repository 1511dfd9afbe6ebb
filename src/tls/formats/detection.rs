//! Tells the formats apart.

use super::contents::{Contents, Request};
use super::{java, pem, pkcs12};
use crate::certificate::Certificate;
use crate::error::Error;

/// # Errors
/// The bytes are of no known format, or corrupt, or a password doesn't fit.
pub(crate) fn read(bytes: &[u8], request: Request<'_>) -> Result<Contents, Error> {
    let text = String::from_utf8_lossy(bytes);
    match bytes {
        [] => Err(Error::format("it is empty")),
        [0xfe, 0xed, 0xfe, 0xed, ..] => java::read(bytes, request),
        [0xce, 0xce, 0xce, 0xce, ..] => Err(Error::format(format!(
            "JCEKS is not supported: {}",
            java::CONVERT
        ))),
        // A sequence of ASN.1 that is longer than 127 bytes. No text starts so.
        [0x30, 0x80..=0x84, ..] if Certificate::parse(bytes).is_ok() => Ok(Contents {
            keys: Vec::new(),
            certificates: vec![bytes.to_vec().into()],
        }),
        [0x30, 0x80..=0x84, ..] => pkcs12::read(bytes, request),
        _ if text.contains(pem::BEGIN) => pem::read(&text, request),
        _ => Err(Error::format("it is neither PEM, PKCS12 nor JKS")),
    }
}
