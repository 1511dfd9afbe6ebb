//! Reads records from standard input on a separate thread, so that `produce` can report deliveries
//! while it waits for more input.

use std::io::{self, BufRead, BufReader, Read};
use std::thread;

use tokio::sync::mpsc::{Receiver, channel};

use super::encoding::{DecodingReader, InputEncoding, RecordDelimiter};
use crate::record_format::json::{JsonRecord, JsonRecordReader};
use crate::record_format::template::{TemplateReader, TemplateRecord};

const INPUT_BUFFER_BYTES: usize = 1 << 20;
/// The maximum number of records that the input thread sends at once. The input buffer also bounds
/// such a batch.
const BATCH_RECORDS_MAX: usize = 1_000;
/// The capacity of the channel from the input thread.
const QUEUED_BATCHES_MAX: usize = 2;

/// The parser for the input of `produce`: by a template, or as lines of JSON.
pub(super) enum InputParser {
    Template(TemplateReader),
    Json(JsonRecordReader),
}

/// A record of the input, as its [`InputParser`] has parsed it.
pub(super) enum ParsedRecord {
    Template(TemplateRecord),
    Json(JsonRecord),
}

impl InputParser {
    /// Parses the next record. Returns `None` at the end of the input.
    fn read_record(&mut self, input: &mut impl BufRead) -> io::Result<Option<ParsedRecord>> {
        Ok(match self {
            Self::Template(reader) => reader.read_record(input)?.map(ParsedRecord::Template),
            Self::Json(reader) => reader.read_record(input)?.map(ParsedRecord::Json),
        })
    }

    /// Returns whether the buffered `bytes` appear to hold a complete record, so that reading it
    /// won't block.
    fn has_complete_record(&self, bytes: &[u8]) -> bool {
        match self {
            Self::Template(reader) => reader.has_complete_record(bytes),
            // Empty lines are not records.
            Self::Json(_) => bytes.trim_ascii_start().contains(&b'\n'),
        }
    }

    fn delimiter(&self) -> RecordDelimiter {
        match self {
            Self::Template(reader) if !reader.reads_lines() => RecordDelimiter::Other,
            _ => RecordDelimiter::Line,
        }
    }

    /// Returns the line on which the last record, or the invalid one, begins.
    fn line_number(&self) -> u64 {
        match self {
            Self::Template(reader) => reader.line_number(),
            Self::Json(reader) => reader.line_number(),
        }
    }
}

/// The records that were read together, or an error that names the invalid line. Nothing follows an
/// error.
pub(super) type InputBatch = Result<Vec<ParsedRecord>, String>;

/// Starts the thread that parses standard input, and returns the channel of its records. The
/// process may exit while the thread waits for input.
pub(super) fn spawn_stdin_reader(
    mut reader: InputParser,
    encoding: InputEncoding,
) -> Receiver<InputBatch> {
    let (sender, receiver) = channel(QUEUED_BATCHES_MAX);
    thread::spawn(move || {
        let decoded = DecodingReader::new(io::stdin(), encoding, reader.delimiter());
        let mut input = BufReader::with_capacity(INPUT_BUFFER_BYTES, decoded);

        loop {
            let (batch, error) = read_batch(&mut reader, &mut input);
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
fn read_batch(
    reader: &mut InputParser,
    input: &mut BufReader<impl Read>,
) -> (Vec<ParsedRecord>, Option<String>) {
    let mut batch = Vec::new();
    while batch.is_empty()
        || batch.len() < BATCH_RECORDS_MAX && reader.has_complete_record(input.buffer())
    {
        match reader.read_record(input) {
            Ok(Some(record)) => batch.push(record),
            Ok(None) => break,
            Err(error) => {
                return (
                    batch,
                    Some(format!("line {} of the input: {error}", reader.line_number())),
                );
            }
        }
    }

    (batch, None)
}
