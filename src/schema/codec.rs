//! Converts records of any type of schema to and from JSON.

use crate::avro::AvroCodec;
use crate::json::JsonCodec;
use crate::protobuf::ProtobufCodec;
use crate::{DecodeLimits, SchemaError, SchemaSource, SchemaType};

/// The decoder and encoder of one schema's records.
pub enum RecordCodec {
    Avro(AvroCodec),
    Protobuf(ProtobufCodec),
    Json(JsonCodec),
}

impl RecordCodec {
    /// Prepares the codec of a stored schema.
    ///
    /// # Errors
    /// If the schema is invalid.
    pub fn new(source: &SchemaSource) -> Result<Self, SchemaError> {
        match source.schema_type {
            SchemaType::Avro => AvroCodec::new(source).map(Self::Avro),
            SchemaType::Protobuf => ProtobufCodec::new(source).map(Self::Protobuf),
            SchemaType::Json => JsonCodec::new(source).map(Self::Json),
        }
    }

    /// Returns a payload as JSON on one line. `payload` is what
    /// [`corelog_record::split_record`] returns. For Protobuf, it begins with the indexes of its
    /// message.
    ///
    /// # Errors
    /// If the payload doesn't match the schema, has bytes left over, or exceeds a limit.
    pub fn decode(&self, payload: &[u8], limits: DecodeLimits) -> Result<String, SchemaError> {
        match self {
            Self::Avro(codec) => codec.decode(payload, limits),
            Self::Protobuf(codec) => codec.decode(payload, limits),
            Self::Json(codec) => codec.decode(payload, limits),
        }
    }

    /// Returns the full name of a Protobuf payload's message, which [`Self::encode`] needs to write
    /// the same message again. Returns `None` for the schema's first message, for invalid indexes,
    /// and for the other types of schema.
    pub fn message_name(&self, payload: &[u8]) -> Option<String> {
        match self {
            Self::Protobuf(codec) => codec.message_name(payload),
            Self::Avro(_) | Self::Json(_) => None,
        }
    }

    /// Returns the record for a JSON text, with the prefix that names the schema `id`. `message`
    /// selects a Protobuf message by its name. The default is the first one.
    ///
    /// # Errors
    /// If the JSON doesn't match the schema. The error names the field.
    pub fn encode(
        &self,
        id: i32,
        json: &[u8],
        message: Option<&str>,
    ) -> Result<Vec<u8>, SchemaError> {
        let payload = match self {
            Self::Protobuf(codec) => codec.encode(json, message)?,
            _ if message.is_some() => {
                return Err(SchemaError::new("only Protobuf schemas have messages"));
            }
            Self::Avro(codec) => codec.encode(json)?,
            Self::Json(codec) => codec.encode(json)?,
        };
        Ok(corelog_record::join_record(id, &payload))
    }
}
