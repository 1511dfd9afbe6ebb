//! The `ruleSet` of a schema. Clients run the rules, and the registry only checks their form.

use std::collections::{BTreeMap, BTreeSet};

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::checker::shorten;
use crate::error::{RefusalCode, Result};
use crate::scalars::{Parsed, Text, null_as_default};

const RULE_NAME_CHARS_MAX: usize = 256;

/// Rules that every client can read. They are serialized as Confluent does.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RuleSet {
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    migration_rules: Vec<Rule>,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    domain_rules: Vec<Rule>,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    encoding_rules: Vec<Rule>,
    #[serde(skip_serializing_if = "Option::is_none")]
    enable_at: Option<RuleEnvironment>,
}

#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    #[serde(skip_serializing_if = "is_blank")]
    name: Option<Text>,
    #[serde(skip_serializing_if = "is_blank")]
    doc: Option<Text>,
    #[serde(deserialize_with = "null_as_default")]
    kind: RuleKind,
    #[serde(deserialize_with = "null_as_default")]
    mode: RuleMode,
    /// The name of the client's executor, such as `CEL`.
    #[serde(rename = "type", skip_serializing_if = "is_blank")]
    executor: Option<Text>,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "BTreeSet::is_empty")]
    tags: BTreeSet<Text>,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "BTreeMap::is_empty")]
    params: BTreeMap<Text, Text>,
    #[serde(skip_serializing_if = "is_blank")]
    expr: Option<Text>,
    #[serde(skip_serializing_if = "is_blank")]
    on_success: Option<Text>,
    #[serde(skip_serializing_if = "is_blank")]
    on_failure: Option<Text>,
    #[serde(deserialize_with = "null_as_default")]
    disabled: Parsed<bool>,
}

#[derive(Clone, Copy, PartialEq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum RuleKind {
    #[default]
    Transform,
    Condition,
}

#[derive(Clone, Copy, PartialEq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum RuleMode {
    Upgrade,
    Downgrade,
    UpDown,
    Write,
    Read,
    #[default]
    WriteRead,
}

/// Where the rules of a set run.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum RuleEnvironment {
    All,
    Client,
    Gateway,
    Server,
    None,
}

impl RuleSet {
    /// Checks the rules that a client is about to store.
    pub(crate) fn validate(&self) -> Result<()> {
        let mut names = BTreeSet::new();
        for (index, rule) in self.rules().enumerate() {
            let name = rule.name.as_ref().map_or("", |name| name.0.as_str());
            let is_in_migration_rules = index < self.migration_rules.len();

            let fault = if !names.insert(name) {
                Some("has the name of another one")
            } else if rule.mode.is_migration() != is_in_migration_rules {
                Some("needs UPGRADE, DOWNGRADE or UPDOWN as its mode only among migrationRules")
            } else {
                rule.fault(name)
            };
            if let Some(fault) = fault {
                let message = format!("the rule {:?} {fault}", shorten(name));
                return Err(RefusalCode::InvalidRules.because(message));
            }
        }
        Ok(())
    }

    pub(crate) fn has_executor(&self, name: &str) -> bool {
        self.rules().any(|rule| rule.executor.as_ref().is_some_and(|executor| executor.0 == name))
    }

    /// Appends the rules of `upper`, and removes those of the same list that have their names.
    pub(crate) fn overlay(&mut self, upper: Self) {
        for (rules, added) in [
            (&mut self.migration_rules, upper.migration_rules),
            (&mut self.domain_rules, upper.domain_rules),
            (&mut self.encoding_rules, upper.encoding_rules),
        ] {
            let names = BTreeSet::from_iter(added.iter().map(|rule| &rule.name));
            rules.retain(|rule| !names.contains(&rule.name));
            rules.extend(added);
        }
        self.enable_at = upper.enable_at.or(self.enable_at);
    }

    /// Feeds the hash from which Confluent makes a GUID.
    pub(crate) fn hash(&self, hash: &mut Md5) {
        self.rules().for_each(|rule| rule.hash(hash));
        self.enable_at.iter().for_each(|environment| hash_name(environment, hash));
    }

    fn rules(&self) -> impl Iterator<Item = &Rule> {
        self.migration_rules.iter().chain(&self.domain_rules).chain(&self.encoding_rules)
    }
}

impl Rule {
    /// Returns what is wrong with this rule, whatever the others are.
    fn fault(&self, name: &str) -> Option<&'static str> {
        let is_valid_name = name.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && name.chars().all(|next| next.is_alphanumeric() || matches!(next, '_' | '-'))
            && name.chars().count() <= RULE_NAME_CHARS_MAX;
        let has_two_directions = matches!(self.mode, RuleMode::WriteRead | RuleMode::UpDown);
        let mut actions = self.on_success.iter().chain(&self.on_failure);

        if !is_valid_name {
            Some("needs a short name of letters, digits, _ and -, which begins with a letter or _")
        } else if is_blank(&self.executor) {
            Some("needs a type")
        } else if !has_two_directions && actions.any(|action| action.0.contains(',')) {
            Some("has two actions, which needs the mode WRITEREAD or UPDOWN")
        } else {
            None
        }
    }

    fn hash(&self, hash: &mut Md5) {
        self.name.iter().chain(&self.doc).for_each(|text| hash.update(text));
        hash_name(&self.kind, hash);
        hash_name(&self.mode, hash);

        let params = self.params.iter().flat_map(|(name, value)| [name, value]);
        let code = [&self.expr, &self.on_success, &self.on_failure].into_iter().flatten();
        let texts = self.executor.iter().chain(&self.tags).chain(params).chain(code);
        texts.for_each(|text| hash.update(text));
        if self.disabled.0 {
            hash.update([1]);
        }
    }
}

impl RuleMode {
    fn is_migration(self) -> bool {
        matches!(self, Self::Upgrade | Self::Downgrade | Self::UpDown)
    }
}

/// Feeds a hash the name that a variant has in JSON.
fn hash_name(variant: &impl Serialize, hash: &mut Md5) {
    hash.update(json!(variant).as_str().unwrap_or_default());
}

fn is_blank(text: &Option<Text>) -> bool {
    text.as_ref().is_none_or(|text| text.0.is_empty())
}
