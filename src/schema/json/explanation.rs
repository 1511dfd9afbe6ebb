//! Finds the properties for which a JSON Schema doesn't accept all records of another.
//!
//! `jsonschema` only gives a verdict. So this walks both schemas, and descends wherever the
//! verdict for a part is not "yes". It never changes the verdict for the whole.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use jsonschema::JsonType;
use jsonschema::canonical::{CanonicalSchema, CanonicalView, Containment};
use serde_json::Value;

use crate::json_text::{REASON_COUNT_MAX, at_path, excerpt, join_path};

/// The beginning of a message that is no proof of an incompatibility.
pub(super) const UNDECIDED: &str = "compatibility could not be decided";

/// The bounds on the search. Beyond them, a reason names an outer property instead of an inner one.
const COMPARISON_COUNT_MAX: usize = 2000;
const DEPTH_MAX: usize = 32;

/// Returns at least one reason, for a pair whose verdict is "no".
pub(super) fn explain_refusal(reader: &CanonicalSchema, writer: &CanonicalSchema) -> Vec<String> {
    let mut search = Search::default();
    search.explain("", SchemaPair { reader, writer }, Containment::No);
    search.reasons
}

#[derive(Clone, Copy)]
struct SchemaPair<'a> {
    reader: &'a CanonicalSchema,
    writer: &'a CanonicalSchema,
}

#[derive(Default)]
struct Search {
    reasons: Vec<String>,
    /// The pairs of references that were followed, so that each definition is reported once.
    followed: HashSet<(String, String)>,
    comparison_count: usize,
    depth: usize,
}

impl Search {
    /// Adds the reasons for a part, if the reader doesn't accept it.
    fn compare(&mut self, path: &str, pair: SchemaPair) {
        self.comparison_count += 1;
        if self.comparison_count > COMPARISON_COUNT_MAX || self.reasons.len() >= REASON_COUNT_MAX {
            return;
        }
        if let (CanonicalView::Reference(reader), CanonicalView::Reference(writer)) =
            (pair.reader.view(), pair.writer.view())
            && !self.followed.insert((reader, writer))
        {
            return;
        }

        match pair.reader.covers(pair.writer) {
            Ok(Containment::Yes) | Err(_) => {}
            Ok(verdict) => self.explain(path, pair, verdict),
        }
    }

    /// Adds the reasons within a pair, or else one for the pair itself.
    fn explain(&mut self, path: &str, pair: SchemaPair, verdict: Containment) {
        let (reader, writer) = (follow_references(pair.reader), follow_references(pair.writer));
        let reason_count = self.reasons.len();
        if self.depth < DEPTH_MAX {
            self.depth += 1;
            self.compare_parts(path, SchemaPair { reader: &reader, writer: &writer });
            self.depth -= 1;
        }
        if self.reasons.len() > reason_count {
            return;
        }

        let (reader, writer) = (describe(&reader), describe(&writer));
        let message = if verdict == Containment::No {
            format!("the writer allows {writer}, but the reader allows {reader}")
        } else {
            format!("{UNDECIDED}: the writer allows {writer}, and the reader {reader}")
        };
        self.reasons.push(at_path(path, message));
    }

    fn compare_parts(&mut self, path: &str, pair: SchemaPair) {
        match (pair.reader.view(), pair.writer.view()) {
            (_, CanonicalView::AnyOf(branches) | CanonicalView::OneOf(branches)) => {
                for writer in &branches {
                    self.compare(path, SchemaPair { writer, ..pair });
                }
            }
            (CanonicalView::AnyOf(branches) | CanonicalView::OneOf(branches), _) => {
                let branches = branches.iter().map(follow_references);
                let similar: Vec<_> = branches.filter(|b| is_similar(b, pair.writer)).collect();
                if let [reader] = similar.as_slice() {
                    self.compare(path, SchemaPair { reader, ..pair });
                }
            }
            (CanonicalView::Array(reader), CanonicalView::Array(writer)) => {
                let prefixes = reader.prefix_items.iter().zip(&writer.prefix_items);
                for (index, (reader, writer)) in prefixes.enumerate() {
                    let path = join_path(path, &format!("[{index}]"));
                    self.compare(&path, SchemaPair { reader, writer });
                }
                if let (Some(reader), Some(writer)) = (&reader.items, &writer.items) {
                    self.compare(&join_path(path, "[]"), SchemaPair { reader, writer });
                }
            }
            (reader, writer) => {
                if let Some((reader, writer)) = ObjectRules::of(reader).zip(ObjectRules::of(writer))
                {
                    self.compare_objects(path, &reader, &writer);
                }
            }
        }
    }

    fn compare_objects(&mut self, path: &str, reader: &ObjectRules, writer: &ObjectRules) {
        let always_written: HashSet<_> = writer.required.iter().collect();
        for name in reader.required.iter().filter(|name| !always_written.contains(name)) {
            let message =
                "the reader requires it and has no valid default, but the writer may omit it";
            self.reasons.push(at_path(&join_path(path, name), message));
        }

        let mut names: BTreeSet<_> =
            reader.properties.keys().chain(writer.properties.keys()).collect();
        names.extend(writer.listed_names.iter().flatten());
        for name in names {
            let path = join_path(path, name);
            match (reader.rule_for(name), writer.rule_for(name)) {
                (PropertyRule::Schema(reader), PropertyRule::Schema(writer)) => {
                    self.compare(&path, SchemaPair { reader, writer });
                }
                (PropertyRule::Forbidden, PropertyRule::Schema(_) | PropertyRule::Anything) => {
                    let message = "the writer allows this property, but the reader forbids it";
                    self.reasons.push(at_path(&path, message));
                }
                (PropertyRule::Schema(reader), PropertyRule::Anything) => {
                    let message = format!(
                        "the reader only allows {}, but the writer allows any value, because it \
                         neither restricts this property nor sets `additionalProperties` to false",
                        describe(&follow_references(reader))
                    );
                    self.reasons.push(at_path(&path, message));
                }
                _ => {}
            }
        }

        if reader.listed_names.is_some() && writer.listed_names.is_none() {
            let message = "the writer allows additional properties, but the reader forbids them";
            self.reasons.push(at_path(path, message));
        }
        if let (Some(reader), Some(writer)) =
            (&reader.additional_properties, &writer.additional_properties)
        {
            self.compare(&join_path(path, "{}"), SchemaPair { reader, writer });
        }
    }
}

/// What an object's schema allows for one property.
enum PropertyRule<'a> {
    Anything,
    Schema(&'a CanonicalSchema),
    Forbidden,
    /// A pattern decides.
    Unknown,
}

/// The keywords of an object's schema that concern single properties.
#[derive(Default)]
struct ObjectRules {
    required: Vec<String>,
    properties: BTreeMap<String, CanonicalSchema>,
    additional_properties: Option<CanonicalSchema>,
    /// The names of all properties, if the object allows no others.
    listed_names: Option<BTreeSet<String>>,
    has_patterns: bool,
}

impl ObjectRules {
    fn of(view: CanonicalView) -> Option<Self> {
        let object = match view {
            CanonicalView::Object(object) => object,
            CanonicalView::MultiType(types) if types.contains(JsonType::Object) => {
                return Some(Self::default());
            }
            // This is the canonical form of an object that allows no properties.
            CanonicalView::Const(Value::Object(constant)) if constant.is_empty() => {
                return Some(Self { listed_names: Some(BTreeSet::new()), ..Self::default() });
            }
            _ => return None,
        };

        let listed_names = object.property_names.as_ref().and_then(list_strings);
        Some(Self {
            has_patterns: !object.pattern_properties.is_empty()
                || (object.property_names.is_some() && listed_names.is_none()),
            listed_names,
            required: object.required,
            properties: object.properties,
            additional_properties: object.additional_properties,
        })
    }

    fn rule_for(&self, name: &str) -> PropertyRule<'_> {
        if self.listed_names.as_ref().is_some_and(|names| !names.contains(name)) {
            return PropertyRule::Forbidden;
        }

        match (self.properties.get(name), &self.additional_properties) {
            (None, _) if self.has_patterns => PropertyRule::Unknown,
            (Some(schema), _) | (None, Some(schema)) => PropertyRule::Schema(schema),
            (None, None) => PropertyRule::Anything,
        }
    }
}

/// Returns the strings that a schema accepts, if it lists them.
fn list_strings(schema: &CanonicalSchema) -> Option<BTreeSet<String>> {
    let values = match schema.view() {
        CanonicalView::Const(value) => vec![value],
        CanonicalView::Enum(values) => values,
        _ => return None,
    };
    Some(values.iter().filter_map(Value::as_str).map(str::to_owned).collect())
}

/// Returns whether two schemas describe the same type of value.
fn is_similar(first: &CanonicalSchema, second: &CanonicalSchema) -> bool {
    let is_object = |schema: &CanonicalSchema| ObjectRules::of(schema.view()).is_some();
    if is_object(first) || is_object(second) {
        return is_object(first) && is_object(second);
    }
    first.kind() == second.kind()
}

fn follow_references(schema: &CanonicalSchema) -> CanonicalSchema {
    let mut schema = schema.clone();
    for _ in 0..DEPTH_MAX {
        let CanonicalView::Reference(uri) = schema.view() else { break };
        let Some(target) = schema.definition(&uri) else { break };
        schema = target;
    }
    schema
}

/// Returns a schema's keywords for a message.
fn describe(schema: &CanonicalSchema) -> String {
    let mut json = schema.to_json_schema();
    if let Value::Object(object) = &mut json {
        object
            .retain(|keyword, _| !["$schema", "$defs", "definitions"].contains(&keyword.as_str()));
    }
    match schema.view() {
        CanonicalView::True => "any value".to_owned(),
        CanonicalView::False => "no value".to_owned(),
        _ => excerpt(json),
    }
}
