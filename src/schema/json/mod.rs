//! JSON Schema: schemas, their compatibility, and records.
//!
//! The crate `jsonschema` validates, and compares what `proof` can't. It only sees documents whose
//! references `linker` has resolved, and it is built without its code for fetching.

mod codec;
mod disjoint;
mod doubt;
mod explanation;
mod linker;
mod proof;
#[cfg(test)]
mod proof_test;
mod rewrites;
mod schema;
#[cfg(test)]
mod schema_test;
mod subschema;

pub(crate) use codec::JsonCodec;
pub(crate) use schema::JsonSchema;
