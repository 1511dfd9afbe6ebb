//! Prints an Avro schema in the spelling of Java's library, which Confluent's registry hands out.
//! Each named type is defined at its first use.

use std::collections::HashSet;

use super::schema::{AvroSchema, AvroType, Field, Kind, TypeId, split_name};
use crate::SchemaError;
use crate::json_text::parse_json;
use crate::ordered_json::{FractionStyle, OrderedJson, OrderedObject};

/// The levels of types that are printed. It is more than the JSON parser accepts.
const DEPTH_MAX: usize = 130;

/// The keywords of the types that are not primitive. Java gives a namesake its full name.
const COMPLEX_KEYWORDS: [&str; 6] = ["record", "enum", "array", "map", "union", "fixed"];

/// Returns the text, in which the types of `known_ids` are only named. Fails if inlining nests it
/// too deeply to be parsed again.
pub(super) fn print_schema(
    schema: &AvroSchema,
    known_ids: &[TypeId],
) -> Result<String, SchemaError> {
    let names = schema.types.iter().filter_map(|named| named.name.as_deref()).collect();
    let defined_ids = known_ids.iter().copied().collect();
    let mut printer = Printer { schema, names, defined_ids, depth: 0 };
    let text = printer.print_type(schema.root, "").print(FractionStyle::Double);

    parse_json(text.as_bytes(), "the schema with its references inlined")?;
    Ok(text)
}

struct Printer<'a> {
    schema: &'a AvroSchema,
    /// The full names of all types.
    names: HashSet<&'a str>,
    defined_ids: HashSet<TypeId>,
    depth: usize,
}

impl Printer<'_> {
    fn print_type(&mut self, id: TypeId, namespace: &str) -> OrderedJson {
        let avro_type = &self.schema[id];
        if self.depth == DEPTH_MAX {
            return avro_type.label().into();
        }
        if let Some(name) = &avro_type.name
            && !self.defined_ids.insert(id)
        {
            // Not every library reads `.Name`, so only a name that would mean another type gets it.
            let is_hidden = Kind::primitive(name).is_some()
                || (!name.contains('.') && self.names.contains(&*format!("{namespace}.{name}")));
            return if is_hidden { with_dot(name) } else { shorten_name(name, namespace).into() };
        }

        self.depth += 1;
        let definition = match &avro_type.kind {
            Kind::Union(ids) => ids.iter().map(|&id| self.print_type(id, namespace)).collect(),
            kind if kind.is_primitive() && avro_type.attributes.is_empty() => kind.keyword().into(),
            _ => OrderedJson::Object(self.print_definition(avro_type, namespace)),
        };
        self.depth -= 1;
        definition
    }

    fn print_definition(&mut self, avro_type: &AvroType, outer_namespace: &str) -> OrderedObject {
        let mut object = OrderedObject::default();
        object.push("type", avro_type.kind.declared_keyword());

        let mut namespace = outer_namespace;
        if let Some(name) = &avro_type.name {
            namespace = split_name(name).0;
            object.push("name", avro_type.short_label());
            if namespace != outer_namespace {
                object.push("namespace", namespace);
            }
        }
        if let Some(doc) = &avro_type.doc {
            object.push("doc", doc.as_str());
        }

        match &avro_type.kind {
            Kind::Array(id) => object.push("items", self.print_type(*id, namespace)),
            Kind::Map(id) => object.push("values", self.print_type(*id, namespace)),
            Kind::Fixed { size } => object.push("size", OrderedJson::Number(size.to_string())),
            Kind::Enum { symbols, default } => {
                object.push("symbols", print_texts(symbols));
                if let Some(default) = default {
                    object.push("default", default.as_str());
                }
            }
            Kind::Record(record) => {
                let fields = record.fields.iter().map(|field| self.print_field(field, namespace));
                object.push("fields", fields.collect::<OrderedJson>());
            }
            _ => {}
        }

        object.push_all(&avro_type.attributes);
        if !avro_type.aliases.is_empty() {
            let aliases = avro_type.aliases.iter().map(|alias| {
                let is_outside = !namespace.is_empty() && !alias.contains('.');
                if is_outside { with_dot(alias) } else { shorten_name(alias, namespace).into() }
            });
            object.push("aliases", aliases.collect::<OrderedJson>());
        }
        object
    }

    fn print_field(&mut self, field: &Field, namespace: &str) -> OrderedJson {
        let mut object = OrderedObject::default();
        object.push("name", field.name.as_str());
        object.push("type", self.print_type(field.type_id, namespace));

        if let Some(doc) = &field.doc {
            object.push("doc", doc.as_str());
        }
        if let Some(default) = &field.written_default {
            object.push("default", default.clone());
        }
        if let Some(order) = &field.order {
            object.push("order", order.as_str());
        }
        if !field.aliases.is_empty() {
            object.push("aliases", print_texts(&field.aliases));
        }

        object.push_all(&field.attributes);
        OrderedJson::Object(object)
    }
}

/// Returns a full name without its namespace, if that is the current one.
fn shorten_name<'a>(full_name: &'a str, namespace: &str) -> &'a str {
    let (own_namespace, short_name) = split_name(full_name);
    let is_keyword =
        Kind::primitive(short_name).is_some() || COMPLEX_KEYWORDS.contains(&short_name);
    if own_namespace == namespace && !is_keyword { short_name } else { full_name }
}

/// Returns the spelling of a name that has no namespace, wherever it occurs.
fn with_dot(name: &str) -> OrderedJson {
    format!(".{name}").as_str().into()
}

fn print_texts(texts: &[String]) -> OrderedJson {
    texts.iter().map(|text| OrderedJson::from(text.as_str())).collect()
}
