//! Detects the format of a store from its content.

use super::contents::{StoreContents, StoreRequest};
use super::{java, pem, pkcs12};
use crate::certificate::CertificateInfo;
use crate::error::Error;

/// Parses a store in PEM, PKCS12 or JKS, or a single certificate in DER.
///
/// # Errors
/// If the format is unknown, the content is corrupt, or a password is missing or wrong.
pub(crate) fn parse_store(bytes: &[u8], request: StoreRequest<'_>) -> Result<StoreContents, Error> {
    let (text, ..) = encoding_rs::UTF_8.decode(bytes);
    match bytes {
        [] => Err(Error::invalid_format("it is empty")),
        // The magic numbers of JKS and JCEKS.
        [0xfe, 0xed, 0xfe, 0xed, ..] => java::parse_store(bytes, request),
        [0xce, 0xce, 0xce, 0xce, ..] => {
            Err(Error::invalid_format(format!("JCEKS is not supported: {}", java::CONVERT)))
        }
        // An ASN.1 sequence of more than 127 bytes: a certificate or PKCS12. No text starts like
        // this.
        [0x30, 0x80..=0x84, ..] if CertificateInfo::parse(bytes).is_ok() => {
            Ok(StoreContents { keys: Vec::new(), certificates: vec![bytes.to_vec().into()] })
        }
        [0x30, 0x80..=0x84, ..] => pkcs12::parse_store(bytes, request),
        _ if text.contains(pem::BEGIN) => pem::parse_store(&text, request),
        _ => Err(Error::invalid_format("it is neither PEM, PKCS12 nor JKS")),
    }
}
