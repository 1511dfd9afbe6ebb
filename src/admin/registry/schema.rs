//! A schema as the registry stores it: an opaque text with its references and its contract.

use std::sync::{Arc, OnceLock};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use corelog_schema::{Import, SchemaSource, SchemaType};
use md5::Digest as _;
use serde::{Deserialize, Deserializer, Serialize};
use sha2::Digest as _;

use super::contract::ContractPart;

/// A SHA-256 hash. Schemas with equal digests count as equal.
pub(super) type Digest = [u8; 32];

/// Everything that an id names, with the keys of Confluent's requests, responses and records.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SchemaContent {
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "is_avro")]
    pub(super) schema_type: SchemaType,
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub(super) references: Vec<Reference>,
    #[serde(default, skip_serializing_if = "ContractPart::is_absent")]
    pub(super) metadata: ContractPart,
    #[serde(default, skip_serializing_if = "ContractPart::is_absent")]
    pub(super) rule_set: ContractPart,
    #[serde(rename = "schema")]
    pub(super) text: String,
}

/// A name in a schema that stands for a version of a subject.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(super) struct Reference {
    pub(super) name: String,
    pub(super) subject: String,
    pub(super) version: i32,
}

/// A schema with the values that are derived from it.
#[derive(Debug)]
pub(super) struct Schema {
    pub(super) content: SchemaContent,
    pub(super) digest: Digest,
    pub(super) guid: Guid,
    /// The digest of the normal form, once the child process has been asked. `None` inside if the
    /// schema can't be parsed.
    pub(super) normal_form: OnceLock<Option<Digest>>,
}

/// A schema with all that it references, directly or not.
#[derive(Clone)]
pub(super) struct ResolvedSchema {
    pub(super) schema: Arc<Schema>,
    /// Each referenced schema, after those that it references. Subjects have their contexts.
    pub(super) imports: Vec<(Reference, Arc<Schema>)>,
}

/// A name for a schema that is the same in all registries. It is usually an MD5 hash.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Guid(pub(super) [u8; 16]);

impl SchemaContent {
    /// Returns whether the schema has metadata or rules.
    pub(super) fn has_contract(&self) -> bool {
        self.metadata.digest().is_some() || self.rule_set.digest().is_some()
    }

    /// Returns whether `stored` has the metadata and the rules that this schema states, if any.
    pub(super) fn accepts_contract_of(&self, stored: &Self) -> bool {
        let accepts = |own: &ContractPart, other: &ContractPart| {
            own.is_absent() || own.digest() == other.digest()
        };
        accepts(&self.metadata, &stored.metadata) && accepts(&self.rule_set, &stored.rule_set)
    }

    /// Returns whether both have the same references, in any order.
    pub(super) fn has_references_of(&self, other: &Self) -> bool {
        let sorted = |content: &Self| {
            let mut references = content.references.clone();
            references.sort();
            references
        };
        sorted(self) == sorted(other)
    }

    /// Returns the GUID that Confluent gives to this text with these references.
    pub(super) fn plain_guid(&self) -> Guid {
        let mut hash = md5::Md5::new();
        hash.update(&self.text);
        for reference in &self.references {
            hash.update(&reference.name);
            hash.update(&reference.subject);
            hash.update(reference.version.to_be_bytes());
        }
        Guid(hash.finalize().into())
    }

    /// Returns the digest of all fields. It covers the names of references, and not their contents.
    fn digest(&self) -> Digest {
        let references = self.references.iter().map(|r| (&r.name, &r.subject, r.version));
        let contract = [&self.metadata, &self.rule_set].map(ContractPart::digest);
        let head = (self.schema_type, Vec::from_iter(references), contract);

        let mut hash = sha2::Sha256::new();
        hash.update(serde_json::to_vec(&head).expect("all keys are strings"));
        hash.update(&self.text);
        hash.finalize().into()
    }
}

impl Schema {
    /// Wraps a schema. `guid` is the one in its record, if that has one.
    pub(super) fn new(content: SchemaContent, guid: Option<Guid>) -> Self {
        Self {
            digest: content.digest(),
            guid: guid.unwrap_or_else(|| content.plain_guid()),
            content,
            normal_form: OnceLock::new(),
        }
    }

    /// Returns about how many bytes of memory the schema takes.
    pub(super) fn bytes(&self) -> usize {
        let SchemaContent { text, references, metadata, rule_set, .. } = &self.content;
        let reference_bytes = references
            .iter()
            .map(|r| 4 * size_of::<Reference>() + r.name.len() + 2 * r.subject.len());
        text.len() + reference_bytes.sum::<usize>() + metadata.bytes() + rule_set.bytes()
    }
}

impl ResolvedSchema {
    /// Copies the texts for the child process.
    pub(super) fn to_source(&self) -> SchemaSource {
        let to_import = |(reference, schema): &(Reference, Arc<Schema>)| Import {
            name: reference.name.clone(),
            text: schema.content.text.clone(),
        };
        SchemaSource {
            schema_type: self.schema.content.schema_type,
            text: self.schema.content.text.clone(),
            imports: self.imports.iter().map(to_import).collect(),
        }
    }

    /// Returns a digest of the schema together with its imports, which is all that an id means.
    /// It is stored for deleted ids, so it must not change.
    pub(super) fn digest(&self) -> Digest {
        let mut hash = sha2::Sha256::new();
        hash.update(self.schema.digest);
        self.imports.iter().for_each(|(_, schema)| hash.update(schema.digest));
        hash.finalize().into()
    }
}

impl Guid {
    /// Parses a GUID from hexadecimal digits with or without hyphens, or from base64.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let digits = text.replace('-', "");
        if digits.len() == 32 {
            return hex::FromHex::from_hex(digits).map(Self).ok();
        }
        Some(Self(BASE64_STANDARD.decode(text).ok()?.try_into().ok()?))
    }

    /// Returns a GUID for a schema that differs from its plain text, or whose hash is taken.
    pub(super) fn from_digest(digest: &Digest) -> Self {
        Self(*digest.first_chunk().expect("a digest is longer than a GUID"))
    }

    /// Returns the form in responses, which is that of a UUID.
    pub(super) fn to_text(self) -> String {
        let mut text = hex::encode(self.0);
        for position in [20, 16, 12, 8] {
            text.insert(position, '-');
        }
        text
    }
}

/// Reads JSON's null as the default value, because many clients send it for an absent field.
pub(super) fn null_as_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

fn is_avro(schema_type: &SchemaType) -> bool {
    *schema_type == SchemaType::Avro
}
