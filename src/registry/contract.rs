//! The *contract* of a schema, which is its metadata and its rules: as it is stored, and parsed.

use std::sync::Arc;

use md5::{Digest as _, Md5};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::metadata::Metadata;
use crate::rules::RuleSet;

/// A contract that every client can read. Its parts may be absent.
#[derive(Clone, Default, Debug)]
pub(crate) struct Contract {
    pub(crate) metadata: Option<Metadata>,
    pub(crate) rule_set: Option<RuleSet>,
}

/// What a contract means, however it is spelled. An empty part counts as an absent one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ContractKey {
    /// The hash of all but `version`. It is never stored.
    pub(crate) digest: [u8; 32],
    /// The property `confluent:version`.
    pub(crate) version: Option<i32>,
}

/// A `metadata` or a `ruleSet`, or its absence. It is held as text, because a client's JSON can
/// take a hundred times its length as a tree.
#[derive(Clone, PartialEq, Default, Debug)]
pub(crate) struct ContractPart {
    json: Option<Arc<str>>,
    /// The hash of its JSON, from which stored digests are made. `None` if it is absent or empty.
    digest: Option<[u8; 32]>,
    /// The memory that it takes as a tree, as in a response.
    tree_bytes: usize,
}

impl Contract {
    /// Parses the stored parts.
    ///
    /// # Errors
    /// If one is malformed. Version 0.6 has stored any JSON.
    pub(crate) fn parse(
        metadata: &ContractPart,
        rule_set: &ContractPart,
    ) -> serde_json::Result<Self> {
        Ok(Self { metadata: metadata.parse()?, rule_set: rule_set.parse()? })
    }

    /// Adds the entries and the rules of `upper`, which replace those with the same names.
    pub(crate) fn overlay(&mut self, upper: Self) {
        if let Some(metadata) = upper.metadata {
            self.metadata.get_or_insert_default().overlay(metadata);
        }
        if let Some(rule_set) = upper.rule_set {
            self.rule_set.get_or_insert_default().overlay(rule_set);
        }
    }

    /// Feeds the hash from which Confluent makes a GUID. A byte marks each part that is present.
    pub(crate) fn hash(&self, hash: &mut Md5) {
        if let Some(metadata) = &self.metadata {
            hash.update([1]);
            metadata.hash(hash);
        }
        if let Some(rule_set) = &self.rule_set {
            hash.update([1]);
            rule_set.hash(hash);
        }
    }

    pub(crate) fn into_key(self) -> ContractKey {
        let mut metadata = self.metadata.unwrap_or_default();
        let version = metadata.take_version();
        let json = json!([metadata, self.rule_set.unwrap_or_default()]);
        ContractKey { digest: Sha256::digest(json.to_string()).into(), version }
    }
}

impl ContractKey {
    /// Returns a key for parts that can't be parsed. No valid contract has it.
    pub(crate) fn of_malformed(parts: [&ContractPart; 2]) -> Self {
        let json = json!(parts.map(ContractPart::digest));
        Self { digest: Sha256::digest(json.to_string()).into(), version: None }
    }
}

impl ContractPart {
    /// Wraps any JSON. Null stands for absence.
    pub(crate) fn new(value: &Value) -> Self {
        let meaning = pruned(value);
        Self {
            json: (!value.is_null()).then(|| value.to_string().into()),
            digest: (!meaning.is_null()).then(|| Sha256::digest(meaning.to_string()).into()),
            tree_bytes: tree_bytes(value),
        }
    }

    pub(crate) fn parse<T: DeserializeOwned>(&self) -> serde_json::Result<Option<T>> {
        self.json.as_deref().map(serde_json::from_str).transpose()
    }

    /// Returns the length of its JSON.
    pub(crate) fn text_bytes(&self) -> usize {
        self.json.as_deref().map_or(0, str::len)
    }

    /// Returns whether the field was null or missing. An empty one ends inheritance.
    pub(crate) fn is_absent(&self) -> bool {
        self.json.is_none()
    }

    pub(crate) fn digest(&self) -> Option<[u8; 32]> {
        self.digest
    }

    pub(crate) fn bytes(&self) -> usize {
        self.tree_bytes
    }
}

impl<'de> Deserialize<'de> for ContractPart {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self::new(&Value::deserialize(deserializer)?))
    }
}

impl Serialize for ContractPart {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let value = self.json.as_deref().and_then(|json| serde_json::from_str::<Value>(json).ok());
        value.serialize(serializer)
    }
}

/// Returns a value without the nulls, false flags and empty collections that clients add or omit.
fn pruned(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.iter().map(|(key, value)| (key.clone(), pruned(value)));
            let kept: serde_json::Map<_, _> = fields.filter(|(_, kept)| !kept.is_null()).collect();
            if kept.is_empty() { Value::Null } else { kept.into() }
        }
        Value::Array(items) if !items.is_empty() => items.iter().map(pruned).collect(),
        Value::Array(_) | Value::Bool(false) => Value::Null,
        other => other.clone(),
    }
}

/// Estimates the memory of a parsed value. A map's smallest node has room for eleven entries.
pub(crate) fn tree_bytes(value: &Value) -> usize {
    const MAP_BYTES_MIN: usize = 640;
    let children = match value {
        Value::Null => return 0,
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(|item| size_of::<Value>() + tree_bytes(item)).sum(),
        Value::Object(fields) => {
            let entries = fields.iter().map(|(key, value)| 64 + key.len() + tree_bytes(value));
            MAP_BYTES_MIN + entries.sum::<usize>()
        }
        Value::Bool(_) | Value::Number(_) => 0,
    };
    size_of::<Value>() + children
}
