//! Records from standard input, read by a thread of its own: what becomes of the earlier ones is told
//! while it waits for more.

use std::io::{self, BufRead, BufReader, Read};
use std::thread;

use corelog_base::BYTE_ORDER_MARK;
use tokio::sync::mpsc::{Receiver, channel};

use super::decoded::{Decoded, Ending, InputEncoding, LATIN_1, is_like_latin1};
use super::json::{JsonReader, JsonRecord};
use super::template::{InputRecord, RecordReader};

const BUFFER_BYTES: usize = 1 << 20;
/// Records that are handed over together, at most; a group has no more input than the buffer.
const GROUP_RECORDS_MAX: usize = 1_000;
/// Groups that wait.
const GROUPS_MAX: usize = 2;

/// Reads one of the two forms of input.
pub(super) enum Reader {
    Template(RecordReader),
    Json(JsonReader),
}

/// A record, as its [`Reader`] has found it.
pub(super) enum Input {
    Template(InputRecord),
    Json(JsonRecord),
}

impl Reader {
    fn next(&mut self, input: &mut impl BufRead) -> io::Result<Option<Input>> {
        Ok(match self {
            Self::Template(reader) => reader.next(input)?.map(Input::Template),
            Self::Json(reader) => reader.next(input)?.map(Input::Json),
        })
    }

    fn has_next(&self, bytes: &[u8]) -> bool {
        match self {
            Self::Template(reader) => reader.has_next(bytes),
            // Empty lines are no records.
            Self::Json(_) => bytes.trim_ascii_start().contains(&b'\n'),
        }
    }

    fn ending(&self) -> Ending {
        match self {
            Self::Template(reader) if !reader.reads_lines() => Ending::Other,
            _ => Ending::Line,
        }
    }

    fn line(&self) -> u64 {
        match self {
            Self::Template(reader) => reader.line(),
            Self::Json(reader) => reader.line(),
        }
    }
}

/// What the lines of the input have been so far.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Text,
    /// Later records are not looked at: among many binary ones, some look like Latin-1 by chance.
    Binary,
}

impl Content {
    /// Refuses a line in Latin-1, and takes off the byte order mark that each of several joined files may have.
    fn check(&mut self, input: &mut Input) -> io::Result<()> {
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

/// The records that came together. An error is the last of all; it says which line is wrong.
pub(super) type Group = Result<Vec<Input>, String>;

/// Begins to read. The process may end while the thread waits for input.
pub(super) fn read(mut reader: Reader, encoding: InputEncoding) -> Receiver<Group> {
    let (to, groups) = channel(GROUPS_MAX);
    thread::spawn(move || {
        let decoded = Decoded::new(io::stdin(), encoding, reader.ending());
        let mut input = BufReader::with_capacity(BUFFER_BYTES, decoded);
        let mut content = match (encoding, reader.ending()) {
            (InputEncoding::Binary, _) | (_, Ending::Other) => Content::Binary,
            _ => Content::Text,
        };
        loop {
            let (group, error) = next_group(&mut reader, &mut input, &mut content);
            let is_over = group.is_empty();
            if !is_over && to.blocking_send(Ok(group)).is_err() {
                // Nobody wants more.
                return;
            }
            if let Some(error) = error {
                let _ = to.blocking_send(Err(error));
                return;
            }
            if is_over {
                return;
            }
        }
    });
    groups
}

/// What is there, at least one record; none at the end of the input.
fn next_group(
    reader: &mut Reader,
    input: &mut BufReader<impl Read>,
    content: &mut Content,
) -> (Vec<Input>, Option<String>) {
    let mut group = Vec::new();
    while group.is_empty() || group.len() < GROUP_RECORDS_MAX && reader.has_next(input.buffer()) {
        let next = reader.next(input).and_then(|mut next| {
            next.iter_mut()
                .try_for_each(|record| content.check(record))?;
            Ok(next)
        });
        match next {
            Ok(Some(record)) => group.push(record),
            Ok(None) => break,
            Err(error) => {
                return (
                    group,
                    Some(format!("line {} of the input: {error}", reader.line())),
                );
            }
        }
    }
    (group, None)
}
