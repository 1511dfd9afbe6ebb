//! Binary keys and values as text: `%v{hex}` and `%v{base64}` in a template.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// How the bytes of a field are written in the input or the output.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FieldEncoding {
    Raw,
    Hex,
    Base64,
}

impl FieldEncoding {
    /// Replaces the bytes from `start` on with their encoded form.
    pub(super) fn encode_from(self, out: &mut Vec<u8>, start: usize) {
        let text = match self {
            Self::Raw => return,
            Self::Hex => hex::encode(&out[start..]),
            Self::Base64 => STANDARD.encode(&out[start..]),
        };
        out.truncate(start);
        out.extend_from_slice(text.as_bytes());
    }

    /// Returns the bytes that a field of the input stands for.
    pub(super) fn decode(self, field: Vec<u8>) -> Result<Vec<u8>, &'static str> {
        match self {
            Self::Raw => Ok(field),
            Self::Hex => parse_hex(&String::from_utf8_lossy(&field)),
            Self::Base64 => STANDARD.decode(field).or(Err("give it in base64, with padding")),
        }
    }
}

/// Parses hexadecimal bytes. Spaces may separate them, as on the status page.
pub(crate) fn parse_hex(text: &str) -> Result<Vec<u8>, &'static str> {
    let mut bytes = Vec::new();
    for word in text.split_whitespace() {
        bytes.extend(hex::decode(word).or(Err("give two hexadecimal digits per byte"))?);
    }
    Ok(bytes)
}
