//! The records of a batch, decompressed where needed.

use std::borrow::Cow;

use crate::{BatchHeader, Codec, Error, ErrorKind, RecordIter, decompress_capped};

/// Returns the uncompressed bytes of a batch's records. They are borrowed if the batch is not
/// compressed.
///
/// `batch` is one complete batch. The CRC is not checked.
///
/// # Errors
/// The same as for [`BatchHeader::parse`] and [`decompress_capped`], and `Truncated` if the batch
/// is incomplete.
pub fn records_section(
    batch: &[u8],
    decompressed_bytes_max: usize,
) -> Result<Cow<'_, [u8]>, Error> {
    let header = BatchHeader::parse(batch)?;
    decompress_section(&header, batch, decompressed_bytes_max)
}

/// Returns the uncompressed records, like [`records_section`], of a batch whose header is already
/// parsed.
pub(crate) fn decompress_section<'a>(
    header: &BatchHeader,
    batch: &'a [u8],
    decompressed_bytes_max: usize,
) -> Result<Cow<'a, [u8]>, Error> {
    let raw = raw_section(header, batch)?;
    match header.attributes.codec()? {
        // Kafka's cleaner leaves batches without records behind, to keep their last sequence.
        _ if raw.is_empty() && header.record_count == 0 => Ok(Cow::Borrowed(raw)),
        Codec::None => Ok(Cow::Borrowed(raw)),
        codec => decompress_capped(codec, raw, decompressed_bytes_max).map(Cow::Owned),
    }
}

/// Returns the bytes after the batch header, without decompressing them.
pub(crate) fn raw_section<'a>(header: &BatchHeader, batch: &'a [u8]) -> Result<&'a [u8], Error> {
    batch
        .get(BatchHeader::BYTES..header.batch_bytes as usize)
        .ok_or(Error::new(ErrorKind::Truncated, "the batch is truncated"))
}

/// The header and the uncompressed records of one batch. It owns the records only if they had to be
/// decompressed.
#[derive(Debug)]
pub struct BatchRecords<'a> {
    header: BatchHeader,
    /// The encoded records, uncompressed.
    section: Cow<'a, [u8]>,
}

/// Parses and decompresses one complete batch. The CRC is not checked, and each record is checked
/// only during iteration.
///
/// # Errors
/// The same as for [`records_section`].
pub fn read_records(
    batch: &[u8],
    decompressed_bytes_max: usize,
) -> Result<BatchRecords<'_>, Error> {
    let header = BatchHeader::parse(batch)?;
    let section = decompress_section(&header, batch, decompressed_bytes_max)?;
    Ok(BatchRecords { header, section })
}

impl BatchRecords<'_> {
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    pub fn iter(&self) -> RecordIter<'_> {
        RecordIter::new(&self.header, &self.section)
    }
}

impl<'a> IntoIterator for &'a BatchRecords<'_> {
    type Item = <RecordIter<'a> as Iterator>::Item;
    type IntoIter = RecordIter<'a>;

    fn into_iter(self) -> RecordIter<'a> {
        self.iter()
    }
}
