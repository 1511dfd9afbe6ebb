//! A schema as the registry stores it: an opaque text with its references and its contract.

use std::sync::{Arc, OnceLock};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use corelog_schema::{Import, SchemaSource, SchemaType};
use md5::Digest as _;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::Digest as _;

use crate::contract::{Contract, ContractKey, ContractPart};
use crate::metadata::Metadata;
use crate::rules::RuleSet;
use crate::scalars::null_as_default;

/// A SHA-256 hash. Schemas with equal digests count as equal.
pub(crate) type Digest = [u8; 32];

/// Everything that an id names, with the keys of Confluent's requests, responses and records.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SchemaContent {
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "is_avro")]
    pub(crate) schema_type: SchemaType,
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub(crate) references: Vec<Reference>,
    #[serde(default, skip_serializing_if = "ContractPart::is_absent")]
    pub(crate) metadata: ContractPart,
    #[serde(default, skip_serializing_if = "ContractPart::is_absent")]
    pub(crate) rule_set: ContractPart,
    #[serde(rename = "schema")]
    pub(crate) text: String,
}

/// A name in a schema that stands for a version of a subject.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Reference {
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) version: i32,
}

/// A schema with the values that are derived from it.
#[derive(Debug)]
pub(crate) struct Schema {
    pub(crate) content: SchemaContent,
    pub(crate) digest: Digest,
    /// The GUID in responses: the stated one, or else Confluent's.
    pub(crate) guid: Guid,
    /// The GUID in its record, if that has one.
    pub(crate) stated_guid: Option<Guid>,
    /// Another GUID that records may carry for a schema with a contract. Beside a stated GUID it is
    /// Confluent's. Otherwise it is the plain one, which version 0.6 has answered.
    pub(crate) second_guid: Option<Guid>,
    pub(crate) contract_key: ContractKey,
    /// The digest of the normal form, once the child process has been asked. `None` inside if the
    /// schema can't be parsed.
    pub(crate) normal_form: OnceLock<Option<Digest>>,
    /// The names that subjects can have after its record type, once a topic has needed them.
    pub(crate) record_names: OnceLock<Vec<String>>,
}

/// A schema with all that it references, directly or not.
#[derive(Clone)]
pub(crate) struct ResolvedSchema {
    pub(crate) schema: Arc<Schema>,
    /// Each referenced schema, after those that it references. Subjects have their contexts.
    pub(crate) imports: Vec<(Reference, Arc<Schema>)>,
}

/// A name for a schema that is the same in all registries. It is usually an MD5 hash.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Guid(pub(crate) [u8; 16]);

impl SchemaContent {
    /// Returns whether the schema has metadata or rules.
    pub(crate) fn has_contract(&self) -> bool {
        self.metadata.digest().is_some() || self.rule_set.digest().is_some()
    }

    pub(crate) fn set_contract(&mut self, contract: &Contract) {
        self.metadata = ContractPart::new(&json!(contract.metadata));
        self.rule_set = ContractPart::new(&json!(contract.rule_set));
    }

    /// Returns the metadata, unless it is absent or malformed.
    pub(crate) fn parsed_metadata(&self) -> Option<Metadata> {
        self.metadata.parse().ok()?
    }

    /// Returns the rules, unless they are absent or malformed.
    pub(crate) fn parsed_rules(&self) -> Option<RuleSet> {
        self.rule_set.parse().ok()?
    }

    /// Returns whether both have the same references, in any order.
    pub(crate) fn has_references_of(&self, other: &Self) -> bool {
        let sorted = |content: &Self| {
            let mut references = content.references.clone();
            references.sort();
            references
        };
        sorted(self) == sorted(other)
    }

    /// Returns the GUID that Confluent gives to this text with these references, and no contract.
    pub(crate) fn plain_guid(&self) -> Guid {
        self.guid_with(&Contract::default())
    }

    fn guid_with(&self, contract: &Contract) -> Guid {
        let mut hash = md5::Md5::new();
        hash.update(&self.text);
        for reference in &self.references {
            hash.update(&reference.name);
            hash.update(&reference.subject);
            hash.update(reference.version.to_be_bytes());
        }
        contract.hash(&mut hash);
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
    /// Wraps a schema. `stated_guid` is the one in its record, if that has one.
    pub(crate) fn new(content: SchemaContent, stated_guid: Option<Guid>) -> Self {
        let parts = [&content.metadata, &content.rule_set];
        let contract = Contract::parse(&content.metadata, &content.rule_set).ok();
        let confluent_guid = contract.as_ref().map(|contract| content.guid_with(contract));
        let guid = stated_guid.or(confluent_guid).unwrap_or_else(|| content.plain_guid());

        let second_guid = match stated_guid {
            _ if parts.iter().all(|part| part.is_absent()) => None,
            Some(_) => confluent_guid,
            None => Some(content.plain_guid()),
        };
        let contract_key =
            contract.map_or_else(|| ContractKey::of_malformed(parts), Contract::into_key);

        Self {
            digest: content.digest(),
            guid,
            stated_guid,
            second_guid: second_guid.filter(|second| *second != guid),
            contract_key,
            content,
            normal_form: OnceLock::new(),
            record_names: OnceLock::new(),
        }
    }

    pub(crate) fn has_guid(&self, guid: Guid) -> bool {
        self.guid == guid || self.second_guid == Some(guid)
    }

    /// Returns the only GUID under which version 0.6 knows the schema.
    pub(crate) fn released_guid(&self) -> Guid {
        self.stated_guid.or(self.second_guid).unwrap_or(self.guid)
    }

    /// Returns about how many bytes of memory the schema takes.
    pub(crate) fn bytes(&self) -> usize {
        let SchemaContent { text, references, metadata, rule_set, .. } = &self.content;
        let reference_bytes = references
            .iter()
            .map(|r| 4 * size_of::<Reference>() + r.name.len() + 2 * r.subject.len());
        text.len() + reference_bytes.sum::<usize>() + metadata.bytes() + rule_set.bytes()
    }
}

impl ResolvedSchema {
    /// Copies the texts for the child process.
    pub(crate) fn to_source(&self) -> SchemaSource {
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
    pub(crate) fn digest(&self) -> Digest {
        let mut hash = sha2::Sha256::new();
        hash.update(self.schema.digest);
        self.imports.iter().for_each(|(_, schema)| hash.update(schema.digest));
        hash.finalize().into()
    }
}

impl Guid {
    /// Parses a GUID from hexadecimal digits with or without hyphens, or from base64.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let digits = text.replace('-', "");
        if digits.len() == 32 {
            return hex::FromHex::from_hex(digits).map(Self).ok();
        }
        Some(Self(BASE64_STANDARD.decode(text).ok()?.try_into().ok()?))
    }

    /// Returns a GUID for a schema whose hash is taken.
    pub(crate) fn from_digest(digest: &Digest) -> Self {
        Self(*digest.first_chunk().expect("a digest is longer than a GUID"))
    }

    /// Returns the form in responses, which is that of a UUID.
    pub(crate) fn to_text(self) -> String {
        corelog_record::SchemaKey::Guid(self.0).to_string()
    }
}

fn is_avro(schema_type: &SchemaType) -> bool {
    *schema_type == SchemaType::Avro
}
