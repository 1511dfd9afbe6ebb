//! Detects the format of a store from its content.

use super::contents::{Contents, Request};
use super::{java, pem, pkcs12};
use crate::certificate::Certificate;
use crate::error::Error;

/// Parses a store in PEM, PKCS12 or JKS, or a single certificate in DER.
///
/// # Errors
/// If the format is unknown, the content is corrupt, or a password is missing or wrong.
pub(crate) fn read/*>parse_store*/(bytes: &[u8], request: Request<'_>) -> Result<Contents, Error> {
    let text = String::from_utf8_lossy(bytes);
    match bytes {
        [] => Err(Error::format("it is empty")),
        // The magic numbers of JKS and JCEKS.
        [0xfe, 0xed, 0xfe, 0xed, ..] => java::read(bytes, request),
        [0xce, 0xce, 0xce, 0xce, ..] => Err(Error::format(format!(
            "JCEKS is not supported: {}",
            java::CONVERT
        ))),
        // An ASN.1 sequence of more than 127 bytes: a certificate or PKCS12. No text starts like
        // this.
        [0x30, 0x80..=0x84, ..] if Certificate::parse(bytes).is_ok() => Ok(Contents {
            keys: Vec::new(),
            certificates: vec![bytes.to_vec().into()],
        }),
        [0x30, 0x80..=0x84, ..] => pkcs12::read(bytes, request),
        _ if text.contains(pem::BEGIN) => pem::read(&text, request),
        _ => Err(Error::format("it is neither PEM, PKCS12 nor JKS")),
    }
}
