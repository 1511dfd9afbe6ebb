//! Decoding of text files: UTF-8, or UTF-16 with a byte order mark, with the line endings of any
//! system.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use encoding_rs::UTF_8;

/// The command that converts each line of a file that is not UTF-8 from Windows-1252. `iconv` would
/// also convert the lines that are UTF-8 already, and so change their values.
const CONVERT_LATIN_1: &str =
    r#"perl -i -MEncode -pe 'utf8::decode(my $l = $_) or Encode::from_to($_, "cp1252", "UTF-8")'"#;
/// The command that converts a file from UTF-16 without a byte order mark.
const CONVERT_UTF_16: &str =
    r#"perl -i -0777 -MEncode -pe 'Encode::from_to($_, "UTF-16LE", "UTF-8")'"#;
/// The command that converts a readable file to UTF-8 with LF line ends and no byte order marks.
const CONVERT_TO_PLAIN: &str = r#"perl -i -0777 -MEncode -pe 'Encode::from_to($_, "UTF-16", "UTF-8") if /^(\xFF\xFE|\xFE\xFF)/; s/\r\n?/\n/g; s/^\xEF\xBB\xBF//mg'"#;

/// The content of a text file.
///
/// Bytes that are not UTF-8 do no harm in a comment, and only the parser of the format finds the
/// comments. So that parser passes each value to [`DecodedText::check_value`].
pub struct DecodedText {
    /// The text without byte order marks, and with `\n` as the only line ending. U+FFFD stands for
    /// bytes that are not UTF-8.
    pub text: String,
    path: PathBuf,
    has_invalid_bytes: bool,
    /// Whether `text` has exactly the bytes of the file.
    is_verbatim: bool,
}

/// A line of a file that can't be decoded. It displays the line's number and the remedy, and never
/// the content. The caller puts the file's name before it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TextError {
    path: PathBuf,
    /// The number of the line, counted from 1.
    line: usize,
    kind: TextErrorKind,
}

/// The reason why a line can't be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum TextErrorKind {
    InvalidUtf8,
    InvalidUtf16,
    ZeroBytes,
}

impl DecodedText {
    /// Decodes the `bytes` of the file `path`, where `-` is standard input.
    ///
    /// # Errors
    /// If the file is invalid UTF-16, or has a NUL character.
    pub fn decode(bytes: &[u8], path: &Path) -> Result<Self, TextError> {
        let (text, encoding, has_invalid_bytes) = UTF_8.decode(bytes);

        // Files that were concatenated may each have a byte order mark.
        let text = text.replace("\r\n", "\n");
        let lines = text.split(['\n', '\r']).map(|line| line.trim_start_matches('\u{feff}'));
        let text = lines.collect::<Vec<_>>().join("\n");
        let is_verbatim = text.as_bytes() == bytes;
        let decoded = Self { text, path: path.to_owned(), has_invalid_bytes, is_verbatim };

        decoded.reject('\0', TextErrorKind::ZeroBytes)?;
        if has_invalid_bytes && encoding != UTF_8 {
            decoded.reject(char::REPLACEMENT_CHARACTER, TextErrorKind::InvalidUtf16)?;
        }
        Ok(decoded)
    }

    /// Checks a name or a value that a parser has found in `line`, counted from 1.
    ///
    /// # Errors
    /// If it had bytes that are not UTF-8.
    pub fn check_value(&self, value: &str, line: usize) -> Result<(), TextError> {
        if self.has_invalid_bytes && value.contains(char::REPLACEMENT_CHARACTER) {
            return Err(self.error(line, TextErrorKind::InvalidUtf8));
        }
        Ok(())
    }

    /// Returns the first line, without its ending.
    ///
    /// # Errors
    /// If that line is not UTF-8.
    pub fn first_line(&self) -> Result<&str, TextError> {
        let line = self.text.lines().next().unwrap_or_default();
        self.check_value(line, 1).map(|()| line)
    }

    /// Returns the text of a file that is one value, and has no comments.
    ///
    /// # Errors
    /// If a line is not UTF-8.
    pub fn into_value(self) -> Result<String, TextError> {
        if self.has_invalid_bytes {
            self.reject(char::REPLACEMENT_CHARACTER, TextErrorKind::InvalidUtf8)?;
        }
        Ok(self.text)
    }

    /// Returns the number, counted from 1, of the line that has the text's byte at `position`.
    pub fn line_at(&self, position: usize) -> usize {
        self.text.bytes().take(position).filter(|byte| *byte == b'\n').count() + 1
    }

    /// Returns the command that edits the file with a script of `sed -E`. It converts the file
    /// first if `sed` would see other lines than those of the text, and so damage it.
    pub fn sed_command(&self, script: &str) -> String {
        let path = quote_path(&self.path);
        let edit = format!("sed -i -E '{script}' {path}");
        if self.is_verbatim { edit } else { format!("{CONVERT_TO_PLAIN} {path} && {edit}") }
    }

    /// Fails with the first line that has `character`.
    fn reject(&self, character: char, kind: TextErrorKind) -> Result<(), TextError> {
        let position = self.text.find(character);
        position.map_or(Ok(()), |position| Err(self.error(self.line_at(position), kind)))
    }

    fn error(&self, line: usize, kind: TextErrorKind) -> TextError {
        TextError { path: self.path.clone(), line, kind }
    }
}

impl fmt::Display for TextError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (problem, conversion) = match self.kind {
            TextErrorKind::InvalidUtf8 => {
                ("is not UTF-8", Some(("Latin-1 or Windows-1252", CONVERT_LATIN_1)))
            }
            TextErrorKind::InvalidUtf16 => ("has a broken UTF-16 character", None),
            TextErrorKind::ZeroBytes => {
                ("has zero bytes", Some(("UTF-16LE without a byte order mark", CONVERT_UTF_16)))
            }
        };

        write!(f, "line {} {problem}: save it as UTF-8", self.line)?;
        match conversion {
            Some((encoding, command)) if self.path != Path::new("-") => {
                write!(f, ". If it is {encoding}, run: {command} {}", quote_path(&self.path))
            }
            _ => Ok(()),
        }
    }
}

impl std::error::Error for TextError {}

impl From<TextError> for io::Error {
    fn from(error: TextError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Formats a path as one word for a shell, for a command in a message.
pub fn quote_path(path: &Path) -> String {
    let text = path.to_string_lossy();
    if text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c)) {
        return text.into_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(bytes: &[u8]) -> Result<DecodedText, TextError> {
        DecodedText::decode(bytes, Path::new("a b"))
    }

    #[test]
    fn a_file_is_the_same_however_it_was_saved() {
        let text = "# a comment\nrack = Köln € \u{fffd}\n";
        let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));

        for bytes in [
            text.as_bytes().to_vec(),
            text.replace('\n', "\r").into_bytes(),
            text.replace('\n', "\n\u{feff}").into_bytes(),
            marked.clone().into_bytes(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ] {
            let decoded = decode(&bytes).and_then(DecodedText::into_value);
            assert_eq!(decoded.as_deref(), Ok(text), "{bytes:?}");
        }
    }

    #[test]
    fn invalid_bytes_matter_only_in_a_value_that_is_used() {
        let decoded = decode(b"K\xC3\xB6ln\r\nB\xFCro").unwrap();
        assert_eq!(decoded.first_line(), Ok("Köln"));
        assert_eq!(decoded.into_value().unwrap_err().line, 2);
        assert_eq!(decode(b"K\xF6ln").unwrap().first_line().unwrap_err().line, 1);
    }

    #[test]
    fn a_refusal_names_the_line_and_the_remedy() {
        let check = |bytes: &[u8], start: &str, end: &str| {
            let error = decode(bytes).and_then(DecodedText::into_value).unwrap_err().to_string();
            assert!(error.starts_with(start) && error.ends_with(end), "{error}");
        };

        check(b"a\nK\xF6ln", "line 2 is not UTF-8", r#""cp1252", "UTF-8")' 'a b'"#);
        check(b"a\0\n\0", "line 1 has zero bytes", r#""UTF-16LE", "UTF-8")' 'a b'"#);
        check(b"\xFF\xFE\0\0a\0\0\0", "line 1 has zero bytes", "'a b'");
        check(b"\xFF\xFE\n\0b", "line 2 has a broken UTF-16", "save it as UTF-8");
        check(b"\xFF\xFE\x00\xDCa\0", "line 1 has a broken UTF-16", "save it as UTF-8");
    }
}
