//! Proves that no value matches all of several schemas, as the branches of a `oneOf` require.
//!
//! It finds the usual causes: different types, different constants, and a required property that
//! has those or is forbidden.

use serde_json::Value;

use super::subschema::{Subschema, TypeSet, items};

/// How many properties and unions deep a search goes.
const DEPTH_MAX: usize = 4;

/// The schemas that one search reads.
const STEP_COUNT_MAX: usize = 1000;

/// One search for a contradiction.
#[derive(Default)]
pub(super) struct ContradictionSearch {
    step_count: usize,
}

impl ContradictionSearch {
    /// Returns whether provably no value matches all of `schemas`.
    pub(super) fn run(&mut self, schemas: Vec<Subschema>) -> bool {
        self.is_contradiction(schemas, DEPTH_MAX)
    }

    /// Returns the number of schemas that were read.
    pub(super) fn step_count(&self) -> usize {
        self.step_count
    }

    fn is_contradiction(&mut self, schemas: Vec<Subschema>, levels_left: usize) -> bool {
        let Some(schemas) = self.add_conjuncts(schemas) else { return false };
        let types = schemas.iter().map(|schema| schema.types());
        let types = types.fold(TypeSet::ALL, TypeSet::intersect);
        if types == TypeSet::NONE || lacks_common_value(&schemas) {
            return true;
        }
        let Some(levels_left) = levels_left.checked_sub(1) else { return false };

        if types == TypeSet::OBJECT {
            let required = schemas.iter().flat_map(|schema| items(schema.get("required")));
            for name in required.filter_map(Value::as_str) {
                let properties = schemas.iter().filter_map(|&schema| property_of(schema, name));
                if self.is_contradiction(properties.collect(), levels_left) {
                    return true;
                }
            }
        }

        let is_chosen =
            |branch: &Subschema| schemas.iter().any(|s| std::ptr::eq(s.json, branch.json));
        let unions = schemas.iter().flat_map(|schema| schema.unions());
        unions.filter(|branches| !branches.iter().any(is_chosen)).any(|branches| {
            branches.iter().all(|&branch| {
                self.is_contradiction([schemas.as_slice(), &[branch]].concat(), levels_left)
            })
        })
    }

    /// Adds what `allOf` and `$ref` demand. Returns `None` once the steps are used up.
    fn add_conjuncts<'a>(&mut self, mut schemas: Vec<Subschema<'a>>) -> Option<Vec<Subschema<'a>>> {
        let mut index = 0;
        while let Some(&schema) = schemas.get(index) {
            self.step_count += 1;
            if self.step_count > STEP_COUNT_MAX {
                return None;
            }

            for conjunct in schema.conjuncts() {
                if !schemas.iter().any(|known| std::ptr::eq(known.json, conjunct.json)) {
                    schemas.push(conjunct);
                }
            }
            index += 1;
        }
        Some(schemas)
    }
}

/// Returns a schema that applies to a property, if one does so without a pattern.
fn property_of<'a>(object: Subschema<'a>, name: &str) -> Option<Subschema<'a>> {
    let json = match object.get("properties").and_then(|listed| listed.get(name)) {
        Some(listed) => listed,
        None if object.get("patternProperties").is_some() => return None,
        None => object.get("additionalProperties")?,
    };
    Some(object.at(json))
}

fn lacks_common_value(schemas: &[Subschema]) -> bool {
    let lists: Vec<_> = schemas.iter().filter_map(|schema| schema.listed_values()).collect();
    let Some((first, others)) = lists.split_first() else { return false };
    !first.iter().any(|value| others.iter().all(|list| list.iter().any(|v| may_equal(v, value))))
}

/// Returns false only for values that differ. For JSON Schema, `1` equals `1.0`, at any depth.
fn may_equal(first: &Value, second: &Value) -> bool {
    match (first, second) {
        (Value::Number(first), Value::Number(second)) => first.as_f64() == second.as_f64(),
        (Value::Array(_), Value::Array(_)) | (Value::Object(_), Value::Object(_)) => true,
        _ => first == second,
    }
}
