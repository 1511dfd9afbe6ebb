//! Adds the JSON of keys and values that name a schema to a page of records.
//!
//! Records are untrusted, and a panic ends the node. So this only splits off the name of the
//! schema, and the registry's child process does the decoding.

use corelog_front::ClientIdentity;
use corelog_record::{KeyOrValue, Record, SchemaKey, split_record};
use serde_json::json;
use tokio::task::JoinHandle;

use super::records::FoundRecord;
use super::service::StatusService;

/// The largest payload that is decoded. At most 40 are decoded at a time, which is 2.5 MiB.
const PAYLOAD_BYTES_MAX: usize = 64 << 10;

/// Whether a viewer has requested the JSON of records that name a schema.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum SchemaDecoding {
    #[default]
    Off,
    On,
}

/// A key or a value that names a schema.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct SchemaPayload {
    /// `key` or `value`, which is the field's name in the record's JSON and the end of its subject.
    part: &'static str,
    schema: SchemaKey,
    /// The encoded data, or `None` if it exceeds [`PAYLOAD_BYTES_MAX`].
    bytes: Option<Vec<u8>>,
}

/// A key or a value for the [`FieldDecoder`].
pub struct EncodedField {
    /// The subject of its topic, such as `orders-value`.
    pub subject: String,
    pub key: SchemaKey,
    pub payload: Vec<u8>,
}

/// A key or a value as JSON, with the id of its schema.
#[derive(Clone)]
pub struct DecodedField {
    pub id: i32,
    pub json: String,
}

/// A decoded field, or the reason for the viewer.
pub type FieldResult = Result<DecodedField, String>;

/// The schema registry, as the status page uses it.
pub trait FieldDecoder: Send + Sync {
    /// Starts to decode those fields whose schemas the viewer may see.
    fn decode(
        &self,
        viewer: &ClientIdentity,
        fields: Vec<EncodedField>,
    ) -> JoinHandle<Vec<FieldResult>>;
}

impl SchemaPayload {
    pub(super) fn is_key(&self) -> bool {
        self.part == KeyOrValue::Key.name()
    }
}

impl SchemaDecoding {
    /// Returns those of the record's key and value that are to be decoded.
    pub(super) fn select_payloads(self, record: &Record<'_>) -> Vec<SchemaPayload> {
        if self == Self::Off {
            return Vec::new();
        }

        let split = |part: KeyOrValue| {
            let (schema, payload) = split_record(record.part(part)?, record.schema_header(part))?;

            let bytes = (payload.len() <= PAYLOAD_BYTES_MAX).then(|| payload.into_owned());
            Some(SchemaPayload { part: part.name(), schema, bytes })
        };
        KeyOrValue::BOTH.into_iter().filter_map(split).collect()
    }
}

impl StatusService {
    /// Adds the key `decoded` or `decode_error` to each field that has a payload.
    pub(super) async fn add_decoded_fields(
        &self,
        viewer: &ClientIdentity,
        topic: &str,
        records: &mut [FoundRecord],
    ) {
        let mut fields = Vec::new();
        let mut targets = Vec::new();
        for (index, record) in records.iter_mut().enumerate() {
            for SchemaPayload { part, schema, bytes } in record.payloads.drain(..) {
                let Some(payload) = bytes else {
                    let kib = PAYLOAD_BYTES_MAX >> 10;
                    let reason =
                        format!("it has more than {kib} KiB: use 'corelog consume --decode'");
                    record.json[part]["decode_error"] = reason.into();
                    continue;
                };
                fields.push(EncodedField {
                    subject: format!("{topic}-{part}"),
                    key: schema,
                    payload,
                });
                targets.push((index, part));
            }
        }
        if fields.is_empty() {
            return;
        }

        let fail_all = |reason: &str| vec![Err(reason.to_owned()); targets.len()];
        let outcomes = match self.0.field_decoder.get() {
            Some(decoder) => {
                let decoded = decoder.decode(viewer, fields).await;
                decoded.unwrap_or_else(|_| fail_all("the registry has stopped"))
            }
            None => fail_all("this node has no schema registry: set registry.listen"),
        };
        for ((index, part), outcome) in targets.into_iter().zip(outcomes) {
            let field = &mut records[index].json[part];
            match outcome {
                // The JSON stays text, because JavaScript would round 64-bit numbers.
                Ok(decoded) => {
                    field["decoded"] = json!({ "schema_id": decoded.id, "json": decoded.json });
                }
                Err(reason) => field["decode_error"] = reason.into(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::TimestampMs;
    use corelog_record::{BatchBuilder, Codec, RecordIter, iter_batches, records_section};

    use super::*;

    fn select(decoding: SchemaDecoding, key: &[u8], value: &[u8]) -> Vec<SchemaPayload> {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(TimestampMs(1), Some(key), Some(value), &[]).unwrap();
        let bytes = builder.finish();

        let (header, batch) = iter_batches(&bytes).next().unwrap().unwrap();
        let records = records_section(batch, usize::MAX).unwrap();
        decoding.select_payloads(&RecordIter::new(&header, &records).next().unwrap().unwrap())
    }

    #[test]
    fn a_page_keeps_only_requested_payloads_within_the_limit() {
        let field = |payload_bytes| [&b"\0\0\0\0\x07"[..], &vec![1; payload_bytes]].concat();
        let payload = |part, bytes| SchemaPayload { part, schema: SchemaKey::Id(7), bytes };
        let [largest, too_large] = [PAYLOAD_BYTES_MAX, PAYLOAD_BYTES_MAX + 1].map(field);

        let expected = [payload("key", Some(vec![1; PAYLOAD_BYTES_MAX])), payload("value", None)];
        assert_eq!(select(SchemaDecoding::On, &largest, &too_large), expected);
        assert_eq!(select(SchemaDecoding::Off, &largest, &too_large), []);
        assert_eq!(select(SchemaDecoding::On, b"text", b""), []);
    }
}
