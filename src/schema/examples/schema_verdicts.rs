//! Compares pairs of schemas, for tests that have another implementation as their oracle.
//!
//! Each line of the input is `{"type":"AVRO","reader":TEXT,"writer":TEXT}`. Each line of the output
//! is `{"reasons":[…],"is_equal":false,"canonical_reader":TEXT}` or `{"error":…}`.

use std::error::Error;
use std::io::{BufWriter, Write, stdin, stdout};

use corelog_schema::{ParsedSchema, SchemaError, SchemaSource, SchemaType, Strictness};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
struct SchemaPair {
    #[serde(rename = "type")]
    schema_type: SchemaType,
    reader: String,
    writer: String,
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut output = BufWriter::new(stdout().lock());
    for line in stdin().lines() {
        let verdict = compare(serde_json::from_str(&line?)?);
        writeln!(output, "{}", verdict.unwrap_or_else(|error| json!({ "error": error })))?;
    }
    Ok(output.flush()?)
}

fn compare(pair: SchemaPair) -> Result<Value, SchemaError> {
    let parse = |text| {
        let source = SchemaSource { schema_type: pair.schema_type, text, imports: Vec::new() };
        ParsedSchema::parse(&source, Strictness::New)
    };
    let (reader, writer) = (parse(pair.reader)?, parse(pair.writer)?);

    Ok(json!({
        "reasons": reader.reasons_against_reading(&writer)?,
        "is_equal": reader.normal_form() == writer.normal_form(),
        "canonical_reader": reader.canonical_text(),
    }))
}
