//! The changes to a schema that make `jsonschema` accept, and decide about, what users register.

use std::collections::{BTreeSet, HashMap};

use jsonschema::{PatternOptions, Validator};
use serde_json::{Map, Value, json};

use super::linker::{LinkedSchema, push_pointer_step};

/// The keywords that only describe a schema.
const ANNOTATIONS: [&str; 3] = ["$comment", "description", "title"];

/// The keywords that apply another part of a schema.
const REFERENCES: [&str; 3] = ["$ref", "$dynamicRef", "$recursiveRef"];

pub(super) fn drop_annotations(schema: &mut LinkedSchema) {
    schema.edit_subschemas(|object, _| {
        object.retain(|key, value| !(value.is_string() && ANNOTATIONS.contains(&key.as_str())));
    });
}

/// Rewrites each `pattern` that is valid for Java and JavaScript, but not in the strict Unicode
/// syntax that `jsonschema` requires. Examples are `\@` and `[\w-.]`.
pub(super) fn respell_patterns(schema: &mut LinkedSchema) {
    schema.edit_subschemas(|object, _| {
        if let Some(Value::String(pattern)) = object.get_mut("pattern") {
            *pattern = respell_pattern(pattern);
        }
    });
}

fn respell_pattern(pattern: &str) -> String {
    let mut respelled = String::new();
    let mut characters = pattern.chars().peekable();
    while let Some(character) = characters.next() {
        respelled.push(character);
        if character != '\\' {
            continue;
        }

        match characters.next() {
            Some(needless) if " !\"#%&',-:;<=>@_`~".contains(needless) => {
                respelled += &format!("x{:02x}", u32::from(needless));
            }
            Some(class) if "dDsSwW".contains(class) && characters.next_if_eq(&'-').is_some() => {
                respelled += &format!("{class}\\x2d");
            }
            other => respelled.extend(other),
        }
    }
    respelled
}

/// Makes each `oneOf` accept a record that matches several of its branches.
pub(super) fn allow_overlapping_branches(reader: &mut LinkedSchema) {
    reader.edit_subschemas(|object, _| {
        if !object.contains_key("anyOf")
            && let Some(branches) = object.remove("oneOf")
        {
            object.insert("anyOf".to_owned(), branches);
        }
    });
}

/// Removes the bounds that leave room beyond an `i64`, such as the maximum of a `u64`, because
/// `jsonschema` compares no schema that has one on an integer. The schema then accepts more.
pub(super) fn drop_huge_bounds(schema: &mut LinkedSchema) {
    schema.edit_subschemas(|object, _| {
        object.retain(|keyword, bound| {
            let sign = match keyword.as_str() {
                "maximum" | "exclusiveMaximum" => 1.0,
                "minimum" | "exclusiveMinimum" => -1.0,
                _ => return true,
            };
            bound.is_i64() || bound.as_f64().is_none_or(|bound| bound * sign < 2_f64.powi(63))
        });
    });
}

/// Makes the properties with valid defaults optional, because a reader can fill them in.
///
/// Within an `if` or a `not`, `required` is a test and no demand, so it stays. If such a test has a
/// reference, any part may belong to it, so nothing changes.
pub(super) fn drop_required_with_defaults(reader: &mut LinkedSchema) {
    let is_in_test = |pointer: &str| pointer.split('/').any(|step| ["if", "not"].contains(&step));
    let mut has_reference_in_test = false;
    reader.edit_subschemas(|object, pointer| {
        has_reference_in_test |=
            is_in_test(pointer) && REFERENCES.iter().any(|&keyword| object.contains_key(keyword));
    });

    let original = reader.clone();
    let compile = original.subschema_compiler();
    reader.edit_subschemas_by_document(|object, document, pointer| {
        if has_reference_in_test || is_in_test(pointer) {
            return;
        }
        let Some(Value::Array(mut required)) = object.get("required").cloned() else { return };
        let is_default_valid = |name: &str| {
            let default = object.get("properties")?.get(name)?.get("default")?;
            let mut property = format!("{pointer}/properties");
            push_pointer_step(&mut property, name);
            Some(compile(document, &property)?.is_valid(default))
        };
        required.retain(|name| name.as_str().and_then(is_default_valid) != Some(true));

        // Draft 4 doesn't allow an empty list.
        if required.is_empty() {
            object.remove("required");
        } else {
            object.insert("required".to_owned(), required.into());
        }
    });
}

/// Lists the reader's properties in the writer too, with the schemas that apply to them anyway.
///
/// The writer accepts the same records afterwards. Without this, `jsonschema` can't decide about a
/// new property that the writer's `additionalProperties` or `patternProperties` restrict.
pub(super) fn list_properties_of_reader(writer: &mut LinkedSchema, mut reader: LinkedSchema) {
    let mut names_by_pointer: HashMap<String, BTreeSet<String>> = HashMap::new();
    reader.edit_subschemas(|object, pointer| {
        if let Some(Value::Object(properties)) = object.get("properties") {
            names_by_pointer
                .entry(pointer.to_owned())
                .or_default()
                .extend(properties.keys().cloned());
        }
    });

    writer.edit_subschemas(|object, pointer| {
        let implied =
            names_by_pointer.get(pointer).and_then(|names| implied_properties(object, names));
        if let Some(implied) = implied.filter(|implied| !implied.is_empty())
            && let Value::Object(properties) = object.entry("properties").or_insert(json!({}))
        {
            properties.extend(implied);
        }
    });
}

/// Returns a schema that applies to each of `names`, for those that an object doesn't list. Returns
/// `None` if one of its patterns needs backtracking, whose result is not always known.
fn implied_properties(
    object: &Map<String, Value>,
    names: &BTreeSet<String>,
) -> Option<Map<String, Value>> {
    let mut patterns = Vec::new();
    for (pattern, schema) in
        object.get("patternProperties").and_then(Value::as_object).into_iter().flatten()
    {
        patterns.push((compile_pattern(pattern)?, schema));
    }

    let additional = object.get("additionalProperties").filter(|schema| schema.is_object());
    let is_listed =
        |name: &str| object.get("properties").is_some_and(|all| all.get(name).is_some());
    let implied = names.iter().filter(|name| !is_listed(name)).filter_map(|name| {
        let matching = patterns.iter().find(|(pattern, _)| pattern.is_valid(&json!(name)));
        let schema = matching.map(|&(_, schema)| schema).or(additional)?;
        Some((name.clone(), schema.clone()))
    });
    Some(implied.collect())
}

/// Returns the validator of the strings that match a pattern, unless that needs backtracking.
pub(super) fn compile_pattern(pattern: &str) -> Option<Validator> {
    let options = jsonschema::options().offline().with_pattern_options(PatternOptions::regex());
    options.build(&json!({ "pattern": pattern })).ok()
}
