//! Self-verifying record values. A record's bytes are derived from its number, so a reader can
//! identify the record and detect any changed byte.

use bytes::Bytes;
use corelog_base::Random;

/// The length of the number at the start of each value.
const NUMBER_BYTES: usize = size_of::<u64>();
/// The bound for the random bytes that follow the number in an ordinary value.
const FILLER_BYTES_MAX: u64 = 700;
/// The bit of a value's number that makes the value [`LARGE_BYTES`] long.
pub(crate) const LARGE_FLAG: u64 = 1 << 62;
pub(crate) const LARGE_BYTES: u64 = 32 << 10;
/// The bit of a value's number that makes the value large enough to bypass the journal.
pub(crate) const BULK_FLAG: u64 = 1 << 61;
const BULK_VALUE_BYTES: u64 = 64 << 10;

/// Returns a record's bytes: the number `value`, followed by random bytes seeded with it.
pub fn encode_value(value: u64) -> Bytes {
    let mut random = Random::new(value);
    let filler_bytes = match value & (LARGE_FLAG | BULK_FLAG) {
        0 => random.below(FILLER_BYTES_MAX),
        BULK_FLAG => BULK_VALUE_BYTES - NUMBER_BYTES as u64,
        _ => LARGE_BYTES - NUMBER_BYTES as u64,
    };
    let filler_bytes = usize::try_from(filler_bytes).unwrap_or(0);

    let mut bytes = vec![0; NUMBER_BYTES + filler_bytes];
    let (number, filler) = bytes.split_at_mut(NUMBER_BYTES);
    number.copy_from_slice(&value.to_le_bytes());
    random.fill(filler);
    bytes.into()
}

/// Returns the number that these bytes encode, or `None` if they were altered.
pub fn decode_value(bytes: &[u8]) -> Option<u64> {
    let value = u64::from_le_bytes(*bytes.first_chunk()?);
    (encode_value(value) == bytes).then_some(value)
}

#[test]
fn every_changed_byte_is_noticed() {
    let bytes = encode_value((3 << 32) + 7);
    assert_eq!(decode_value(&bytes), Some((3 << 32) + 7));

    for position in 0..bytes.len() {
        let mut changed = bytes.to_vec();
        changed[position] ^= 1;
        assert_eq!(decode_value(&changed), None, "byte {position}");
        assert_eq!(decode_value(&bytes[..position]), None, "{position} bytes");
    }
}
