//! Protobuf schemas, as `.proto` source or as a file descriptor in base64.
//!
//! `protox` parses the source, and `prost-reflect` resolves names and options. Imports come only
//! from a schema's references and from the built-in files. An edition must be a descriptor.

mod builtin;
mod codec;
mod compatibility;
mod compile;
mod decode;
mod dialect;
mod encode;
mod exactness;
mod file;
mod json_mapping;
mod json_names;
mod json_writer;
mod message_order;
mod names;
mod option_values;
mod options;
mod print;
mod schema;
mod source;
mod source_options;
mod tokens;
mod validate;
mod wire;

#[cfg(test)]
mod codec_test;
#[cfg(test)]
mod compatibility_test;
#[cfg(test)]
mod dialect_test;
#[cfg(test)]
mod message_order_test;
#[cfg(test)]
mod schema_test;
#[cfg(test)]
mod source_test;

pub(crate) use codec::ProtobufCodec;
pub use file::is_serialized_descriptor;
pub use message_order::move_map_entries_last;
pub(crate) use schema::ProtobufSchema;
pub use schema::{print_descriptor, serialize_descriptor};
