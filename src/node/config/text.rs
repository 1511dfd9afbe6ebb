//! The text of a file, however it was saved.

/// UTF-8 text with the line ends of Unix. What editors put in front of a text to mark it is taken off.
///
/// # Errors
/// Another encoding, named as the cause.
pub(super) fn text(bytes: &[u8]) -> Result<String, String> {
    let save = "save it as UTF-8";
    if bytes.starts_with(&[0xFF, 0xFE]) || bytes.starts_with(&[0xFE, 0xFF]) {
        return Err(format!(
            "is saved as UTF-16 (Notepad calls it Unicode): {save}"
        ));
    }
    if bytes.contains(&0) {
        return Err(format!("is no text, or is saved as UTF-16: {save}"));
    }
    let bytes = bytes.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(bytes);
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(text.replace("\r\n", "\n").replace('\r', "\n")),
        Err(error) => {
            let before = &bytes[..error.valid_up_to()];
            let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
            Err(format!(
                "has a character in line {line} that is not UTF-8 (Notepad calls such a file ANSI): \
                 {save}"
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_named_as_the_cause() {
        let check = |bytes: &[u8], why: &str| {
            let refused = text(bytes).unwrap_err();
            assert!(refused.contains(why), "{refused}");
        };
        check(b"\xFF\xFEd\0a\0", "saved as UTF-16");
        check(b"d\0a\0", "saved as UTF-16");
        check(b"a\nb\xFCcher\n", "line 2");
        assert_eq!(text(b"\xEF\xBB\xBFa\r\nb\rc").as_deref(), Ok("a\nb\nc"));
    }
}
