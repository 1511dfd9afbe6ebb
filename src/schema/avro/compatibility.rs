//! Decides whether one Avro schema can read the records of another.
//!
//! The rules are those of "Schema Resolution" in Avro's specification. Java's check passes three
//! more kinds of change, after which its reader fails or misreads: another meaning of a number, a
//! default that is not of its field's type, and a union whose selected branch doesn't fit.
//!
//! Each pair of types is compared once, so shared and recursive types cost no extra time.

use std::collections::{HashMap, HashSet};

use super::defaults::{DefaultChecker, Rigor};
use super::meaning::find_misreading;
use super::schema::{AvroSchema, AvroType, Kind, Record, TypeId};
use crate::SchemaError;
use crate::json_text::{REASON_COUNT_MAX, at_path, excerpt, join_path};

/// How deeply the comparison recurses. Names can chain types far deeper than their JSON is nested.
const DEPTH_MAX: usize = 1000;

/// The comparison of a reader's schema with a writer's.
pub(super) struct Comparison<'a> {
    reader: &'a AvroSchema,
    writer: &'a AvroSchema,
    /// The obstacles of each pair that was reached. A pair has none while it is being compared, so
    /// a recursive type is compatible unless something else in it is not.
    obstacles: HashMap<TypePair, Vec<Obstacle<'a>>>,
    reader_defaults: DefaultChecker<'a>,
    depth: usize,
    /// Whether a pair was skipped at [`DEPTH_MAX`].
    is_incomplete: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct TypePair {
    reader: TypeId,
    writer: TypeId,
}

/// A part of a type that the reader can't read.
struct Obstacle<'a> {
    /// A field's name, `[]` for an array's items, `{}` for a map's values, or empty for the type.
    step: &'a str,
    cause: Cause,
}

enum Cause {
    Message(String),
    /// The obstacles of this pair.
    Nested(TypePair),
}

impl<'a> Comparison<'a> {
    pub(super) fn new(reader: &'a AvroSchema, writer: &'a AvroSchema) -> Self {
        Self {
            reader,
            writer,
            obstacles: HashMap::new(),
            reader_defaults: DefaultChecker::new(reader, Rigor::Exact),
            depth: 0,
            is_incomplete: false,
        }
    }

    /// Returns one sentence per obstacle. A shared type is reported only at its first path.
    /// Fails if there is no obstacle among the types that could be compared, and others remain.
    pub(super) fn into_reasons(mut self) -> Result<Vec<String>, SchemaError> {
        let root = TypePair { reader: self.reader.root, writer: self.writer.root };
        let root_obstacle = self.compare("", root);
        if root_obstacle.is_none() && self.is_incomplete {
            return Err(SchemaError::new("the types are nested too deeply to be compared"));
        }

        let mut pending: Vec<_> = root_obstacle.into_iter().map(|o| (String::new(), o)).collect();
        let mut reasons = Vec::new();
        while reasons.len() < REASON_COUNT_MAX
            && let Some((parent, obstacle)) = pending.pop()
        {
            let path = join_path(&parent, obstacle.step);
            match obstacle.cause {
                Cause::Message(message) => reasons.push(at_path(&path, message)),
                Cause::Nested(pair) => {
                    let nested = self.obstacles.remove(&pair).unwrap_or_default();
                    pending.extend(nested.into_iter().rev().map(|inner| (path.clone(), inner)));
                }
            }
        }
        Ok(reasons)
    }

    /// Returns an obstacle at `step`, unless the reader's type reads the writer's.
    fn compare(&mut self, step: &'a str, pair: TypePair) -> Option<Obstacle<'a>> {
        let is_compatible = match self.obstacles.get(&pair) {
            Some(obstacles) => obstacles.is_empty(),
            None if self.depth == DEPTH_MAX => {
                self.is_incomplete = true;
                true
            }
            None => {
                self.obstacles.insert(pair, Vec::new());
                self.depth += 1;
                let obstacles = self.find_obstacles(pair);
                self.depth -= 1;

                let is_compatible = obstacles.is_empty();
                self.obstacles.insert(pair, obstacles);
                is_compatible
            }
        };
        (!is_compatible).then_some(Obstacle { step, cause: Cause::Nested(pair) })
    }

    fn find_obstacles(&mut self, pair: TypePair) -> Vec<Obstacle<'a>> {
        let (reader, writer) = (&self.reader[pair.reader], &self.writer[pair.writer]);
        let found = match (&reader.kind, &writer.kind) {
            (_, Kind::Union(branches)) => {
                let pairs = branches.iter().map(|&writer| TypePair { writer, ..pair });
                return pairs.filter_map(|pair| self.compare("", pair)).collect();
            }
            (Kind::Union(branches), _) => self.compare_branch(branches, pair.writer),
            _ if !is_match(reader, writer) => Some(obstacle("", describe_mismatch(reader, writer))),
            (Kind::Record(reader), Kind::Record(writer)) => {
                return self.compare_fields(reader, writer);
            }
            (&Kind::Array(reader), &Kind::Array(writer)) => {
                self.compare("[]", TypePair { reader, writer })
            }
            (&Kind::Map(reader), &Kind::Map(writer)) => {
                self.compare("{}", TypePair { reader, writer })
            }
            _ => compare_contents(reader, writer)
                .or_else(|| find_misreading(reader, writer))
                .map(|message| obstacle("", message)),
        };
        found.into_iter().collect()
    }

    /// Returns an obstacle unless the branch that a reader selects for the writer's type reads it.
    /// That is the branch of the same type, or else one with an alias, or else the first match.
    fn compare_branch(&mut self, branches: &[TypeId], writer: TypeId) -> Option<Obstacle<'a>> {
        let (schema, written) = (self.reader, &self.writer[writer]);
        let matching = branches.iter().filter(|&&id| is_match(&schema[id], written));
        let selected = matching.min_by_key(|&&id| {
            (schema[id].label() != written.label(), !schema[id].has_alias_for(written))
        });

        let Some(&reader) = selected else {
            let (union, missing) = (schema.list_branches(branches), written.describe());
            let message = format!("the reader's union {union} lacks the writer's {missing}");
            return Some(obstacle("", message));
        };
        self.compare("", TypePair { reader, writer })
    }

    fn compare_fields(&mut self, reader: &'a Record, writer: &'a Record) -> Vec<Obstacle<'a>> {
        let mut obstacles = Vec::new();
        for field in &reader.fields {
            let names = std::iter::once(&field.name).chain(&field.aliases);
            let mut sources = names.filter_map(|name| writer.field(name));
            obstacles.extend(match (sources.next(), sources.next()) {
                (None, _) if field.default.is_some() => {
                    self.reader_defaults.find_mismatch(field).map(|mismatch| {
                        obstacle(
                            &field.name,
                            format!("the writer lacks this field, and {mismatch}"),
                        )
                    })
                }
                (None, _) => Some(obstacle(
                    &field.name,
                    "the writer lacks this field, and the reader has no default for it",
                )),
                (Some(source), None) => {
                    let pair = TypePair { reader: field.type_id, writer: source.type_id };
                    self.compare(&field.name, pair)
                }
                (Some(_), Some(_)) => Some(obstacle(
                    &field.name,
                    "the reader's name and aliases match the writer's fields more than once",
                )),
            });
        }
        obstacles
    }
}

fn obstacle(step: &str, message: impl Into<String>) -> Obstacle<'_> {
    Obstacle { step, cause: Cause::Message(message.into()) }
}

/// Returns whether the kinds and names of two types match, whatever the types contain.
fn is_match(reader: &AvroType, writer: &AvroType) -> bool {
    match (&reader.kind, &writer.kind) {
        (Kind::Long, Kind::Int)
        | (Kind::Float, Kind::Int | Kind::Long)
        | (Kind::Double, Kind::Int | Kind::Long | Kind::Float)
        | (Kind::Bytes, Kind::String)
        | (Kind::String, Kind::Bytes) => true,
        _ if reader.kind.keyword() != writer.kind.keyword() => false,
        _ => reader.short_label() == writer.short_label() || reader.has_alias_for(writer),
    }
}

fn describe_mismatch(reader: &AvroType, writer: &AvroType) -> String {
    let is_renamed = reader.kind.keyword() == writer.kind.keyword();
    let hint =
        if is_renamed { ", because it has another name and no alias for that one" } else { "" };
    format!(
        "the reader's {} can't read the writer's {}{hint}",
        reader.describe(),
        writer.describe()
    )
}

/// Returns why two matching enums or fixed types are incompatible, if they are.
fn compare_contents(reader: &AvroType, writer: &AvroType) -> Option<String> {
    match (&reader.kind, &writer.kind) {
        (Kind::Fixed { size }, Kind::Fixed { size: written }) if size != written => Some(format!(
            "the reader's {} has {size} bytes, the writer's {written}",
            reader.describe()
        )),
        (Kind::Enum { symbols, default }, Kind::Enum { symbols: written, .. }) => {
            let known: HashSet<&str> = symbols.iter().map(String::as_str).collect();
            let missing: Vec<_> =
                written.iter().map(String::as_str).filter(|name| !known.contains(name)).collect();
            if missing.is_empty() || default.as_deref().is_some_and(|name| known.contains(name)) {
                return None;
            }

            let (reader, missing) = (reader.describe(), excerpt(missing.join(", ")));
            Some(format!("the reader's {reader} has no default, and lacks the symbols {missing}"))
        }
        _ => None,
    }
}
