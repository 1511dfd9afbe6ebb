//! A parsed schema of any type, for comparisons.

use crate::avro::AvroSchema;
use crate::json::JsonSchema;
use crate::protobuf::ProtobufSchema;
use crate::{SchemaError, SchemaSource, SchemaType, Strictness};

/// A schema whose text and references were parsed.
pub enum ParsedSchema {
    Avro(AvroSchema),
    Protobuf(ProtobufSchema),
    Json(JsonSchema),
}

impl ParsedSchema {
    /// Parses a schema, and resolves its references.
    ///
    /// # Errors
    /// If the schema is invalid, or names something that is not among its imports.
    pub fn parse(source: &SchemaSource, strictness: Strictness) -> Result<Self, SchemaError> {
        match source.schema_type {
            SchemaType::Avro => AvroSchema::parse(source, strictness).map(Self::Avro),
            SchemaType::Protobuf => ProtobufSchema::parse(source, strictness).map(Self::Protobuf),
            SchemaType::Json => JsonSchema::parse(source, strictness).map(Self::Json),
        }
    }

    /// Returns bytes that are equal for two spellings of one schema. They are never stored.
    ///
    /// They ignore spacing, the order of JSON's keys and the spelling of names, and have Avro's
    /// references inlined. They keep defaults, attributes, and each order that records depend on.
    pub fn normal_form(&self) -> Vec<u8> {
        match self {
            Self::Avro(schema) => schema.normal_form(),
            Self::Protobuf(schema) => schema.normal_form(),
            Self::Json(schema) => schema.normal_form(),
        }
    }

    /// Returns the text in the spelling that Confluent's registry stores. It is `None` for
    /// Protobuf, and if the text would be nested too deeply.
    pub fn canonical_text(&self) -> Option<String> {
        match self {
            Self::Avro(schema) => schema.print_canonical().ok(),
            Self::Protobuf(_) => None,
            Self::Json(schema) => Some(schema.print_canonical()),
        }
    }

    /// Returns the normal form of what Confluent's registry stores for this schema, if that may
    /// lack a part of it. It drops the custom options of a Protobuf descriptor.
    pub fn reduced_form(&self) -> Option<Vec<u8>> {
        match self {
            Self::Protobuf(schema) => schema.reduced_form(),
            Self::Avro(_) | Self::Json(_) => None,
        }
    }

    /// Returns the names that the subject strategies by record can give to this schema: the full
    /// name of Avro's type, that of each of Protobuf's messages, or JSON Schema's title.
    pub fn record_names(&self) -> Vec<String> {
        match self {
            Self::Avro(schema) => Vec::from_iter(schema.full_name().map(str::to_owned)),
            Self::Protobuf(schema) => schema.message_names(),
            Self::Json(schema) => Vec::from_iter(schema.title().map(str::to_owned)),
        }
    }

    /// Returns why a reader with this schema can't read all records of `writer`: one sentence per
    /// reason, which names the field. It is empty if the schemas are compatible.
    ///
    /// # Errors
    /// If neither that nor the opposite could be proven.
    pub fn reasons_against_reading(&self, writer: &Self) -> Result<Vec<String>, SchemaError> {
        match (self, writer) {
            (Self::Avro(reader), Self::Avro(writer)) => reader.reasons_against_reading(writer),
            (Self::Json(reader), Self::Json(writer)) => reader.reasons_against_reading(writer),
            (Self::Protobuf(reader), Self::Protobuf(writer)) => {
                Ok(reader.reasons_against_reading(writer))
            }
            _ => Ok(vec!["the schemas have different types".to_owned()]),
        }
    }
}
