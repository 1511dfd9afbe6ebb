//! A parsed Avro schema: a table of types that refer to each other by index.

use std::collections::HashMap;
use std::ops::Index;

use serde_json::Value;

use super::logical::LogicalType;
use super::{compatibility, normal_form, parser, print};
use crate::json_text::excerpt;
use crate::ordered_json::{OrderedJson, OrderedObject};
use crate::{SchemaError, SchemaSource, Strictness};

/// An Avro schema with the types of all its references.
pub struct AvroSchema {
    pub(super) types: Vec<AvroType>,
    pub(super) root: TypeId,
    /// The outermost type of each import.
    pub(super) import_roots: Vec<TypeId>,
}

impl AvroSchema {
    pub(crate) fn parse(
        source: &SchemaSource,
        strictness: Strictness,
    ) -> Result<Self, SchemaError> {
        parser::parse_schema(source, strictness)
    }

    pub(crate) fn normal_form(&self) -> Vec<u8> {
        normal_form::print_normal_form(self)
    }

    /// Returns the text that Confluent stores. It names the outermost type of each import, and has
    /// the definitions of all other types that it uses.
    pub(crate) fn print_canonical(&self) -> Result<String, SchemaError> {
        print::print_schema(self, &self.import_roots)
    }

    /// Returns the text of this schema with its references inlined.
    pub(crate) fn print_resolved(&self) -> Result<String, SchemaError> {
        print::print_schema(self, &[])
    }

    /// Returns the full name of the outermost type, if that has a name.
    pub(crate) fn full_name(&self) -> Option<&str> {
        self.types[self.root.0].name.as_deref()
    }

    pub(crate) fn reasons_against_reading(
        &self,
        writer: &Self,
    ) -> Result<Vec<String>, SchemaError> {
        compatibility::Comparison::new(self, writer).into_reasons()
    }

    /// Returns the types of a union as a list for a message.
    pub(super) fn list_branches(&self, branches: &[TypeId]) -> String {
        // An excerpt has no space for more than a few names.
        let labels: Vec<_> =
            branches.iter().take(50).map(|&id| excerpt(self[id].label())).collect();
        format!("[{}]", excerpt(labels.join(", ")))
    }
}

impl Index<TypeId> for AvroSchema {
    type Output = AvroType;

    fn index(&self, id: TypeId) -> &AvroType {
        &self.types[id.0]
    }
}

/// The index of a type in its schema's table. Only the parser creates one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct TypeId(pub(super) usize);

/// One type of a schema. A named type is in the table once, however often it is used.
pub(super) struct AvroType {
    pub(super) kind: Kind,
    /// The full name of a record, enum or fixed type.
    pub(super) name: Option<String>,
    /// The full names by which a writer may know the type, each once.
    pub(super) aliases: Vec<String>,
    pub(super) doc: Option<String>,
    /// The logical type and the custom attributes.
    pub(super) attributes: OrderedObject,
    pub(super) logical_type: Option<LogicalType>,
}

impl AvroType {
    /// Returns a type without a name or attributes.
    pub(super) fn plain(kind: Kind) -> Self {
        Self {
            kind,
            name: None,
            aliases: Vec::new(),
            doc: None,
            attributes: OrderedObject::default(),
            logical_type: None,
        }
    }

    /// Returns the name of this type as a branch of a union, such as `int` or `shop.Order`.
    pub(super) fn label(&self) -> &str {
        self.name.as_deref().unwrap_or(self.kind.keyword())
    }

    /// Returns the label without its namespace.
    pub(super) fn short_label(&self) -> &str {
        split_name(self.label()).1
    }

    /// Returns whether one of the aliases is the full name of `other`.
    pub(super) fn has_alias_for(&self, other: &Self) -> bool {
        self.aliases.iter().any(|alias| alias == other.label())
    }

    /// Returns words for a message, such as `int` or `record shop.Order`.
    pub(super) fn describe(&self) -> String {
        match &self.name {
            Some(name) => format!("{} {}", self.kind.keyword(), excerpt(name)),
            None => self.kind.keyword().to_owned(),
        }
    }
}

/// The structure of a type.
pub(super) enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(TypeId),
    Map(TypeId),
    /// No branch is a union itself.
    Union(Vec<TypeId>),
    Record(Record),
    Enum {
        symbols: Vec<String>,
        default: Option<String>,
    },
    Fixed {
        size: usize,
    },
}

impl Kind {
    /// Returns the primitive type of this name, if there is one.
    pub(super) fn primitive(name: &str) -> Option<Self> {
        use Kind::{Boolean, Bytes, Double, Float, Int, Long, Null, String};
        let primitives = [Null, Boolean, Int, Long, Float, Double, Bytes, String];
        primitives.into_iter().find(|kind| kind.keyword() == name)
    }

    pub(super) fn is_primitive(&self) -> bool {
        Self::primitive(self.keyword()).is_some()
    }

    /// Returns the value of `type` in the definition.
    pub(super) fn declared_keyword(&self) -> &'static str {
        match self {
            Self::Record(Record { is_error: true, .. }) => "error",
            _ => self.keyword(),
        }
    }

    pub(super) fn keyword(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record(_) => "record",
            Self::Enum { .. } => "enum",
            Self::Fixed { .. } => "fixed",
        }
    }
}

/// The fields of a record type, in their order.
#[derive(Default)]
pub(super) struct Record {
    pub(super) fields: Vec<Field>,
    pub(super) index_by_name: HashMap<String, usize>,
    /// Whether it is declared as an `error`, which is read and written like any record.
    pub(super) is_error: bool,
}

impl Record {
    pub(super) fn field(&self, name: &str) -> Option<&Field> {
        self.fields.get(*self.index_by_name.get(name)?)
    }
}

/// One field of a record type.
pub(super) struct Field {
    pub(super) name: String,
    pub(super) type_id: TypeId,
    /// Each alias occurs once.
    pub(super) aliases: Vec<String>,
    /// `Some(Value::Null)` is a default of null.
    pub(super) default: Option<Value>,
    /// The same default, for printing.
    pub(super) written_default: Option<OrderedJson>,
    pub(super) doc: Option<String>,
    /// The sort order in lower case, unless it is ascending.
    pub(super) order: Option<String>,
    pub(super) attributes: OrderedObject,
}

/// Splits a full name into its namespace, which may be empty, and its last part.
pub(super) fn split_name(full_name: &str) -> (&str, &str) {
    full_name.rsplit_once('.').unwrap_or(("", full_name))
}
