//! The parser of Avro schemas.
//!
//! It accepts what any recent version of Java's library accepts: a name may be used before its
//! definition, a definition may be repeated, a namespace may contain any character, and the JSON
//! may have comments. It recurses only into the JSON, whose parser limits the depth.

use std::collections::{BTreeSet, HashMap, HashSet};

use serde_json::Value;

use super::comments::blank_comments;
use super::defaults::check_defaults;
use super::field_error::FieldError;
use super::logical::LogicalType;
use super::normal_form::is_same_definition;
use super::schema::{AvroSchema, AvroType, Field, Kind, Record, TypeId, split_name};
use crate::json_text::excerpt;
use crate::ordered_json::{OrderedJson, OrderedObject};
use crate::{SchemaError, SchemaSource, Strictness};

/// The keys that are no custom attributes. Java drops them from a type that has no use for them.
const TYPE_KEYS: [&str; 10] =
    ["type", "name", "namespace", "aliases", "doc", "fields", "symbols", "items", "values", "size"];
const FIELD_KEYS: [&str; 6] = ["type", "name", "aliases", "doc", "default", "order"];

/// The length of a full name. Each type stores its namespace, so a long one would multiply.
const NAME_BYTES_MAX: usize = 4096;

/// Parses a schema and its imports. An import contributes the names that its text defines.
pub(super) fn parse_schema(
    source: &SchemaSource,
    strictness: Strictness,
) -> Result<AvroSchema, SchemaError> {
    let mut parser = Parser::default();
    let mut import_roots = Vec::new();
    for import in &source.imports {
        let root = parser.parse_text(&import.text).map_err(|error| {
            SchemaError::new(format!("in the reference `{}`: {error}", excerpt(&import.name)))
        })?;
        import_roots.push(root);
    }

    parser.is_strict = strictness == Strictness::New;
    let root = parser.parse_text(&source.text)?;

    let types = parser.types.into_iter().collect::<Result<_, String>>().map_err(|name| {
        let name = excerpt(name);
        SchemaError::new(format!("the type `{name}` is unknown: define it, or add a reference"))
    })?;
    let schema = AvroSchema { types, root, import_roots };

    if strictness == Strictness::New {
        let mut repetitions = parser.repetitions.into_iter();
        if let Some((id, _)) = repetitions.find(|&ids| !is_same_definition(&schema, ids)) {
            let what = schema[id].describe();
            return Err(SchemaError::new(format!("the {what} has two different definitions")));
        }
        check_defaults(&schema, &parser.strict_ids)?;
    }
    Ok(schema)
}

#[derive(Default)]
struct Parser {
    /// Each type, or the full name of a type whose definition is still to come.
    types: Vec<Result<AvroType, String>>,
    ids_by_name: HashMap<String, TypeId>,
    /// The pairs of a type in use and another definition of its name.
    repetitions: Vec<(TypeId, TypeId)>,
    /// The named types that were defined while `is_strict` was set.
    strict_ids: BTreeSet<TypeId>,
    /// Whether names are validated. Those of imports are not, because imports are stored already.
    is_strict: bool,
}

impl Parser {
    fn parse_text(&mut self, text: &str) -> Result<TypeId, SchemaError> {
        let json = OrderedJson::parse(&blank_comments(text), "the schema")?;
        Ok(self.parse_type(&json, "")?)
    }

    fn parse_type(&mut self, json: &OrderedJson, namespace: &str) -> Result<TypeId, FieldError> {
        match json {
            OrderedJson::Scalar(Value::String(name)) => self.look_up(name, namespace),
            OrderedJson::Array(branches) => self.parse_union(branches, namespace),
            OrderedJson::Object(object) => self.parse_object(object, namespace),
            _ => {
                let json = excerpt(json.to_value());
                Err(format!("{json} is not a type: use a name, an object or a list").into())
            }
        }
    }

    fn look_up(&mut self, name: &str, namespace: &str) -> Result<TypeId, FieldError> {
        if let Some(kind) = Kind::primitive(name) {
            return Ok(self.add(Ok(AvroType::plain(kind))));
        }

        // A type without a namespace is visible in every namespace.
        let full_name = qualify(name, namespace)?;
        let known = self.ids_by_name.get(&full_name).or(self.ids_by_name.get(name)).copied();
        Ok(known.unwrap_or_else(|| self.declare(&full_name)))
    }

    fn parse_union(
        &mut self,
        branches: &[OrderedJson],
        namespace: &str,
    ) -> Result<TypeId, FieldError> {
        let mut ids = Vec::new();
        let mut labels = HashSet::new();
        for branch in branches {
            let id = self.parse_type(branch, namespace)?;
            let label = match &self.types[id.0] {
                Ok(AvroType { kind: Kind::Union(_), .. }) => {
                    return Err("a union can't contain another union directly".into());
                }
                Ok(defined) => defined.label(),
                Err(name) => name,
            };
            if self.is_strict && !labels.insert(label.to_owned()) {
                return Err(format!("the union contains `{}` twice", excerpt(label)).into());
            }
            ids.push(id);
        }
        Ok(self.add(Ok(AvroType::plain(Kind::Union(ids)))))
    }

    fn parse_object(
        &mut self,
        object: &OrderedObject,
        namespace: &str,
    ) -> Result<TypeId, FieldError> {
        let keyword = match require(object, "type")? {
            OrderedJson::Scalar(Value::String(keyword)) => keyword.as_str(),
            nested if !self.is_strict => return self.parse_type(nested, namespace),
            other => {
                return Err(
                    format!("`type` must be a name, not {}", excerpt(other.to_value())).into()
                );
            }
        };

        let kind = match keyword {
            "record" | "error" | "enum" | "fixed" => {
                return self.parse_named(object, keyword, namespace);
            }
            "array" => Kind::Array(self.parse_type(require(object, "items")?, namespace)?),
            "map" => Kind::Map(self.parse_type(require(object, "values")?, namespace)?),
            name => match Kind::primitive(name) {
                Some(kind) => kind,
                None => return self.look_up(name, namespace),
            },
        };
        Ok(self.add(Ok(with_attributes(kind, object))))
    }

    fn parse_named(
        &mut self,
        object: &OrderedObject,
        keyword: &str,
        outer_namespace: &str,
    ) -> Result<TypeId, FieldError> {
        let namespace = object.get_text("namespace").unwrap_or(outer_namespace);
        let full_name = qualify(require_text(object, "name")?, namespace)?;
        let (namespace, short_name) = split_name(&full_name);
        self.check_name(short_name)?;
        if self.is_strict && Kind::primitive(&full_name).is_some() {
            return Err(format!("`{full_name}` is the name of a primitive type").into());
        }

        let id = self.declare(&full_name);
        if self.is_strict {
            self.strict_ids.insert(id);
        }

        let kind = match keyword {
            "enum" => self.parse_enum(object)?,
            "fixed" => Kind::Fixed { size: parse_size(object)? },
            _ => Kind::Record(self.parse_record(object, namespace)?),
        };
        let mut named = with_attributes(kind, object);
        let aliases =
            self.parse_aliases(object)?.into_iter().map(|alias| qualify(&alias, namespace));
        named.aliases = without_repetitions(aliases.collect::<Result<_, _>>()?);
        named.doc = object.get_text("doc").map(str::to_owned);
        named.name = Some(full_name);

        // The last definition counts, so that a schema's own text overrides that of an import.
        let slot = std::mem::replace(&mut self.types[id.0], Ok(named));
        if self.is_strict
            && let Ok(earlier) = slot
        {
            let earlier_id = self.add(Ok(earlier));
            self.repetitions.push((id, earlier_id));
        }
        Ok(id)
    }

    fn parse_enum(&self, object: &OrderedObject) -> Result<Kind, FieldError> {
        let symbols = parse_texts(require(object, "symbols")?, "symbols")?;
        let default = object.get_text("default").map(str::to_owned);

        if self.is_strict {
            let mut seen = HashSet::new();
            for symbol in &symbols {
                self.check_name(symbol)?;
                if !seen.insert(symbol) {
                    return Err(format!("the symbol `{}` occurs twice", excerpt(symbol)).into());
                }
            }
            if let Some(default) = default.as_ref().filter(|default| !seen.contains(default)) {
                let default = excerpt(default);
                return Err(format!("the default `{default}` is not a symbol of the enum").into());
            }
        }
        Ok(Kind::Enum { symbols, default })
    }

    fn parse_record(
        &mut self,
        object: &OrderedObject,
        namespace: &str,
    ) -> Result<Record, FieldError> {
        let is_error = object.get_text("type") == Some("error");
        let mut record = Record { is_error, ..Record::default() };
        for field in require(object, "fields")?.as_array().ok_or("`fields` must be a list")? {
            let OrderedJson::Object(field) = field else {
                return Err("each of `fields` must be an object".into());
            };
            let name = require_text(field, "name")?;
            if record.index_by_name.insert(name.to_owned(), record.fields.len()).is_some() {
                return Err(FieldError::from("the record has this field twice").within(name));
            }
            let parsed = self.parse_field(field, namespace).map_err(|error| error.within(name))?;
            record.fields.push(parsed);
        }
        Ok(record)
    }

    fn parse_field(
        &mut self,
        object: &OrderedObject,
        namespace: &str,
    ) -> Result<Field, FieldError> {
        let name = require_text(object, "name")?;
        self.check_name(name)?;

        let order = match object.get_text("order").map(str::to_lowercase).as_deref() {
            None | Some("ascending") => None,
            Some(order) if self.is_strict && !["descending", "ignore"].contains(&order) => {
                return Err("`order` must be ascending, descending or ignore".into());
            }
            Some(order) => Some(order.to_owned()),
        };
        let type_id = self.parse_type(require(object, "type")?, namespace)?;
        let written_default = object.get("default").map(|json| self.parse_default(json, type_id));

        Ok(Field {
            name: name.to_owned(),
            type_id,
            aliases: without_repetitions(self.parse_aliases(object)?),
            default: written_default.as_ref().map(OrderedJson::to_value),
            written_default,
            doc: object.get_text("doc").map(str::to_owned),
            order,
            attributes: object.without(&FIELD_KEYS),
        })
    }

    /// Returns a field's default. Like Java, it takes the quotes off a float or a double.
    fn parse_default(&self, json: &OrderedJson, type_id: TypeId) -> OrderedJson {
        if let Ok(AvroType { kind: Kind::Float | Kind::Double, .. }) = &self.types[type_id.0]
            && let Some(Ok(number)) = json.as_str().map(str::parse::<f64>)
            && number.is_finite()
        {
            return OrderedJson::Number(format!("{number:e}"));
        }
        json.clone()
    }

    /// Returns the aliases of a type or field. They may be invalid names, to rename those.
    fn parse_aliases(&self, object: &OrderedObject) -> Result<Vec<String>, FieldError> {
        match object.get("aliases").map(|aliases| parse_texts(aliases, "aliases")) {
            Some(Ok(aliases)) => Ok(aliases),
            Some(Err(error)) if self.is_strict => Err(error),
            _ => Ok(Vec::new()),
        }
    }

    /// Checks a name without its namespace. Like Java, it allows the letters of all scripts.
    fn check_name(&self, name: &str) -> Result<(), FieldError> {
        let is_valid = name.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && name.chars().all(|character| character.is_alphanumeric() || character == '_');
        if self.is_strict && !is_valid {
            let rule = "use letters, digits and `_`, and don't begin with a digit";
            return Err(format!("the name `{}` is invalid: {rule}", excerpt(name)).into());
        }
        Ok(())
    }

    /// Returns the id of a full name. A new name gets a slot for its definition.
    fn declare(&mut self, full_name: &str) -> TypeId {
        if let Some(&id) = self.ids_by_name.get(full_name) {
            return id;
        }

        let id = self.add(Err(full_name.to_owned()));
        self.ids_by_name.insert(full_name.to_owned(), id);
        id
    }

    fn add(&mut self, slot: Result<AvroType, String>) -> TypeId {
        self.types.push(slot);
        TypeId(self.types.len() - 1)
    }
}

/// Returns the full name for a name that occurs in a namespace. `.Name` has no namespace.
fn qualify(name: &str, namespace: &str) -> Result<String, FieldError> {
    let (namespace, name) = name.rsplit_once('.').unwrap_or((namespace, name));
    if namespace.len() + name.len() >= NAME_BYTES_MAX {
        let name = excerpt(name);
        return Err(format!("the full name of `{name}` exceeds {NAME_BYTES_MAX} bytes").into());
    }
    Ok(if namespace.is_empty() { name.to_owned() } else { format!("{namespace}.{name}") })
}

fn with_attributes(kind: Kind, object: &OrderedObject) -> AvroType {
    let mut attributes = object.without(&TYPE_KEYS);
    if matches!(kind, Kind::Enum { .. }) {
        attributes = attributes.without(&["default"]);
    }

    let logical_type = LogicalType::of(&kind, &attributes);
    AvroType { attributes, logical_type, ..AvroType::plain(kind) }
}

fn without_repetitions(mut names: Vec<String>) -> Vec<String> {
    let mut seen = HashSet::new();
    names.retain(|name| seen.insert(name.clone()));
    names
}

fn parse_size(object: &OrderedObject) -> Result<usize, FieldError> {
    let size =
        require(object, "size")?.to_value().as_i64().and_then(|size| i32::try_from(size).ok());
    let size = size.and_then(|size| usize::try_from(size).ok());
    size.ok_or_else(|| "`size` must be a number of bytes below 2 GiB".into())
}

fn parse_texts(json: &OrderedJson, key: &str) -> Result<Vec<String>, FieldError> {
    let to_text = |item: &OrderedJson| item.as_str().map(str::to_owned);
    let texts = json.as_array().and_then(|items| items.iter().map(to_text).collect());
    texts.ok_or_else(|| format!("`{key}` must be a list of strings").into())
}

fn require<'a>(object: &'a OrderedObject, key: &str) -> Result<&'a OrderedJson, FieldError> {
    object.get(key).ok_or_else(|| {
        format!("`{key}` is missing in {}", excerpt(Value::Object(object.to_map()))).into()
    })
}

fn require_text<'a>(object: &'a OrderedObject, key: &str) -> Result<&'a str, FieldError> {
    require(object, key)?.as_str().ok_or_else(|| format!("`{key}` must be a string").into())
}
