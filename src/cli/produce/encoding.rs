//! Converts the input of `produce` to UTF-8 with LF line ends.
//!
//! Records are bytes, so the input may not be text at all. Only a byte order mark at its start, or
//! `--encoding`, causes a conversion.

use std::io::{self, Read};

use clap::ValueEnum;
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

/// The size of one read from the input.
const READ_CHUNK_BYTES: usize = 64 << 10;

/// The values of `produce --encoding`.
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
    /// Every byte is stored as it is, including a byte order mark and the CR of a CRLF.
    Binary,
}

/// The kind of delimiter that ends a record of the input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RecordDelimiter {
    /// A line end: LF or CRLF.
    Line,
    /// Any other delimiter. Line ends are then not converted.
    Other,
}

/// A reader that converts its source to UTF-8, and CRLF to LF if records are lines. With
/// `--encoding binary`, it converts nothing.
pub(super) struct DecodingReader<R> {
    source: R,
    requested_encoding: InputEncoding,
    delimiter: RecordDelimiter,
    /// Whether the first bytes, which may be a byte order mark, have been read.
    has_started: bool,
    /// The converter to UTF-8. Without one, the bytes pass unchecked.
    decoder: Option<Decoder>,
    line_ends: CrlfConverter,
    /// Converted bytes that the caller has not read yet.
    buffered: io::Cursor<Vec<u8>>,
    /// An error to return after the buffered bytes have been read.
    pending_error: Option<io::Error>,
    /// Whether the source has ended, or an error has been returned.
    is_finished: bool,
}

/// Converts CRLF to LF, also across the boundary between two chunks.
#[derive(Default)]
struct CrlfConverter {
    /// Whether the last byte was a CR. It is held back until the next byte is known.
    has_pending_cr: bool,
}

impl<R: Read> DecodingReader<R> {
    pub(super) fn new(source: R, requested: InputEncoding, delimiter: RecordDelimiter) -> Self {
        Self {
            source,
            requested_encoding: requested,
            delimiter,
            has_started: false,
            decoder: None,
            line_ends: CrlfConverter::default(),
            buffered: io::Cursor::default(),
            pending_error: None,
            is_finished: false,
        }
    }

    /// Reads the next raw bytes from the source. Returns no bytes at the end of the input.
    fn read_chunk(&mut self) -> io::Result<Vec<u8>> {
        let mut chunk = vec![0; READ_CHUNK_BYTES];
        let count = self.source.read(&mut chunk)?;
        chunk.truncate(count);
        self.is_finished = count == 0;
        Ok(chunk)
    }

    /// Reads the first bytes, sets the decoder, and returns the bytes after a byte order mark.
    fn start(&mut self) -> io::Result<Vec<u8>> {
        let mut prefix = Vec::new();
        // A pipe may deliver the mark in several reads. Any other short input must not wait.
        while !self.is_finished && matches!(prefix[..], [] | [0xEF | 0xFE | 0xFF] | [0xEF, 0xBB]) {
            prefix.extend(self.read_chunk()?);
        }

        let requested = match self.requested_encoding {
            InputEncoding::Auto | InputEncoding::Binary => UTF_8,
            InputEncoding::Latin1 => WINDOWS_1252,
            InputEncoding::Utf16Le => UTF_16LE,
            InputEncoding::Utf16Be => UTF_16BE,
        };
        let (encoding, mark_bytes) = Encoding::for_bom(&prefix).unwrap_or((requested, 0));
        self.decoder = (encoding != UTF_8).then(|| encoding.new_decoder_without_bom_handling());
        self.has_started = true;
        Ok(prefix.split_off(mark_bytes))
    }

    /// Reads and converts the next chunk into the buffer. The bytes before an invalid character are
    /// buffered despite the error.
    fn fill_buffer(&mut self) -> io::Result<()> {
        let mut chunk = if self.has_started { self.read_chunk()? } else { self.start()? };

        let mut outcome = DecoderResult::InputEmpty;
        if let Some(decoder) = &mut self.decoder {
            let capacity = decoder.max_utf8_buffer_length_without_replacement(chunk.len());
            let mut text = String::with_capacity(capacity.expect("a chunk is small"));
            (outcome, _) =
                decoder.decode_to_string_without_replacement(&chunk, &mut text, self.is_finished);
            chunk = text.into_bytes();
        }

        if self.delimiter == RecordDelimiter::Line {
            chunk = self.line_ends.convert(chunk);
            if self.is_finished && self.line_ends.has_pending_cr {
                chunk.push(b'\r');
            }
        }
        self.buffered = io::Cursor::new(chunk);

        if outcome != DecoderResult::InputEmpty {
            let message = "it has a broken UTF-16 character: save it as UTF-8, or add --encoding \
                           binary to store the bytes as they are";
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        Ok(())
    }
}

impl<R: Read> Read for DecodingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.requested_encoding == InputEncoding::Binary {
            return self.source.read(buffer);
        }

        loop {
            let count = self.buffered.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }

            if let Some(error) = self.pending_error.take() {
                self.is_finished = true;
                return Err(error);
            }
            if self.is_finished {
                return Ok(0);
            }

            self.pending_error = self.fill_buffer().err();
        }
    }
}

impl CrlfConverter {
    /// Returns the next chunk without the CR of each CRLF.
    fn convert(&mut self, text: Vec<u8>) -> Vec<u8> {
        if !self.has_pending_cr && !text.contains(&b'\r') {
            return text;
        }

        let mut out = Vec::with_capacity(text.len() + 1);
        for byte in text {
            if self.has_pending_cr && byte != b'\n' {
                out.push(b'\r');
            }
            self.has_pending_cr = byte == b'\r';
            if !self.has_pending_cr {
                out.push(byte);
            }
        }

        out
    }
}

#[cfg(test)]
mod tests {
    use super::InputEncoding::*;
    use super::*;

    /// A reader that returns one byte at a time, as a slow pipe may.
    struct OneByteReader<'a>(&'a [u8]);

    impl Read for OneByteReader<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.read(&mut buffer[..1])
        }
    }

    fn read(
        source: impl Read,
        requested: InputEncoding,
        ending: RecordDelimiter,
    ) -> Result<Vec<u8>, String> {
        let mut out = Vec::new();
        let read = DecodingReader::new(source, requested, ending).read_to_end(&mut out);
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

        for (bytes, requested) in cases {
            let expected = Ok("ü\ra\nb\n".into());
            assert_eq!(read(bytes, requested, RecordDelimiter::Line), expected, "{bytes:?}");
            assert_eq!(
                read(OneByteReader(bytes), requested, RecordDelimiter::Line),
                expected,
                "{bytes:?}"
            );
            assert_eq!(read(bytes, Binary, RecordDelimiter::Line), Ok(bytes.into()));
        }
    }

    #[test]
    fn other_input_stays_as_it_is() {
        for bytes in [&b""[..], b"\xFF", b"\xEF\xBB", b"a\0b\0\r\n\xFC"] {
            assert_eq!(read(bytes, Auto, RecordDelimiter::Other), Ok(bytes.into()));
        }
    }

    #[test]
    fn no_encoding_is_guessed() {
        for bytes in [&b"K\xF6ln\n"[..], b"a\0\n\0", b"\0a\0\n", b"a\rb\r", b"a\n\xEF\xBB\xBFb\n"] {
            assert_eq!(read(bytes, Auto, RecordDelimiter::Line), Ok(bytes.into()));
        }
        assert_eq!(read(&b"\x80"[..], Latin1, RecordDelimiter::Line), Ok("€".into()));
    }

    #[test]
    fn broken_utf_16_is_refused_after_the_text_before_it() {
        for bytes in [&b"\xFF\xFEa\0\n\0b"[..], b"\xFF\xFEa\0\n\0\x00\xDCb\0"] {
            let mut out = Vec::new();
            let read =
                DecodingReader::new(bytes, Auto, RecordDelimiter::Line).read_to_end(&mut out);
            assert!(read.unwrap_err().to_string().contains("broken UTF-16"));
            assert_eq!(out, b"a\n");
        }
    }
}
