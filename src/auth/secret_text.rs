//! Handles the side effects of pasting secrets and saving them with an editor.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use corelog_base::DecodedText;

/// The size from which a file is refused. A list of all public certificate authorities has less
/// than 1 MiB.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Reads and decodes a file with settings, secrets or certificates.
///
/// # Errors
/// If the file can't be read, or has 16 MiB or more. `InvalidData` if it is not text.
pub fn read_text_file(path: &Path) -> io::Result<DecodedText> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;

    if bytes.len() as u64 == FILE_BYTES_MAX {
        let reason = format!("it is too large: it has {} MiB or more", FILE_BYTES_MAX >> 20);
        return Err(io::Error::other(reason));
    }
    Ok(DecodedText::decode(&bytes, path)?)
}

/// Reads a file that is one value, such as a password.
///
/// # Errors
/// Those of [`read_text_file`], and `InvalidData` if a line is not UTF-8.
pub fn read_value_file(path: &Path) -> io::Result<String> {
    Ok(read_text_file(path)?.into_value()?)
}

/// Returns a warning if a password or username has spaces or quotes at its ends, which are probably
/// unintended.
///
/// The warning is the end of a sentence about the value. The characters are never removed, because
/// Kafka's clients send them too.
pub fn describe_stray_characters(text: &str) -> Option<&'static str> {
    let quotes = ['"', '\'', '“', '”', '„', '‘', '’'];
    let is_blank = |c: char| c.is_whitespace() || c == '\u{200b}';
    if text.starts_with(is_blank) || text.ends_with(is_blank) {
        Some("begins or ends with a space, which counts as part of it")
    } else if text.starts_with(quotes) && text.ends_with(quotes) {
        Some("has quotes around it, which count as part of it")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ends_of_a_password_cause_a_warning() {
        for text in ["a ", "\ta", "a\u{a0}", "\"a\"", "'a'", "“a”"] {
            assert!(describe_stray_characters(text).is_some(), "{text}");
        }
        for text in ["", "a b", "a \"b\"", "'a"] {
            assert_eq!(describe_stray_characters(text), None, "{text}");
        }
    }
}
