//! The work that a node leaves to its child process. Both are the same binary, so these types may
//! change freely.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::avro::AvroSchema;
use crate::{
    DecodeLimits, ParsedSchema, RecordCodec, SchemaError, SchemaSource, Strictness,
    print_descriptor, serialize_descriptor,
};

/// The limits on a key or a value that the status page shows.
const PAGE_LIMITS: DecodeLimits =
    DecodeLimits { depth_max: 64, items_max: 20_000, output_bytes_max: 64 << 10 };

/// The length to which a text may grow in its canonical spelling, which can have the types of its
/// references in it. With its escapes, it must still fit into a record.
const GROWN_TEXT_BYTES_MAX: usize = 512 << 10;

/// The words by which a refusal reports that a [`Job::Compare`] has failed. Its error code is that
/// of an invalid schema.
pub const NOT_COMPARABLE: &str = "the schema can't be compared with a stored version";

/// A request to the child process.
#[derive(Serialize, Deserialize)]
pub enum Job {
    /// Validates a schema, and gives it `Normalized`.
    Normalize(SchemaSource, Strictness),
    /// Gives the `Reasons` why `reader` can't read the records of `writer`.
    Compare { reader: SchemaSource, writer: SchemaSource },
    /// Gives the `ReducedDigest` of a schema: see [`ParsedSchema::reduced_form`].
    Reduce(SchemaSource),
    /// Gives the `Names` by which subjects can be called after a schema: see
    /// [`ParsedSchema::record_names`].
    NameRecords(SchemaSource),
    /// Gives a schema's `Text` in another format.
    Render(SchemaSource, TextFormat),
    /// Gives the `Records` for payloads, which are in base64.
    Decode(SchemaSource, Vec<String>),
}

/// A form in which a client can request a schema.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum TextFormat {
    /// Protobuf's text.
    Printed,
    /// Protobuf's file descriptor, in base64.
    Serialized,
    /// An Avro schema with its references inlined.
    Resolved,
}

/// The result of a [`Job`].
#[derive(Serialize, Deserialize)]
pub enum JobOutput {
    Normalized {
        /// The SHA-256 hash of the normal form.
        digest: [u8; 32],
        /// The text that a new version gets, unless that is the given one.
        canonical_text: Option<String>,
    },
    Reasons(Vec<String>),
    Names(Vec<String>),
    Text(String),
    ReducedDigest(Option<[u8; 32]>),
    /// The JSON of each payload.
    Records(Vec<Result<String, SchemaError>>),
}

impl Job {
    /// Creates the job that decodes `payloads`.
    pub fn decode<'a>(source: SchemaSource, payloads: impl Iterator<Item = &'a [u8]>) -> Self {
        Self::Decode(source, payloads.map(|payload| BASE64_STANDARD.encode(payload)).collect())
    }

    /// Does the work. It may take any time and memory, so only the child process calls this.
    ///
    /// # Errors
    /// If a schema is invalid, or a comparison is undecided.
    pub fn run(self) -> Result<JobOutput, SchemaError> {
        let parse_stored = |source| ParsedSchema::parse(source, Strictness::Stored);
        Ok(match &self {
            Self::Normalize(source, strictness) => {
                let schema = ParsedSchema::parse(source, *strictness)?;
                let form = schema.normal_form();
                let canonical_text =
                    schema.canonical_text().filter(|text| may_replace(source, text, &form));
                JobOutput::Normalized { digest: Sha256::digest(form).into(), canonical_text }
            }
            Self::Compare { reader, writer } => JobOutput::Reasons(
                parse_stored(reader)?.reasons_against_reading(&parse_stored(writer)?)?,
            ),
            Self::Render(source, format) => JobOutput::Text(match format {
                TextFormat::Printed => print_descriptor(source)?,
                TextFormat::Serialized => serialize_descriptor(source)?,
                TextFormat::Resolved => {
                    AvroSchema::parse(source, Strictness::Stored)?.print_resolved()?
                }
            }),
            Self::NameRecords(source) => JobOutput::Names(parse_stored(source)?.record_names()),
            Self::Reduce(source) => JobOutput::ReducedDigest(
                parse_stored(source)?.reduced_form().map(|form| Sha256::digest(form).into()),
            ),
            Self::Decode(source, payloads) => {
                let codec = RecordCodec::new(source)?;
                let decode = |payload: &String| -> Result<String, SchemaError> {
                    let payload = BASE64_STANDARD.decode(payload).map_err(SchemaError::new)?;
                    let json = codec.decode(&payload, PAGE_LIMITS)?;
                    // Any JSON can be decoded. Only encoding checks it against the schema.
                    if let RecordCodec::Json(codec) = &codec {
                        codec.encode(&payload).map_err(|SchemaError(reason)| {
                            SchemaError(format!("it doesn't pass its schema: {reason}"))
                        })?;
                    }
                    Ok(json)
                };
                JobOutput::Records(payloads.iter().map(decode).collect())
            }
        })
    }
}

/// Returns whether `text` is another spelling of `source` that can be stored in its place. It must
/// have the same normal form, or the client would not find its own version again.
fn may_replace(source: &SchemaSource, text: &str, normal_form: &[u8]) -> bool {
    if text == source.text || text.len() > source.text.len().max(GROWN_TEXT_BYTES_MAX) {
        return false;
    }

    let respelled = SchemaSource { text: text.to_owned(), ..source.clone() };
    let schema = ParsedSchema::parse(&respelled, Strictness::Stored);
    schema.is_ok_and(|schema| schema.normal_form() == normal_form)
}
