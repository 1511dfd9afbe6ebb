//! The format language of `produce -f` and `consume -f`: a part of rpk's.

use std::io::{self, BufRead};

use bytes::Bytes;
use corelog_client::ConsumedRecord;

/// What a `%` stands for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Field {
    Topic,
    Partition,
    Offset,
    Key,
    KeyLength,
    Value,
    ValueLength,
    Timestamp,
    Headers,
    HeaderCount,
    LeaderEpoch,
    ProducerId,
    ProducerEpoch,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Part {
    Text(Vec<u8>),
    Field(Field),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Template(Vec<Part>);

pub(crate) const HELP: &str = "\
Format: %t topic, %p partition, %o offset, %k key, %v value, %K and %V their lengths,
%d timestamp in ms, %h headers as k=v,k=v, %H their number, %e leader epoch, %x producer id,
%y producer epoch, %% a percent sign; \\n \\t \\r \\0 \\\\ and \\xFF stand for single bytes.";

/// A template, from the command line.
pub(crate) fn parse_template(text: &str) -> Result<Template, String> {
    let mut parts: Vec<Part> = Vec::new();
    let mut text_so_far = Vec::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '%' => match chars.next() {
                Some('%') => text_so_far.push(b'%'),
                letter => {
                    if !text_so_far.is_empty() {
                        parts.push(Part::Text(std::mem::take(&mut text_so_far)));
                    }
                    parts.push(Part::Field(field(letter)?));
                }
            },
            '\\' => text_so_far.push(escape(&mut chars)?),
            other => text_so_far.extend_from_slice(other.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    if !text_so_far.is_empty() {
        parts.push(Part::Text(text_so_far));
    }
    Ok(Template(parts))
}

fn field(letter: Option<char>) -> Result<Field, String> {
    Ok(match letter {
        Some('t') => Field::Topic,
        Some('p') => Field::Partition,
        Some('o') => Field::Offset,
        Some('k') => Field::Key,
        Some('K') => Field::KeyLength,
        Some('v') => Field::Value,
        Some('V') => Field::ValueLength,
        Some('d') => Field::Timestamp,
        Some('h') => Field::Headers,
        Some('H') => Field::HeaderCount,
        Some('e') => Field::LeaderEpoch,
        Some('x') => Field::ProducerId,
        Some('y') => Field::ProducerEpoch,
        Some(other) => return Err(format!("%{other} is no field; %% is a percent sign")),
        None => return Err("a format cannot end in %; %% is a percent sign".to_owned()),
    })
}

fn escape(chars: &mut std::str::Chars<'_>) -> Result<u8, String> {
    Ok(match chars.next() {
        Some('n') => b'\n',
        Some('t') => b'\t',
        Some('r') => b'\r',
        Some('0') => 0,
        Some('\\') => b'\\',
        Some('x') => {
            let digits: String = chars.take(2).collect();
            if digits.len() != 2 {
                return Err("\\x needs two hex digits".to_owned());
            }
            u8::from_str_radix(&digits, 16).map_err(|_| "\\x needs two hex digits".to_owned())?
        }
        Some(other) => return Err(format!("\\{other} is no escape; \\\\ is a backslash")),
        None => return Err("a format cannot end in \\; \\\\ is a backslash".to_owned()),
    })
}

impl Template {
    pub(crate) fn write(&self, record: &ConsumedRecord, out: &mut Vec<u8>) {
        for part in &self.0 {
            match part {
                Part::Text(text) => out.extend_from_slice(text),
                Part::Field(field) => write_field(*field, record, out),
            }
        }
    }

    /// The fields that a record to produce has, each with the text that ends it; the text that
    /// begins each record is first.
    ///
    /// # Errors
    /// Fields that a record cannot be read from, or two without text between them.
    pub(crate) fn reader(&self) -> Result<RecordReader, String> {
        let mut lead = Vec::new();
        let mut fields: Vec<(Field, Vec<u8>)> = Vec::new();
        for part in &self.0 {
            match part {
                Part::Text(text) => match fields.last_mut() {
                    Some((_, end)) => end.clone_from(text),
                    None => lead.clone_from(text),
                },
                Part::Field(field) => {
                    let readable = matches!(
                        field,
                        Field::Topic
                            | Field::Partition
                            | Field::Key
                            | Field::Value
                            | Field::Timestamp
                            | Field::Headers
                    );
                    if !readable {
                        return Err("only %t %p %k %v %d %h can be read".to_owned());
                    }
                    if fields.last().is_some_and(|(_, end)| end.is_empty()) {
                        return Err("put text between two fields, such as %k:%v\\n".to_owned());
                    }
                    fields.push((*field, Vec::new()));
                }
            }
        }
        match fields.last() {
            None => Err("a format to read needs a field, such as %v\\n".to_owned()),
            Some((_, end)) if end.is_empty() => {
                Err("a format to read ends in text, such as %v\\n".to_owned())
            }
            Some(_) => Ok(RecordReader::new(lead, fields)),
        }
    }
}

fn write_field(field: Field, record: &ConsumedRecord, out: &mut Vec<u8>) {
    let bytes = |bytes: &Option<Bytes>| bytes.clone().unwrap_or_default();
    let length = |bytes: &Option<Bytes>| match bytes {
        Some(bytes) => bytes.len().to_string(),
        None => "-1".to_owned(),
    };
    let text = match field {
        Field::Key => return out.extend_from_slice(&bytes(&record.key)),
        Field::Value => return out.extend_from_slice(&bytes(&record.value)),
        Field::Headers => {
            for (at, (key, value)) in record.headers.iter().enumerate() {
                if at > 0 {
                    out.push(b',');
                }
                out.extend_from_slice(key);
                out.push(b'=');
                out.extend_from_slice(&bytes(value));
            }
            return;
        }
        Field::Topic => record.partition.topic.clone(),
        Field::Partition => record.partition.partition.0.to_string(),
        Field::Offset => record.offset.0.to_string(),
        Field::KeyLength => length(&record.key),
        Field::ValueLength => length(&record.value),
        Field::Timestamp => record.timestamp.0.to_string(),
        Field::HeaderCount => record.headers.len().to_string(),
        Field::LeaderEpoch => record.leader_epoch.0.to_string(),
        Field::ProducerId => record.producer_id.0.to_string(),
        Field::ProducerEpoch => record.producer_epoch.0.to_string(),
    };
    out.extend_from_slice(text.as_bytes());
}

/// A record of the input.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct InputRecord {
    /// On which it begins; the first is 1.
    pub(crate) line: u64,
    pub(crate) fields: Vec<(Field, Bytes)>,
}

/// Reads records that are written as a template says.
pub(crate) struct RecordReader {
    lead: Vec<u8>,
    /// Each with the text that ends it.
    fields: Vec<(Field, Vec<u8>)>,
    /// On which the present record begins.
    line: u64,
    /// Ends of lines that were read.
    lines: u64,
}

impl RecordReader {
    fn new(lead: Vec<u8>, fields: Vec<(Field, Vec<u8>)>) -> Self {
        Self {
            lead,
            fields,
            line: 1,
            lines: 0,
        }
    }

    /// On which line the record begins that was read last, or that is wrong.
    pub(crate) fn line(&self) -> u64 {
        self.line
    }

    /// The text that ends a record.
    fn end(&self) -> &[u8] {
        self.fields.last().map_or(&[], |(_, end)| end)
    }

    /// Whether a record ends with a line, and the format says nothing of `\r` itself.
    pub(crate) fn reads_lines(&self) -> bool {
        let mut texts = self.fields.iter().map(|(_, end)| end).chain([&self.lead]);
        self.end().ends_with(b"\n") && texts.all(|text| !text.contains(&b'\r'))
    }

    /// Whether these bytes seem to have a whole record: to read it, nobody has to wait.
    pub(crate) fn has_next(&self, bytes: &[u8]) -> bool {
        self.end().last().is_some_and(|last| bytes.contains(last))
    }

    /// The next record; None at the end of the input. The last record may lack its end. Where a
    /// record has several fields, empty ones are passed over.
    ///
    /// # Errors
    /// A record that lacks a field, or does not begin as the template does.
    pub(crate) fn next(&mut self, input: &mut impl BufRead) -> io::Result<Option<InputRecord>> {
        loop {
            if input.fill_buf()?.is_empty() {
                return Ok(None);
            }
            self.line = self.lines + 1;
            if let Some(fields) = self.read(input)? {
                let line = self.line;
                return Ok(Some(InputRecord { line, fields }));
            }
        }
    }

    /// None for an empty record.
    fn read(&mut self, input: &mut impl BufRead) -> io::Result<Option<Vec<(Field, Bytes)>>> {
        for expected in &self.lead {
            let mut byte = [0];
            input.read_exact(&mut byte)?;
            if byte[0] != *expected {
                return Err(wrong("it does not begin as the format does"));
            }
            self.lines += u64::from(byte[0] == b'\n');
        }
        let mut found = Vec::with_capacity(self.fields.len());
        for at in 0..self.fields.len() {
            let (field, end) = &self.fields[at];
            // A field ends with its record at the latest.
            let all = self.end();
            let is_last = at + 1 == self.fields.len() || end.windows(all.len()).any(|w| w == all);
            let ends = [end.as_slice(), all];
            let ends = if is_last { &ends[..1] } else { &ends[..] };
            let is_line = all == b"\n";
            let (bytes, ended) = read_to(input, ends)?;
            let breaks = line_ends(&bytes) + ended.map_or(0, |which| line_ends(ends[which]));
            if ended != Some(0) && at + 1 < self.fields.len() {
                let is_blank = bytes.is_empty() || is_line && bytes.trim_ascii().is_empty();
                if ended.is_some() && at == 0 && is_blank && self.lead.is_empty() {
                    self.lines += breaks;
                    return Ok(None);
                }
                let end = String::from_utf8_lossy(end).escape_debug().to_string();
                return Err(wrong(format!(
                    "there is no '{end}' behind its field {}",
                    at + 1
                )));
            }
            found.push((*field, Bytes::from(bytes)));
            self.lines += breaks;
        }
        Ok(Some(found))
    }
}

fn line_ends(bytes: &[u8]) -> u64 {
    bytes.iter().filter(|byte| **byte == b'\n').count() as u64
}

fn wrong(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

/// What comes before the first of these ends, and which of them it was; None at the end of the input.
fn read_to(input: &mut impl BufRead, ends: &[&[u8]]) -> io::Result<(Vec<u8>, Option<usize>)> {
    let mut bytes = Vec::new();
    loop {
        let has_more = match ends {
            [end] => input.read_until(end.last().copied().unwrap_or(0), &mut bytes)? > 0,
            _ => read_until_any(input, ends, &mut bytes)? > 0,
        };
        if !has_more {
            return Ok((bytes, None));
        }
        if let Some(which) = ends.iter().position(|end| bytes.ends_with(end)) {
            bytes.truncate(bytes.len() - ends[which].len());
            return Ok((bytes, Some(which)));
        }
    }
}

/// As `read_until`, for the last byte of any of these ends.
fn read_until_any(
    input: &mut impl BufRead,
    ends: &[&[u8]],
    bytes: &mut Vec<u8>,
) -> io::Result<usize> {
    let buffer = input.fill_buf()?;
    let is_last = |byte: &u8| ends.iter().any(|end| end.last() == Some(byte));
    let count = buffer
        .iter()
        .position(is_last)
        .map_or(buffer.len(), |at| at + 1);
    bytes.extend_from_slice(&buffer[..count]);
    input.consume(count);
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(format: &str, input: &str) -> io::Result<Vec<Vec<String>>> {
        let mut reader = parse_template(format).unwrap().reader().unwrap();
        let mut input = input.as_bytes();
        let mut all = Vec::new();
        while let Some(record) = reader.next(&mut input)? {
            let text = |(_, b): &(Field, Bytes)| String::from_utf8(b.to_vec()).unwrap();
            all.push(record.fields.iter().map(text).collect());
        }
        Ok(all)
    }

    #[test]
    fn records_are_read_as_the_format_says() {
        assert_eq!(
            read("%v\\n", "a\nb\n\nc").unwrap(),
            [["a"], ["b"], [""], ["c"]]
        );
        assert_eq!(
            read("%k: %v\\n", "k: v: w\nx: y\n").unwrap(),
            [["k", "v: w"], ["x", "y"]]
        );
        assert_eq!(
            read("%k:%v\\n", "a:b\n \nc:d\n").unwrap(),
            [["a", "b"], ["c", "d"]]
        );
        assert_eq!(read("<%v>", "<a><b>").unwrap(), [["a"], ["b"]]);
        assert!(read("<%v>", "a").is_err() && read("%k:%v\\n", "lonely\n").is_err());
    }

    #[test]
    fn a_field_ends_with_its_record() {
        let pairs = [["anna", "brot"], ["bernd", "milch"]];
        assert_eq!(
            read("%k:%v\\n", "anna:brot\n\nbernd:milch\n").unwrap(),
            pairs
        );
        // The text between two fields may have the text that ends a record.
        assert_eq!(
            read("%k\\n%v\\n", "anna\nbrot\nbernd\nmilch\n").unwrap(),
            pairs
        );
        let check = |format: &str, input: &str, line: u64| {
            let mut reader = parse_template(format).unwrap().reader().unwrap();
            let mut input = input.as_bytes();
            while reader.next(&mut input).is_ok_and(|record| record.is_some()) {}
            assert_eq!(reader.line(), line);
            assert!(!input.is_empty(), "what follows is not looked at");
        };
        check("%k:%v\\n", "wer;was\nanna:brot\n", 1);
        check("%k:%v\\n", "anna:brot\n\nbernd\nc:d\n", 3);
        check("%k\\t%v\\n", "anna:brot\nbernd:milch\n", 1);
    }

    #[test]
    fn wrong_formats_say_what_to_do() {
        for wrong in ["%", "%q", "\\", "\\q", "\\x1"] {
            assert!(parse_template(wrong).is_err(), "{wrong}");
        }
        for unreadable in ["%k%v\\n", "text", "%o\\n", "%v"] {
            let template = parse_template(unreadable).unwrap();
            assert!(template.reader().is_err(), "{unreadable}");
        }
    }
}
