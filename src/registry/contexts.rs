//! Finds the subject that a client means: behind an alias, or in a context that it has not named.
//! Lists and deletes contexts.

use std::collections::BTreeSet;

use corelog_schema::context_of;

use crate::config::{ALIAS, own_field};
use crate::error::{RefusalCode, Result};
use crate::names::{context_name, is_context, qualify};
use crate::permissions::Caller;
use crate::records::{NewRecord, RecordKey};
use crate::service::Registry;
use crate::state::{Deleted, RegistryState, Version};
use crate::writer::Change;

/// The most contexts whose missing records one batch adds.
const CONTEXTS_PER_BATCH_MAX: usize = 1000;

/// Returns the subject for which `subject` is an alias. That one's own alias doesn't count.
pub(crate) fn alias_target(state: &RegistryState, subject: &str) -> Option<String> {
    if is_context(subject) {
        return None;
    }
    Some(qualify(own_field(state, subject, ALIAS)?.as_str()?, context_of(subject)))
}

/// Returns the subjects with the same name in other contexts, if `subject` names no context.
pub(crate) fn namesakes(state: &RegistryState, subject: &str) -> Vec<String> {
    if subject.is_empty() || !context_of(subject).is_empty() {
        return Vec::new();
    }

    let mut contexts = Vec::from_iter(state.used_contexts());
    contexts.sort_by_key(|context| context_name(context));
    let subjects = contexts.into_iter().map(|context| qualify(subject, context));
    subjects.filter(|subject| exists(state, subject)).collect()
}

/// Returns the subjects in which a read of `subject` searches. Those of other contexts only stand
/// in for a subject that doesn't exist, because they may have unrelated schemas.
pub(crate) fn subjects_to_search(
    state: &RegistryState,
    caller: &Caller,
    subject: &str,
) -> Vec<String> {
    // A node of version 0.6 would resolve the ids of another context to other schemas.
    if exists(state, subject) || !caller.is_upgrade_finalized() {
        return vec![subject.to_owned()];
    }
    namesakes(state, subject).into_iter().filter(|name| caller.may_describe(name)).collect()
}

/// Fails if a client that has requested `subject` must not get this version of `holder`, in another
/// context. Its records would carry the id without the context. A consumer looks that id up in the
/// default context, or in any whose subject has it, so it must not name another schema there.
pub(crate) fn check_stand_in(
    state: &RegistryState,
    subject: &str,
    holder: &str,
    version: &Version,
) -> Result<()> {
    if holder == subject {
        return Ok(());
    }

    let id = version.id;
    let mut others = namesakes(state, subject);
    others.retain(|name| state.version_with_id(name, id).is_some());
    let mut contexts = others.iter().map(|name| context_of(name)).chain([""]);

    let meaning = state.meaning(holder, &version.schema);
    let is_other = |context: &str| {
        state.meaning_of_id(&(context.to_owned(), id)).is_some_and(|other| other != meaning)
    };
    if !contexts.any(is_other) {
        return Ok(());
    }
    Err(RefusalCode::NoSubject.because(format!(
        "Subject '{subject}' not found. '{holder}' can't stand in for it, because the id {id} names \
         another schema in another context: name the context in all clients of the subject."
    )))
}

/// Returns the records for contexts that have subjects, but no record. Confluent searches and lists
/// only contexts that have one.
pub(crate) fn missing_context_records(state: &RegistryState) -> Vec<NewRecord> {
    let missing = state.used_contexts().filter(|context| !state.has_context_record(context));
    missing.take(CONTEXTS_PER_BATCH_MAX).map(NewRecord::context).collect()
}

impl Registry {
    /// Returns the subject that a path with `subject` stands for.
    pub(crate) async fn follow_alias(&self, caller: &Caller, subject: String) -> Result<String> {
        caller.require_describe(&subject)?;
        let Some(target) = self.follower().read(|state| Ok(alias_target(state, &subject))).await?
        else {
            return Ok(subject);
        };

        caller.require_describe(&target)?;
        Ok(target)
    }

    /// Returns the names of the contexts that the caller may see, such as `.staging`.
    pub(crate) async fn list_contexts(&self, caller: &Caller) -> Result<BTreeSet<String>> {
        self.follower()
            .read(|state| {
                let is_visible = |context: &&str| {
                    let mut subjects = state.versions_from(context).map(|(subject, _)| subject);
                    caller.may_describe(context) || subjects.any(|name| caller.may_describe(name))
                };
                let named = state.used_contexts().chain(state.recorded_contexts());
                let contexts = named.filter(is_visible).chain([""]);
                Ok(contexts.map(|context| context_name(context).to_owned()).collect())
            })
            .await
    }

    /// Removes a context without subjects from the list.
    pub(crate) async fn delete_context(&self, caller: &Caller, context: &str) -> Result<()> {
        caller.require_alter_cluster()?;
        self.write(Some(caller), |view| {
            if view.state.versions_from(context).next().is_some() {
                return Err(RefusalCode::ContextNotEmpty.because(format!(
                    "The context '{}' has subjects, so delete those permanently first.",
                    context_name(context)
                )));
            }
            if !view.state.has_context_record(context) {
                return Ok(Change::new(Vec::new(), ()));
            }
            Ok(Change::new(view.state.tombstones(&RecordKey::Context(context.to_owned())), ()))
        })
        .await
    }
}

fn exists(state: &RegistryState, subject: &str) -> bool {
    state.versions(subject, Deleted::Included).next().is_some()
}
