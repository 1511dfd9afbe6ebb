//! Splits Protobuf's binary encoding into fields, without copying and without recursion.

use prost_reflect::prost::encoding::{WireType, decode_key, decode_varint};

use crate::SchemaError;

/// One occurrence of a field, before its type gives it a meaning.
#[derive(Clone, Copy)]
pub(super) enum WireValue<'a> {
    Varint(u64),
    Fixed32(u32),
    Fixed64(u64),
    Bytes(&'a [u8]),
    /// The fields between the start and the end of a group.
    Group(&'a [u8]),
}

impl WireValue<'_> {
    /// Returns the length of a string, a message or the like, and 0 for a number.
    pub(super) fn content_bytes(&self) -> usize {
        match self {
            Self::Bytes(bytes) | Self::Group(bytes) => bytes.len(),
            _ => 0,
        }
    }
}

/// Reads one field from the front of `bytes`, and returns its number and value.
pub(super) fn read_field<'a>(bytes: &mut &'a [u8]) -> Result<(u32, WireValue<'a>), SchemaError> {
    let (number, wire_type) = decode_key(bytes).map_err(|_| malformed())?;
    if wire_type == WireType::StartGroup {
        return Ok((number, read_group(bytes, number)?));
    }
    Ok((number, read_value(bytes, wire_type)?))
}

/// Reads a value without a key from the front of `bytes`. A group is an error.
pub(super) fn read_value<'a>(
    bytes: &mut &'a [u8],
    wire_type: WireType,
) -> Result<WireValue<'a>, SchemaError> {
    let value = match wire_type {
        WireType::Varint => decode_varint(bytes).ok().map(WireValue::Varint),
        WireType::ThirtyTwoBit => read_array(bytes).map(u32::from_le_bytes).map(WireValue::Fixed32),
        WireType::SixtyFourBit => read_array(bytes).map(u64::from_le_bytes).map(WireValue::Fixed64),
        WireType::LengthDelimited => read_delimited(bytes).map(WireValue::Bytes),
        WireType::StartGroup | WireType::EndGroup => None,
    };
    value.ok_or_else(malformed)
}

/// Returns an encoded message without the fields that have one of `numbers`.
pub(super) fn remove_fields(mut bytes: &[u8], numbers: &[u32]) -> Result<Vec<u8>, SchemaError> {
    let mut kept = Vec::new();
    while !bytes.is_empty() {
        let start = bytes;
        let (number, _) = read_field(&mut bytes)?;
        if !numbers.contains(&number) {
            kept.extend_from_slice(&start[..start.len() - bytes.len()]);
        }
    }
    Ok(kept)
}

/// Returns the last value of a varint field in an encoded message.
pub(super) fn find_varint(mut bytes: &[u8], number: u32) -> Option<u64> {
    let fields = std::iter::from_fn(|| read_field(&mut bytes).ok());
    match fields.filter(|field| field.0 == number).last()? {
        (_, WireValue::Varint(value)) => Some(value),
        _ => None,
    }
}

/// Returns a message within an encoded message. `path` has a field's number and the index of its
/// occurrence for each level, like the paths of descriptors.
pub(super) fn find_message<'a>(mut bytes: &'a [u8], path: &[i32]) -> Option<&'a [u8]> {
    for &[number, index] in path.as_chunks().0 {
        let found = std::iter::from_fn(|| read_field(&mut bytes).ok())
            .filter(|field| field.0 == number.cast_unsigned())
            .nth(usize::try_from(index).ok()?)?;
        let WireValue::Bytes(inner) = found.1 else { return None };
        bytes = inner;
    }
    Some(bytes)
}

/// Returns the signed number that a zigzag varint stands for.
pub(super) fn decode_zigzag(value: u64) -> i64 {
    (value >> 1).cast_signed() ^ -(value & 1).cast_signed()
}

fn read_group<'a>(bytes: &mut &'a [u8], number: u32) -> Result<WireValue<'a>, SchemaError> {
    let start = *bytes;
    let mut inner_group_count = 0_usize;
    loop {
        let content = &start[..start.len() - bytes.len()];
        match decode_key(bytes).map_err(|_| malformed())? {
            (_, WireType::StartGroup) => inner_group_count += 1,
            (_, WireType::EndGroup) if inner_group_count > 0 => inner_group_count -= 1,
            (end, WireType::EndGroup) if end == number => return Ok(WireValue::Group(content)),
            (_, wire_type) => _ = read_value(bytes, wire_type)?,
        }
    }
}

fn read_array<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

fn read_delimited<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(decode_varint(bytes).ok()?).ok()?;
    bytes.split_off(..length)
}

fn malformed() -> SchemaError {
    SchemaError::new("the bytes are truncated, or are not in Protobuf's encoding")
}
