//! Confluent's framing, by which a record's key or value names its schema.
//!
//! | first byte | next | where |
//! |---|---|---|
//! | 0 | the id, 4 bytes, big-endian | before the payload, or in a header |
//! | 1 | the GUID, 16 bytes | likewise |
//!
//! The headers are `__key_schema_id` and `__value_schema_id`. For Protobuf, the indexes of the
//! message follow the id or GUID in either place.

use std::borrow::Cow;
use std::fmt;

use crate::Record;

const ID_MAGIC: u8 = 0;
const GUID_MAGIC: u8 = 1;

/// The name by which a record refers to its schema.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum SchemaKey {
    Id(i32),
    Guid([u8; 16]),
}

/// One of the two parts of a record that can have a schema.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum KeyOrValue {
    Key,
    Value,
}

impl SchemaKey {
    /// Returns the schema that a key, a value or a header's value begins with.
    #[inline]
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        split_key(bytes).map(|(key, _)| key)
    }
}

impl fmt::Display for SchemaKey {
    /// Writes an id as a number, and a GUID as a UUID.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let guid = match self {
            Self::Id(id) => return write!(f, "{id}"),
            Self::Guid(guid) => guid,
        };
        guid.iter().enumerate().try_for_each(|(index, byte)| {
            let separator = if matches!(index, 4 | 6 | 8 | 10) { "-" } else { "" };
            write!(f, "{separator}{byte:02x}")
        })
    }
}

impl KeyOrValue {
    pub const BOTH: [Self; 2] = [Self::Key, Self::Value];

    /// Returns the word that stands for this part in subjects, settings, flags and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// Returns the key of the header that can name this part's schema in place of a prefix.
    #[inline]
    pub fn schema_header(self) -> &'static str {
        match self {
            Self::Key => "__key_schema_id",
            Self::Value => "__value_schema_id",
        }
    }
}

impl<'a> Record<'a> {
    /// Returns the key or the value.
    #[inline]
    pub fn part(&self, part: KeyOrValue) -> Option<&'a [u8]> {
        match part {
            KeyOrValue::Key => self.key,
            KeyOrValue::Value => self.value,
        }
    }

    /// Returns the value of the header that names a part's schema. Deserializers read only the last
    /// header with that key, and the prefix if that header has no value.
    #[inline]
    pub fn schema_header(&self, part: KeyOrValue) -> Option<&'a [u8]> {
        let name = part.schema_header().as_bytes();
        self.headers().filter(|header| header.key == name).last()?.value
    }
}

/// Splits a key or value into the name of its schema and its payload. `header` is the value of the
/// header that names its schema, if the record has one. Returns `None` if no schema is named.
pub fn split_record<'a>(
    bytes: &'a [u8],
    header: Option<&[u8]>,
) -> Option<(SchemaKey, Cow<'a, [u8]>)> {
    let Some(header) = header else {
        let (key, payload) = split_key(bytes)?;
        return Some((key, Cow::Borrowed(payload)));
    };

    let (key, message_indexes) = split_key(header)?;
    Some((key, Cow::Owned([message_indexes, bytes].concat())))
}

/// Puts the prefix with a schema's id before a payload.
pub fn join_record(id: i32, payload: &[u8]) -> Vec<u8> {
    [&[ID_MAGIC][..], &id.to_be_bytes(), payload].concat()
}

#[inline]
fn split_key(bytes: &[u8]) -> Option<(SchemaKey, &[u8])> {
    match bytes.split_first()? {
        (&ID_MAGIC, rest) => {
            let (id, rest) = rest.split_first_chunk()?;
            Some((SchemaKey::Id(i32::from_be_bytes(*id)), rest))
        }
        (&GUID_MAGIC, rest) => {
            let (guid, rest) = rest.split_first_chunk()?;
            Some((SchemaKey::Guid(*guid), rest))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_schema_is_named_by_a_prefix_or_by_a_header() {
        let record = join_record(258, b"data");
        assert_eq!(record, b"\0\0\0\x01\x02data");
        assert_eq!(split_record(&record, None), Some((SchemaKey::Id(258), b"data".into())));

        let header = [&[GUID_MAGIC][..], &[7; 16], &[0]].concat();
        let expected = (SchemaKey::Guid([7; 16]), b"\0data".into());
        assert_eq!(split_record(b"data", Some(&header)), Some(expected));

        for plain in [&b""[..], b"\0\0\0\0", b"\x01short", b"text"] {
            assert_eq!(split_record(plain, None), None);
        }
    }
}
