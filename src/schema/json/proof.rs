//! Proves that a reader accepts all values of a writer, keyword by keyword.
//!
//! Two versions of a schema differ in few places, and this proof passes an unchanged part however
//! complex it is. `jsonschema` compares whole schemas, so one such part would leave every change
//! undecided. A failed proof shows nothing.
//!
//! A *claim* is that one keyword of the reader accepts all values of a schema of the writer. In a
//! recursive schema, a claim may rest on itself for a property or an item: those are smaller.

use std::cmp::Ordering;
use std::collections::{HashMap, HashSet};

use jsonschema::Validator;
use serde_json::Value;

use super::disjoint::ContradictionSearch;
use super::rewrites::compile_pattern;
use super::subschema::{Subschema, TypeSet, entries, items};

/// The claims of one proof. They take less than a second, which leaves time for `jsonschema`.
const STEP_COUNT_MAX: usize = 300_000;
/// How many claims may rest on each other. Each takes stack.
const DEPTH_MAX: usize = 300;

/// The claims that were examined for one pair of schemas.
#[derive(Default)]
pub(super) struct Proof {
    states: HashMap<Claim, ClaimState>,
    /// The proven claims, in order. Each may rest on the claims that were open at that time.
    proven: Vec<Claim>,
    patterns: HashMap<String, Option<Validator>>,
    /// The number of properties and items between the record and the current value.
    value_depth: usize,
    depth: usize,
    step_count: usize,
}

/// The addresses of a keyword's value and of a schema.
type Claim = (*const Value, *const Value);

enum ClaimState {
    /// It is being examined. `is_assumed` is set once another claim rests on it.
    Open {
        value_depth: usize,
        is_assumed: bool,
    },
    Proven,
    Unproven,
}

impl Proof {
    /// Returns whether `reader` provably accepts all values of `writer`.
    pub(super) fn covers(&mut self, reader: Subschema, writer: Subschema) -> bool {
        match reader.json {
            Value::Bool(true) => true,
            Value::Object(_) => {
                reader.keywords().all(|(keyword, _)| self.holds(keyword, reader, writer))
            }
            _ => self.is_contradiction(vec![writer]),
        }
    }

    /// Returns whether one keyword of `reader` provably accepts all values of `writer`.
    pub(super) fn holds(&mut self, keyword: &str, reader: Subschema, writer: Subschema) -> bool {
        let Some((types, value)) = restricted_types(keyword).zip(reader.json.get(keyword)) else {
            return true;
        };

        let claim = (std::ptr::from_ref(value), std::ptr::from_ref(writer.json));
        self.step_count += 1;
        match self.states.get_mut(&claim) {
            Some(ClaimState::Proven) => return true,
            Some(ClaimState::Unproven) => return false,
            Some(ClaimState::Open { value_depth, is_assumed }) => {
                *is_assumed = true;
                return *value_depth < self.value_depth;
            }
            None => {}
        }
        if self.is_exhausted() || self.depth == DEPTH_MAX {
            return false;
        }

        let open = ClaimState::Open { value_depth: self.value_depth, is_assumed: false };
        self.states.insert(claim, open);
        let proven_count = self.proven.len();
        self.depth += 1;
        let is_proven = writer.types().intersect(types) == TypeSet::NONE
            || (reader.draft() == writer.draft() && self.compare(keyword, value, reader, writer))
            || writer.conjuncts().any(|conjunct| self.holds(keyword, reader, conjunct))
            || writer.unions().any(|all| all.iter().all(|&one| self.holds(keyword, reader, one)));
        self.depth -= 1;

        if is_proven {
            self.states.insert(claim, ClaimState::Proven);
            self.proven.push(claim);
        } else if let Some(ClaimState::Open { is_assumed: true, .. }) =
            self.states.insert(claim, ClaimState::Unproven)
        {
            for unfounded in self.proven.drain(proven_count..) {
                self.states.remove(&unfounded);
            }
        }
        is_proven
    }

    /// Returns whether the proof has given up, because the schemas are too large.
    pub(super) fn is_exhausted(&self) -> bool {
        self.step_count > STEP_COUNT_MAX
    }

    /// Returns a schema of `object` that applies to a property.
    pub(super) fn property_of<'a>(&mut self, object: Subschema<'a>, name: &str) -> Subschema<'a> {
        if let Some(listed) = object.get("properties").and_then(|listed| listed.get(name)) {
            return object.at(listed);
        }

        for (pattern, json) in entries(object.get("patternProperties")) {
            match self
                .patterns
                .entry(pattern.to_owned())
                .or_insert_with(|| compile_pattern(pattern))
            {
                Some(compiled) if compiled.is_valid(&Value::from(name)) => return object.at(json),
                Some(_) => {}
                None => return object.at_or_any(None),
            }
        }
        object.child("additionalProperties")
    }

    /// Examines a claim by the writer's own keywords. `value` is that of the reader's keyword.
    fn compare(
        &mut self,
        keyword: &str,
        value: &Value,
        reader: Subschema,
        writer: Subschema,
    ) -> bool {
        let written = writer.get(keyword);
        let counterpart = |name: &str| written.and_then(|all| all.get(name));
        let is_unchanged = |keyword: &str| reader.get(keyword) == writer.get(keyword);
        match keyword {
            "$ref" => match reader.target() {
                Some(target) => self.covers(target, writer),
                None => is_unchanged(keyword) && writer.target().is_none(),
            },
            "allOf" => {
                let written = writer.list(keyword);
                reader.list(keyword).into_iter().enumerate().all(|(index, part)| {
                    written.get(index).is_some_and(|&beside| self.covers(part, beside))
                        || self.covers(part, writer)
                })
            }
            "anyOf" => self.matches_any(&reader.list(keyword), writer),
            "oneOf" => self.matches_one(&reader.list(keyword), writer),
            "not" => written.is_some_and(|json| self.covers(writer.at(json), reader.at(value))),
            "if" => {
                written.is_some_and(|json| self.is_equivalent(reader.at(value), writer.at(json)))
                    && self.covers(reader.child("then"), writer.child("then"))
                    && self.covers(reader.child("else"), writer.child("else"))
            }
            "dependencies" | "dependentRequired" | "dependentSchemas" => {
                entries(Some(value)).all(|(name, demand)| match counterpart(name) {
                    Some(json) if demand.is_array() => json.is_array() && is_subset(demand, json),
                    json => self.covers(reader.at(demand), writer.at_or_any(json)),
                })
            }

            "properties" => entries(Some(value)).all(|(name, json)| {
                let property = self.property_of(writer, name);
                self.covers_within(reader.at(json), property)
            }),
            "patternProperties" => entries(Some(value)).all(|(pattern, json)| {
                self.covers_within(reader.at(json), writer.at_or_any(counterpart(pattern)))
            }),
            "additionalProperties" => self.covers_unlisted_properties(reader, writer),
            "propertyNames" => self.covers_within(reader.at(value), writer.child(keyword)),
            "items" | "prefixItems" | "additionalItems" => {
                let listed_count = reader.item_schemas().0.len().max(writer.item_schemas().0.len());
                (0..=listed_count).all(|i| self.covers_within(reader.item(i), writer.item(i)))
            }
            "contains" => {
                is_unchanged("minContains")
                    && is_unchanged("maxContains")
                    && written.is_some_and(|json| {
                        self.covers_within(reader.at(value), writer.at(json))
                            && self.covers_within(writer.at(json), reader.at(value))
                    })
            }
            "unevaluatedProperties" | "unevaluatedItems" => {
                self.covers_within(reader.at(value), writer.child(keyword))
                    && self.evaluates_as_much(reader, writer)
            }

            "contentMediaType" => is_unchanged(keyword) && is_unchanged("contentEncoding"),
            _ => is_implied(keyword, value, reader, writer),
        }
    }

    /// Like [`Self::covers`], for the schemas of a property or an item.
    fn covers_within(&mut self, reader: Subschema, writer: Subschema) -> bool {
        self.value_depth += 1;
        let is_covered = self.covers(reader, writer);
        self.value_depth -= 1;
        is_covered
    }

    fn is_equivalent(&mut self, first: Subschema, second: Subschema) -> bool {
        self.covers(first, second) && self.covers(second, first)
    }

    fn is_contradiction(&mut self, schemas: Vec<Subschema>) -> bool {
        let mut search = ContradictionSearch::default();
        let is_found = !self.is_exhausted() && search.run(schemas);
        self.step_count += search.step_count();
        is_found
    }

    /// Examines `additionalProperties`, which also gets what only the writer lists.
    fn covers_unlisted_properties(&mut self, reader: Subschema, writer: Subschema) -> bool {
        let additional = reader.child("additionalProperties");
        let mut unlisted = ["properties", "patternProperties"].into_iter().flat_map(|keyword| {
            let listed = reader.get(keyword);
            let is_unlisted = move |name: &str| listed.is_none_or(|all| all.get(name).is_none());
            entries(writer.get(keyword)).filter(move |(name, _)| is_unlisted(name))
        });

        self.covers_within(additional, writer.child("additionalProperties"))
            && unlisted.all(|(_, json)| self.covers_within(additional, writer.at(json)))
    }

    /// Returns whether each value of the writer matches one of `branches` at least.
    fn matches_any(&mut self, branches: &[Subschema], writer: Subschema) -> bool {
        let is_covered_by_branch = writer.unions().any(|written| {
            written.iter().enumerate().all(|(index, &one)| {
                indexes_from(index, branches.len()).any(|index| self.covers(branches[index], one))
            })
        });
        is_covered_by_branch || branches.iter().any(|&branch| self.covers(branch, writer))
    }

    /// Returns whether each value of the writer matches exactly one of `branches`.
    ///
    /// A value matches only one branch of the writer's own `oneOf`, and so only one of the
    /// unchanged branches. Only a changed or new branch must be shown to share no value.
    fn matches_one(&mut self, branches: &[Subschema], writer: Subschema) -> bool {
        let mut changed: Vec<_> = branches.iter().copied().map(Some).collect();
        let mut alternatives = Vec::new();
        for (index, written) in writer.list("oneOf").into_iter().enumerate() {
            let twin = indexes_from(index, changed.len()).find(|&index| {
                changed[index].is_some_and(|branch| self.is_equivalent(branch, written))
            });
            alternatives.push((written, twin.and_then(|index| changed[index].take())));
        }
        if alternatives.is_empty() {
            alternatives.push((writer, None));
        }

        let changed: Vec<_> = changed.into_iter().flatten().collect();
        alternatives.into_iter().all(|(written, twin)| {
            let matched =
                twin.or_else(|| changed.iter().copied().find(|&b| self.covers(b, written)));
            let Some(matched) = matched else { return false };
            let mut others = changed.iter().filter(|other| !std::ptr::eq(other.json, matched.json));
            others.all(|&other| self.is_contradiction(vec![other, written, writer]))
        })
    }

    /// Returns whether the reader *evaluates* each property and item that the writer does, so that
    /// it leaves no more to `unevaluatedProperties` and `unevaluatedItems`.
    fn evaluates_as_much(&mut self, reader: Subschema, writer: Subschema) -> bool {
        self.step_count += 1;
        if self.is_exhausted() || self.depth == DEPTH_MAX {
            return false;
        }

        self.depth += 1;
        let is_proven = writer.keywords().all(|(keyword, written)| {
            let read = reader.get(keyword);
            let counterpart = |name: &str| read.and_then(|all| all.get(name));
            match keyword {
                "properties" | "patternProperties" => {
                    entries(Some(written)).all(|(name, _)| counterpart(name).is_some())
                }
                "additionalProperties" | "unevaluatedProperties" | "unevaluatedItems" => {
                    read.is_some()
                }
                "items" | "prefixItems" | "additionalItems" => {
                    let (own, written) = (reader.item_schemas(), writer.item_schemas());
                    own.1.is_some() || (written.1.is_none() && own.0.len() >= written.0.len())
                }
                "allOf" | "anyOf" | "oneOf" => {
                    let mut branches = items(Some(written)).iter().enumerate();
                    branches.all(|(index, branch)| {
                        self.replaces(reader.at_or_any(items(read).get(index)), writer.at(branch))
                    })
                }
                "dependencies" | "dependentSchemas" => {
                    entries(Some(written)).all(|(name, json)| {
                        json.is_array()
                            || self.replaces(reader.at_or_any(counterpart(name)), writer.at(json))
                    })
                }
                "then" | "else" => self.replaces(reader.at_or_any(read), writer.at(written)),
                "if" => read.is_some_and(|own| {
                    self.replaces(reader.at(own), writer.at(written))
                        && self.covers(writer.at(written), reader.at(own))
                }),
                "contains" => {
                    read.is_some_and(|own| self.covers_within(reader.at(own), writer.at(written)))
                }
                "$dynamicRef" | "$recursiveRef" => false,
                "$ref" => reader
                    .target()
                    .zip(writer.target())
                    .is_some_and(|(own, written)| self.evaluates_as_much(own, written)),
                _ => true,
            }
        });
        self.depth -= 1;
        is_proven
    }

    /// Returns whether a reader's branch matches whenever the writer's does, and evaluates as much.
    fn replaces(&mut self, reader: Subschema, writer: Subschema) -> bool {
        self.covers(reader, writer) && self.evaluates_as_much(reader, writer)
    }
}

/// Returns the types of the values that a keyword can refuse. It is `None` for an annotation, and
/// for a keyword that is examined with another one, such as `then`.
fn restricted_types(keyword: &str) -> Option<TypeSet> {
    Some(match keyword {
        "$ref" | "$dynamicRef" | "$recursiveRef" | "allOf" | "anyOf" | "oneOf" | "not" | "if"
        | "type" | "const" | "enum" | "format" => TypeSet::ALL,
        "properties"
        | "patternProperties"
        | "additionalProperties"
        | "unevaluatedProperties"
        | "propertyNames"
        | "required"
        | "minProperties"
        | "maxProperties"
        | "dependencies"
        | "dependentRequired"
        | "dependentSchemas" => TypeSet::OBJECT,
        "items" | "prefixItems" | "additionalItems" | "unevaluatedItems" | "contains"
        | "minItems" | "maxItems" | "uniqueItems" => TypeSet::ARRAY,
        "minLength" | "maxLength" | "pattern" | "contentEncoding" | "contentMediaType" => {
            TypeSet::STRING
        }
        "minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" | "multipleOf" => {
            TypeSet::NUMBER
        }
        _ => return None,
    })
}

/// Examines a claim about a keyword that has no schema in it.
fn is_implied(keyword: &str, value: &Value, reader: Subschema, writer: Subschema) -> bool {
    // Compares the reader's bound with the writer's.
    let order_of = |keyword: &str| compare_numbers(reader.get(keyword)?, writer.get(keyword)?);
    let written = writer.get(keyword);
    match (keyword, value) {
        ("type", _) => TypeSet::named(value)
            .is_some_and(|types| writer.types().intersect(types) == writer.types()),
        ("const" | "enum", _) if written == Some(value) => true,
        ("const", _) => writer.listed_values() == Some(std::slice::from_ref(value)),
        ("enum", Value::Array(allowed)) => {
            let allowed: HashSet<_> = allowed.iter().collect();
            writer.listed_values().is_some_and(|all| all.iter().all(|one| allowed.contains(one)))
        }
        ("required", _) => is_subset(value, written.unwrap_or(&Value::Null)),

        // In draft 4, these only modify `minimum` and `maximum`.
        ("exclusiveMinimum" | "exclusiveMaximum" | "uniqueItems", Value::Bool(false)) => true,
        ("exclusiveMinimum", Value::Bool(true)) => order_of("minimum")
            .is_some_and(|order| order.is_lt() || (order.is_eq() && written == Some(value))),
        ("exclusiveMaximum", Value::Bool(true)) => order_of("maximum")
            .is_some_and(|order| order.is_gt() || (order.is_eq() && written == Some(value))),

        ("minimum" | "exclusiveMinimum" | "minLength" | "minItems" | "minProperties", _) => {
            order_of(keyword).is_some_and(Ordering::is_le)
        }
        ("maximum" | "exclusiveMaximum" | "maxLength" | "maxItems" | "maxProperties", _) => {
            order_of(keyword).is_some_and(Ordering::is_ge)
        }
        // The target of these depends on the path by which a validator has come.
        ("$dynamicRef" | "$recursiveRef", _) => false,
        _ => written == Some(value),
    }
}

/// Compares two numbers: exactly if both are integers, and otherwise as doubles.
fn compare_numbers(first: &Value, second: &Value) -> Option<Ordering> {
    let (first, second) = (first.as_number()?, second.as_number()?);
    match first.as_i128().zip(second.as_i128()) {
        Some((first, second)) => Some(first.cmp(&second)),
        None => first.as_f64()?.partial_cmp(&second.as_f64()?),
    }
}

/// Returns whether each item of the list `part` is in the list `whole`.
fn is_subset(part: &Value, whole: &Value) -> bool {
    let whole: HashSet<_> = items(Some(whole)).iter().collect();
    items(Some(part)).iter().all(|item| whole.contains(item))
}

/// Returns all indexes below `count`, beginning at `start`. Versions keep the order of their
/// branches, so a search that begins there ends soon.
fn indexes_from(start: usize, count: usize) -> impl Iterator<Item = usize> {
    (start..count).chain(0..start.min(count))
}
