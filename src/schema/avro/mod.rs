//! Avro: schemas, their compatibility, and records as JSON.
//!
//! The parser and the compatibility check follow Avro's Java library, which Confluent's registry
//! and most clients use. The check also refuses what Java passes and then misreads.
//! `tests/compat/registry/avro_oracle` compares the verdicts, and states those differences.

mod codec;
#[cfg(test)]
mod codec_test;
mod comments;
mod compatibility;
#[cfg(test)]
mod compatibility_test;
mod decoder;
mod defaults;
mod encoder;
mod field_error;
mod logical;
mod meaning;
mod normal_form;
mod parser;
mod print;
#[cfg(test)]
mod print_test;
mod schema;
#[cfg(test)]
mod schema_test;
#[cfg(test)]
mod union_test;

pub(crate) use codec::AvroCodec;
pub(crate) use schema::AvroSchema;
