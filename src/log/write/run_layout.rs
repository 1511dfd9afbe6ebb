//! Lays a run out for the disk. Each byte is copied once and summed once.

use corelog_base::{crc32c, crc32c_append, crc32c_combine};
use corelog_rt::AlignedBuf;

use crate::codec::{count, index, round_down};
use crate::journal::reference::{Place, Stored};
use crate::segment::map::{CHUNK_BYTES, ChunkSum};
use crate::state::bulk::{Chain, Placed, Run};

/// Fills the buffer with whole blocks, and says where each entry lies and where the next run begins.
pub(super) fn lay_out(run: &Run, buf: &mut AlignedBuf, block: u64) -> (Vec<Placed>, Chain) {
    let mut chain = Chain {
        tail: Vec::new(),
        ..run.chain
    };
    buf.set_len(0);
    buf.extend_from_slice(&run.chain.tail);
    let mut placed = Vec::with_capacity(run.entries.len());
    for entry in &run.entries {
        placed.push(add(&mut chain, &entry.data, buf, block));
    }
    let written = round_down(chain.position, block);
    for Placed { place, .. } in &mut placed {
        place.written = written;
    }
    let whole = buf.len() - index(chain.position - written);
    chain.tail = buf[whole..].to_vec();
    buf.set_len(whole);
    (placed, chain)
}

/// Adds an entry in pieces that end with a chunk or with its last whole block, because the map needs the sums there.
fn add(chain: &mut Chain, mut data: &[u8], buf: &mut AlignedBuf, block: u64) -> Placed {
    let mut place = Place {
        base_offset: chain.base_offset,
        position: chain.position,
        written: 0,
        crc: crc32c(&[]),
        stored: Stored::Sound,
    };
    let end = chain.position + count(data.len());
    let blocks_end = round_down(end, block);
    let mut sums = Vec::new();
    while chain.position < end {
        let chunk_end = round_down(chain.position, CHUNK_BYTES) + CHUNK_BYTES;
        let is_in_blocks = chain.position < blocks_end;
        let to = chunk_end.min(if is_in_blocks { blocks_end } else { end });
        let (piece, rest) = data.split_at(index(to - chain.position));
        buf.extend_from_slice(piece);
        let crc = crc32c_append(chain.sum, piece);
        // A CRC is linear: this takes the chunk's earlier bytes out of the sum, and puts the entry's in.
        place.crc = crc32c_combine(place.crc ^ chain.sum, crc, count(piece.len()));
        if is_in_blocks {
            sums.push(ChunkSum { end: to, crc });
        }
        chain.sum = if to == chunk_end { crc32c(&[]) } else { crc };
        (chain.position, data) = (to, rest);
    }
    chain.next = chain.next.next();
    let sums = sums.into();
    Placed { place, sums }
}

#[cfg(test)]
mod tests {
    use corelog_base::{Entry, EntryKind, LogIndex, Offset, Random, Term};

    use super::*;

    fn entry(random: &mut Random, bytes: usize) -> Entry {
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

    /// Lays out runs of entries of these sizes, and compares all that comes out with plain sums of the bytes.
    fn check(block: u64, runs: &[&[usize]]) {
        let mut random = Random::new(block);
        let mut all = Vec::new();
        let mut file = Vec::new();
        let mut chain = Chain {
            base_offset: Offset(0),
            next: LogIndex(1),
            position: 0,
            tail: Vec::new(),
            sum: crc32c(&[]),
        };
        for sizes in runs {
            let run = Run {
                entries: sizes.iter().map(|n| entry(&mut random, *n)).collect(),
                chain,
                journaled_bytes: 0,
            };
            let mut buf = AlignedBuf::uncleared(1 << 20);
            let placed;
            (placed, chain) = lay_out(&run, &mut buf, block);
            file.extend_from_slice(&buf);
            for (entry, Placed { place, sums }) in run.entries.iter().zip(placed) {
                let expected = (count(all.len()), count(file.len()), crc32c(&entry.data));
                assert_eq!((place.position, place.written, place.crc), expected);
                all.extend_from_slice(&entry.data);
                let end = Some(round_down(count(all.len()), block));
                let end = end.filter(|end| *end > place.position);
                assert_eq!(sums.last().map(|sum| sum.end), end);
                for sum in sums {
                    let chunk = index(round_down(sum.end - 1, CHUNK_BYTES))..index(sum.end);
                    assert_eq!(sum.crc, crc32c(&all[chunk]));
                }
            }
            assert!([&file[..], &chain.tail].concat() == all);
            assert!(count(chain.tail.len()) < block);
        }
    }

    #[test]
    fn sums_and_places_are_those_of_the_bytes() {
        for block in [4096, 16_384, 65_536] {
            check(block, &[&[100], &[3996], &[61_440, 65_536], &[1, 1]]);
            check(block, &[&[100_000, 70, 200_000], &[5], &[65_535, 4097]]);
        }
    }
}
