//! Reads schemas from a registry, with all that they reference.

use std::collections::BTreeSet;

use corelog_record::SchemaKey;
use corelog_schema::{Import, SchemaSource, SchemaType, context_of};
use serde_json::{Value, json};

use super::client::{
    INVALID_SCHEMA, RegistryClient, RegistryError, encode_subject, malformed_response,
};
use crate::output::error::CommandError;

/// The most direct and indirect references of one schema.
const IMPORTS_MAX: usize = 1_000;
/// The size limit of a schema with its references. corelog's registry has the same.
const SOURCE_BYTES_MAX: usize = 8 << 20;

/// A version of a subject.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SubjectVersion {
    pub(crate) subject: String,
    /// The version's number, or `None` for the latest one.
    pub(crate) version: Option<i32>,
}

/// A schema's use of another subject's version.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SchemaReference {
    /// An Avro type, a Protobuf file, or the URL of a JSON `$ref`.
    pub(crate) name: String,
    pub(crate) target: SubjectVersion,
}

/// A schema as the registry returns it.
pub(crate) struct StoredSchema {
    /// The subject that the registry has named. It may be in another context than the request's.
    pub(crate) subject: Option<String>,
    /// The id, which a look-up by GUID need not return.
    pub(crate) id: Option<i32>,
    /// The version, which a look-up by id need not return.
    pub(crate) version: Option<i32>,
    pub(crate) schema_type: SchemaType,
    pub(crate) text: String,
    pub(crate) references: Vec<SchemaReference>,
}

impl SubjectVersion {
    /// Parses `SUBJECT[:VERSION]`. A subject may have colons, so only a number or `latest` after
    /// the last one is a version.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (subject, version) = match text.rsplit_once(':') {
            Some((subject, "latest")) => (subject, None),
            Some((subject, number)) if number.parse::<i64>().is_ok() => {
                let version = number.parse().ok().filter(|version| *version > 0);
                (subject, Some(version.ok_or("a version is latest, or a number from 1")?))
            }
            _ => (text, None),
        };

        if subject.is_empty() {
            return Err("give SUBJECT or SUBJECT:VERSION".to_owned());
        }
        Ok(Self { subject: subject.to_owned(), version })
    }

    /// Returns the path of this version in the REST interface.
    pub(crate) fn path(&self) -> String {
        let version = self.version.map_or("latest".to_owned(), |version| version.to_string());
        format!("/subjects/{}/versions/{version}", encode_subject(&self.subject))
    }
}

impl SchemaReference {
    /// Returns the reference as the REST interface writes it.
    pub(crate) fn to_json(&self) -> Value {
        json!({ "name": self.name, "subject": self.target.subject, "version": self.target.version })
    }

    fn from_json(reference: &Value) -> Option<Self> {
        let subject = reference["subject"].as_str()?.to_owned();
        // -1 stands for the latest version.
        let version = Some(as_i32(&reference["version"])?).filter(|version| *version > 0);
        let name = reference["name"].as_str()?.to_owned();
        Some(Self { name, target: SubjectVersion { subject, version } })
    }
}

impl StoredSchema {
    pub(crate) fn from_json(response: &Value) -> Result<Self, CommandError> {
        let type_name = response["schemaType"].as_str().unwrap_or(SchemaType::Avro.name());
        let schema_type = SchemaType::ALL.into_iter().find(|known| known.name() == type_name);
        let text = response["schema"].as_str().ok_or_else(|| malformed_response("schema"))?;
        let references = response["references"].as_array().into_iter().flatten();
        let references: Option<_> = references.map(SchemaReference::from_json).collect();

        Ok(Self {
            subject: response["subject"].as_str().map(str::to_owned),
            id: as_i32(&response["id"]),
            version: as_i32(&response["version"]),
            schema_type: schema_type.ok_or_else(|| malformed_response("schemaType"))?,
            text: text.to_owned(),
            references: references.ok_or_else(|| malformed_response("references"))?,
        })
    }
}

impl RegistryClient {
    /// Fetches a version. One that is given by its number may be soft-deleted.
    pub(crate) async fn fetch_version(
        &mut self,
        wanted: &SubjectVersion,
    ) -> Result<StoredSchema, RegistryError> {
        let query = if wanted.version.is_some() { "?deleted=true" } else { "" };
        Ok(StoredSchema::from_json(&self.get(&format!("{}{query}", wanted.path())).await?)?)
    }

    /// Fetches a schema by its id or GUID. `subject` selects the context in which an id counts.
    pub(crate) async fn fetch_by_key(
        &mut self,
        key: SchemaKey,
        subject: Option<&str>,
    ) -> Result<StoredSchema, RegistryError> {
        let query = subject.map(|subject| format!("?subject={}", encode_subject(subject)));
        let (path, id) = match key {
            SchemaKey::Id(id) => {
                (format!("/schemas/ids/{id}{}", query.unwrap_or_default()), Some(id))
            }
            SchemaKey::Guid(_) => (format!("/schemas/guids/{key}"), None),
        };

        let schema = StoredSchema::from_json(&self.get(&path).await?)?;
        Ok(StoredSchema { id: id.or(schema.id), ..schema })
    }

    /// Fetches all that a schema of `subject` references, directly or not.
    pub(crate) async fn fetch_imports(
        &mut self,
        schema: StoredSchema,
        subject: &str,
    ) -> Result<SchemaSource, RegistryError> {
        let mut imports = Vec::new();
        let mut names = BTreeSet::new();
        let mut source_bytes = schema.text.len();

        // The path from the schema to the current import. Each step has the references that remain,
        // the subject that has them, and the import that follows them. The schema itself has none.
        let subject = schema.subject.unwrap_or_else(|| subject.to_owned());
        let mut path = vec![(schema.references.into_iter(), subject, None)];
        while let Some((remaining, parent, import)) = path.last_mut() {
            let Some(SchemaReference { name, mut target }) = remaining.next() else {
                imports.extend(import.take());
                path.pop();
                continue;
            };
            if !names.insert(name.clone()) {
                continue;
            }

            target.subject = qualify_subject(&target.subject, parent);
            let referenced = self.fetch_version(&target).await?;
            source_bytes += referenced.text.len();
            if names.len() > IMPORTS_MAX || source_bytes > SOURCE_BYTES_MAX {
                let failure = CommandError::refused(format!(
                    "the schema's references exceed {IMPORTS_MAX} schemas or {} MiB",
                    SOURCE_BYTES_MAX >> 20
                ));
                return Err(RegistryError { code: Some(INVALID_SCHEMA), failure });
            }

            let import = Import { name, text: referenced.text };
            path.push((referenced.references.into_iter(), target.subject, Some(import)));
        }

        Ok(SchemaSource { schema_type: schema.schema_type, text: schema.text, imports })
    }
}

/// Returns a JSON number that is an id or a version.
pub(crate) fn as_i32(number: &Value) -> Option<i32> {
    i32::try_from(number.as_i64()?).ok()
}

/// Returns a referenced subject with its context, such as `:.staging:`. A reference without one is
/// in the context of `parent`, the subject that has the reference.
pub(crate) fn qualify_subject(subject: &str, parent: &str) -> String {
    let context = if context_of(subject).is_empty() { context_of(parent) } else { "" };
    format!("{context}{subject}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_number_or_latest_after_the_last_colon_is_a_version() {
        for (text, path) in [
            ("a", "/subjects/a/versions/latest"),
            ("a/b c:7", "/subjects/a%2Fb%20c/versions/7"),
            (":.x:a", "/subjects/%3A.x%3Aa/versions/latest"),
            ("a:7:latest", "/subjects/a%3A7/versions/latest"),
        ] {
            assert_eq!(SubjectVersion::parse(text).unwrap().path(), path);
        }
        for invalid in ["", ":1", "a:0", "a:-1", "a:4294967297"] {
            assert!(SubjectVersion::parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_reference_is_in_the_context_of_its_parent() {
        assert_eq!(qualify_subject("a", "b"), "a");
        assert_eq!(qualify_subject("a", ":.x:b"), ":.x:a");
        assert_eq!(qualify_subject(":.y:a", ":.x:b"), ":.y:a");
    }
}
