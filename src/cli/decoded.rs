//! The input of `corelog produce` as UTF-8 with `\n` as line end, however it was saved.
//!
//! Records are bytes, so the input may be no text at all. Only a byte order mark converts it unasked. Input that
//! merely looks like another encoding is refused, with the flag for each reading.

use std::io::{self, Read};

use clap::ValueEnum;
use corelog_base::{Decoder, Encoding};

const PIECE_BYTES: usize = 64 << 10;

pub(super) const LATIN_1: &str = "it is not UTF-8, and looks like Latin-1 (Notepad calls it ANSI): add \
    --encoding latin-1 to convert it, or --encoding binary to store the bytes as they are";

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum InputEncoding {
    /// UTF-8 or binary data; UTF-16 if the input begins with a byte order mark.
    Auto,
    /// Converted to UTF-8; includes Windows-1252.
    #[value(name = "latin-1", aliases = ["latin1", "iso-8859-1", "windows-1252", "cp1252"])]
    Latin1,
    /// Converted to UTF-8.
    #[value(name = "utf-16le", alias = "utf-16")]
    Utf16Le,
    /// Converted to UTF-8.
    #[value(name = "utf-16be")]
    Utf16Be,
    /// Every byte is stored as it is, also a byte order mark and the CR of a CRLF.
    Binary,
}

/// What ends a record of the input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Ending {
    /// `\n`, for which `\r\n` stands too.
    Line,
    Other,
}

pub(super) struct Decoded<R> {
    source: R,
    asked: InputEncoding,
    ending: Ending,
    /// None before the first bytes are read.
    decoder: Option<Decoder>,
    line_ends: LineEnds,
    ready: io::Cursor<Vec<u8>>,
    /// Told after all that is ready.
    error: Option<io::Error>,
    is_over: bool,
}

/// Takes the `\r` out of each `\r\n`.
#[derive(Default)]
struct LineEnds {
    /// The last byte was `\r`, and is held back.
    holds_return: bool,
    has_lone_return: bool,
    has_line_feed: bool,
}

impl<R: Read> Decoded<R> {
    pub(super) fn new(source: R, asked: InputEncoding, ending: Ending) -> Self {
        Self {
            source,
            asked,
            ending,
            decoder: None,
            line_ends: LineEnds::default(),
            ready: io::Cursor::default(),
            error: None,
            is_over: false,
        }
    }

    /// Empty at the end of the input.
    fn piece(&mut self) -> io::Result<Vec<u8>> {
        let mut piece = vec![0; PIECE_BYTES];
        let count = self.source.read(&mut piece)?;
        piece.truncate(count);
        self.is_over = count == 0;
        Ok(piece)
    }

    /// Chooses the decoder by the first bytes, and returns them without their mark.
    fn begin(&mut self) -> io::Result<(Decoder, Vec<u8>)> {
        let mut start = Vec::new();
        while !self.is_over && Encoding::is_part_of_mark(&start) {
            start.extend(self.piece()?);
        }
        let marked = Encoding::of_mark(&start).map_err(wrong)?;
        let (encoding, mark_bytes) = marked.unwrap_or(match self.asked {
            InputEncoding::Auto | InputEncoding::Binary => (Encoding::Utf8, 0),
            InputEncoding::Latin1 => (Encoding::Latin1, 0),
            InputEncoding::Utf16Le => (Encoding::Utf16Le, 0),
            InputEncoding::Utf16Be => (Encoding::Utf16Be, 0),
        });
        if (encoding, mark_bytes, self.ending) == (Encoding::Utf8, 0, Ending::Line)
            && let Some(guess) = Encoding::of_unmarked_utf16(&start)
        {
            let order = if guess == Encoding::Utf16Le {
                "le"
            } else {
                "be"
            };
            return Err(wrong(format!(
                "looks like UTF-16 without a byte order mark: add --encoding utf-16{order} to convert \
                 it, or --encoding binary to store the bytes as they are"
            )));
        }
        Ok((Decoder::new(encoding), start.split_off(mark_bytes)))
    }

    fn fill(&mut self) -> io::Result<()> {
        let (mut decoder, piece) = match self.decoder.take() {
            Some(decoder) => (decoder, self.piece()?),
            None => self.begin()?,
        };
        let mut text = Vec::new();
        let mut decoded = decoder.push(&piece, &mut text);
        if self.is_over {
            decoded = decoded.and(decoder.finish());
        }
        self.decoder = Some(decoder);
        if self.ending == Ending::Line {
            text = self.line_ends.convert(text);
        }
        self.ready = io::Cursor::new(text);
        decoded.map_err(wrong)?;
        if self.is_over && self.line_ends.are_returns() {
            Err(wrong(
                r"ends its lines with CR alone: end the format with \r, as in -f '%v\r'",
            ))
        } else {
            Ok(())
        }
    }
}

impl<R: Read> Read for Decoded<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.asked == InputEncoding::Binary {
            return self.source.read(buffer);
        }
        loop {
            let count = self.ready.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            if let Some(error) = self.error.take() {
                self.is_over = true;
                return Err(error);
            }
            if self.is_over {
                return Ok(0);
            }
            self.error = self.fill().err();
        }
    }
}

impl LineEnds {
    fn convert(&mut self, text: Vec<u8>) -> Vec<u8> {
        self.has_line_feed = self.has_line_feed || text.contains(&b'\n');
        if !self.holds_return && !text.contains(&b'\r') {
            return text;
        }
        let mut out = Vec::with_capacity(text.len() + 1);
        for byte in text {
            if self.holds_return && byte != b'\n' {
                self.has_lone_return = true;
                out.push(b'\r');
            }
            self.holds_return = byte == b'\r';
            if !self.holds_return {
                out.push(byte);
            }
        }
        out
    }

    /// Whether all of the input was several lines that end with `\r`.
    fn are_returns(&self) -> bool {
        self.holds_return && self.has_lone_return && !self.has_line_feed
    }
}

/// Whether bytes that are not UTF-8 are probably text in Latin-1: no control codes, and at least half ASCII.
pub(super) fn is_like_latin1(bytes: &[u8]) -> bool {
    let is_control = |byte: &u8| byte.is_ascii_control() && !byte.is_ascii_whitespace();
    let ascii = bytes.iter().filter(|byte| byte.is_ascii()).count();
    2 * ascii >= bytes.len() && !bytes.iter().any(is_control)
}

fn wrong(why: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the text {why}"))
}

#[cfg(test)]
mod tests {
    use super::InputEncoding::*;
    use super::*;

    /// Gives one byte at a time, as a slow pipe may.
    struct Slow<'a>(&'a [u8]);

    impl Read for Slow<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.read(&mut buffer[..1])
        }
    }

    fn read(source: impl Read, asked: InputEncoding, ending: Ending) -> Result<Vec<u8>, String> {
        let mut out = Vec::new();
        let read = Decoded::new(source, asked, ending).read_to_end(&mut out);
        read.map(|_| out).map_err(|error| error.to_string())
    }

    #[test]
    fn lines_are_the_same_however_they_were_saved() {
        let cases: [(&[u8], _); 6] = [
            (b"\xC3\xBC\ra\nb\n", Auto),
            (b"\xEF\xBB\xBF\xC3\xBC\ra\r\nb\r\n", Auto),
            (b"\xFF\xFE\xFC\0\r\0a\0\r\0\n\0b\0\n\0", Auto),
            (b"\xFE\xFF\0\xFC\0\r\0a\0\n\0b\0\n", Auto),
            (b"\xFC\0\r\0a\0\n\0b\0\n\0", Utf16Le),
            (b"\xFC\ra\r\nb\r\n", Latin1),
        ];
        for (bytes, asked) in cases {
            let expected = Ok("ü\ra\nb\n".into());
            assert_eq!(read(bytes, asked, Ending::Line), expected, "{bytes:?}");
            assert_eq!(
                read(Slow(bytes), asked, Ending::Line),
                expected,
                "{bytes:?}"
            );
            assert_eq!(read(bytes, Binary, Ending::Line), Ok(bytes.into()));
        }
    }

    #[test]
    fn other_input_stays_as_it_is() {
        for bytes in [&b""[..], b"\xFF", b"\xEF\xBB", b"a\0b\0\r\n\xFC"] {
            assert_eq!(read(bytes, Auto, Ending::Other), Ok(bytes.into()));
        }
    }

    #[test]
    fn a_refusal_names_the_cause() {
        let check = |bytes: &[u8], says: &str| {
            let refused = read(bytes, Auto, Ending::Line).unwrap_err();
            assert!(refused.contains(says), "{refused}");
        };
        check(b"a\0\n\0", "--encoding utf-16le");
        check(b"\0a\0\n", "--encoding utf-16be");
        check(b"\xFF\xFE\0\0a\0\0\0", "UTF-32");
        check(b"\xFF\xFEa\0b", "broken character");
        check(b"a\rb\r", "CR alone");
    }
}
