//! Parses PEM, including encrypted keys and PEM on a single line, as in a properties file where
//! spaces replace the line breaks. The parser of rustls supports neither.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::PrivateKeyDer;
use secrecy::ExposeSecret;

use super::contents::{StoreContents, StoreRequest};
use crate::error::Error;

/// The text with which every PEM section starts.
pub(super) const BEGIN: &str = "-----BEGIN ";

/// Parses the certificates and, if requested, the private keys in PEM text. Other sections are
/// skipped.
pub(super) fn parse_store(text: &str, request: StoreRequest<'_>) -> Result<StoreContents, Error> {
    let mut contents = StoreContents::default();
    for section in text.split(BEGIN).skip(1) {
        let truncated = || Error::invalid_format("it is cut short: a BEGIN line has no END line");
        let (label, rest) = section.split_once("-----").ok_or_else(truncated)?;
        let end_line = format!("-----END {label}-----");
        let (body, _) = rest.split_once(&end_line).ok_or_else(truncated)?;

        let key = match label {
            "CERTIFICATE" => {
                contents.certificates.push(decode_body(body)?.into());
                continue;
            }
            _ if !request.wants_keys() => continue,
            "PRIVATE KEY" => PrivateKeyDer::Pkcs8(decode_body(body)?.into()),
            // `Proc-Type` marks OpenSSL's traditional encryption, which predates PKCS8.
            "RSA PRIVATE KEY" | "EC PRIVATE KEY" if body.contains("Proc-Type:") => {
                return Err(legacy_cipher_error());
            }
            "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(decode_body(body)?.into()),
            "EC PRIVATE KEY" => PrivateKeyDer::Sec1(decode_body(body)?.into()),
            "ENCRYPTED PRIVATE KEY" => decrypt_key(&decode_body(body)?, request)?,
            _ => continue,
        };
        contents.keys.push(key);
    }

    Ok(contents)
}

/// Decodes the base64 of a PEM section. Ignores whitespace, and also line breaks that are written
/// as the two characters `\n`, which is common in environment variables.
fn decode_body(body: &str) -> Result<Vec<u8>, Error> {
    let mut encoded = body.replace("\\n", "").replace("\\r", "");
    encoded.retain(|character| !character.is_whitespace());
    // The library's error would show a part of a key.
    let corrupt = |_| Error::invalid_format("the text between BEGIN and END is not base64");
    STANDARD.decode(encoded).map_err(corrupt)
}

/// Decrypts a PKCS8 private key with the request's key password. Only PBES2 is supported.
fn decrypt_key(der: &[u8], request: StoreRequest<'_>) -> Result<PrivateKeyDer<'static>, Error> {
    let encrypted = EncryptedPrivateKeyInfoRef::try_from(der).map_err(|_| legacy_cipher_error())?;
    if encrypted.encryption_algorithm.pbes2().is_none() {
        return Err(legacy_cipher_error());
    }

    let password = request.key_password();
    let key = password.and_then(|password| encrypted.decrypt(password.expose_secret()).ok());
    let key = key.ok_or_else(|| request.key_password_error())?;
    Ok(PrivateKeyDer::Pkcs8(key.as_bytes().to_vec().into()))
}

/// Returns the error for a key with an unsupported encryption, with the command that converts it.
fn legacy_cipher_error() -> Error {
    Error::invalid_format(
        "the key is encrypted with a legacy scheme that is not supported: convert it with \
         `openssl pkcs8 -topk8 -v2 aes-256-cbc -in OLD.key -out NEW.key`",
    )
}
