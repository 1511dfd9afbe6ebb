//! Reads a segment's map from its file, and replaces that file atomically.

use std::io;
use std::path::{Path, PathBuf};

use corelog_base::Offset;
use corelog_rt::{AlignedBuf, File, OpenMode, Runtime};

use super::map::SegmentMap;
use super::map_codec::parse_map;
use crate::Error;
use crate::codec::{round_up, to_u64, to_usize};
use crate::disk::bad_blocks::read_zeroing_bad_blocks;
use crate::disk::files::open_or_create;
use crate::disk::layout::map_path;
use crate::error::{is_data_loss, is_out_of_space};

/// Reads a segment's map. Returns `None` if the file has no valid record, or belongs to another
/// segment.
pub(crate) async fn read_map(
    rt: &Runtime,
    dir: &Path,
    base_offset: Offset,
) -> Result<Option<SegmentMap>, Error> {
    let path = map_path(dir, base_offset);
    let read = read_map_file(rt, &path).await;
    let bytes = read.map_err(|e| Error::io("read segment map", &path, e))?;
    Ok(parse_map(&bytes).map.filter(|map| map.base_offset == base_offset))
}

/// Returns the bytes of a map file, with zeros for unreadable blocks. The two copies of a record
/// lie in different blocks, so one may survive.
pub(crate) async fn read_map_file(rt: &Runtime, path: &Path) -> io::Result<Vec<u8>> {
    match rt.read_small(path).await {
        Err(error) if is_data_loss(&error) => {}
        read => return read,
    }

    let file = rt.open(path, OpenMode::Read).await?;
    let capacity = round_up(file.bytes().await?.max(1), u64::from(file.alignment()));
    let buf = AlignedBuf::uninitialised(to_usize(capacity));
    let (read, buf) = read_zeroing_bad_blocks(&file, buf, 0, &mut Vec::new()).await;
    read.map(|()| buf.to_vec())
}

/// Reads a map like [`read_map`], but logs a missing or unreadable file and returns `None`. A loss
/// in one partition must not prevent the node from starting.
pub(crate) async fn read_map_unless_lost(
    rt: &Runtime,
    dir: &Path,
    base_offset: Offset,
) -> Result<Option<SegmentMap>, Error> {
    match read_map(rt, dir, base_offset).await {
        Err(error) if error.is_data_loss() => {
            tracing::error!("{}: {error}", dir.display());
            Ok(None)
        }
        result => result,
    }
}

/// Writes the whole map to a new file, which then atomically replaces the old one. Returns the open
/// file. After an error, either map may be in effect.
pub(crate) async fn replace_map(
    rt: &Runtime,
    map: &mut SegmentMap,
    path: &Path,
    block_bytes: u32,
) -> io::Result<File> {
    let file = write_replacement_map(rt, map, path, block_bytes).await?;
    install_replacement_map(rt, path).await.map_err(|error| error.source)?;
    Ok(file)
}

/// Writes the whole map durably to a temporary file beside `path`. The old map stays in effect.
pub(crate) async fn write_replacement_map(
    rt: &Runtime,
    map: &mut SegmentMap,
    path: &Path,
    block_bytes: u32,
) -> io::Result<File> {
    let file = open_or_create(rt, &replacement_path(path), true).await?;
    let encoded = map.encode_full(block_bytes.max(file.alignment()));
    let bytes = to_u64(encoded.buf.len());

    file.write(encoded.buf, 0).await.0?;
    file.sync_all().await?;
    map.on_record_written(bytes, 0);
    Ok(file)
}

/// A failure of [`install_replacement_map`].
pub(crate) struct MapInstallError {
    pub operation: &'static str,
    pub source: io::Error,
    /// Whether either map may be in effect. Otherwise the old one is.
    pub is_in_doubt: bool,
}

/// Renames the temporary map file to `path`, and flushes the directory.
pub(crate) async fn install_replacement_map(
    rt: &Runtime,
    path: &Path,
) -> Result<(), MapInstallError> {
    if let Err(source) = rt.rename(&replacement_path(path), path).await {
        let is_in_doubt = !is_out_of_space(&source);
        return Err(MapInstallError { operation: "replace segment map", source, is_in_doubt });
    }

    let Some(dir) = path.parent() else {
        return Ok(());
    };
    let operation = "flush the directory of";
    rt.sync_dir(dir).await.map_err(|source| MapInstallError {
        operation,
        source,
        is_in_doubt: true,
    })
}

/// Returns the temporary path to which a map is written before it replaces the one at `path`.
fn replacement_path(path: &Path) -> PathBuf {
    path.with_extension("map-new")
}
