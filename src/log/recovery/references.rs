//! Reads the data that the journal's references point to.
//!
//! Those data are durable before the reference is framed. So if they differ from what a good frame says, they are corrupt,
//! unless a later entry cut the reference off.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use bytes::Bytes;
use corelog_base::crc32c;
use corelog_rt::{AlignedBuf, File, OpenMode, Runtime};

use super::replay::{Content, Data};
use crate::Error;
use crate::codec::{count, index, round_down, round_up};
use crate::disk::bad_blocks::read_around;
use crate::disk::layout::{folder, segment_path};
use crate::journal::frame::{EntryHead, Payload};
use crate::journal::reference::{Place, Reference, Stored};

/// At least so much is read at once, because small entries lie side by side.
const READ_BYTES_MIN: u64 = 64 << 10;

/// A segment that references name, and what was last read of it.
struct Segment {
    file: File,
    file_bytes: u64,
    position: u64,
    read: Bytes,
}

/// Reads what the references of a journal name, wherever `keep` is interested.
///
/// # Errors
/// `Io` if a segment cannot be read at all. Data that are not there are no error.
pub(crate) async fn resolve(
    rt: &Runtime,
    dir: &Path,
    contents: &mut BTreeMap<u64, Content>,
    keep: &dyn Fn(&EntryHead) -> bool,
) -> Result<(), Error> {
    // Groups take turns in the journal. Each file is opened once all the same.
    let mut by_segment: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for content in contents.values_mut() {
        let entries = match content {
            Content::Good(entries) | Content::Partial { entries, .. } => entries,
        };
        for entry in entries {
            if entry.head.payload != Payload::Reference || !keep(&entry.head) {
                continue;
            }
            let Data::Own(bytes) = &entry.data else {
                continue;
            };
            let reference = Reference::decode(bytes);
            entry.data = Data::Lost;
            if let Some(reference) = reference {
                let place = Place {
                    stored: Stored::Lost,
                    ..reference.place()
                };
                entry.data = if place.written > place.position {
                    Data::Placed(reference.inline.clone(), place)
                } else {
                    // The reference has all of the data, whatever has become of the file.
                    Data::Placed(reference.inline.clone(), reference.place())
                };
                let segment = (reference.topic, reference.partition, reference.base_offset);
                let found = by_segment.entry(segment).or_default();
                found.push((reference, &mut entry.data));
            }
        }
    }
    for ((topic, partition, base_offset), references) in by_segment {
        let path = segment_path(&folder(dir, topic, partition), base_offset, 0);
        let file = match rt.open(&path, OpenMode::Read).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            other => other.map_err(|e| Error::io("open segment", &path, e))?,
        };
        let read = read_all(file, references).await;
        read.map_err(|e| Error::io("read segment", &path, e))?;
    }
    Ok(())
}

async fn read_all(file: File, references: Vec<(Reference, &mut Data)>) -> io::Result<()> {
    let mut segment = Segment {
        file_bytes: file.bytes().await?,
        file,
        position: 0,
        read: Bytes::new(),
    };
    for (reference, data) in references {
        if let Some(found) = segment.data(&reference).await? {
            *data = Data::Placed(found, reference.place());
        }
    }
    Ok(())
}

impl Segment {
    /// None if it is not what was written.
    async fn data(&mut self, reference: &Reference) -> io::Result<Option<Bytes>> {
        let from = reference.position;
        let end = reference.file_end();
        let mut found: &[u8] = &[];
        if from < end {
            // Nothing is allocated for what the file does not have.
            if self.file_bytes < end {
                return Ok(None);
            }
            if from < self.position || end > self.position + count(self.read.len()) {
                self.read_from(from, end).await?;
            }
            let range = index(from - self.position)..index(end - self.position);
            let Some(read) = self.read.get(range) else {
                return Ok(None);
            };
            found = read;
        }
        let data = [found, &reference.inline].concat();
        let is_sound = crc32c(&data) == reference.crc;
        Ok(is_sound.then(|| Bytes::from(data)))
    }

    async fn read_from(&mut self, from: u64, end: u64) -> io::Result<()> {
        let block = u64::from(self.file.alignment());
        let start = round_down(from, block);
        let bytes = round_up((end - start).max(READ_BYTES_MIN), block);
        let buf = AlignedBuf::uncleared(index(bytes));
        // With a block that the disk has lost they are not what was written.
        let (result, buf) = read_around(&self.file, buf, start, &mut Vec::new()).await;
        result?;
        (self.position, self.read) = (start, buf.into_bytes());
        Ok(())
    }
}
