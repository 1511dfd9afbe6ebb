//! A parsed JSON Schema, and the decision whether it accepts all records of another.

use jsonschema::Validator;
use jsonschema::canonical::{CanonicalSchema, CanonicalView, Containment};
use serde_json::{Value, json};

use super::doubt::describe_doubt;
use super::explanation::{UNDECIDED, explain_refusal};
use super::linker::{Document, LinkedSchema};
use super::proof::Proof;
use super::rewrites::{
    allow_overlapping_branches, drop_annotations, drop_huge_bounds, drop_required_with_defaults,
    list_properties_of_reader, respell_patterns,
};
use super::subschema::Subschema;
use crate::json_text::{REASON_COUNT_MAX, excerpt, normal_json, parse_json};
use crate::ordered_json::{FractionStyle, OrderedJson};
use crate::{SchemaError, SchemaSource, Strictness};

const OVERLAP: &str = "a record may match several branches of a `oneOf` in the reader: use \
    `anyOf`, or give each branch a required property with its own `const`";

/// A JSON Schema with its imports. Without `$schema`, it is of draft 7.
pub struct JsonSchema {
    root: Value,
    /// The root as it was written, for printing.
    written_root: OrderedJson,
    /// In the order of their names.
    imports: Vec<Document>,
}

impl JsonSchema {
    /// Parses a schema. A stored one only has to be JSON: another registry may have fetched its
    /// `$ref`s, and clients must still find it.
    pub(crate) fn parse(
        source: &SchemaSource,
        strictness: Strictness,
    ) -> Result<Self, SchemaError> {
        let written_root = OrderedJson::parse(&source.text, "the schema")?;
        let root = written_root.to_value();
        if !root.is_object() && !root.is_boolean() {
            return Err(SchemaError::new("a JSON Schema must be an object, true or false"));
        }

        let mut imports = Vec::new();
        for import in &source.imports {
            let what = format!("the reference `{}`", excerpt(&import.name));
            let json = parse_json(import.text.as_bytes(), &what)?;
            imports.push(Document { name: import.name.clone(), json });
        }
        imports.sort_by(|first, second| first.name.cmp(&second.name));

        let schema = Self { root, written_root, imports };
        if strictness == Strictness::New {
            schema.build_validator()?;
        }
        Ok(schema)
    }

    pub(crate) fn normal_form(&self) -> Vec<u8> {
        let imports: Vec<_> = self.imports.iter().map(|i| json!([i.name, i.json])).collect();
        normal_json(json!([self.root, imports]))
    }

    /// Returns the text that Confluent stores.
    pub(crate) fn print_canonical(&self) -> String {
        self.written_root.print(FractionStyle::BigDecimal)
    }

    pub(crate) fn title(&self) -> Option<&str> {
        self.root.get("title")?.as_str()
    }

    pub(crate) fn reasons_against_reading(
        &self,
        writer: &Self,
    ) -> Result<Vec<String>, SchemaError> {
        // This also passes the schemas with dynamic references.
        if self.link_without_annotations() == writer.link_without_annotations() {
            return Ok(Vec::new());
        }

        let (strict, writer) = (self.link("reader"), writer.link("writer"));
        let Some(mut doubt) = try_proof(&strict, &writer) else { return Ok(Vec::new()) };

        // Fewer required properties can make two branches of a `oneOf` overlap, and so accept less.
        // So it is enough that one of both readers accepts the writer's records.
        let mut relaxed = strict.clone();
        drop_required_with_defaults(&mut relaxed);
        if relaxed != strict {
            let Some(relaxed_doubt) = try_proof(&relaxed, &writer) else { return Ok(Vec::new()) };
            doubt = relaxed_doubt;
        }

        let schemas = ComparedSchemas { strict, relaxed, writer };
        match schemas.compare() {
            Ok(Some(reasons)) => Ok(reasons),
            Ok(None) => Err(SchemaError(format!("{UNDECIDED}: {doubt}"))),
            Err(error) => schemas
                .refute_without_huge_bounds()
                .ok_or_else(|| SchemaError(format!("{UNDECIDED}: {doubt}, and {error}"))),
        }
    }

    pub(super) fn build_validator(&self) -> Result<Validator, SchemaError> {
        self.link("schema").build_validator()
    }

    fn link(&self, scope: &'static str) -> LinkedSchema {
        let mut linked = LinkedSchema::new(&self.root, &self.imports, scope);
        respell_patterns(&mut linked);
        linked
    }

    fn link_without_annotations(&self) -> LinkedSchema {
        let mut linked = self.link("schema");
        drop_annotations(&mut linked);
        linked
    }
}

/// Returns where the proof fails that `reader` accepts all records of `writer`, if it does.
fn try_proof(reader: &LinkedSchema, writer: &LinkedSchema) -> Option<String> {
    let (reader, writer) = (Subschema::root_of(reader), Subschema::root_of(writer));
    let mut proof = Proof::default();
    if proof.covers(reader, writer) {
        return None;
    }
    Some(describe_doubt(proof, reader, writer))
}

/// The schemas that `jsonschema` compares as wholes.
struct ComparedSchemas {
    strict: LinkedSchema,
    /// The reader, without requiring what it has a default for.
    relaxed: LinkedSchema,
    writer: LinkedSchema,
}

impl ComparedSchemas {
    /// Returns the reasons against reading, or `None` if the comparison is undecided. Fails if
    /// `jsonschema` can't model a schema.
    fn compare(&self) -> Result<Option<Vec<String>>, SchemaError> {
        let mut writer = self.writer.clone();
        list_properties_of_reader(&mut writer, self.strict.clone());
        let writer = canonicalize(&writer, "writer")?;
        let covers_writer = |reader: &LinkedSchema| {
            let reader = canonicalize(reader, "reader");
            reader.is_ok_and(|reader| matches!(reader.covers(&writer), Ok(Containment::Yes)))
        };
        if self.strict != self.relaxed && covers_writer(&self.strict) {
            return Ok(Some(Vec::new()));
        }

        let reader = canonicalize(&self.relaxed, "reader")?;
        let mut reasons =
            match reader.covers(&writer).map_err(|error| SchemaError(excerpt(error)))? {
                Containment::Yes => return Ok(Some(Vec::new())),
                Containment::Unknown(_) => return Ok(None),
                Containment::No => explain_refusal(&reader, &writer),
            };

        let mut overlapping = self.relaxed.clone();
        allow_overlapping_branches(&mut overlapping);
        if overlapping != self.relaxed && covers_writer(&overlapping) {
            reasons.insert(0, OVERLAP.to_owned());
        }
        reasons.truncate(REASON_COUNT_MAX);
        Ok(Some(reasons))
    }

    /// Returns the reasons that remain without the bounds beyond an `i64`, if some do. Their
    /// absence proves nothing, because such a bound may have become tighter.
    fn refute_without_huge_bounds(mut self) -> Option<Vec<String>> {
        for schema in [&mut self.strict, &mut self.relaxed, &mut self.writer] {
            drop_huge_bounds(schema);
        }
        self.compare().ok()?.filter(|reasons| !reasons.is_empty())
    }
}

/// Returns the form that can be compared. `role` names the schema in an error.
fn canonicalize(schema: &LinkedSchema, role: &str) -> Result<CanonicalSchema, SchemaError> {
    let canonical = schema.canonicalize();
    let canonical = canonical.map_err(|error| SchemaError(format!("in the {role}, {error}")))?;
    let CanonicalView::Raw(raw) = canonical.view() else { return Ok(canonical) };

    let place = excerpt(raw.pointer.unwrap_or_default());
    Err(SchemaError(format!("the {role}'s keywords at `#{place}` are too complex to compare")))
}
