//! The form of an Avro schema that is equal for all its spellings.
//!
//! It is a JSON list: the root, and then the definition of each named type that the root reaches,
//! in the order of first use. Everywhere else, a named type is its position in that list. So it
//! doesn't matter where a type is defined, or whether an import defines it.

use std::collections::{BTreeSet, HashMap};

use serde_json::{Value, json};

use super::logical::LogicalType;
use super::schema::{AvroSchema, Kind, TypeId};
use crate::json_text::normal_json;

pub(super) fn print_normal_form(schema: &AvroSchema) -> Vec<u8> {
    let mut printer = Printer::new(schema, Docs::Kept);
    let mut parts = vec![printer.print_use(schema.root)];
    while let Some(&id) = printer.named_ids.get(parts.len() - 1) {
        parts.push(printer.print_definition(id));
    }
    normal_json(parts.into())
}

/// Returns whether two definitions of one name differ at most in their documentation.
pub(super) fn is_same_definition(schema: &AvroSchema, (first, second): (TypeId, TypeId)) -> bool {
    let mut printer = Printer::new(schema, Docs::Dropped);
    normal_json(printer.print_definition(first)) == normal_json(printer.print_definition(second))
}

enum Docs {
    Kept,
    Dropped,
}

struct Printer<'a> {
    schema: &'a AvroSchema,
    docs: Docs,
    /// The named types, in the order of first use.
    named_ids: Vec<TypeId>,
    positions: HashMap<TypeId, usize>,
}

impl<'a> Printer<'a> {
    fn new(schema: &'a AvroSchema, docs: Docs) -> Self {
        Self { schema, docs, named_ids: Vec::new(), positions: HashMap::new() }
    }

    fn print_use(&mut self, id: TypeId) -> Value {
        if self.schema[id].name.is_none() {
            return self.print_definition(id);
        }

        let position = self.positions.entry(id).or_insert_with(|| {
            self.named_ids.push(id);
            self.named_ids.len()
        });
        (*position).into()
    }

    fn print_definition(&mut self, id: TypeId) -> Value {
        let avro_type = &self.schema[id];
        let content = match &avro_type.kind {
            Kind::Array(inner) | Kind::Map(inner) => self.print_use(*inner),
            Kind::Union(branches) => branches.iter().map(|&id| self.print_use(id)).collect(),
            Kind::Enum { symbols, default } => json!([symbols, default]),
            Kind::Fixed { size } => json!(size),
            Kind::Record(record) => {
                let fields = record.fields.iter().map(|field| {
                    let field_type = self.print_use(field.type_id);
                    let aliases = BTreeSet::from_iter(&field.aliases);
                    let (doc, attributes) =
                        (self.print_doc(field.doc.as_deref()), field.attributes.to_map());
                    // As a list, a default of null differs from no default.
                    let default = field.default.as_slice();
                    json!([field.name, field_type, default, aliases, doc, field.order, attributes])
                });
                fields.collect()
            }
            _ => Value::Null,
        };

        // Go's library omits a decimal's default scale when it prints a schema.
        let mut attributes = avro_type.attributes.to_map();
        if matches!(avro_type.logical_type, Some(LogicalType::Decimal { scale: 0, .. })) {
            attributes.remove("scale");
        }

        let aliases = BTreeSet::from_iter(&avro_type.aliases);
        let doc = self.print_doc(avro_type.doc.as_deref());
        json!([
            avro_type.kind.declared_keyword(),
            avro_type.name,
            content,
            aliases,
            doc,
            attributes
        ])
    }

    /// An empty documentation counts as none, because some libraries omit it when they print.
    fn print_doc(&self, doc: Option<&str>) -> Value {
        match self.docs {
            Docs::Kept => doc.unwrap_or_default().into(),
            Docs::Dropped => Value::Null,
        }
    }
}
