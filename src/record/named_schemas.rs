//! Collects the schemas that the records of a produced batch name, for topics that validate them.

use std::collections::BTreeMap;

use crate::{KeyOrValue, Record, SchemaKey};

/// The most entries that are collected of one batch.
pub const NAMED_SCHEMAS_MAX: usize = 256;

/// The schema that a key or a value names. It is `None` if that part names none.
pub type SchemaOfPart = (KeyOrValue, Option<SchemaKey>);

/// The distinct schemas in the keys or the values of one batch.
///
/// Tombstones and absent keys need no schema, so they are left out.
#[derive(Debug)]
pub struct NamedSchemas {
    /// Whether keys, and whether values are looked at.
    is_collected: [bool; 2],
    /// The index of the first record with each schema. It has one entry too many after an overflow.
    first_records: BTreeMap<SchemaOfPart, u32>,
    /// The schemas of the previous key and value. Most batches have only one of each.
    previous: [Option<SchemaKey>; 2],
}

impl NamedSchemas {
    /// Creates an empty collection for the parts that `is_collected` selects.
    pub fn new(is_collected: impl Fn(KeyOrValue) -> bool) -> Self {
        Self {
            is_collected: KeyOrValue::BOTH.map(is_collected),
            first_records: BTreeMap::new(),
            previous: [None; 2],
        }
    }

    /// Returns each schema with the index of the first record that names it. Returns `None` if
    /// there are more than [`NAMED_SCHEMAS_MAX`].
    pub fn finish(self) -> Option<BTreeMap<SchemaOfPart, u32>> {
        (self.first_records.len() <= NAMED_SCHEMAS_MAX).then_some(self.first_records)
    }

    /// Adds the schemas of the record that has this index in its batch.
    #[inline]
    pub(crate) fn add(&mut self, index: u32, record: &Record<'_>) {
        if record.value.is_none() {
            return;
        }

        for part in KeyOrValue::BOTH {
            if self.is_collected[part as usize]
                && let Some(bytes) = record.part(part)
            {
                let schema = SchemaKey::parse(record.schema_header(part).unwrap_or(bytes));
                if schema.is_none() || schema != self.previous[part as usize] {
                    self.insert(index, (part, schema));
                }
            }
        }
    }

    #[cold]
    fn insert(&mut self, index: u32, (part, schema): SchemaOfPart) {
        self.previous[part as usize] = schema;
        if self.first_records.len() <= NAMED_SCHEMAS_MAX {
            self.first_records.entry((part, schema)).or_insert(index);
        }
    }
}
