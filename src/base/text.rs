//! Text as people save it: with a byte order mark, as UTF-16 or Latin-1, with the line ends of any system.

use std::fmt;

/// What editors on Windows put in front of UTF-8.
pub const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

/// The characters that Windows-1252 has at 0x80 to 0x9F. Latin-1 has control codes there, which no text uses.
const WINDOWS_1252: [char; 32] = [
    '€', '\u{81}', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\u{8d}', 'Ž', '\u{8f}',
    '\u{90}', '‘', '’', '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '\u{9d}', 'ž', 'Ÿ',
];
/// So many bytes at the start of a text are looked at to recognize UTF-16 without a mark.
const SNIFFED_BYTES_MAX: usize = 256;

/// How characters stand in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Encoding {
    Utf8,
    Utf16Le,
    Utf16Be,
    /// With the additions of Windows-1252, which Notepad calls ANSI.
    Latin1,
}

/// Why bytes are not read as text. It is shown as the end of a sentence about the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TextError {
    Utf32,
    /// It ends within a character, or has half of a surrogate pair.
    BrokenUtf16,
    /// It has zero bytes.
    Binary,
}

/// Turns a stream into UTF-8, piece by piece. It doesn't check UTF-8, which passes unchanged.
#[derive(Debug)]
pub struct Decoder {
    encoding: Encoding,
    /// The first bytes of a character that the next piece completes: at most three.
    pending: Vec<u8>,
}

/// A whole file as text.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SavedText {
    /// Without a byte order mark, and with `\n` as the only line end.
    pub text: String,
    /// The lines that are not UTF-8 and were read as Latin-1, which is a guess. The first line is 1.
    pub latin1_lines: Vec<usize>,
}

impl Encoding {
    /// The encoding that a byte order mark at the start names, and the bytes of that mark.
    ///
    /// # Errors
    /// The mark of UTF-32.
    pub fn of_mark(start: &[u8]) -> Result<Option<(Self, usize)>, TextError> {
        match start {
            [0xFF, 0xFE, 0, 0, ..] | [0, 0, 0xFE, 0xFF, ..] => Err(TextError::Utf32),
            [0xEF, 0xBB, 0xBF, ..] => Ok(Some((Self::Utf8, 3))),
            [0xFF, 0xFE, ..] => Ok(Some((Self::Utf16Le, 2))),
            [0xFE, 0xFF, ..] => Ok(Some((Self::Utf16Be, 2))),
            _ => Ok(None),
        }
    }

    /// Whether more bytes must be read before [`Encoding::of_mark`] can tell.
    pub fn is_part_of_mark(start: &[u8]) -> bool {
        let marks: [&[u8]; 4] = [
            BYTE_ORDER_MARK,
            b"\xFF\xFE\0\0",
            b"\xFE\xFF",
            b"\0\0\xFE\xFF",
        ];
        let is_part = |mark: &&[u8]| mark.len() > start.len() && mark.starts_with(start);
        marks.iter().any(is_part)
    }

    /// UTF-16 without a mark: at least two characters, of which three quarters are ASCII and none is zero.
    pub fn of_unmarked_utf16(start: &[u8]) -> Option<Self> {
        let (pairs, _) = start[..start.len().min(SNIFFED_BYTES_MAX)].as_chunks::<2>();
        [Self::Utf16Le, Self::Utf16Be].into_iter().find(|encoding| {
            let units = || pairs.iter().map(|pair| encoding.unit(*pair));
            let ascii = units().filter(|unit| matches!(unit, 0x09 | 0x0A | 0x0D | 0x20..0x7F));
            pairs.len() >= 2 && 4 * ascii.count() >= 3 * pairs.len() && units().all(|u| u != 0)
        })
    }

    fn unit(self, pair: [u8; 2]) -> u16 {
        match self {
            Self::Utf16Be => u16::from_be_bytes(pair),
            _ => u16::from_le_bytes(pair),
        }
    }
}

impl Decoder {
    pub fn new(encoding: Encoding) -> Self {
        let pending = Vec::new();
        Self { encoding, pending }
    }

    /// Appends the characters that are complete with this piece.
    ///
    /// # Errors
    /// Broken UTF-16. The characters before the fault are in `out`.
    pub fn push(&mut self, piece: &[u8], out: &mut Vec<u8>) -> Result<(), TextError> {
        match self.encoding {
            Encoding::Utf8 => out.extend_from_slice(piece),
            Encoding::Latin1 => out.extend_from_slice(latin1(piece).as_bytes()),
            Encoding::Utf16Le | Encoding::Utf16Be => return self.push_utf16(piece, out),
        }
        Ok(())
    }

    /// The stream has ended.
    ///
    /// # Errors
    /// It ends within a character.
    pub fn finish(&self) -> Result<(), TextError> {
        if self.pending.is_empty() {
            Ok(())
        } else {
            Err(TextError::BrokenUtf16)
        }
    }

    fn push_utf16(&mut self, piece: &[u8], out: &mut Vec<u8>) -> Result<(), TextError> {
        let encoding = self.encoding;
        self.pending.extend_from_slice(piece);
        let (mut pairs, _) = self.pending.as_chunks::<2>();
        // The second half of a surrogate pair is in the next piece.
        if let Some((last, before)) = pairs.split_last()
            && (0xD800..0xDC00).contains(&encoding.unit(*last))
        {
            pairs = before;
        }
        for decoded in char::decode_utf16(pairs.iter().map(|pair| encoding.unit(*pair))) {
            let character = decoded.map_err(|_| TextError::BrokenUtf16)?;
            out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
        let taken = 2 * pairs.len();
        self.pending.drain(..taken);
        Ok(())
    }
}

impl SavedText {
    /// Reads a file that can only be text. Each line is UTF-8 or Latin-1 by itself, because people paste lines
    /// from one file into another.
    ///
    /// # Errors
    /// UTF-32, broken UTF-16, or no text at all.
    pub fn decode(bytes: &[u8]) -> Result<Self, TextError> {
        let unmarked = || {
            (
                Encoding::of_unmarked_utf16(bytes).unwrap_or(Encoding::Utf8),
                0,
            )
        };
        let (encoding, mark_bytes) = Encoding::of_mark(bytes)?.unwrap_or_else(unmarked);
        let mut decoder = Decoder::new(encoding);
        let mut decoded = Vec::new();
        decoder.push(&bytes[mark_bytes..], &mut decoded)?;
        decoder.finish()?;
        if decoded.contains(&0) {
            return Err(TextError::Binary);
        }
        let mut last = 0;
        decoded.retain(|byte| (std::mem::replace(&mut last, *byte), *byte) != (b'\r', b'\n'));
        let lines = decoded.split(|byte| matches!(byte, b'\n' | b'\r'));
        let mut latin1_lines = Vec::new();
        let lines = (1..).zip(lines).map(|(number, line)| {
            // Each of several files that were joined may have its mark.
            let line = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line);
            String::from_utf8(line.to_vec()).unwrap_or_else(|_| {
                latin1_lines.push(number);
                latin1(line)
            })
        });
        let text = lines.collect::<Vec<_>>().join("\n");
        Ok(Self { text, latin1_lines })
    }
}

impl fmt::Display for TextError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Utf32 => "is saved as UTF-32: save it as UTF-8",
            Self::BrokenUtf16 => "begins as UTF-16, but has a broken character: save it as UTF-8",
            Self::Binary => "is not text, because it has zero bytes: save it as UTF-8",
        })
    }
}

fn latin1(bytes: &[u8]) -> String {
    let character = |byte: &u8| match byte {
        0x80..0xA0 => WINDOWS_1252[usize::from(byte - 0x80)],
        _ => char::from(*byte),
    };
    bytes.iter().map(character).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn a_file_is_the_same_however_it_was_saved() {
        let text = "# a comment\nrack = Köln €\n";
        let windows = text.replace('\n', "\r\n");
        let marked = format!("\u{feff}{windows}");
        for (bytes, latin1_lines) in [
            (text.as_bytes().to_vec(), vec![]),
            (text.replace('\n', "\r").into_bytes(), vec![]),
            (marked.clone().into_bytes(), vec![]),
            (text.replace('\n', "\n\u{feff}").into_bytes(), vec![]),
            (utf16(&marked, u16::to_le_bytes), vec![]),
            (utf16(&marked, u16::to_be_bytes), vec![]),
            (utf16(&windows, u16::to_le_bytes), vec![]),
            (utf16(text, u16::to_be_bytes), vec![]),
            (b"# a comment\r\nrack = K\xF6ln \x80\r\n".to_vec(), vec![2]),
        ] {
            let text = text.to_owned();
            let expected = Ok(SavedText { text, latin1_lines });
            assert_eq!(SavedText::decode(&bytes), expected, "{bytes:?}");
        }
        let mixed = SavedText::decode(b"# B\xFCro\nK\xC3\xB6ln").unwrap();
        assert_eq!(mixed.text, "# Büro\nKöln");
    }

    #[test]
    fn the_cause_of_a_refusal_is_named() {
        let check = |bytes: &[u8], error| assert_eq!(SavedText::decode(bytes), Err(error));
        check(b"\xFF\xFE\0\0a\0\0\0", TextError::Utf32);
        check(b"\xFF\xFEa\0b", TextError::BrokenUtf16);
        check(b"\xFF\xFE\x00\xDCa\0", TextError::BrokenUtf16);
        check(b"\x7FELF\x02\x01\0\0\0\0", TextError::Binary);
    }

    #[test]
    fn a_piece_may_end_within_a_character() {
        let text = "a😀ü\n";
        let bytes = utf16(text, u16::to_le_bytes);
        for piece_bytes in 1..bytes.len() {
            let mut decoder = Decoder::new(Encoding::Utf16Le);
            let mut out = Vec::new();
            for piece in bytes.chunks(piece_bytes) {
                decoder.push(piece, &mut out).unwrap();
            }
            assert_eq!((decoder.finish(), &out[..]), (Ok(()), text.as_bytes()));
        }
    }
}
