//! Lists subjects, versions and schemas.

use std::collections::BTreeMap;

use corelog_schema::{ALL_CONTEXTS, context_of};
use serde_json::Value;

use crate::contexts::alias_target;
use crate::error::{RefusalCode, Result};
use crate::permissions::Caller;
use crate::records::SettingKind;
use crate::service::Registry;
use crate::state::{Deleted, RegistryState, Version};

/// The number of schemas in a list whose request has no `limit`.
const LISTED_SCHEMAS_DEFAULT: usize = 1000;
/// The most bytes of schemas in one list.
const LISTED_BYTES_MAX: usize = 8 << 20;

/// The part of a list that a client has requested.
#[derive(Clone, Copy)]
pub(crate) struct Page {
    pub(crate) offset: usize,
    pub(crate) limit: Option<usize>,
}

/// The start of the subjects in a list. It selects one context, or all of them after `:*:`.
pub(crate) struct SubjectPrefix(pub(crate) String);

/// The conditions of a list of schemas.
pub(crate) struct SchemaFilter {
    pub(crate) prefix: SubjectPrefix,
    pub(crate) deleted: Deleted,
    pub(crate) is_latest_only: bool,
    /// Whether aliases with the prefix add their targets, and are named beside them.
    pub(crate) follows_aliases: bool,
    /// The type of a rule that the schemas must have, unless it is empty.
    pub(crate) rule_type: String,
}

impl Page {
    pub(crate) fn select<T>(self, items: impl IntoIterator<Item = T>) -> Vec<T> {
        items.into_iter().skip(self.offset).take(self.limit.unwrap_or(usize::MAX)).collect()
    }
}

impl SubjectPrefix {
    fn matches(&self, subject: &str) -> bool {
        let context = context_of(subject);
        match self.0.strip_prefix(ALL_CONTEXTS) {
            Some(prefix) => subject[context.len()..].starts_with(prefix),
            None => context == context_of(&self.0) && subject.starts_with(&self.0),
        }
    }

    /// Returns the matching subjects in ascending order, also those that are soft-deleted.
    fn subjects<'a>(&'a self, state: &'a RegistryState) -> Vec<&'a str> {
        let start = if self.0.starts_with(ALL_CONTEXTS) { "" } else { &self.0 };
        let mut subjects = Vec::from_iter(state.versions_from(start).map(|(subject, _)| subject));
        subjects.dedup();
        subjects.retain(|subject| self.matches(subject));
        subjects
    }
}

impl SchemaFilter {
    /// Returns the subjects to list, each with its aliases. The caller may see all of them.
    fn subjects(&self, state: &RegistryState, caller: &Caller) -> BTreeMap<String, Vec<String>> {
        let own = self.prefix.subjects(state).into_iter();
        let mut subjects = BTreeMap::from_iter(own.map(|name| (name.to_owned(), Vec::new())));

        if self.follows_aliases {
            for alias in state.scopes_with(SettingKind::Config) {
                if let Some(target) = alias_target(state, alias)
                    && self.prefix.matches(alias)
                    && caller.may_describe(alias)
                {
                    subjects.entry(target).or_default().push(alias.to_owned());
                }
            }
        }

        subjects.retain(|subject, _| caller.may_describe(subject));
        subjects
    }

    /// Returns the versions of a subject to list.
    fn versions<'a>(&self, state: &'a RegistryState, subject: &str) -> Vec<&'a Version> {
        let all = state.versions(subject, self.deleted);
        let mut versions =
            if self.is_latest_only { Vec::from_iter(all.last()) } else { Vec::from_iter(all) };

        if !self.rule_type.is_empty() {
            let rules_of = |version: &Version| version.schema.content.parsed_rules();
            versions.retain(|v| rules_of(v).is_some_and(|set| set.has_executor(&self.rule_type)));
        }
        versions
    }
}

impl Registry {
    /// Returns the subjects that the caller may see. One is deleted if all its versions are.
    pub(crate) async fn list_subjects(
        &self,
        caller: &Caller,
        prefix: &SubjectPrefix,
        deleted: Deleted,
        page: Page,
    ) -> Result<Vec<String>> {
        self.follower()
            .read(|state| {
                let is_listed = |subject: &&str| {
                    let is_deleted = state.versions(subject, Deleted::Hidden).next().is_none();
                    deleted.admits(is_deleted) && caller.may_describe(subject)
                };
                let subjects = prefix.subjects(state).into_iter().filter(is_listed);
                Ok(page.select(subjects.map(str::to_owned)))
            })
            .await
    }

    /// Returns the matching versions with their schemas.
    pub(crate) async fn list_schemas(
        &self,
        caller: &Caller,
        filter: &SchemaFilter,
        page: Page,
    ) -> Result<Vec<Value>> {
        let _permit = self.wait_to_list().await;
        let page = Page { limit: page.limit.or(Some(LISTED_SCHEMAS_DEFAULT)), ..page };
        let listed = self.follower().read(|state| {
            let subjects = filter.subjects(state, caller);
            let versions = page.select(subjects.iter().flat_map(|entry| {
                filter.versions(state, entry.0).into_iter().map(move |version| (entry, version))
            }));

            let bytes = versions.iter().map(|((subject, aliases), version)| {
                let alias_bytes = aliases.iter().map(|alias| size_of::<Value>() + alias.len());
                subject.len() + alias_bytes.sum::<usize>() + version.schema.bytes()
            });
            if bytes.sum::<usize>() > LISTED_BYTES_MAX {
                let message = "the list is too large: use offset and limit";
                return Err(RefusalCode::TooLarge.because(message));
            }

            Ok(Vec::from_iter(versions.into_iter().map(|((subject, aliases), version)| {
                (subject.clone(), aliases.clone(), version.clone())
            })))
        });

        let mut list = Vec::new();
        for (subject, aliases, version) in listed.await? {
            let mut json = self.version_json(caller, &subject, &version, "").await?;
            if !aliases.is_empty() {
                json["aliases"] = aliases.into();
            }
            list.push(json);
        }
        Ok(list)
    }
}
