//! Lays out a bulk run in a write buffer. Each byte is copied once and checksummed once.

use corelog_base::{crc32c, crc32c_append, crc32c_combine};
use corelog_rt::AlignedBuf;

use crate::codec::{count, index, round_down};
use crate::journal::reference::{Place, Stored};
use crate::segment::map::{CHUNK_BYTES, ChunkSum};
use crate::state::bulk::{Chain, Placed, Run};

/// Fills `buf` with the full blocks of a run. Returns the placement of each entry, and the cursor
/// for the next run.
pub(super) fn lay_out/*>lay_out_run*/(run: &Run, buf: &mut AlignedBuf, block_bytes: u64) -> (Vec<Placed>, Chain) {
    let mut cursor = Chain {
        tail: Vec::new(),
        ..run.chain
    };
    buf.set_len(0);
    buf.extend_from_slice(&run.chain.tail);
    let mut placements = Vec::with_capacity(run.entries.len());
    for entry in &run.entries {
        placements.push(add(&mut cursor, &entry.data, buf, block_bytes));
    }
    let written_end = round_down(cursor.position, block_bytes);
    for Placed { place: location, .. } in &mut placements {
        location.written = written_end;
    }
    // The partial last block is not written. The references include it, and the next run begins
    // with it.
    let aligned_bytes = buf.len() - index(cursor.position - written_end);
    cursor.tail = buf[aligned_bytes..].to_vec();
    buf.set_len(aligned_bytes);
    (placements, cursor)
}

/// Copies an entry into `buf`, advances the cursor, and returns the entry's placement.
///
/// The data are split at each chunk boundary and at their last full block, because the map needs
/// checksums there.
fn add/*>append_entry*/(cursor: &mut Chain, mut data: &[u8], buf: &mut AlignedBuf, block_bytes: u64) -> Placed {
    let mut location = Place {
        base_offset: cursor.base_offset,
        position: cursor.position,
        written: 0,
        crc: crc32c(&[]),
        stored: Stored::Sound,
    };
    let end = cursor.position + count(data.len());
    let blocks_end = round_down(end, block_bytes);
    let mut sums = Vec::new();
    while cursor.position < end {
        let chunk_end = round_down(cursor.position, CHUNK_BYTES) + CHUNK_BYTES;
        let is_in_blocks = cursor.position < blocks_end;
        let to = chunk_end.min(if is_in_blocks { blocks_end } else { end });
        let (piece, rest) = data.split_at(index(to - cursor.position));
        buf.extend_from_slice(piece);
        let crc = crc32c_append(cursor.sum, piece);
        // A CRC is linear. This replaces the chunk's earlier bytes in the checksum with the entry's
        // earlier bytes.
        location.crc = crc32c_combine(location.crc ^ cursor.sum, crc, count(piece.len()));
        if is_in_blocks {
            sums.push(ChunkSum { end: to, crc });
        }
        cursor.sum = if to == chunk_end { crc32c(&[]) } else { crc };
                cursor.position = to;
                data = rest;
    }
    cursor.next = cursor.next.next();
    let sums = sums.into();
    Placed { place: location, sums }
}

#[cfg(test)]
mod tests {
    use corelog_base::{Entry, EntryKind, LogIndex, Offset, Random, Term};

    use super::*;

    fn entry/*>random_entry*/(random: &mut Random, bytes: usize) -> Entry {
        let mut data = vec![0; bytes];
        random.fill(&mut data);
        Entry {
            index: LogIndex(1),
            term: Term(1),
            kind: EntryKind::Batch,
            base_offset: Offset(0),
            next_offset: Offset(1),
            data: data.into(),
        }
    }

    /// Lays out runs of entries of these sizes, and compares all results with plain checksums of
    /// the bytes.
    fn check(block_bytes: u64, runs: &[&[usize]]) {
        let mut random = Random::new(block_bytes);
        let mut all_data = Vec::new();
        let mut file = Vec::new();
        let mut cursor = Chain {
            base_offset: Offset(0),
            next: LogIndex(1),
            position: 0,
            tail: Vec::new(),
            sum: crc32c(&[]),
        };
        for sizes in runs {
            let run = Run {
                entries: sizes.iter().map(|n| entry(&mut random, *n)).collect(),
                chain: cursor,
                journaled_bytes: 0,
            };
            let mut buf = AlignedBuf::uncleared(1 << 20);
            let placements;
            (placements, cursor) = lay_out(&run, &mut buf, block_bytes);
            file.extend_from_slice(&buf);
            for (entry, Placed { place: location, sums }) in run.entries.iter().zip(placements) {
                let expected = (count(all_data.len()), count(file.len()), crc32c(&entry.data));
                assert_eq!((location.position, location.written, location.crc), expected);
                all_data.extend_from_slice(&entry.data);
                let end = Some(round_down(count(all_data.len()), block_bytes));
                let end = end.filter(|end| *end > location.position);
                assert_eq!(sums.last().map(|sum| sum.end), end);
                for sum in sums {
                    let chunk = index(round_down(sum.end - 1, CHUNK_BYTES))..index(sum.end);
                    assert_eq!(sum.crc, crc32c(&all_data[chunk]));
                }
            }
            assert!([&file[..], &cursor.tail].concat() == all_data);
            assert!(count(cursor.tail.len()) < block_bytes);
        }
    }

    #[test]
    fn sums_and_places_are_those_of_the_bytes/*>checksums_and_locations_match_the_bytes*/() {
        for block_bytes in [4096, 16_384, 65_536] {
            check(block_bytes, &[&[100], &[3996], &[61_440, 65_536], &[1, 1]]);
            check(block_bytes, &[&[100_000, 70, 200_000], &[5], &[65_535, 4097]]);
        }
    }
}
