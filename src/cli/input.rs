//! Reads records from standard input on a separate thread, so that `produce` can report deliveries
//! while it waits for more input.

use std::io::{self, BufRead, BufReader, Read};
use std::thread;

use corelog_base::BYTE_ORDER_MARK;
use tokio::sync::mpsc::{Receiver, channel};

use super::decoded::{Decoded, Ending, InputEncoding, LATIN_1, is_like_latin1};
use super::json::{JsonReader, JsonRecord};
use super::template::{InputRecord, RecordReader};

const BUFFER_BYTES/*>INPUT_BUFFER_BYTES*/: usize = 1 << 20;
/// The maximum number of records that the input thread sends at once. The input buffer also bounds
/// such a batch.
const GROUP_RECORDS_MAX/*>BATCH_RECORDS_MAX*/: usize = 1_000;
/// The capacity of the channel from the input thread.
const GROUPS_MAX/*>QUEUED_BATCHES_MAX*/: usize = 2;

/// The parser for the input of `produce`: by a template, or as lines of JSON.
pub(super) enum Reader/*>InputParser*/ {
    Template(RecordReader),
    Json(JsonReader),
}

/// A record of the input, as its [`Reader`] has parsed it.
pub(super) enum Input/*>ParsedRecord*/ {
    Template(InputRecord),
    Json(JsonRecord),
}

impl Reader {
    /// Parses the next record. Returns `None` at the end of the input.
    fn next/*>read_record*/(&mut self, input: &mut impl BufRead) -> io::Result<Option<Input>> {
        Ok(match self {
            Self::Template(reader) => reader.next(input)?.map(Input::Template),
            Self::Json(reader) => reader.next(input)?.map(Input::Json),
        })
    }

    /// Returns whether the buffered `bytes` appear to hold a complete record, so that reading it
    /// won't block.
    fn has_next/*>has_complete_record*/(&self, bytes: &[u8]) -> bool {
        match self {
            Self::Template(reader) => reader.has_next(bytes),
            // Empty lines are not records.
            Self::Json(_) => bytes.trim_ascii_start().contains(&b'\n'),
        }
    }

    fn ending/*>delimiter*/(&self) -> Ending {
        match self {
            Self::Template(reader) if !reader.reads_lines() => Ending::Other,
            _ => Ending::Line,
        }
    }

    /// Returns the line on which the last record, or the invalid one, begins.
    fn line/*>line_number*/(&self) -> u64 {
        match self {
            Self::Template(reader) => reader.line(),
            Self::Json(reader) => reader.line(),
        }
    }
}

/// Whether the input is treated as text or as binary data.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Content/*>ContentKind*/ {
    /// All records so far were valid UTF-8.
    Text,
    /// The input is binary, and later records are not checked: some would look like Latin-1 by
    /// chance.
    Binary,
}

impl Content {
    /// Rejects a record that looks like Latin-1, and switches to `Binary` at other invalid UTF-8.
    /// Strips the byte order mark that each of several concatenated files may have.
    fn check/*>check_record*/(&mut self, input: &mut Input) -> io::Result<()> {
        let (Self::Text, Input::Template(record)) = (*self, input) else {
            return Ok(());
        };
        let fields = || record.fields.iter().map(|(_, bytes)| &bytes[..]);
        if fields().any(|bytes| std::str::from_utf8(bytes).is_err()) {
            if is_like_latin1(&fields().collect::<Vec<_>>().concat()) {
                return Err(io::Error::other(LATIN_1));
            }
            *self = Self::Binary;
        } else if let Some((_, first)) = record.fields.first_mut()
            && first.starts_with(BYTE_ORDER_MARK)
        {
            *first = first.slice(BYTE_ORDER_MARK.len()..);
        }
        Ok(())
    }
}

/// The records that were read together, or an error that names the invalid line. Nothing follows an
/// error.
pub(super) type Group/*>InputBatch*/ = Result<Vec<Input>, String>;

/// Starts the thread that parses standard input, and returns the channel of its records. The
/// process may exit while the thread waits for input.
pub(super) fn read/*>spawn_stdin_reader*/(mut reader: Reader, encoding: InputEncoding) -> Receiver<Group> {
    let (sender, receiver) = channel(GROUPS_MAX);
    thread::spawn(move || {
        let decoded = Decoded::new(io::stdin(), encoding, reader.ending());
        let mut input = BufReader::with_capacity(BUFFER_BYTES, decoded);
        let mut content = match (encoding, reader.ending()) {
            (InputEncoding::Binary, _) | (_, Ending::Other) => Content::Binary,
            _ => Content::Text,
        };
        loop {
            let (batch, error) = next_group(&mut reader, &mut input, &mut content);
            let is_finished = batch.is_empty();
            if !is_finished && sender.blocking_send(Ok(batch)).is_err() {
                // The receiver was dropped.
                return;
            }
            if let Some(error) = error {
                let _ = sender.blocking_send(Err(error));
                return;
            }
            if is_finished {
                return;
            }
        }
    });
    receiver
}

/// Waits for one record, and adds those that are already buffered. Returns no records at the end of
/// the input. An error is returned together with the records before it.
fn next_group/*>read_batch*/(
    reader: &mut Reader,
    input: &mut BufReader<impl Read>,
    content: &mut Content,
) -> (Vec<Input>, Option<String>) {
    let mut batch = Vec::new();
    while batch.is_empty() || batch.len() < GROUP_RECORDS_MAX && reader.has_next(input.buffer()) {
        let next = reader.next(input).and_then(|mut next| {
            next.iter_mut()
                .try_for_each(|record| content.check(record))?;
            Ok(next)
        });
        match next {
            Ok(Some(record)) => batch.push(record),
            Ok(None) => break,
            Err(error) => {
                return (
                    batch,
                    Some(format!("line {} of the input: {error}", reader.line())),
                );
            }
        }
    }
    (batch, None)
}
