//! The `metadata` of a schema: tags for its fields, and properties.

use std::collections::{BTreeMap, BTreeSet};

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

use crate::scalars::{Text, null_as_default};

/// The property that has the number of its version. It gives a repeated text an id of its own.
const VERSION_PROPERTY: &str = "confluent:version";

/// Metadata that every client can read. It is serialized as Confluent does.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    /// The tags of each path.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "BTreeMap::is_empty")]
    tags: BTreeMap<Text, BTreeSet<Text>>,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "BTreeMap::is_empty")]
    properties: BTreeMap<Text, Text>,
    /// The names of the properties that are secret.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "BTreeSet::is_empty")]
    sensitive: BTreeSet<Text>,
}

impl Metadata {
    pub(crate) fn property(&self, name: &str) -> Option<&str> {
        self.properties.get(&Text::from(name)).map(|value| value.0.as_str())
    }

    pub(crate) fn has_version(&self) -> bool {
        self.property(VERSION_PROPERTY).is_some()
    }

    pub(crate) fn set_version(&mut self, number: i32) {
        self.properties.insert(VERSION_PROPERTY.into(), Text(number.to_string()));
    }

    /// Removes the property with the version, and returns it if it is a number.
    pub(crate) fn take_version(&mut self) -> Option<i32> {
        self.properties.remove(&Text::from(VERSION_PROPERTY))?.0.parse().ok()
    }

    /// Adds the entries of `upper`, which replace those with the same path or name.
    pub(crate) fn overlay(&mut self, upper: Self) {
        self.tags.extend(upper.tags);
        self.properties.extend(upper.properties);
        self.sensitive.extend(upper.sensitive);
    }

    /// Feeds the hash from which Confluent makes a GUID.
    pub(crate) fn hash(&self, hash: &mut Md5) {
        let tags = self.tags.iter().flat_map(|(path, tags)| [path].into_iter().chain(tags));
        let properties = self.properties.iter().flat_map(|(name, value)| [name, value]);
        tags.chain(properties).chain(&self.sensitive).for_each(|text| hash.update(text));
    }
}
