//! Picks records out of batches, and cuts each to what a page can show.

use corelog_base::Offset;
use corelog_record::{BatchHeader, Record, RecordIter, batches, section};
use serde_json::{Value, json};

/// Records in one answer.
pub(super) const RECORDS_MAX: usize = 20;
/// So much is shown of a key or a value, and of a header.
const FIELD_BYTES_MAX: usize = 4 << 10;
const HEADER_BYTES_MAX: usize = 256;
const HEADERS_MAX: usize = 16;
/// Of the key or value of a record that is asked for alone.
const SINGLE_FIELD_BYTES_MAX: usize = 256 << 10;
/// Of one batch.
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;
/// A scan ends with the batch that takes it above so many decompressed bytes.
const SCANNED_BYTES_MAX: usize = 8 << 20;

/// A record is picked if it meets all that is given.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Filter {
    pub(crate) key: Option<Vec<u8>>,
    /// The key or the value contains it, in any case.
    pub(crate) uppercase_text: Option<String>,
    pub(crate) offset: Option<Offset>,
}

impl Filter {
    fn picks(&self, record: &Record<'_>) -> bool {
        // Binary formats such as Avro have text between their other bytes.
        let has_text = |text: &str| {
            let fields = [record.key, record.value].into_iter().flatten();
            let mut runs = fields.flat_map(<[u8]>::utf8_chunks);
            let has = |run: &str| run.to_uppercase().contains(text);
            runs.any(|run| has(run.valid()) || unescaped(run.valid()).is_some_and(|run| has(&run)))
        };
        self.offset.is_none_or(|offset| offset == record.offset)
            && (self.key.is_none() || self.key.as_deref() == record.key)
            && self.uppercase_text.as_deref().is_none_or(has_text)
    }

    fn field_bytes_max(&self) -> usize {
        match self.offset {
            Some(_) => SINGLE_FIELD_BYTES_MAX,
            None => FIELD_BYTES_MAX,
        }
    }
}

/// Some writers of JSON escape every letter beyond ASCII. None for any other text.
fn unescaped(text: &str) -> Option<String> {
    let is_escaped = text.len() <= SINGLE_FIELD_BYTES_MAX && text.contains("\\u");
    let value: Value = serde_json::from_str(is_escaped.then_some(text)?).ok()?;
    Some(value.to_string())
}

/// A walk through one partition.
pub(super) struct Scan {
    filter: Filter,
    /// The first offset that was not looked at.
    pub(super) next: Offset,
    pub(super) found: Vec<Value>,
    /// A sentence for each batch that could not be read.
    pub(super) skipped: Vec<String>,
    pub(super) scanned_records: u64,
    scanned_bytes: usize,
}

impl Scan {
    pub(super) fn new(from: Offset, filter: Filter) -> Self {
        Self {
            filter,
            next: from,
            found: Vec::new(),
            skipped: Vec::new(),
            scanned_records: 0,
            scanned_bytes: 0,
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.found.len() >= RECORDS_MAX
            || self.scanned_bytes >= SCANNED_BYTES_MAX
            || self.filter.offset.is_some_and(|only| self.next > only)
    }

    /// Takes whole batches, the first of which has `next`.
    pub(super) fn take(&mut self, bytes: &[u8]) {
        for (header, batch) in batches(bytes).map_while(Result::ok) {
            if self.is_full() {
                return;
            }
            if let Err(error) = self.take_batch(&header, batch) {
                let first = header.base_offset;
                let last = header.last_offset();
                self.skipped
                    .push(format!("offsets {first} to {last} are not shown: {error}"));
                // It may have been decompressed up to the limit.
                self.scanned_bytes += DECOMPRESSED_BYTES_MAX;
            }
            if self.found.len() < RECORDS_MAX {
                self.next = self.next.max(header.next_offset());
            }
        }
    }

    fn take_batch(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<(), corelog_record::Error> {
        self.scanned_bytes += BatchHeader::BYTES;
        if header.attributes.is_control() {
            return Ok(());
        }
        let records = section(batch, DECOMPRESSED_BYTES_MAX)?;
        self.scanned_bytes += records.len();
        for record in RecordIter::new(header, &records) {
            let record = record?;
            if record.offset < self.next {
                continue;
            }
            self.scanned_records += 1;
            if self.filter.picks(&record) {
                self.found
                    .push(shown(&record, self.filter.field_bytes_max()));
                self.next = record.offset.plus(1);
                if self.found.len() == RECORDS_MAX {
                    break;
                }
            }
        }
        Ok(())
    }
}

fn shown(record: &Record<'_>, field_bytes_max: usize) -> Value {
    let headers = record.headers().take(HEADERS_MAX).map(|header| {
        let key = Some(header.key);
        let value = header.value;
        json!({ "key": field(key, HEADER_BYTES_MAX), "value": field(value, HEADER_BYTES_MAX) })
    });
    json!({
        // JavaScript's numbers lose the last digits of large ones.
        "offset": record.offset.to_string(),
        "timestamp_ms": record.timestamp.0,
        "key": field(record.key, field_bytes_max),
        "value": field(record.value, field_bytes_max),
        "headers": headers.collect::<Vec<_>>(),
        "header_count": record.headers().count(),
    })
}

/// The first bytes: as `text` if they are UTF-8 without control characters other than white space and colour codes,
/// and else as `hex`.
fn field(bytes: Option<&[u8]>, bytes_max: usize) -> Value {
    let Some(bytes) = bytes else {
        return Value::Null;
    };
    let is_cut = bytes.len() > bytes_max;
    let first = &bytes[..bytes.len().min(bytes_max)];
    let text = match str::from_utf8(first) {
        // The cut has split the last character.
        Err(error) if is_cut && error.error_len().is_none() => {
            str::from_utf8(&first[..error.valid_up_to()]).ok()
        }
        text => text.ok(),
    };
    let is_plain = |c: char| !c.is_control() || matches!(c, '\n' | '\r' | '\t' | '\x1b');
    let is_text = |text: &&str| {
        // The last code may go on beyond the cut.
        let mut escapes = text.match_indices('\x1b');
        text.chars().all(is_plain) && escapes.all(|(at, _)| is_colour_code(&bytes[at..]))
    };
    match text.filter(is_text) {
        Some(text) => json!({ "text": text, "bytes": bytes.len(), "is_cut": is_cut }),
        None => {
            let hex: Vec<String> = first.iter().map(|byte| format!("{byte:02x}")).collect();
            json!({ "hex": hex.join(" "), "bytes": bytes.len(), "is_cut": is_cut })
        }
    }
}

/// Whether the bytes start with a terminal's code for a colour, or for erasing the rest of the line, which `grep` adds.
fn is_colour_code(bytes: &[u8]) -> bool {
    let rest = bytes.strip_prefix(b"\x1b[").unwrap_or_default();
    let last = rest.iter().find(|byte| !matches!(byte, b'0'..=b';'));
    matches!(last, Some(b'm' | b'K'))
}

#[cfg(test)]
mod tests {
    use corelog_base::TimestampMs;
    use corelog_record::{BatchBuilder, Codec};

    use super::*;

    /// Keys are `k0`, `k1` and `k2` in turn.
    fn batch(count: usize, value: &[u8]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Codec::Lz4);
        for number in 0..count {
            let key = format!("k{}", number % 3);
            let pushed = builder.push(TimestampMs(1), Some(key.as_bytes()), Some(value), &[]);
            pushed.unwrap();
        }
        builder.finish().to_vec()
    }

    #[test]
    fn a_scan_goes_on_after_the_last_record_that_it_shows() {
        let check = |from, key: Option<&str>, first: &str, count: usize, next: i64| {
            let filter = Filter {
                key: key.map(Into::into),
                ..Filter::default()
            };
            let mut scan = Scan::new(Offset(from), filter);
            scan.take(&batch(50, b"v"));
            assert_eq!(scan.found[0]["offset"], first);
            assert_eq!((scan.found.len(), scan.next), (count, Offset(next)));
        };
        check(5, None, "5", RECORDS_MAX, 25);
        check(45, None, "45", 5, 50);
        check(5, Some("k0"), "6", 15, 50);
    }

    #[test]
    fn a_batch_that_expands_too_far_is_skipped_and_ends_the_scan() {
        let mut scan = Scan::new(Offset(0), Filter::default());
        scan.take(&batch(17, &vec![0; 1 << 20]));
        assert!(scan.is_full() && scan.found.is_empty());
        assert_eq!(scan.next, Offset(17));
        assert!(scan.skipped[0].starts_with("offsets 0 to 16 are not shown"));
    }

    fn search(text: &str, batches: &[u8]) -> Scan {
        let filter = Filter {
            uppercase_text: Some(text.to_uppercase()),
            ..Filter::default()
        };
        let mut scan = Scan::new(Offset(0), filter);
        scan.take(batches);
        scan
    }

    #[test]
    fn a_text_is_found_in_any_case_and_beyond_what_is_shown() {
        let value = [&[0xff; FIELD_BYTES_MAX][..], "Zürich".as_bytes()].concat();
        for (text, count) in [("zÜr", 6), ("K1", 2), ("bern", 0)] {
            let scan = search(text, &batch(6, &value));
            assert_eq!((scan.found.len(), scan.scanned_records), (count, 6));
        }
    }

    #[test]
    fn a_text_is_found_behind_the_escapes_of_json() {
        let escaped = batch(1, br#"{"city": "Z\u00fcrich"}"#);
        assert_eq!(search("ZÜRICH", &escaped).found.len(), 1);
    }

    #[test]
    fn a_search_that_finds_nothing_ends_at_its_bound() {
        let large = batch(1, &vec![b'x'; SCANNED_BYTES_MAX]);
        let scan = search("y", &[large, batch(2, b"y")].concat());
        assert!(scan.is_full() && scan.found.is_empty());
        assert_eq!(scan.next, Offset(1));
    }

    #[test]
    fn a_single_record_is_longer_and_no_other_takes_its_place() {
        let found = |start| {
            let filter = Filter {
                offset: Some(Offset(1)),
                ..Filter::default()
            };
            let mut scan = Scan::new(Offset(start), filter);
            scan.take(&batch(3, &vec![b'x'; SINGLE_FIELD_BYTES_MAX + 1]));
            assert!(scan.is_full());
            scan.found
        };
        let one = found(1);
        let text = one[0]["value"]["text"].as_str().unwrap();
        assert_eq!((one.len(), text.len()), (1, SINGLE_FIELD_BYTES_MAX));
        assert!(found(2).is_empty());
    }

    #[test]
    fn only_text_is_shown_as_text() {
        let red = "\x1b[1;31mno\x1b[m";
        assert_eq!(field(Some(red.as_bytes()), 99)["text"], red);
        assert_eq!(field(Some(red.as_bytes()), 3)["text"], "\x1b[1");
        assert_eq!(field(Some(b"<b>\n"), 9)["text"], "<b>\n");
        assert_eq!(field(Some(b"\x1b["), 9)["hex"], "1b 5b");
        assert_eq!(field(Some(b"a\xc3"), 9)["hex"], "61 c3");
        let cut = json!({ "text": "a", "bytes": 3, "is_cut": true });
        assert_eq!(field(Some("aü".as_bytes()), 2), cut);
        assert_eq!(field(None, 9), Value::Null);
    }
}
