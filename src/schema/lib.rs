//! Avro, Protobuf and JSON Schema: parsing, compatibility, and records as JSON.
//!
//! Everything here is a pure function of its arguments. Nothing fetches a URL or reads a file.
//!
//! Schemas and records are untrusted, and a parser may run out of time, memory or stack. So a node
//! uses only the plain types of this crate, and leaves all parsing to a child process.

mod avro;
mod codec;
mod job;
mod json;
mod json_text;
mod limits;
mod ordered_json;
mod parsed;
mod protobuf;
mod record_json;
mod source;
mod subjects;

pub use codec::RecordCodec;
pub use job::{Job, JobOutput, NOT_COMPARABLE, TextFormat};
pub use limits::DecodeLimits;
pub use parsed::ParsedSchema;
pub use protobuf::{
    is_serialized_descriptor, move_map_entries_last, print_descriptor, serialize_descriptor,
};
pub use source::{Import, SchemaError, SchemaSource, SchemaType, Strictness};
pub use subjects::{ALL_CONTEXTS, GLOBAL_CONTEXT, context_of, topic_of};
