//! Tests the frozen layouts of archives, and the rejection of corrupt frames.

use bytes::Bytes;
use corelog_base::Random;
use rkyv::Archive;

use super::v1::*;
use super::v2::ProduceRequest;
use super::*;
use crate::ErrorKind;

const LIMITS: NativeFrameLimits =
    NativeFrameLimits { meta_bytes_max: META_BYTES_MAX, payload_bytes_max: 1 << 20 };

pub(super) fn joined(parts: &[Bytes]) -> Vec<u8> {
    parts.concat()
}

pub(super) fn meta_of(frame: &[u8]) -> Result<FrameMeta, crate::Error> {
    FrameMeta::from_frame(NativeHeader::parse(frame, LIMITS)?, frame)
}

/// An archive must have the same layout on every machine.
#[test]
fn sizes_and_alignments_are_frozen() {
    macro_rules! sizes {
        ($($type:ty),*) => {[$((size_of::<<$type as Archive>::Archived>(), align_of::<<$type as Archive>::Archived>())),*]};
    }

    let layouts = sizes!(
        HelloRequest,
        HelloResponse,
        Topic,
        Partition,
        ProduceRequest,
        ProducePart,
        v2::ProducedPart,
        FetchPart,
        FetchedPart,
        SubscribeRequest,
        PushedPart,
        ListOffsetsPart,
        ListedPart
    );
    assert_eq!(
        layouts,
        [
            (24, 4),
            (72, 4),
            (36, 4),
            (16, 4),
            (16, 4),
            (28, 4),
            (32, 8),
            (40, 8),
            (32, 8),
            (24, 8),
            (40, 8),
            (32, 8),
            (32, 8)
        ]
    );
}

fn produce_frame() -> Vec<u8> {
    let part = |position| ProducePart { topic: [9; 16], partition: 1, position, bytes: 5 };
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, parts: vec![part(0), part(5)] };
    joined(&encode(7, 0, &request, vec![Bytes::from_static(b"batchbatch")]).unwrap())
}

#[test]
fn every_flipped_bit_of_header_and_meta_is_found() {
    let frame = produce_frame();
    let header = NativeHeader::parse(&frame, LIMITS).unwrap();
    for bit in 0..(HEADER_BYTES + header.meta_bytes as usize) * 8 {
        let mut bad = frame.clone();
        bad[bit / 8] ^= 1 << (bit % 8);
        assert!(meta_of(&bad).is_err(), "bit {bit}");
    }
}

#[test]
fn lengths_beyond_the_limits_are_refused_by_the_header_alone() {
    let frame = produce_frame();
    for (index, claimed) in [(16, META_BYTES_MAX + 1), (20, u32::MAX), (24, (1 << 20) + 1)] {
        let mut bad = frame[..HEADER_BYTES].to_vec();
        bad[index..index + 4].copy_from_slice(&claimed.to_le_bytes());
        assert_eq!(NativeHeader::parse(&bad, LIMITS).unwrap_err().kind, ErrorKind::Length);
    }

    let kind = |bytes: &[u8]| NativeHeader::parse(bytes, LIMITS).unwrap_err().kind;
    assert_eq!(kind(&frame[..31]), ErrorKind::Truncated);
    for (index, byte) in [(0, 0), (2, 2), (3, 4)] {
        let mut bad = frame.clone();
        bad[index] = byte;
        assert_eq!(kind(&bad), ErrorKind::Version);
    }
}

/// A random archive with a correct checksum is either rejected, or safe to traverse completely.
#[test]
fn an_archive_of_garbage_is_refused_or_harmless() {
    let mut random = Random::new(11);
    let mut refused = 0;
    let mut read = 0;
    let frame = produce_frame();
    let header = NativeHeader::parse(&frame, LIMITS).unwrap();
    let meta = &frame[HEADER_BYTES..HEADER_BYTES + header.meta_bytes as usize];

    for _ in 0..200_000 {
        let mut bad = meta.to_vec();
        for _ in 0..=random.below(4) {
            let index = random.below(bad.len() as u64) as usize;
            bad[index] = random.next_u64() as u8;
        }
        let root = if random.chance(100) {
            random.below(bad.len() as u64 + 1) as u32
        } else {
            header.root
        };

        let sealed =
            NativeHeader::encode_with_checksum(0, Api::Produce.number(), 2, 7, &bad, root, 0);
        let sealed = NativeHeader::parse(&sealed, LIMITS).unwrap();
        let mutant = [&[0; HEADER_BYTES][..], &bad].concat();
        let meta = FrameMeta::from_frame(sealed, &mutant).unwrap();

        match meta.read::<ProduceRequest>() {
            Ok(request) => {
                read += 1;
                assert!(request.parts.len() * size_of::<ArchivedProducePart>() <= bad.len());
                let ranges = request.parts.iter().map(|part| PayloadRange {
                    position: part.position.to_native(),
                    bytes: part.bytes.to_native(),
                });
                let _ = check_payload_ranges(ranges, 10);
            }
            Err(error) => {
                refused += 1;
                assert_eq!(error.kind, ErrorKind::Archive);
            }
        }
    }

    assert!(refused > 1000 && read > 1000, "{refused} {read}");
}
