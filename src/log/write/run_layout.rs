//! Lays out a bulk run in a write buffer. Each byte is copied once and checksummed once.

use corelog_base::{crc32c, crc32c_append, crc32c_combine};
use corelog_rt::AlignedBuf;

use crate::codec::{round_down, to_u64, to_usize};
use crate::journal::reference::{PlacedCondition, PlacedLocation};
use crate::segment::map::{CHUNK_BYTES, ChunkCrc};
use crate::state::bulk::{BulkRun, EntryPlacement, RunCursor};

impl BulkRun {
    /// Returns the number of bytes that [`Self::lay_out`] copies into its buffer.
    pub(super) fn buffer_bytes(&self) -> usize {
        let data_bytes: usize = self.entries.iter().map(|entry| entry.data.len()).sum();
        self.start.tail.len() + data_bytes
    }

    /// Fills `buf` with the full blocks of a run. Returns the placement of each entry, and the
    /// cursor for the next run.
    pub(super) fn lay_out(
        &self,
        buf: &mut AlignedBuf,
        block_bytes: u64,
    ) -> (Vec<EntryPlacement>, RunCursor) {
        let mut cursor = RunCursor { tail: Vec::new(), ..self.start };
        buf.set_len(0);
        buf.extend_from_slice(&self.start.tail);

        let mut placements = Vec::with_capacity(self.entries.len());
        for entry in &self.entries {
            placements.push(cursor.append_entry(&entry.data, buf, block_bytes));
        }

        let written_end = round_down(cursor.position, block_bytes);
        for EntryPlacement { location, .. } in &mut placements {
            location.written_end = written_end;
        }

        // The partial last block is not written. The references include it, and the next run begins
        // with it.
        let aligned_bytes = buf.len() - to_usize(cursor.position - written_end);
        cursor.tail = buf[aligned_bytes..].to_vec();
        buf.set_len(aligned_bytes);
        (placements, cursor)
    }
}

impl RunCursor {
    /// Copies an entry into `buf`, advances the cursor, and returns the entry's placement.
    ///
    /// The data are split at each chunk boundary and at their last full block, because the map
    /// needs checksums there.
    ///
    /// A reference's checksum is derived from those of the map's chunks, so settling writes only
    /// the map.
    fn append_entry(
        &mut self,
        mut data: &[u8],
        buf: &mut AlignedBuf,
        block_bytes: u64,
    ) -> EntryPlacement {
        let mut location = PlacedLocation {
            base_offset: self.base_offset,
            position: self.position,
            written_end: 0,
            crc: crc32c(&[]),
            condition: PlacedCondition::Intact,
        };

        let end = self.position + to_u64(data.len());
        let blocks_end = round_down(end, block_bytes);
        let mut chunk_sums = Vec::new();
        while self.position < end {
            let chunk_end = round_down(self.position, CHUNK_BYTES) + CHUNK_BYTES;
            let is_in_blocks = self.position < blocks_end;
            let to = chunk_end.min(if is_in_blocks { blocks_end } else { end });
            let (piece, rest) = data.split_at(to_usize(to - self.position));
            buf.extend_from_slice(piece);

            let crc = crc32c_append(self.chunk_crc, piece);
            // A CRC is linear. This replaces the chunk's earlier bytes in the checksum with the
            // entry's earlier bytes.
            location.crc = crc32c_combine(location.crc ^ self.chunk_crc, crc, to_u64(piece.len()));
            if is_in_blocks {
                chunk_sums.push(ChunkCrc { end: to, crc });
            }

            self.chunk_crc = if to == chunk_end { crc32c(&[]) } else { crc };
            self.position = to;
            data = rest;
        }

        self.next_index = self.next_index.next();
        EntryPlacement { location, chunk_sums: chunk_sums.into() }
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::{EntryKind, LogEntry, LogIndex, Offset, Random, Term};

    use super::*;

    fn random_entry(random: &mut Random, bytes: usize) -> LogEntry {
        let mut data = vec![0; bytes];
        random.fill(&mut data);
        LogEntry {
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
        let mut cursor = RunCursor {
            base_offset: Offset(0),
            next_index: LogIndex(1),
            position: 0,
            tail: Vec::new(),
            chunk_crc: crc32c(&[]),
            preallocated_end: 0,
        };

        for sizes in runs {
            let run = BulkRun {
                entries: sizes.iter().map(|n| random_entry(&mut random, *n)).collect(),
                start: cursor,
                journaled_bytes: 0,
            };
            let mut buf = AlignedBuf::uninitialised(1 << 20);
            let placements;
            (placements, cursor) = run.lay_out(&mut buf, block_bytes);
            file.extend_from_slice(&buf);

            for (entry, EntryPlacement { location, chunk_sums: sums }) in
                run.entries.iter().zip(placements)
            {
                let expected = (to_u64(all_data.len()), to_u64(file.len()), crc32c(&entry.data));
                assert_eq!((location.position, location.written_end, location.crc), expected);

                all_data.extend_from_slice(&entry.data);
                let end = Some(round_down(to_u64(all_data.len()), block_bytes));
                let end = end.filter(|end| *end > location.position);
                assert_eq!(sums.last().map(|sum| sum.end), end);
                for sum in sums {
                    let chunk = to_usize(round_down(sum.end - 1, CHUNK_BYTES))..to_usize(sum.end);
                    assert_eq!(sum.crc, crc32c(&all_data[chunk]));
                }
            }

            assert!([&file[..], &cursor.tail].concat() == all_data);
            assert!(to_u64(cursor.tail.len()) < block_bytes);
        }
    }

    #[test]
    fn checksums_and_locations_match_the_bytes() {
        for block_bytes in [4096, 16_384, 65_536] {
            check(block_bytes, &[&[100], &[3996], &[61_440, 65_536], &[1, 1]]);
            check(block_bytes, &[&[100_000, 70, 200_000], &[5], &[65_535, 4097]]);
        }
    }
}
