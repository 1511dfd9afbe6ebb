//! The checks that the default of a field has the field's type.

use std::collections::{BTreeSet, HashMap};

use serde_json::Value;

use super::schema::{AvroSchema, Field, Kind, TypeId};
use crate::SchemaError;
use crate::json_text::{at_path, excerpt, join_path};

/// Checks the fields of the records among `ids`, for a new schema. Null passes for every field,
/// because many schemas in use have that. It does no harm until a reader needs the default.
pub(super) fn check_defaults(
    schema: &AvroSchema,
    ids: &BTreeSet<TypeId>,
) -> Result<(), SchemaError> {
    let mut checker = DefaultChecker::new(schema, Rigor::Lenient);
    for &id in ids {
        let Kind::Record(record) = &schema[id].kind else { continue };
        for field in &record.fields {
            let Some(default) = &field.default else { continue };
            if !default.is_null()
                && let Some(message) = checker.find_mismatch(field)
            {
                let path = join_path(schema[id].label(), &field.name);
                return Err(SchemaError(at_path(&path, message)));
            }
        }
    }
    Ok(())
}

/// Which values pass as a default. With either, it may have any type of a union.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Rigor {
    /// As in Java's parser, any string passes for bytes, an enum or a fixed type.
    Lenient,
    /// A reader can use the value.
    Exact,
}

/// The judge of one schema's defaults.
pub(super) struct DefaultChecker<'a> {
    schema: &'a AvroSchema,
    rigor: Rigor,
    /// The results so far, by the value's address. Nested unions would take exponential time.
    verdicts: HashMap<(TypeId, *const Value), bool>,
}

impl<'a> DefaultChecker<'a> {
    pub(super) fn new(schema: &'a AvroSchema, rigor: Rigor) -> Self {
        Self { schema, rigor, verdicts: HashMap::new() }
    }

    /// Returns a message if the field has a default that is not of its type.
    pub(super) fn find_mismatch(&mut self, field: &Field) -> Option<String> {
        let default = field.default.as_ref()?;
        if self.fits(field.type_id, default) {
            return None;
        }

        let expected = match &self.schema[field.type_id].kind {
            Kind::Union(branches) => self.schema.list_branches(branches),
            _ => self.schema[field.type_id].describe(),
        };
        Some(format!("the default {} is not of the type {expected}", excerpt(default)))
    }

    fn fits(&mut self, id: TypeId, value: &Value) -> bool {
        let key = (id, std::ptr::from_ref(value));
        if let Some(&verdict) = self.verdicts.get(&key) {
            return verdict;
        }

        // A default that needs itself has no end, so it counts as wrong while it is being checked.
        self.verdicts.insert(key, false);
        let verdict = self.has_type(id, value);
        self.verdicts.insert(key, verdict);
        verdict
    }

    fn has_type(&mut self, id: TypeId, value: &Value) -> bool {
        let is_lenient = self.rigor == Rigor::Lenient;
        let is_bytes = |text: &str| text.chars().all(|character| u8::try_from(character).is_ok());
        match (&self.schema[id].kind, value) {
            (Kind::Null, Value::Null)
            | (Kind::Boolean, Value::Bool(_))
            | (Kind::Float | Kind::Double, Value::Number(_))
            | (Kind::String, Value::String(_)) => true,
            (Kind::Bytes, Value::String(text)) => is_lenient || is_bytes(text),
            (Kind::Fixed { size }, Value::String(text)) => {
                is_lenient || (is_bytes(text) && text.chars().count() == *size)
            }
            (Kind::Enum { symbols, .. }, Value::String(text)) => {
                is_lenient || symbols.contains(text)
            }
            (Kind::Int, _) => value.as_i64().is_some_and(|number| i32::try_from(number).is_ok()),
            (Kind::Long, _) => value.is_i64(),
            (Kind::Float | Kind::Double, Value::String(text)) => text.parse::<f64>().is_ok(),
            (Kind::Array(item_id), Value::Array(items)) => {
                items.iter().all(|item| self.fits(*item_id, item))
            }
            (Kind::Map(value_id), Value::Object(entries)) => {
                entries.values().all(|entry| self.fits(*value_id, entry))
            }
            (Kind::Record(record), Value::Object(entries)) => {
                record.fields.iter().all(|field| match entries.get(&field.name) {
                    Some(entry) => self.fits(field.type_id, entry),
                    None => field
                        .default
                        .as_ref()
                        .is_some_and(|default| is_lenient || self.fits(field.type_id, default)),
                })
            }
            (Kind::Union(branches), _) => branches.iter().any(|&branch| self.fits(branch, value)),
            _ => false,
        }
    }
}
