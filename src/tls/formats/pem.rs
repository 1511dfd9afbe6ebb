//! PEM, also on one line: a value in a properties file has spaces in the place of line ends. The reader of rustls
//! takes neither that nor encrypted keys.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::PrivateKeyDer;
use secrecy::ExposeSecret;

use super::contents::{Contents, Request};
use crate::error::Error;

pub(super) const BEGIN: &str = "-----BEGIN ";

pub(super) fn read(text: &str, request: Request<'_>) -> Result<Contents, Error> {
    let mut contents = Contents::default();
    for section in text.split(BEGIN).skip(1) {
        let cut_short = || Error::format("it is cut short: a BEGIN line has no END line");
        let (label, rest) = section.split_once("-----").ok_or_else(cut_short)?;
        let end = format!("-----END {label}-----");
        let (body, _) = rest.split_once(&end).ok_or_else(cut_short)?;
        let key = match label {
            "CERTIFICATE" => {
                contents.certificates.push(decode(body)?.into());
                continue;
            }
            _ if !request.wants_keys() => continue,
            "PRIVATE KEY" => PrivateKeyDer::Pkcs8(decode(body)?.into()),
            "RSA PRIVATE KEY" | "EC PRIVATE KEY" if body.contains("Proc-Type:") => {
                return Err(old_cipher());
            }
            "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(decode(body)?.into()),
            "EC PRIVATE KEY" => PrivateKeyDer::Sec1(decode(body)?.into()),
            "ENCRYPTED PRIVATE KEY" => decrypt(&decode(body)?, request)?,
            _ => continue,
        };
        contents.keys.push(key);
    }
    Ok(contents)
}

/// An environment variable often has `\n` as two characters.
fn decode(body: &str) -> Result<Vec<u8>, Error> {
    let mut letters = body.replace("\\n", "").replace("\\r", "");
    letters.retain(|letter| !letter.is_whitespace());
    // The library's error would show a part of a key.
    let corrupt = |_| Error::format("the text between BEGIN and END is not base64");
    STANDARD.decode(letters).map_err(corrupt)
}

fn decrypt(der: &[u8], request: Request<'_>) -> Result<PrivateKeyDer<'static>, Error> {
    let encrypted = EncryptedPrivateKeyInfoRef::try_from(der).map_err(|_| old_cipher())?;
    if encrypted.encryption_algorithm.pbes2().is_none() {
        return Err(old_cipher());
    }
    let password = request.key_password();
    let key = password.and_then(|password| encrypted.decrypt(password.expose_secret()).ok());
    let key = key.ok_or_else(|| request.key_is_locked())?;
    Ok(PrivateKeyDer::Pkcs8(key.as_bytes().to_vec().into()))
}

fn old_cipher() -> Error {
    Error::format(
        "the key is encrypted in an old way that is not supported: convert it with \
         `openssl pkcs8 -topk8 -v2 aes-256-cbc -in OLD.key -out NEW.key`",
    )
}
