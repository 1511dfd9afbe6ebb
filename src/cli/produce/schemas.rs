//! Encodes the JSON keys and values of `produce` by the schemas of subjects.

use bytes::Bytes;
use clap::Args;
use corelog_client::{NewRecord, Security};
use corelog_record::KeyOrValue;
use corelog_schema::RecordCodec;
use serde_json::Value;

use crate::connection::credentials::ClusterRoute;
use crate::output::error::CommandError;
use crate::output::terminal::escape_line;
use crate::record_format::decoded::MessageNames;
use crate::record_format::template::RecordField;
use crate::registry::client::malformed_response;
use crate::registry::route::RegistryArgs;
use crate::registry::schemas::{StoredSchema, SubjectVersion};

/// The flags that select the schemas of keys and values.
#[derive(Args)]
pub(super) struct RecordSchemaArgs {
    /// Read each value as JSON, and encode it by this subject's schema. Default version: the
    /// latest. Empty lines are skipped, unless -k and -Z make them tombstones.
    #[arg(long, value_name = "SUBJECT[:VERSION]", value_parser = SubjectVersion::parse)]
    value_schema: Option<SubjectVersion>,
    /// The Protobuf message of the values that have no value_message. Default: the schema's first.
    #[arg(long, value_name = "NAME", requires = "value_schema")]
    value_message: Option<String>,
    /// Read each key as JSON, and encode it by this subject's schema.
    #[arg(long, value_name = "SUBJECT[:VERSION]", value_parser = SubjectVersion::parse)]
    key_schema: Option<SubjectVersion>,
    /// The Protobuf message of the keys that have no key_message. Default: the schema's first.
    #[arg(long, value_name = "NAME", requires = "key_schema")]
    key_message: Option<String>,
    #[command(flatten)]
    registry: RegistryArgs,
}

/// The encoders of the parts that have a schema. Without any, records stay as they are.
pub(super) struct RecordEncoder(Vec<PartEncoder>);

/// The encoder of either keys or values.
struct PartEncoder {
    part: KeyOrValue,
    schema_id: i32,
    codec: RecordCodec,
    /// The name of the Protobuf message.
    message: Option<String>,
}

impl RecordSchemaArgs {
    pub(super) fn encoded_parts(&self) -> Vec<KeyOrValue> {
        KeyOrValue::BOTH.into_iter().filter(|part| self.flags_of(*part).0.is_some()).collect()
    }

    /// Fetches the schemas that the flags name. `security` is that of the brokers.
    pub(super) async fn load_encoder(
        &self,
        route: &ClusterRoute,
        security: &Security,
    ) -> Result<RecordEncoder, CommandError> {
        let mut encoders = Vec::new();
        for part in KeyOrValue::BOTH {
            let (Some(wanted), message) = self.flags_of(part) else {
                continue;
            };

            let mut registry = self.registry.client(route, security)?;
            // A soft-deleted version is not found here, because it must get no new records.
            let schema = StoredSchema::from_json(&registry.get(&wanted.path()).await?)?;
            let schema_id = schema.id.ok_or_else(|| malformed_response("id"))?;
            let source = registry.fetch_imports(schema, &wanted.subject).await?;

            let codec = RecordCodec::new(&source).map_err(|error| {
                CommandError::refused(escape_line(&format!(
                    "schema {schema_id} is invalid: {error}"
                )))
            })?;
            encoders.push(PartEncoder { part, schema_id, codec, message: message.clone() });
        }
        Ok(RecordEncoder(encoders))
    }

    /// Returns the subject and the Protobuf message of keys or of values.
    fn flags_of(&self, part: KeyOrValue) -> (&Option<SubjectVersion>, &Option<String>) {
        match part {
            KeyOrValue::Key => (&self.key_schema, &self.key_message),
            KeyOrValue::Value => (&self.value_schema, &self.value_message),
        }
    }
}

impl RecordEncoder {
    /// Returns whether a line of input has only white space where a schema needs JSON. The reader
    /// of a template with several fields skips such lines itself.
    pub(super) fn is_blank_line(&self, fields: &[(RecordField, Bytes)]) -> bool {
        let (part, bytes) = match fields {
            [(RecordField::Key, bytes)] => (KeyOrValue::Key, bytes),
            [(RecordField::Value, bytes)] => (KeyOrValue::Value, bytes),
            _ => return false,
        };
        self.0.iter().any(|encoder| encoder.part == part) && bytes.trim_ascii().is_empty()
    }

    /// Encodes a record's key and value, unless they are null. `messages` override the flags.
    ///
    /// # Errors
    /// If a key or value doesn't match its schema.
    pub(super) fn encode(
        &self,
        mut record: NewRecord,
        messages: &MessageNames,
    ) -> Result<NewRecord, String> {
        for PartEncoder { part, schema_id, codec, message } in &self.0 {
            let field = match part {
                KeyOrValue::Key => &mut record.key,
                KeyOrValue::Value => &mut record.value,
            };
            let Some(json) = field else {
                continue;
            };

            let named = messages.iter().find(|(named_part, _)| named_part == part);
            let message = named.map(|(_, name)| name.as_str()).or(message.as_deref());
            let encoded = codec.encode(*schema_id, json, message).map_err(|error| {
                let is_cut = serde_json::from_slice::<Value>(json).is_err_and(|e| e.is_eof());
                let advice = if is_cut { ": give one whole record per line" } else { "" };
                escape_line(&format!(
                    "the {} doesn't match schema {schema_id}: {error}{advice}",
                    part.name()
                ))
            })?;
            *field = Some(encoded.into());
            // Readers would prefer a header that was copied from the input to the new prefix.
            record.headers.retain(|(key, _)| key != part.schema_header());
        }
        Ok(record)
    }
}
