//! Reads a segment's map from its file, and replaces that file atomically.

use std::io;
use std::path::{Path, PathBuf};

use corelog_base::Offset;
use corelog_rt::{AlignedBuf, File, OpenMode, Runtime};

use super::map::SegmentMap;
use super::map_codec::parse_map;
use crate::Error;
use crate::codec::{count, index, round_up};
use crate::disk::bad_blocks::read_around;
use crate::disk::files::open_or_create;
use crate::disk::layout::map_path;
use crate::error::is_lost;

/// One map; None if it has no good record, or not of this segment.
pub(crate) async fn read_map(
    rt: &Runtime,
    folder: &Path,
    base_offset: Offset,
) -> Result<Option<SegmentMap>, Error> {
    let path = map_path(folder, base_offset);
    let read = read_map_file(rt, &path).await;
    let bytes = read.map_err(|e| Error::io("read segment map", &path, e))?;
    Ok(parse_map(&bytes)
        .map
        .filter(|map| map.base_offset == base_offset))
}

/// A map's file, with zeros where the disk has lost a block: it has each record twice, in blocks of their own.
pub(crate) async fn read_map_file(rt: &Runtime, path: &Path) -> io::Result<Vec<u8>> {
    match rt.read_small(path).await {
        Err(error) if is_lost(&error) => {}
        read => return read,
    }
    let file = rt.open(path, OpenMode::Read).await?;
    let room = round_up(file.bytes().await?.max(1), u64::from(file.alignment()));
    let buf = AlignedBuf::uncleared(index(room));
    let (read, buf) = read_around(&file, buf, 0, &mut Vec::new()).await;
    read.map(|()| buf.to_vec())
}

/// The same at a start: what the disk has lost of one partition is no reason not to start.
pub(crate) async fn find_map(
    rt: &Runtime,
    folder: &Path,
    base_offset: Offset,
) -> Result<Option<SegmentMap>, Error> {
    match read_map(rt, folder, base_offset).await {
        Err(error) if error.is_lost() => {
            tracing::error!("{}: {error}", folder.display());
            Ok(None)
        }
        found => found,
    }
}

/// Writes a whole new map; it replaces the old one once it is durable.
pub(crate) async fn replace_map(
    rt: &Runtime,
    map: &mut SegmentMap,
    path: &Path,
    block: u32,
) -> io::Result<File> {
    let file = write_beside(rt, map, path, block).await?;
    put_in_place(rt, path).await?;
    Ok(file)
}

/// Writes a whole new map beside the old one, durably. The old one counts.
pub(crate) async fn write_beside(
    rt: &Runtime,
    map: &mut SegmentMap,
    path: &Path,
    block: u32,
) -> io::Result<File> {
    let file = open_or_create(rt, &replacement_path(path), true).await?;
    let encoded = map.encode_whole(block.max(file.alignment()));
    let bytes = count(encoded.buf.len());
    file.write(encoded.buf, 0).await.0?;
    file.sync_all().await?;
    map.written(bytes, 0);
    Ok(file)
}

/// What was written beside a map replaces it. After an error nobody knows which one counts.
pub(crate) async fn put_in_place(rt: &Runtime, path: &Path) -> io::Result<()> {
    rt.rename(&replacement_path(path), path).await?;
    match path.parent() {
        Some(folder) => rt.sync_dir(folder).await,
        None => Ok(()),
    }
}

/// Where a map is rewritten before it replaces the old one.
fn replacement_path(path: &Path) -> PathBuf {
    path.with_extension("map-new")
}
