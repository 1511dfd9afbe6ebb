//! Secrets as people paste and save them.

use std::io;
use std::path::Path;

use corelog_base::SavedText;

/// As [`std::fs::read_to_string`], but with any editor's encoding and line ends.
///
/// # Errors
/// The file can't be read, or is no text.
pub fn read_saved_text(path: &Path) -> io::Result<String> {
    match SavedText::decode(&std::fs::read(path)?) {
        Ok(saved) => Ok(saved.text),
        Err(why) => Err(io::Error::other(format!("it {why}"))),
    }
}

/// What a password or a name has that is probably not meant, as the end of a sentence about it. Nothing is ever
/// removed, because Kafka's clients send these characters too.
pub fn stray_characters(text: &str) -> Option<&'static str> {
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
    fn only_the_ends_of_a_password_are_doubted() {
        for text in ["a ", "\ta", "a\u{a0}", "\"a\"", "'a'", "“a”"] {
            assert!(stray_characters(text).is_some(), "{text}");
        }
        for text in ["", "a b", "a \"b\"", "'a"] {
            assert_eq!(stray_characters(text), None, "{text}");
        }
    }
}
