//! The records of `_schemas`, in Confluent's format. Keys and values are JSON.
//!
//! | `keytype` | the key also has | value |
//! |---|---|---|
//! | `SCHEMA` | `subject`, `version` | the schema, its `id`, and `deleted` |
//! | `CONFIG`, `MODE` | `subject`, unless it is global | `compatibilityLevel` and more; `mode` |
//! | `CONTEXT` | `tenant`, `context` | the same two |
//! | `ASSOC` | a topic and a subject | their association. It is never written here |
//! | `DELETE_SUBJECT` | `subject` | `version`, up to which all are soft-deleted |
//! | `CLEAR_SUBJECT` | `subject` | forgets the soft-deleted versions. It is never written here |
//! | `NOOP` | | `highest_id`, so that compaction frees no id |
//! | `NOOP` | a `subject` for one id | `context`, `deleted_id`, `guid`, `digest` |
//!
//! Other registries skip `NOOP`. The keys end with an extra space, so that their own records of
//! that type don't replace these.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use corelog_base::Offset;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::names::{context_name, context_prefix, qualify};
use crate::scalars::null_as_default;
use crate::schema::{Digest, Guid, Schema, SchemaContent};

/// What a record's key means, however it is spelled.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum RecordKey {
    Version(String, i32),
    /// A setting of a subject or a context, or with an empty name of the whole registry.
    Setting(SettingKind, String),
    /// The prefix of a context.
    Context(String),
    /// The whole key, as it is spelled.
    Association(Vec<u8>),
    DeleteSubject(String),
    ClearSubject(String),
    /// A record that only corelog reads. The name is empty for the highest id.
    Note(String),
}

/// The two settings that a subject can have.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum SettingKind {
    Config,
    Mode,
}

/// What a record's value means.
#[derive(Debug)]
pub(crate) enum RecordValue {
    Tombstone,
    Version {
        id: i32,
        is_deleted: bool,
        schema: Box<Schema>,
    },
    /// All fields of a setting, a context or an association, also those of other registries.
    Fields(Map<String, Value>),
    DeleteUpTo(i32),
    Clear,
    HighestId(i32),
    DeletedId {
        context: String,
        id: i32,
        guid: Guid,
        digest: Digest,
    },
}

/// A record that is about to be appended. A tombstone has no value.
#[derive(Clone, Debug)]
pub(crate) struct NewRecord {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Option<Vec<u8>>,
}

#[derive(Deserialize)]
struct KeyFields {
    keytype: String,
    #[serde(default, deserialize_with = "null_as_default")]
    subject: String,
    version: Option<i32>,
    #[serde(default, deserialize_with = "null_as_default")]
    context: String,
    /// The offset at which Redpanda has expected the record. At another offset it has lost a race.
    seq: Option<i64>,
}

#[derive(Deserialize)]
struct VersionFields {
    id: i32,
    #[serde(default, deserialize_with = "null_as_default")]
    deleted: bool,
    md5: Option<String>,
    #[serde(flatten)]
    content: SchemaContent,
}

#[derive(Deserialize, Default)]
struct NoteFields {
    highest_id: Option<i32>,
    deleted_id: Option<i32>,
    #[serde(default)]
    context: String,
    #[serde(default)]
    guid: String,
    #[serde(default)]
    digest: String,
}

impl RecordKey {
    /// Returns the key in Confluent's spelling.
    pub(crate) fn spelling(&self) -> Vec<u8> {
        let (keytype, subject) = match self {
            Self::Version(subject, version) => {
                let subject = json!(subject);
                return format!(
                    r#"{{"keytype":"SCHEMA","subject":{subject},"version":{version},"magic":1}}"#
                )
                .into();
            }
            Self::Context(prefix) => {
                let name = json!(context_name(prefix));
                return format!(
                    r#"{{"keytype":"CONTEXT","tenant":"default","context":{name},"magic":0}}"#
                )
                .into();
            }
            Self::Association(key) => return key.clone(),
            Self::Setting(SettingKind::Config, subject) => ("CONFIG", subject),
            Self::Setting(SettingKind::Mode, subject) => ("MODE", subject),
            Self::DeleteSubject(subject) => ("DELETE_SUBJECT", subject),
            Self::ClearSubject(subject) => ("CLEAR_SUBJECT", subject),
            Self::Note(subject) => ("NOOP", subject),
        };

        let subject = if subject.is_empty() {
            String::new()
        } else {
            format!(r#""subject":{},"#, json!(subject))
        };
        let space = if matches!(self, Self::Note(_)) { " " } else { "" };
        format!(r#"{{"keytype":"{keytype}",{subject}"magic":0{space}}}"#).into()
    }
}

impl NewRecord {
    pub(crate) fn version(
        subject: &str,
        version: i32,
        id: i32,
        schema: &Schema,
        is_deleted: bool,
    ) -> Self {
        let mut value = json!(schema.content);
        value["subject"] = subject.into();
        value["version"] = version.into();
        value["id"] = id.into();
        value["deleted"] = is_deleted.into();
        if let Some(guid) = schema.stated_guid {
            value["md5"] = BASE64_STANDARD.encode(guid.0).into();
        }
        Self::new(&RecordKey::Version(subject.to_owned(), version), &value)
    }

    pub(crate) fn context(prefix: &str) -> Self {
        let value = json!({ "tenant": "default", "context": context_name(prefix) });
        Self::new(&RecordKey::Context(prefix.to_owned()), &value)
    }

    pub(crate) fn highest_id(id: i32) -> Self {
        Self::new(&RecordKey::Note(String::new()), &json!({ "highest_id": id }))
    }

    pub(crate) fn deleted_id(context: &str, id: i32, guid: Guid, digest: &Digest) -> Self {
        let digest = BASE64_STANDARD.encode(digest);
        let value = json!({ "context": context, "deleted_id": id, "guid": guid.to_text(), "digest": digest });
        Self::new(&RecordKey::Note(format!("{context}deleted-id-{id}")), &value)
    }

    pub(crate) fn new(key: &RecordKey, value: &Value) -> Self {
        Self { key: key.spelling(), value: Some(value.to_string().into()) }
    }
}

/// Parses the record at `offset`. Returns `None` for one that means nothing to this registry.
///
/// # Errors
/// If the record is malformed.
pub(crate) fn parse_record(
    offset: Offset,
    key: &[u8],
    value: Option<&[u8]>,
) -> serde_json::Result<Option<(RecordKey, RecordValue)>> {
    let fields: KeyFields = serde_json::from_slice(key)?;
    if value.is_some() && fields.seq.is_some_and(|seq| seq != offset.0) {
        return Ok(None);
    }

    let subject = qualify(&fields.subject, "");
    let key = match fields.keytype.as_str() {
        "SCHEMA" => RecordKey::Version(subject, fields.version.ok_or_else(missing_version)?),
        "CONFIG" => RecordKey::Setting(SettingKind::Config, subject),
        "MODE" => RecordKey::Setting(SettingKind::Mode, subject),
        "CONTEXT" => RecordKey::Context(context_prefix(&fields.context)),
        "ASSOC" => RecordKey::Association(key.to_vec()),
        "DELETE_SUBJECT" => RecordKey::DeleteSubject(subject),
        "CLEAR_SUBJECT" => RecordKey::ClearSubject(subject),
        "NOOP" => RecordKey::Note(subject),
        _ => return Ok(None),
    };

    // Karapace writes an empty value where others write none.
    let value = match value {
        None | Some([]) => Some(RecordValue::Tombstone),
        Some(value) => parse_value(&key, value)?,
    };
    Ok(value.map(|value| (key, value)))
}

/// Returns the id in a record that is otherwise unreadable. That id must not be given again.
pub(crate) fn salvage_id(value: &[u8]) -> Option<i32> {
    let fields: Value = serde_json::from_slice(value).ok()?;
    fields.get("id")?.as_i64()?.try_into().ok()
}

fn parse_value(key: &RecordKey, value: &[u8]) -> serde_json::Result<Option<RecordValue>> {
    Ok(Some(match key {
        RecordKey::Version(..) => {
            let fields: VersionFields = serde_json::from_slice(value)?;
            let schema = Schema::new(fields.content, fields.md5.as_deref().and_then(Guid::parse));
            RecordValue::Version {
                id: fields.id,
                is_deleted: fields.deleted,
                schema: schema.into(),
            }
        }
        RecordKey::Setting(..) | RecordKey::Context(_) | RecordKey::Association(_) => {
            RecordValue::Fields(serde_json::from_slice(value)?)
        }
        RecordKey::DeleteSubject(_) => {
            let fields: Map<String, Value> = serde_json::from_slice(value)?;
            let version = fields.get("version").ok_or_else(missing_version)?;
            RecordValue::DeleteUpTo(i32::deserialize(version)?)
        }
        RecordKey::ClearSubject(_) => RecordValue::Clear,
        RecordKey::Note(_) => return Ok(parse_note(value)),
    }))
}

fn parse_note(value: &[u8]) -> Option<RecordValue> {
    let fields: NoteFields = serde_json::from_slice(value).ok()?;
    let Some(id) = fields.deleted_id else {
        return fields.highest_id.map(RecordValue::HighestId);
    };

    let digest = BASE64_STANDARD.decode(fields.digest).ok()?.try_into().ok()?;
    Some(RecordValue::DeletedId {
        context: fields.context,
        id,
        guid: Guid::parse(&fields.guid)?,
        digest,
    })
}

fn missing_version() -> serde_json::Error {
    serde::de::Error::missing_field("version")
}
