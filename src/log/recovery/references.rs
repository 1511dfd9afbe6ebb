//! Reads the data that the journal's references point to.
//!
//! Those data are durable before the reference is framed. So if they differ from what a good frame says, they are corrupt,
//! unless a later entry cut the reference off.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use corelog_base::crc32c;
use corelog_rt::{AlignedBuf, File, OpenMode, Runtime};

use super::replay::{Content, Data};
use crate::Error;
use crate::codec::{index, round_down, round_up};
use crate::disk::bad_blocks::read_around;
use crate::disk::layout::{folder, segment_path};
use crate::journal::frame::{EntryHead, Payload};
use crate::journal::reference::Reference;

/// Segments that were opened for references, the last one each partition needed.
type Open<F> = BTreeMap<PathBuf, Option<F>>;

/// Reads what the references of a journal name, wherever `keep` is interested.
///
/// # Errors
/// `Io` if a segment cannot be read at all. Data that are not there are no error.
pub(crate) async fn resolve<R: Runtime>(
    rt: &R,
    dir: &Path,
    contents: &mut BTreeMap<u64, Content>,
    keep: &dyn Fn(&EntryHead) -> bool,
) -> Result<(), Error> {
    let mut open = Open::new();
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
            entry.data = match Reference::decode(bytes) {
                Some(reference) => read(rt, dir, &reference, &mut open).await?,
                None => Data::Lost,
            };
        }
    }
    Ok(())
}

async fn read<R: Runtime>(
    rt: &R,
    dir: &Path,
    reference: &Reference,
    open: &mut Open<R::File>,
) -> Result<Data, Error> {
    let folder = folder(dir, reference.topic, reference.partition);
    let path = segment_path(&folder, reference.base_offset, 0);
    if !open.contains_key(&path) {
        // Few are written at a time; descriptors are not for many.
        open.clear();
        let file = match rt.open(&path, OpenMode::Read).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            other => Some(other.map_err(|e| Error::io("open segment", &path, e))?),
        };
        open.insert(path.clone(), file);
    }
    let Some(Some(file)) = open.get(&path) else {
        return Ok(Data::Lost);
    };
    let data = read_data(file, reference).await;
    let data = data.map_err(|e| Error::io("read segment", &path, e))?;
    Ok(match data {
        Some(data) => Data::Placed(data, reference.place()),
        None => Data::Lost,
    })
}

/// None if it is not what was written.
async fn read_data<F: File>(file: &F, reference: &Reference) -> io::Result<Option<Bytes>> {
    let block = u64::from(file.alignment());
    let (from, end) = (reference.position, reference.file_end());
    let start = round_down(from, block);
    // Nothing is allocated for what the file does not have.
    if from < end && file.bytes().await? < end {
        return Ok(None);
    }
    let mut data = Vec::with_capacity(index(reference.data_bytes));
    if from < end {
        let buf = AlignedBuf::uncleared(index(round_up(end - start, block)));
        // With a block that the disk has lost they are not what was written.
        let (result, buf) = read_around(file, buf, start, &mut Vec::new()).await;
        result?;
        let Some(found) = buf.get(index(from - start)..index(end - start)) else {
            return Ok(None);
        };
        data.extend_from_slice(found);
    }
    data.extend_from_slice(&reference.inline);
    let is_sound = crc32c(&data) == reference.crc;
    Ok(is_sound.then(|| Bytes::from(data)))
}
