//! Finds a version by its id, its number or its properties, and gives it in the format that a
//! client has requested.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;

use corelog_record::SchemaKey;
use corelog_schema::{
    Job, JobOutput, SchemaType, TextFormat, context_of, is_serialized_descriptor,
};
use serde_json::{Value, json};

use crate::checker::unexpected_output;
use crate::contexts::{alias_target, check_stand_in, namesakes, subjects_to_search};
use crate::error::{RefusalCode, Result};
use crate::follower::still_loading;
use crate::permissions::Caller;
use crate::schema::{Digest, Guid};
use crate::service::Registry;
use crate::state::{Deleted, RegistryState, SchemaId, Version};

/// The size at which the cache of rendered texts is emptied.
const RENDERED_BYTES_MAX: usize = 16 << 20;

/// The texts that the child process has rendered.
#[derive(Default)]
pub(crate) struct RenderedTexts {
    by_source: BTreeMap<(Digest, TextFormat), String>,
    bytes: usize,
}

impl Registry {
    /// Finds a version that has an id or a GUID, and that the caller may see. `subject` selects the
    /// context of an id. Ids never change their meaning, so most hits need no read of the topic.
    pub(crate) async fn find_schema(
        &self,
        caller: &Caller,
        key: SchemaKey,
        subject: &str,
    ) -> Result<(String, Version)> {
        let find = |state: &RegistryState| find_visible(state, caller, key, subject);
        if let Some(Ok(found)) = self.follower().read_memory(find) {
            // If the subject lacks the id, the topic may yet have it in another context.
            let is_context_known = subject.is_empty() || !context_of(subject).is_empty();
            if is_context_known || found.0 == subject || matches!(key, SchemaKey::Guid(_)) {
                return Ok(found);
            }
        }

        match self.follower().read(find).await {
            // Only a lookup in the current state is audited.
            Err(error) if error.code == RefusalCode::Forbidden => {
                let _ = caller.require_describe(&error.message);
                Err(RefusalCode::Forbidden.because(format!(
                    "{} needs an ACL for Describe on the topic of a subject that has this schema",
                    caller.client.principal.as_str()
                )))
            }
            result => result,
        }
    }

    /// Returns the versions that have an id, and that the caller may see.
    pub(crate) async fn versions_with_id(
        &self,
        caller: &Caller,
        id: i32,
        subject: &str,
        deleted: Deleted,
    ) -> Result<Vec<(String, i32)>> {
        let (subject, _) = self.find_schema(caller, SchemaKey::Id(id), subject).await?;
        self.follower()
            .read(|state| {
                let versions = state.versions_with_id(&(context_of(&subject).to_owned(), id));
                let visible = versions
                    .filter(|(name, v)| deleted.admits(v.is_deleted) && caller.may_describe(name));
                Ok(visible.map(|(name, version)| (name.to_owned(), version.number)).collect())
            })
            .await
    }

    /// Returns the ids of the schemas that reference a version, and that the caller may see.
    pub(crate) async fn referrers(
        &self,
        caller: &Caller,
        subject: &str,
        number: Option<i32>,
        deleted: Deleted,
    ) -> Result<BTreeSet<i32>> {
        self.follower()
            .read(|state| {
                let among = if number.is_some() { Deleted::Included } else { deleted };
                let (subject, version) = search_version(state, caller, subject, number, among)?;
                let referrers = state.referrers(&subject, version.number);
                let visible = referrers
                    .filter(|(name, v)| deleted.admits(v.is_deleted) && caller.may_describe(name));
                Ok(visible.map(|(_, version)| version.id).collect())
            })
            .await
    }

    /// Returns the ids that a GUID names, and that the caller may see.
    pub(crate) async fn ids_with_guid(&self, caller: &Caller, guid: Guid) -> Result<Vec<SchemaId>> {
        self.follower()
            .read(|state| {
                let mut ids = state.ids_with_guid(guid);
                ids.retain(|id| state.versions_with_id(id).any(|(s, _)| caller.may_describe(s)));
                Ok(ids)
            })
            .await
    }

    /// Finds a version by its number, or else the latest. Returns it with the subject that has it.
    pub(crate) async fn find_version(
        &self,
        caller: &Caller,
        subject: &str,
        number: Option<i32>,
        deleted: Deleted,
    ) -> Result<(String, Version)> {
        self.follower().read(|state| search_version(state, caller, subject, number, deleted)).await
    }

    /// Finds the latest version whose metadata has all these properties, each a name and a value.
    pub(crate) async fn latest_with_properties(
        &self,
        subject: &str,
        properties: &[(String, String)],
        deleted: Deleted,
    ) -> Result<Version> {
        let has_properties = |version: &&Version| {
            version.schema.content.parsed_metadata().is_some_and(|metadata| {
                properties
                    .iter()
                    .all(|(name, value)| metadata.property(name) == Some(value.as_str()))
            })
        };

        self.follower()
            .read(|state| {
                state.version(subject, None, deleted)?;
                let found = state.versions(subject, deleted).rfind(has_properties).cloned();
                found.ok_or_else(|| RefusalCode::NoSchema.because("Schema not found"))
            })
            .await
    }

    /// Returns a version as Confluent describes it, with its text in `format`.
    pub(crate) async fn version_json(
        &self,
        caller: &Caller,
        subject: &str,
        version: &Version,
        format: &str,
    ) -> Result<Value> {
        let mut json = json!(version.schema.content);
        json["subject"] = subject.into();
        json["version"] = version.number.into();
        json["id"] = version.id.into();
        json["schemaType"] = version.schema.content.schema_type.name().into();
        json["deleted"] = version.is_deleted.into();

        // A producer writes this GUID into records, whose consumers may call any node.
        let schema = &version.schema;
        let guid = if caller.is_upgrade_finalized() { schema.guid } else { schema.released_guid() };
        json["guid"] = guid.to_text().into();

        let content = &version.schema.content;
        let format = match (content.schema_type, format) {
            (SchemaType::Protobuf, "serialized") => TextFormat::Serialized,
            (SchemaType::Protobuf, _) if is_serialized_descriptor(&content.text) => {
                TextFormat::Printed
            }
            (SchemaType::Avro, "resolved") if !content.references.is_empty() => {
                TextFormat::Resolved
            }
            _ => return Ok(json),
        };
        match self.render(caller, subject, version, format).await {
            Ok(text) => json["schema"] = text.into(),
            // Clients may parse a descriptor that can't be printed here.
            Err(error) if format == TextFormat::Printed && !error.is_retriable() => {}
            Err(error) => return Err(error),
        }

        if let (TextFormat::Resolved, Some(fields)) = (format, json.as_object_mut()) {
            fields.remove("references");
        }
        Ok(json)
    }

    async fn render(
        &self,
        caller: &Caller,
        subject: &str,
        version: &Version,
        format: TextFormat,
    ) -> Result<String> {
        let has_references = !version.schema.content.references.is_empty();
        let _permit = if has_references { self.wait_to_resolve().await } else { None };
        let resolved = self.follower().read_memory(|state| state.resolve(subject, &version.schema));
        let resolved = resolved.ok_or_else(still_loading)??;
        if format == TextFormat::Resolved {
            for (reference, _) in &resolved.imports {
                caller.require_describe(&reference.subject)?;
            }
        }

        let key = (resolved.digest(), format);
        let cache = || self.rendered_texts().lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(text) = cache().by_source.get(&key) {
            return Ok(text.clone());
        }

        let job = || Job::Render(resolved.to_source(), format);
        let JobOutput::Text(text) = self.checker().run(&caller.client, job).await? else {
            return Err(unexpected_output());
        };

        let mut cache = cache();
        if cache.bytes + text.len() > RENDERED_BYTES_MAX {
            *cache = RenderedTexts::default();
        }
        cache.bytes += size_of_val(&key) + text.len();
        cache.by_source.insert(key, text.clone());
        Ok(text)
    }
}

/// Finds the version for [`Registry::find_version`].
fn search_version(
    state: &RegistryState,
    caller: &Caller,
    subject: &str,
    number: Option<i32>,
    deleted: Deleted,
) -> Result<(String, Version)> {
    let find = |name: String| {
        let version = state.version(&name, number, deleted)?.clone();
        Ok((name, version))
    };
    let found =
        subjects_to_search(state, caller, subject).into_iter().map(find).find(Result::is_ok);
    let (name, version) = found.unwrap_or_else(|| find(subject.to_owned()))?;

    check_stand_in(state, subject, &name, &version)?;
    Ok((name, version))
}

/// Returns the subject that a client means when it requests an id for `subject`. Another registry
/// counts ids per context, and its consumers name no context.
fn owner_of_id(state: &RegistryState, id: i32, subject: &str) -> String {
    let subject = alias_target(state, subject).unwrap_or_else(|| subject.to_owned());
    let has_id = |name: &String| state.version_with_id(name, id).is_some();
    if has_id(&subject) {
        return subject;
    }
    namesakes(state, &subject).into_iter().find(has_id).unwrap_or(subject)
}

/// Finds the version for [`Registry::find_schema`]. It prefers the latest one of `subject`. The
/// message of `Forbidden` is a subject, for the audit log.
fn find_visible(
    state: &RegistryState,
    caller: &Caller,
    key: SchemaKey,
    subject: &str,
) -> Result<(String, Version)> {
    let (owner, ids, name) = match key {
        SchemaKey::Id(id) => {
            let owner = owner_of_id(state, id, subject);
            let ids = vec![(context_of(&owner).to_owned(), id)];
            (owner, ids, id.to_string())
        }
        SchemaKey::Guid(guid) => {
            (subject.to_owned(), state.ids_with_guid(Guid(guid)), Guid(guid).to_text())
        }
    };

    // If the log gives an id two schemas, a GUID still names one of them.
    let has_key = |version: &Version| match key {
        SchemaKey::Id(_) => true,
        SchemaKey::Guid(guid) => version.schema.has_guid(Guid(guid)),
    };
    let holders =
        || ids.iter().flat_map(|id| state.versions_with_id(id)).filter(|(_, v)| has_key(v));
    let Some((first_subject, _)) = holders().next() else {
        return Err(RefusalCode::NoSchema.because(format!("Schema {name} not found")));
    };

    let own_ids = ids.iter().filter(|(context, _)| context == context_of(&owner));
    let own = own_ids.filter_map(|(_, id)| state.version_with_id(&owner, *id));
    let own = own.filter(|version| has_key(version)).map(|version| (owner.as_str(), version));

    let found = own.chain(holders()).find(|(name, _)| caller.may_describe(name));
    let (name, version) = found.ok_or_else(|| RefusalCode::Forbidden.because(first_subject))?;
    let latest = state.version_with_id(name, version.id).filter(|latest| has_key(latest));
    Ok((name.to_owned(), latest.unwrap_or(version).clone()))
}
