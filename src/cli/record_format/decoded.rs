//! The keys and values that a schema converts to or from JSON.

use std::borrow::Cow;

use corelog_client::ConsumedRecord;
use corelog_record::KeyOrValue;

/// A key or a value as JSON.
pub(crate) struct DecodedField {
    pub(crate) part: KeyOrValue,
    /// The schema's id. A registry need not report it for a GUID.
    pub(crate) schema_id: Option<i32>,
    /// The full name of the Protobuf message, unless it is the schema's first.
    pub(crate) message: Option<String>,
    /// One line without control characters.
    pub(crate) json: String,
}

/// The Protobuf messages that a line of input names for its key and its value.
pub(crate) type MessageNames = Vec<(KeyOrValue, String)>;

/// The parts of one record that were decoded.
pub(crate) type DecodedFields = Vec<DecodedField>;

/// Returns the record with JSON in place of each decoded part.
pub(crate) fn with_decoded_fields(
    record: &ConsumedRecord,
    decoded: DecodedFields,
) -> Cow<'_, ConsumedRecord> {
    let mut record = Cow::Borrowed(record);
    for field in decoded {
        match field.part {
            KeyOrValue::Key => record.to_mut().key = Some(field.json.into()),
            KeyOrValue::Value => record.to_mut().value = Some(field.json.into()),
        }
    }
    record
}
