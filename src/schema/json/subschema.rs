//! One part of a linked schema, and what its own keywords say about a value.

use jsonschema::Draft;
use serde_json::Value;

use super::linker::LinkedSchema;

static ANY_VALUE: Value = Value::Bool(true);

/// A schema within a [`LinkedSchema`].
#[derive(Clone, Copy)]
pub(super) struct Subschema<'a> {
    pub(super) json: &'a Value,
    linked: &'a LinkedSchema,
    document: usize,
}

impl<'a> Subschema<'a> {
    pub(super) fn root_of(linked: &'a LinkedSchema) -> Self {
        Self { json: linked.root(), linked, document: 0 }
    }

    /// Returns the schema that `json` is, in the same document.
    pub(super) fn at(self, json: &'a Value) -> Self {
        Self { json, ..self }
    }

    /// Returns the schema that `json` is, or else the one that accepts every value.
    pub(super) fn at_or_any(self, json: Option<&'a Value>) -> Self {
        self.at(json.unwrap_or(&ANY_VALUE))
    }

    pub(super) fn draft(self) -> Draft {
        self.linked.draft_of(self.document)
    }

    /// Returns the keywords that have an effect, with their values.
    pub(super) fn keywords(self) -> impl Iterator<Item = (&'a str, &'a Value)> {
        let all = entries(Some(self.json));
        all.filter(move |(keyword, _)| self.has_effect(keyword))
    }

    /// Returns the value of a keyword, if it has an effect.
    pub(super) fn get(self, keyword: &str) -> Option<&'a Value> {
        self.json.get(keyword).filter(|_| self.has_effect(keyword))
    }

    /// Returns the schema of a keyword. Without the keyword, it accepts every value.
    pub(super) fn child(self, keyword: &str) -> Self {
        self.at_or_any(self.get(keyword))
    }

    /// Returns the schemas in the list of a keyword.
    pub(super) fn list(self, keyword: &str) -> Vec<Self> {
        items(self.get(keyword)).iter().map(|json| self.at(json)).collect()
    }

    /// Returns the schema that `$ref` names, if it is in one of the documents.
    pub(super) fn target(self) -> Option<Self> {
        let (document, json) = self.linked.follow(self.document, self.get("$ref")?.as_str()?)?;
        Some(Self { json, document, ..self })
    }

    /// Returns the schemas that accept every value of this one: its `allOf`, and its target.
    pub(super) fn conjuncts(self) -> impl Iterator<Item = Self> {
        self.list("allOf").into_iter().chain(self.target())
    }

    /// Returns the lists of schemas of which one at least accepts each value of this one.
    pub(super) fn unions(self) -> impl Iterator<Item = Vec<Self>> {
        let lists = ["anyOf", "oneOf"].into_iter().map(move |keyword| self.list(keyword));
        lists.filter(|branches| !branches.is_empty())
    }

    /// Returns the schemas of an array's first items, and the schema of the others if there is one.
    pub(super) fn item_schemas(self) -> (&'a [Value], Option<&'a Value>) {
        match self.get("items") {
            Some(Value::Array(first)) if self.draft() < Draft::Draft202012 => {
                (first.as_slice(), self.get("additionalItems"))
            }
            others => (items(self.get("prefixItems")), others),
        }
    }

    /// Returns the schema of an array's item.
    pub(super) fn item(self, index: usize) -> Self {
        let (first, others) = self.item_schemas();
        self.at_or_any(first.get(index).or(others))
    }

    /// Returns the only values that are allowed, if `const` or `enum` lists them.
    pub(super) fn listed_values(self) -> Option<&'a [Value]> {
        let listed = || self.get("enum")?.as_array().map(Vec::as_slice);
        self.get("const").map(std::slice::from_ref).or_else(listed)
    }

    /// Returns the types that `type`, `const` and `enum` leave.
    pub(super) fn types(self) -> TypeSet {
        if self.json.as_bool() == Some(false) {
            return TypeSet::NONE;
        }

        let declared = self.get("type").and_then(TypeSet::named).unwrap_or(TypeSet::ALL);
        let Some(values) = self.listed_values() else { return declared };
        let types = values.iter().map(|value| TypeSet::of_value(value, self.draft()));
        declared.intersect(types.fold(TypeSet::NONE, TypeSet::unite))
    }

    fn has_effect(self, keyword: &str) -> bool {
        let draft = self.draft();
        let first_draft = match keyword {
            "$ref" => return true,
            "const" | "contains" | "propertyNames" => Draft::Draft6,
            "if" => Draft::Draft7,
            "dependentRequired" | "dependentSchemas" => Draft::Draft201909,
            "unevaluatedItems" | "unevaluatedProperties" => Draft::Draft201909,
            "prefixItems" => Draft::Draft202012,
            _ => Draft::Draft4,
        };

        // Up to draft 7, a reference replaces the keywords beside it.
        let is_replaced = draft <= Draft::Draft7 && self.json.get("$ref").is_some();
        draft >= first_draft && !is_replaced
    }
}

/// A set of JSON's types, in which integers and other numbers count as two.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct TypeSet(u8);

impl TypeSet {
    pub(super) const NONE: Self = Self(0);
    const NULL: Self = Self(1);
    const BOOLEAN: Self = Self(1 << 1);
    pub(super) const OBJECT: Self = Self(1 << 2);
    pub(super) const ARRAY: Self = Self(1 << 3);
    pub(super) const STRING: Self = Self(1 << 4);
    const INTEGER: Self = Self(1 << 5);
    /// The integers, and the other numbers.
    pub(super) const NUMBER: Self = Self(Self::INTEGER.0 | (1 << 6));
    pub(super) const ALL: Self = Self((1 << 7) - 1);

    /// Returns the types that a value of `type` names, if it is valid.
    pub(super) fn named(json: &Value) -> Option<Self> {
        if let Value::Array(names) = json {
            return names
                .iter()
                .try_fold(Self::NONE, |all, name| Some(all.unite(Self::named(name)?)));
        }

        Some(match json.as_str()? {
            "null" => Self::NULL,
            "boolean" => Self::BOOLEAN,
            "object" => Self::OBJECT,
            "array" => Self::ARRAY,
            "string" => Self::STRING,
            "integer" => Self::INTEGER,
            "number" => Self::NUMBER,
            _ => return None,
        })
    }

    pub(super) fn intersect(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    fn unite(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns the types of the values that equal `value`. In draft 4, `1.0` is no integer.
    fn of_value(value: &Value, draft: Draft) -> Self {
        match value {
            Value::Null => Self::NULL,
            Value::Bool(_) => Self::BOOLEAN,
            Value::Object(_) => Self::OBJECT,
            Value::Array(_) => Self::ARRAY,
            Value::String(_) => Self::STRING,
            Value::Number(number) if number.is_f64() || draft == Draft::Draft4 => Self::NUMBER,
            Value::Number(_) => Self::INTEGER,
        }
    }
}

/// Returns the members of an object, and none for anything else.
pub(super) fn entries(json: Option<&Value>) -> impl Iterator<Item = (&str, &Value)> {
    let members = json.and_then(Value::as_object).into_iter().flatten();
    members.map(|(key, value)| (key.as_str(), value))
}

/// Returns the items of a list, and none for anything else.
pub(super) fn items(json: Option<&Value>) -> &[Value] {
    json.and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}
