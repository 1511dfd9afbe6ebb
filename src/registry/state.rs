//! The registry's state in memory, which results from applying the records of `_schemas` in order.
//! Applying a record parses no schema, and checks no limit or rule.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corelog_base::Offset;
use corelog_schema::context_of;
use serde_json::{Map, Value};

use crate::contract::tree_bytes;
use crate::error::{RefusalCode, Result};
use crate::names::qualify;
use crate::records::{NewRecord, RecordKey, RecordValue, SettingKind, parse_record, salvage_id};
use crate::schema::{Digest, Guid, Reference, ResolvedSchema, Schema};

/// The most versions and settings, beyond which new ones are refused.
const ENTRIES_MAX: usize = 100_000;
/// The most bytes of schemas and names, beyond which new ones are refused.
pub(crate) const STORED_BYTES_MAX: usize = 128 << 20;
/// The most bytes of a schema together with all that it references.
const RESOLVED_BYTES_MAX: usize = 8 << 20;
/// The most schemas that one schema may reference, directly or not.
const IMPORTS_MAX: usize = 1000;
/// The most bytes of names and subjects in those references. Each request copies them.
const IMPORT_NAMES_BYTES_MAX: usize = 128 << 10;
/// The number of copies of a subject's name per version, in all maps together.
const NAME_COPY_COUNT: usize = 2;

/// The prefix of a context, and an id in it.
pub(crate) type SchemaId = (String, i32);
/// A subject, and the number of one of its versions.
pub(crate) type VersionKey = (String, i32);

/// One version of a subject.
#[derive(Clone, Debug)]
pub(crate) struct Version {
    pub(crate) number: i32,
    pub(crate) id: i32,
    /// Whether it is soft-deleted: hidden from lists and checks, while its id still resolves.
    pub(crate) is_deleted: bool,
    pub(crate) schema: Arc<Schema>,
}

/// Whether a query also finds soft-deleted versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Deleted {
    Hidden,
    Included,
    Only,
}

/// Whether a GUID is the one in a schema's responses, or its [`Schema::second_guid`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum GuidRank {
    First,
    Second,
}

/// All subjects, versions and settings, with their indexes.
#[derive(Default)]
pub(crate) struct RegistryState {
    versions: BTreeMap<VersionKey, Version>,
    /// The fields of each setting, context and association.
    fields: BTreeMap<RecordKey, Map<String, Value>>,
    /// The versions that have each id.
    by_id: BTreeSet<(SchemaId, VersionKey)>,
    /// The ids of each content, and of each GUID.
    by_digest: BTreeSet<(Digest, SchemaId)>,
    by_guid: BTreeSet<(Guid, GuidRank, SchemaId)>,
    /// Each referenced version, with a version that references it.
    references: BTreeSet<(VersionKey, VersionKey)>,
    /// What permanently deleted ids and GUIDs have meant: see [`RegistryState::meaning`].
    deleted_ids: BTreeMap<SchemaId, Digest>,
    deleted_guids: BTreeMap<Guid, Digest>,
    /// The keys in the log that are spelled differently from Confluent's.
    foreign_spellings: BTreeMap<RecordKey, BTreeSet<Vec<u8>>>,
    /// The versions that `CLEAR_SUBJECT` has removed, and whose records are still in the log.
    cleared: BTreeSet<VersionKey>,
    /// The ids to which the log gives more than one schema.
    conflicts: BTreeSet<SchemaId>,
    /// The highest id that the log has ever had, in any context.
    highest_id: i32,
    /// Whether the log has the record that corelog writes with each version.
    has_own_records: bool,
    stored_bytes: usize,
    /// The number of malformed records, and the offset of the first.
    unreadable: Option<(u64, Offset)>,
}

impl Deleted {
    pub(crate) fn admits(self, is_deleted: bool) -> bool {
        self == Self::Included || is_deleted == (self == Self::Only)
    }
}

impl RegistryState {
    /// Applies the record at `offset`.
    pub(crate) fn apply(&mut self, offset: Offset, key: &[u8], value: Option<&[u8]>) {
        let (parsed_key, parsed_value) = match parse_record(offset, key, value) {
            Ok(Some(record)) => record,
            Ok(None) => return,
            Err(_) => {
                self.unreadable.get_or_insert((0, offset)).0 += 1;
                self.highest_id = self.highest_id.max(value.and_then(salvage_id).unwrap_or(0));
                return;
            }
        };
        self.track_spelling(&parsed_key, key, &parsed_value);

        match (parsed_key, parsed_value) {
            (RecordKey::Version(subject, number), value) => {
                let key = (subject, number);
                self.cleared.remove(&key);
                self.remove_version(&key);
                if let RecordValue::Version { id, is_deleted, schema } = value {
                    self.add_version(
                        key,
                        Version { number, id, is_deleted, schema: schema.into() },
                    );
                }
            }
            (key, RecordValue::Fields(fields)) => {
                self.remove_fields(&key);
                self.stored_bytes += fields_bytes(&key, &fields);
                self.fields.insert(key, fields);
            }
            (key, RecordValue::Tombstone) => self.remove_fields(&key),
            (RecordKey::DeleteSubject(subject), RecordValue::DeleteUpTo(last)) => {
                let covered = (subject.clone(), i32::MIN)..=(subject, last);
                self.versions.range_mut(covered).for_each(|(_, version)| version.is_deleted = true);
            }
            (RecordKey::ClearSubject(subject), RecordValue::Clear) => self.clear(&subject),
            (_, RecordValue::HighestId(id)) => {
                self.highest_id = self.highest_id.max(id);
                self.has_own_records = true;
            }
            (_, RecordValue::DeletedId { context, id, guid, digest }) => {
                self.highest_id = self.highest_id.max(id);
                self.deleted_ids.insert((context, id), digest);
                self.deleted_guids.insert(guid, digest);
            }
            _ => {}
        }
    }

    fn track_spelling(&mut self, key: &RecordKey, spelling: &[u8], value: &RecordValue) {
        if !matches!(key, RecordKey::Version(..) | RecordKey::Setting(..) | RecordKey::Context(_)) {
            return;
        }

        if matches!(value, RecordValue::Tombstone) {
            let others = self.foreign_spellings.get_mut(key);
            if others.is_some_and(|others| others.remove(spelling) && others.is_empty()) {
                self.foreign_spellings.remove(key);
            }
        } else if spelling != key.spelling() {
            self.foreign_spellings.entry(key.clone()).or_default().insert(spelling.to_vec());
        }
    }

    fn remove_fields(&mut self, key: &RecordKey) {
        if let Some(fields) = self.fields.remove(key) {
            self.stored_bytes = self.stored_bytes.saturating_sub(fields_bytes(key, &fields));
        }
    }

    fn add_version(&mut self, key: VersionKey, mut version: Version) {
        let id = (context_of(&key.0).to_owned(), version.id);
        let first = self.versions_with_id(&id).next().map(|(_, first)| first.schema.clone());
        match first {
            Some(first) if first.digest == version.schema.digest => version.schema = first,
            Some(_) => drop(self.conflicts.insert(id.clone())),
            None => {}
        }

        self.highest_id = self.highest_id.max(version.id);
        self.stored_bytes += NAME_COPY_COUNT * key.0.len();
        if self.by_digest.insert((version.schema.digest, id.clone())) {
            self.stored_bytes += version.schema.bytes();
        }
        self.by_guid.extend(guid_entries(&version.schema, &id));
        for target in referenced_versions(&key.0, &version.schema) {
            self.stored_bytes += key.0.len() + target.0.len();
            self.references.insert((target, key.clone()));
        }

        self.by_id.insert((id, key.clone()));
        self.versions.insert(key, version);
    }

    fn remove_version(&mut self, key: &VersionKey) {
        let Some(Version { id, schema, .. }) = self.versions.remove(key) else {
            return;
        };
        let id = (context_of(&key.0).to_owned(), id);
        self.by_id.remove(&(id.clone(), key.clone()));

        self.stored_bytes -= NAME_COPY_COUNT * key.0.len();
        for target in referenced_versions(&key.0, &schema) {
            self.stored_bytes -= key.0.len() + target.0.len();
            self.references.remove(&(target, key.clone()));
        }

        let digests = || self.versions_with_id(&id).map(|(_, other)| other.schema.digest);
        let is_still_stored = digests().any(|digest| digest == schema.digest);
        let is_resolved = self.conflicts.contains(&id) && digests().min() == digests().max();
        if is_resolved {
            self.conflicts.remove(&id);
        }
        if !is_still_stored {
            self.stored_bytes = self.stored_bytes.saturating_sub(schema.bytes());
            self.by_digest.remove(&(schema.digest, id.clone()));
            for entry in guid_entries(&schema, &id) {
                self.by_guid.remove(&entry);
            }
        }
    }

    /// Forgets the soft-deleted versions of a subject, or of all subjects if its name is empty.
    fn clear(&mut self, subject: &str) {
        let deleted = self.versions.iter().filter(|((name, _), version)| {
            version.is_deleted && (subject.is_empty() || name == subject)
        });
        for key in Vec::from_iter(deleted.map(|(key, _)| key.clone())) {
            self.remove_version(&key);
            self.cleared.insert(key);
        }
    }

    /// Returns a subject's versions in ascending order.
    pub(crate) fn versions(
        &self,
        subject: &str,
        deleted: Deleted,
    ) -> impl DoubleEndedIterator<Item = &Version> + use<'_> {
        let all =
            self.versions.range((subject.to_owned(), i32::MIN)..=(subject.to_owned(), i32::MAX));
        all.map(|(_, version)| version).filter(move |version| deleted.admits(version.is_deleted))
    }

    /// Returns the versions of all subjects that start with `prefix`, by subject and number.
    pub(crate) fn versions_from<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Version)> {
        let rest = self.versions.range((prefix.to_owned(), i32::MIN)..);
        rest.map(|((subject, _), version)| (subject.as_str(), version))
            .take_while(move |(subject, _)| subject.starts_with(prefix))
    }

    /// Returns a version of a subject, or its latest one if `number` is `None`.
    pub(crate) fn version(
        &self,
        subject: &str,
        number: Option<i32>,
        deleted: Deleted,
    ) -> Result<&Version> {
        let latest = self.versions(subject, deleted).next_back().ok_or_else(|| {
            RefusalCode::NoSubject.because(format!("Subject '{subject}' not found."))
        })?;
        let Some(number) = number else {
            return Ok(latest);
        };

        let version = self.versions.get(&(subject.to_owned(), number));
        version.filter(|version| deleted.admits(version.is_deleted)).ok_or_else(|| {
            RefusalCode::NoVersion.because(format!("Version {number} of '{subject}' not found."))
        })
    }

    /// Returns the versions that have an id, each with its subject.
    pub(crate) fn versions_with_id<'a>(
        &'a self,
        id: &SchemaId,
    ) -> impl Iterator<Item = (&'a str, &'a Version)> + use<'a> {
        let first = |id: SchemaId| (id, (String::new(), i32::MIN));
        let id = id.clone();
        let entries = self.by_id.range(first(id.clone())..).take_while(move |entry| entry.0 == id);
        entries.map(|(_, key)| (key.0.as_str(), &self.versions[key]))
    }

    /// Returns the latest version of a subject that has this id.
    pub(crate) fn version_with_id(&self, subject: &str, id: i32) -> Option<&Version> {
        let entry = |number| ((context_of(subject).to_owned(), id), (subject.to_owned(), number));
        let (_, key) = self.by_id.range(entry(i32::MIN)..=entry(i32::MAX)).next_back()?;
        self.versions.get(key)
    }

    /// Returns the lowest id that a content has in a context.
    pub(crate) fn id_of(&self, context: &str, digest: &Digest) -> Option<SchemaId> {
        let (found, id) =
            self.by_digest.range((*digest, (context.to_owned(), i32::MIN))..).next()?;
        (found == digest && id.0 == context).then(|| id.clone())
    }

    /// Returns the ids that a GUID names, in all contexts. A second GUID counts only if no schema
    /// has or had it as its first.
    pub(crate) fn ids_with_guid(&self, guid: Guid) -> Vec<SchemaId> {
        let ids = |rank| {
            let entries = self.by_guid.range((guid, rank, (String::new(), i32::MIN))..);
            let entries = entries.take_while(move |entry| (entry.0, entry.1) == (guid, rank));
            Vec::from_iter(entries.map(|(_, _, id)| id.clone()))
        };
        let first = ids(GuidRank::First);
        if !first.is_empty() {
            return first;
        }

        let mut second = ids(GuidRank::Second);
        if let Some(former_meaning) = self.deleted_guids.get(&guid) {
            second.retain(|id| self.meaning_of_id(id) == Some(*former_meaning));
        }
        second
    }

    /// Returns the prefixes of the contexts that have versions, without the default one.
    pub(crate) fn used_contexts(&self) -> impl Iterator<Item = &str> {
        let first_from = move |start: String| {
            let subjects = self.versions.range((start, i32::MIN)..).map(|(key, _)| key.0.as_str());
            let qualified = subjects.take_while(|subject| subject.starts_with(":."));
            qualified.map(context_of).find(|context| !context.is_empty())
        };

        // The semicolon follows the colon, so this skips all subjects of a context.
        let next = move |context: &&str| first_from(format!("{};", context.strip_suffix(':')?));
        std::iter::successors(first_from(":.".to_owned()), next)
    }

    /// Returns the prefixes of the contexts that have a record.
    pub(crate) fn recorded_contexts(&self) -> impl Iterator<Item = &str> {
        self.fields.range(RecordKey::Context(String::new())..).map_while(|(key, _)| match key {
            RecordKey::Context(prefix) => Some(prefix.as_str()),
            _ => None,
        })
    }

    pub(crate) fn has_context_record(&self, prefix: &str) -> bool {
        self.fields.contains_key(&RecordKey::Context(prefix.to_owned()))
    }

    pub(crate) fn associations(&self) -> impl Iterator<Item = &Map<String, Value>> {
        let entries = self.fields.range(RecordKey::Association(Vec::new())..);
        entries.take_while(|(key, _)| matches!(key, RecordKey::Association(_))).map(|entry| entry.1)
    }

    /// Returns the versions that reference a version, each with its subject.
    pub(crate) fn referrers(
        &self,
        subject: &str,
        number: i32,
    ) -> impl Iterator<Item = (&str, &Version)> + use<'_> {
        let target = (subject.to_owned(), number);
        let entries = self.references.range((target.clone(), (String::new(), i32::MIN))..);
        entries
            .take_while(move |entry| entry.0 == target)
            .map(|(_, key)| (key.0.as_str(), &self.versions[key]))
    }

    /// Returns the highest number that a subject has, or that a reference to it names. A moved
    /// registry may have references to missing versions, and no new version may take their place.
    pub(crate) fn last_version_number(&self, subject: &str) -> i32 {
        let stored = self.versions(subject, Deleted::Included).next_back().map(|last| last.number);
        let end = ((subject.to_owned(), i32::MAX), (String::new(), 0));
        let referenced = self.references.range(..end).next_back().map(|(target, _)| target);
        let referenced = referenced.filter(|(name, _)| name == subject).map(|(_, number)| *number);
        stored.max(referenced).unwrap_or(0).max(0)
    }

    /// Collects all that a schema of `subject` references.
    ///
    /// # Errors
    /// If a version is missing, or the whole is too large.
    pub(crate) fn resolve(&self, subject: &str, schema: &Arc<Schema>) -> Result<ResolvedSchema> {
        let mut resolved = ResolvedSchema { schema: schema.clone(), imports: Vec::new() };
        let mut bytes = schema.content.text.len();
        let mut name_bytes = 0;
        let mut seen = BTreeSet::new();

        // A depth-first walk. An entry has its schema once its own references lie above it.
        let mut stack: Vec<(Reference, Option<Arc<Schema>>)> =
            qualified_references(subject, schema).rev().map(|found| (found, None)).collect();
        while let Some((reference, visited)) = stack.pop() {
            if let Some(import) = visited {
                resolved.imports.push((reference, import));
                continue;
            }

            let Reference { name, subject, version } = &reference;
            let import = self.versions.get(&(subject.clone(), *version)).ok_or_else(|| {
                let message = format!("the reference {name} names a version that doesn't exist");
                RefusalCode::InvalidSchema.because(message)
            })?;
            // Of two versions under one name, the first counts.
            if !seen.insert(name.clone()) {
                continue;
            }

            bytes += import.schema.content.text.len();
            name_bytes += name.len() + subject.len();
            let has_too_many = seen.len() > IMPORTS_MAX || name_bytes > IMPORT_NAMES_BYTES_MAX;
            if bytes > RESOLVED_BYTES_MAX || has_too_many {
                return Err(RefusalCode::TooLarge.because(format!(
                    "with all that it references, a schema may have {RESOLVED_BYTES_MAX} bytes, and \
                     {IMPORTS_MAX} references with {IMPORT_NAMES_BYTES_MAX} bytes of names"
                )));
            }

            let children = Vec::from_iter(qualified_references(subject, &import.schema).rev());
            stack.push((reference, Some(import.schema.clone())));
            stack.extend(children.into_iter().map(|child| (child, None)));
        }

        Ok(resolved)
    }

    /// Returns the fields of a setting that is made for exactly this scope.
    pub(crate) fn setting(&self, kind: SettingKind, scope: &str) -> Option<&Map<String, Value>> {
        self.fields.get(&RecordKey::Setting(kind, scope.to_owned()))
    }

    /// Returns the scopes that have a setting of this kind.
    pub(crate) fn scopes_with(&self, kind: SettingKind) -> impl Iterator<Item = &str> {
        let entries = self.fields.range(RecordKey::Setting(kind, String::new())..);
        entries.map_while(move |(key, _)| match key {
            RecordKey::Setting(found, scope) if *found == kind => Some(scope.as_str()),
            _ => None,
        })
    }

    /// Returns a tombstone for each spelling of a key. Compaction would otherwise keep the others.
    pub(crate) fn tombstones(&self, key: &RecordKey) -> Vec<NewRecord> {
        let foreign = self.foreign_spellings.get(key).into_iter().flatten().cloned();
        foreign.chain([key.spelling()]).map(|key| NewRecord { key, value: None }).collect()
    }

    /// Returns the tombstones for a subject's cleared versions. They must precede a new
    /// `DELETE_SUBJECT`, which replaces the record that makes `CLEAR_SUBJECT` remove them.
    pub(crate) fn tombstones_of_cleared(&self, subject: &str) -> Vec<NewRecord> {
        let cleared =
            self.cleared.range((subject.to_owned(), i32::MIN)..=(subject.to_owned(), i32::MAX));
        cleared
            .flat_map(|(subject, number)| {
                self.tombstones(&RecordKey::Version(subject.clone(), *number))
            })
            .collect()
    }

    /// Checks that there is room for another version or setting of this size.
    pub(crate) fn check_room(&self, bytes: usize) -> Result<()> {
        let has_entry = self.versions.len() + self.fields.len() < ENTRIES_MAX;
        if has_entry && self.stored_bytes + bytes <= STORED_BYTES_MAX {
            return Ok(());
        }
        Err(RefusalCode::TooLarge.because(format!(
            "the registry is full, with {ENTRIES_MAX} versions or {} MiB: delete some permanently",
            STORED_BYTES_MAX >> 20
        )))
    }

    /// Returns the digest of a schema of `subject` with all that it references. The same text means
    /// something else if its references do.
    pub(crate) fn meaning(&self, subject: &str, schema: &Arc<Schema>) -> Digest {
        self.resolve(subject, schema).map_or(schema.digest, |resolved| resolved.digest())
    }

    /// Returns what an id means, or has meant before its permanent deletion.
    pub(crate) fn meaning_of_id(&self, id: &SchemaId) -> Option<Digest> {
        let stored = self.versions_with_id(id).next();
        let stored = stored.map(|(subject, version)| self.meaning(subject, &version.schema));
        stored.or(self.deleted_ids.get(id).copied())
    }

    /// Returns what a GUID means, or has meant before its permanent deletion.
    pub(crate) fn meaning_of_guid(&self, guid: Guid) -> Option<Digest> {
        let stored = self.ids_with_guid(guid).first().and_then(|id| self.meaning_of_id(id));
        stored.or(self.deleted_guids.get(&guid).copied())
    }

    pub(crate) fn deleted_id_count(&self) -> usize {
        self.deleted_ids.len()
    }

    pub(crate) fn conflicts(&self) -> &BTreeSet<SchemaId> {
        &self.conflicts
    }

    pub(crate) fn highest_id(&self) -> i32 {
        self.highest_id
    }

    pub(crate) fn has_own_records(&self) -> bool {
        self.has_own_records
    }

    /// Returns the number of malformed records and the offset of the first, if there are any.
    pub(crate) fn unreadable(&self) -> Option<(u64, Offset)> {
        self.unreadable
    }
}

/// Returns the direct references of a schema of `subject`, with contexts in their subjects.
pub(crate) fn qualified_references<'a>(
    subject: &'a str,
    schema: &'a Schema,
) -> impl DoubleEndedIterator<Item = Reference> {
    schema.content.references.iter().map(|reference| Reference {
        subject: qualify(&reference.subject, context_of(subject)),
        ..reference.clone()
    })
}

/// Returns about how many bytes of memory a setting, a context or an association takes.
pub(crate) fn fields_bytes(key: &RecordKey, fields: &Map<String, Value>) -> usize {
    let entries = fields.iter().map(|(name, value)| name.len() + tree_bytes(value));
    key.spelling().len() + entries.sum::<usize>()
}

fn guid_entries(schema: &Schema, id: &SchemaId) -> Vec<(Guid, GuidRank, SchemaId)> {
    let second = schema.second_guid.map(|guid| (guid, GuidRank::Second, id.clone()));
    [(schema.guid, GuidRank::First, id.clone())].into_iter().chain(second).collect()
}

fn referenced_versions(subject: &str, schema: &Schema) -> Vec<VersionKey> {
    qualified_references(subject, schema).map(|found| (found.subject, found.version)).collect()
}

#[cfg(test)]
#[path = "state_test.rs"]
mod tests;
