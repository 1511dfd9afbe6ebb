//! Finds the intact batches within a corrupt range of a running log.
//!
//! A chunk that fails its checksum makes all its offsets unreadable. Most of its batches still pass
//! their own checksums.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use corelog_base::{GroupId, Offset};
use corelog_record::BatchHeader;

use crate::disk::bad_blocks::read_file_lossy;
use crate::read::group_reader::GroupReader;
use crate::segment::framing::{parse_valid_batch, skip_to_valid_batch};
use crate::segment::map::SegmentMap;
use crate::segment::meta::SegmentMeta;
use crate::{Error, Log};

/// Returns the valid batches within `offsets`. See [`Log::find_intact_batches`].
pub(crate) async fn find_intact_batches(
    log: &Log,
    group: GroupId,
    offsets: &Range<Offset>,
) -> Result<Vec<(BatchHeader, Bytes)>, Error> {
    let search = async || {
        let mut intact = Vec::new();
        for segment in segments_with(log, group, offsets)? {
            let bytes = read_unverified(log, group, &segment, offsets).await?;
            collect_valid_batches(&bytes, offsets, &mut intact);
        }
        Ok(intact)
    };

    GroupReader::new(log, group).retry_if_replaced(search).await
}

/// Returns the segments that may have some of `offsets`.
fn segments_with(
    log: &Log,
    group: GroupId,
    offsets: &Range<Offset>,
) -> Result<Vec<SegmentMeta>, Error> {
    log.with(|state| {
        let segments = state.group(group)?.segments.list();
        let first = segments.partition_point(|segment| segment.base_offset <= offsets.start);
        let from_first = segments.iter().skip(first.saturating_sub(1));
        Ok(from_first.take_while(|segment| segment.base_offset < offsets.end).copied().collect())
    })
}

/// Reads the part of a segment that has `offsets`. Without its map, that is the whole file.
async fn read_unverified(
    log: &Log,
    group: GroupId,
    segment: &SegmentMeta,
    offsets: &Range<Offset>,
) -> Result<Vec<u8>, Error> {
    let map: Option<Arc<SegmentMap>> =
        match GroupReader::new(log, group).segment_map(segment.base_offset).await {
            Err(error) if error.is_transient() => return Err(error),
            map => map.ok(),
        };

    let dir = log.with(|state| state.group(group).map(|group_state| group_state.segments.dir()))?;
    let path = dir.segment_path(segment.base_offset, segment.generation);
    let read = async |positions: Range<u64>| match read_file_lossy(&log.rt, &path, positions).await
    {
        // A file that the disk has lost as a whole has no intact batch.
        Err(error) if error.is_data_loss() => Ok(Vec::new()),
        bytes => bytes,
    };
    let Some(map) = map else {
        return read(0..u64::MAX).await;
    };

    let start = map.mark_for_offset(offsets.start).map_or(0, |mark| mark.position);
    let next_mark = map.marks.iter().find(|mark| mark.offset >= offsets.end);
    let end = next_mark.map_or(map.settled_bytes, |mark| mark.position);

    let mut bytes = read(start..end.min(map.file_bytes)).await?;
    if end > map.file_bytes {
        bytes.extend_from_slice(&map.tail);
    }
    Ok(bytes)
}

/// Adds the valid batches in `bytes` that lie within `offsets` to `intact`.
fn collect_valid_batches(
    mut bytes: &[u8],
    offsets: &Range<Offset>,
    intact: &mut Vec<(BatchHeader, Bytes)>,
) {
    while !bytes.is_empty() {
        let Some((header, batch)) = parse_valid_batch(bytes) else {
            bytes = skip_to_valid_batch(bytes);
            continue;
        };

        bytes = &bytes[batch.len()..];
        if offsets.contains(&header.base_offset) {
            intact.push((header, Bytes::copy_from_slice(batch)));
        }
    }
}
