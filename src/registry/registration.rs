//! The operations on a client's schema: looking it up, checking it, registering it, importing it.

use std::sync::Arc;

use corelog_schema::{Strictness, context_of};

use crate::compatibility::{Candidate, Decision};
use crate::config::check_settings_apply;
use crate::contexts::{check_stand_in, subjects_to_search};
use crate::error::{RefusalCode, RegistryError, Result};
use crate::follower::still_loading;
use crate::inheritance::new_contract;
use crate::matching::{Requested, RequestedVersion, Search};
use crate::metadata::Metadata;
use crate::names::{check_name, is_context};
use crate::permissions::Caller;
use crate::records::{NewRecord, SettingKind};
use crate::schema::{Guid, Schema, SchemaContent};
use crate::service::Registry;
use crate::settings::{IMPORT, check_not_read_only, effective_value};
use crate::state::{Deleted, RegistryState, SchemaId, Version};
use crate::writer::{Change, WriteView};

/// The highest id that can be imported. Higher ones are left for new schemas.
const IMPORTED_ID_MAX: i32 = 2_000_000_000;
/// The most bytes of a new version's metadata and rules. Inheritance could exceed any request.
const CONTRACT_BYTES_MAX: usize = 1 << 20;

/// A request to register a schema.
pub(crate) struct Registration {
    /// Without a text, it stands for the latest version's schema with another contract.
    pub(crate) content: SchemaContent,
    pub(crate) requested: Requested,
    /// The GUID that an imported schema has had.
    pub(crate) guid: Option<Guid>,
    /// Whether compatibility is left unchecked.
    pub(crate) is_forced: bool,
}

/// Returns a missing job from a function that returns a [`Decision`] inside a result.
macro_rules! decided {
    ($decision:expr) => {
        match $decision {
            Ok(outcome) => outcome,
            Err(missing) => return Ok(Err(missing)),
        }
    };
}

impl Registry {
    /// Finds the version that equals a schema. Returns it with the subject that has it.
    pub(crate) async fn look_up(
        &self,
        caller: &Caller,
        subject: &str,
        content: SchemaContent,
        deleted: Deleted,
    ) -> Result<(String, Version)> {
        caller.require_describe(subject)?;
        let no_subject =
            || RefusalCode::NoSubject.because(format!("Subject '{subject}' not found."));
        let subjects = self.follower().read(|state| {
            let mut subjects = subjects_to_search(state, caller, subject);
            subjects.retain(|name| state.versions(name, deleted).next().is_some());
            if subjects.is_empty() { Err(no_subject()) } else { Ok(subjects) }
        });

        for name in subjects.await? {
            let search = async {
                let mut candidate = self.candidate(caller, &name, content.clone()).await?;
                self.find_equal(caller, &mut candidate, Search::LookUp(deleted)).await
            };
            match search.await {
                Ok(version) => {
                    let check =
                        |state: &RegistryState| check_stand_in(state, subject, &name, &version);
                    self.follower().read_memory(check).ok_or_else(still_loading)??;
                    return Ok((name, version));
                }
                Err(error) if name == subject || error.is_retriable() => return Err(error),
                // The next context may have the schema, or its references.
                Err(_) => {}
            }
        }
        Err(no_subject())
    }

    /// Returns why a schema is incompatible with a version, or with the whole subject if `against`
    /// is `None`. The inner `None` is the latest version.
    pub(crate) async fn check(
        &self,
        caller: &Caller,
        subject: &str,
        content: SchemaContent,
        against: Option<Option<i32>>,
    ) -> Result<Vec<String>> {
        caller.require_describe(subject)?;
        let mut candidate = self.candidate(caller, subject, content).await?;

        loop {
            let decision = self.follower().read(|state| {
                // A known schema would be registered without a check.
                let search = Search::Register(Requested::default());
                if against.is_none() && decided!(search.find(state, &candidate)).is_some() {
                    return Ok(Ok(()));
                }
                check_settings_apply(state, subject)?;
                decided!(candidate.validated(Strictness::New));

                let only = match against
                    .map(|number| state.version(subject, number, Deleted::Hidden))
                {
                    Some(Err(_)) if against == Some(None) => None,
                    Some(Err(error)) => return Err(RefusalCode::NoVersion.because(error.message)),
                    only => only.transpose()?,
                };
                candidate.check_compatible(state, only)
            });
            let Err(missing) = decision.await? else {
                return Ok(Vec::new());
            };

            let reasons = candidate.run(self.checker(), caller, missing).await?;
            if !reasons.is_empty() {
                return Ok(reasons);
            }
        }
    }

    /// Returns the version of a subject that has this schema, and adds one if there is none.
    pub(crate) async fn register(
        &self,
        caller: &Caller,
        subject: &str,
        request: Registration,
    ) -> Result<Version> {
        caller.require_describe(subject)?;
        let requested = request.requested;

        let content = self.complete_content(subject, &request).await?;
        let mut candidate = self.candidate(caller, subject, content).await?;
        match self.find_equal(caller, &mut candidate, Search::Register(requested)).await {
            Err(error) if error.is_miss() => {}
            known => return known,
        }

        caller.require(caller.image.new_version_operation(), subject)?;
        if requested.id.is_some() {
            caller.require_alter_cluster()?;
        }
        if request.is_forced {
            caller.require_alter_settings(subject)?;
        }
        check_name(subject)?;
        if is_context(subject) {
            return Err(RefusalCode::InvalidSubject.because("the subject's name is empty"));
        }

        // Concurrent writers of one subject would each outdate the checks of all others.
        let subject_lock = self.subject_lock(subject);
        let _turn = subject_lock.lock().await;
        loop {
            let decision = self.write(Some(caller), |view| {
                let decision = match requested.id {
                    Some(id) => decide_import(view, &candidate, id, &request)?,
                    None => decide_registration(view, &candidate, &request)?,
                };
                Ok(match decision {
                    Ok(Change { records, id, result }) => {
                        Change { records, id, result: Ok(result) }
                    }
                    Err(missing) => Change::new(Vec::new(), Err(missing)),
                })
            });
            let missing = match decision.await? {
                Ok(version) => return Ok(version),
                Err(missing) => missing,
            };

            let reasons = candidate.run(self.checker(), caller, missing).await?;
            if !reasons.is_empty() {
                return Err(RefusalCode::Incompatible.because(format!(
                    "The schema is incompatible with subject '{subject}': {}",
                    reasons.join("; ")
                )));
            }
        }
    }

    /// Returns the schema of a request, with the latest version's text if it has none.
    async fn complete_content(
        &self,
        subject: &str,
        request: &Registration,
    ) -> Result<SchemaContent> {
        if request.has_text() || request.requested.id.is_some() {
            return Ok(request.content.clone());
        }

        let latest = self.follower().read(|s| s.version(subject, None, Deleted::Hidden).cloned());
        let latest = match latest.await {
            Err(error) if error.is_miss() => return Err(empty_schema()),
            latest => latest?,
        };
        let SchemaContent { metadata, rule_set, .. } = request.content.clone();
        Ok(SchemaContent { metadata, rule_set, ..latest.schema.content.clone() })
    }

    async fn candidate<'a>(
        &self,
        caller: &Caller,
        subject: &'a str,
        content: SchemaContent,
    ) -> Result<Candidate<'a>> {
        if content.text.trim().is_empty() {
            return Err(empty_schema());
        }

        // The jobs for stored versions hold their references too.
        let has_references = |content: &SchemaContent| !content.references.is_empty();
        let has_stored_references = self.follower().read_memory(|state| {
            state.versions(subject, Deleted::Included).any(|v| has_references(&v.schema.content))
        });
        let new = |state: &RegistryState| Candidate::new(state, caller, subject, content.clone());
        if !has_references(&content) && has_stored_references == Some(false) {
            return new(&RegistryState::default());
        }

        let permit = self.wait_to_resolve().await;
        let candidate = self.follower().read(new).await;
        candidate.map(|candidate| candidate.with_permit(permit)).map_err(|error| {
            if !error.is_miss() {
                return error;
            }
            RefusalCode::InvalidSchema.because(format!("A reference is missing. {}", error.message))
        })
    }

    async fn find_equal(
        &self,
        caller: &Caller,
        candidate: &mut Candidate<'_>,
        search: Search,
    ) -> Result<Version> {
        loop {
            let decision = self.follower().read(|state| {
                let found = decided!(search.find(state, candidate)).cloned();
                found.map(Ok).ok_or_else(|| RefusalCode::NoSchema.because("Schema not found"))
            });
            match decision.await? {
                Ok(version) => return Ok(version),
                Err(missing) => drop(candidate.run(self.checker(), caller, missing).await?),
            }
        }
    }
}

impl Registration {
    fn has_text(&self) -> bool {
        !self.content.text.trim().is_empty()
    }
}

/// Decides on a registration in which the registry chooses the id.
fn decide_registration(
    view: &WriteView<'_>,
    candidate: &Candidate<'_>,
    request: &Registration,
) -> Result<Decision<Change<Version>>> {
    let (state, subject) = (view.state, candidate.subject);
    if let Some(known) = decided!(Search::Register(request.requested).find(state, candidate)) {
        return Ok(Ok(Change::new(Vec::new(), known.clone())));
    }

    check_not_read_only(state, subject)?;
    if effective_value(state, SettingKind::Mode, subject) == IMPORT {
        let message =
            format!("Subject '{subject}' is in the mode IMPORT, so a schema needs its id.");
        return Err(RefusalCode::NotPermitted.because(message));
    }
    check_settings_apply(state, subject)?;
    let number = next_version(state, subject)?;

    let earlier = decided!(candidate.find_equal(state, Deleted::Included, |_| true));
    decided!(candidate.validated(if earlier.is_some() {
        Strictness::Stored
    } else {
        Strictness::New
    }));
    let mut content = new_content(state, candidate, request, number)?;
    if !request.is_forced {
        decided!(candidate.check_compatible(state, None)?);
    }
    candidate.check_references(state)?;

    // A soft-deleted version gets its id back, unless it has other references or another contract.
    let contract_key = Schema::new(content.clone(), None).contract_key;
    let has_contract = |version: &Version| version.schema.contract_key == contract_key;
    let earlier = decided!(candidate.find_equal(state, Deleted::Included, has_contract));
    if let Some(earlier) = earlier.filter(|v| v.schema.content.has_references_of(&content)) {
        content = earlier.schema.content.clone();
    }

    let schema = schema_to_store(state, subject, content);
    let is_same = |earlier: &&Version| earlier.schema.digest == schema.digest;
    let known_id = earlier.filter(is_same).map(|earlier| earlier.id);
    let id = match known_id.or(state.id_of(context_of(subject), &schema.digest).map(|id| id.1)) {
        Some(id) => id,
        None => view.new_id()?,
    };
    let version = Version { number, id, is_deleted: false, schema };
    add_version(state, subject, version, id.max(state.highest_id())).map(Ok)
}

/// Returns a candidate's schema with the contract that it gets as the version `number`.
///
/// # Errors
/// If the request was made for another state of the subject, or the contract can't be stored.
fn new_content(
    state: &RegistryState,
    candidate: &Candidate<'_>,
    request: &Registration,
    number: i32,
) -> Result<SchemaContent> {
    let (subject, version) = (candidate.subject, request.requested.version);
    if matches!(version, RequestedVersion::Number(wanted) if wanted != number) {
        return Err(RefusalCode::InvalidSchema.because(format!("the next version is {number}")));
    }

    let sent = candidate.content();
    let latest = state.versions(subject, Deleted::Hidden).next_back().map(|v| &v.schema.content);
    let is_latest = latest.is_some_and(|l| l.text == sent.text && l.has_references_of(sent));
    if !request.has_text() && !is_latest {
        return Err(RefusalCode::InvalidSchema.because("the latest version has changed: try again"));
    }

    let mut content = candidate.canonical_content();
    let mut contract = new_contract(state, subject, &content)?;
    if version != RequestedVersion::Any || contract.metadata.iter().any(Metadata::has_version) {
        contract.metadata.get_or_insert_default().set_version(number);
    }
    content.set_contract(&contract);

    if content.metadata.text_bytes() + content.rule_set.text_bytes() > CONTRACT_BYTES_MAX {
        return Err(RefusalCode::TooLarge.because(format!(
            "with all that they inherit, metadata and rules may have {CONTRACT_BYTES_MAX} bytes"
        )));
    }
    Ok(content)
}

/// Decides on a registration with the caller's id, which skips the check of compatibility.
fn decide_import(
    view: &WriteView<'_>,
    candidate: &Candidate<'_>,
    id: i32,
    request: &Registration,
) -> Result<Decision<Change<Version>>> {
    let (state, subject) = (view.state, candidate.subject);
    let refuse = |message: String| Err(RefusalCode::NotPermitted.because(message));
    if effective_value(state, SettingKind::Mode, subject) != IMPORT {
        return refuse(format!(
            "Subject '{subject}' is not in the mode IMPORT, so it takes no id."
        ));
    }
    if id > IMPORTED_ID_MAX {
        return refuse(format!("An imported id is at most {IMPORTED_ID_MAX}."));
    }

    let key = (context_of(subject).to_owned(), id);
    let to_store = |content: SchemaContent| {
        let schema = Arc::new(Schema::new(content, None));
        let stored = stored_schema(state, &key, &schema);
        stored.unwrap_or_else(|| new_schema(state, subject, &schema, request.guid))
    };
    let known_meaning = state.meaning_of_id(&key);
    let is_other = |schema: &Arc<Schema>| {
        known_meaning.is_some_and(|known| known != state.meaning(subject, schema))
    };

    // An import keeps its text, and so its GUID, unless the id was given to its canonical spelling.
    let mut schema = to_store(candidate.content().clone());
    if is_other(&schema) {
        decided!(candidate.validated(Strictness::Stored));
        schema = to_store(candidate.canonical_content());
    }
    if is_other(&schema) {
        return refuse(format!("The id {id} names another schema, or did before it was deleted."));
    }

    let number = match request.requested.version {
        RequestedVersion::Number(number) => Some(number),
        RequestedVersion::Any | RequestedVersion::Latest => None,
    };
    let mut own = state.versions(subject, Deleted::Included);
    let existing = match number {
        Some(number) => own.find(|version| version.number == number),
        None => own.rfind(|version| version.id == id && !version.is_deleted),
    };
    match existing {
        Some(version) if version.id != id => {
            return refuse(format!("Version {} of '{subject}' has another id.", version.number));
        }
        Some(version) if !version.is_deleted => {
            return Ok(Ok(Change::new(Vec::new(), version.clone())));
        }
        _ => {}
    }

    decided!(candidate.validated(Strictness::Stored));
    candidate.check_references(state)?;
    let number = number.map_or_else(|| next_version(state, subject), Ok)?;

    // The registry that gave this id has probably given the following ones too.
    let highest_id = if id > state.highest_id() { view.skip_ids(id) } else { state.highest_id() };
    let version = Version { number, id, is_deleted: false, schema };
    add_version(state, subject, version, highest_id).map(Ok)
}

/// Returns the change that stores a version, and the id above which new ones continue.
fn add_version(
    state: &RegistryState,
    subject: &str,
    version: Version,
    highest_id: i32,
) -> Result<Change<Version>> {
    if let Some((context, id)) = state.conflicts().first() {
        return Err(conflict_error(context, *id));
    }
    state.check_room(version.schema.bytes())?;

    let Version { number, id, .. } = version;
    let context = context_of(subject);
    let mut records = Vec::new();
    if !context.is_empty() && !state.has_context_record(context) {
        records.push(NewRecord::context(context));
    }
    records.push(NewRecord::version(subject, number, id, &version.schema, false));
    records.push(NewRecord::highest_id(highest_id));
    Ok(Change { records, id, result: version })
}

/// Returns the error with which new versions are refused while an id has two schemas.
pub(crate) fn conflict_error(context: &str, id: i32) -> RegistryError {
    RefusalCode::NotPermitted.because(format!(
        "the registry takes no new versions, because its topic gives the id {context}{id} two \
         schemas: GET /schemas/ids/{id}/versions?deleted=true names them, so delete the wrong ones \
         permanently"
    ))
}

fn next_version(state: &RegistryState, subject: &str) -> Result<i32> {
    let last = state.last_version_number(subject);
    last.checked_add(1)
        .ok_or_else(|| RefusalCode::InvalidVersion.because("all versions are used up"))
}

fn empty_schema() -> RegistryError {
    RefusalCode::InvalidSchema.because("the schema is empty")
}

/// Returns the stored schema with this content, or else a new one.
fn schema_to_store(state: &RegistryState, subject: &str, content: SchemaContent) -> Arc<Schema> {
    let schema = Arc::new(Schema::new(content, None));
    let stored_id = state.id_of(context_of(subject), &schema.digest);
    let stored = stored_id.and_then(|id| stored_schema(state, &id, &schema));
    stored.unwrap_or_else(|| new_schema(state, subject, &schema, None))
}

/// Returns the schema that has an id, if it equals `schema`.
fn stored_schema(state: &RegistryState, id: &SchemaId, schema: &Schema) -> Option<Arc<Schema>> {
    let mut stored = state.versions_with_id(id).map(|(_, version)| &version.schema);
    stored.find(|stored| stored.digest == schema.digest).cloned()
}

/// Returns a schema with the first GUID that has never meant anything else: the `wanted` one, or
/// Confluent's. That covers neither the type nor what the references name, and MD5 has known
/// collisions.
fn new_schema(
    state: &RegistryState,
    subject: &str,
    schema: &Arc<Schema>,
    wanted: Option<Guid>,
) -> Arc<Schema> {
    let meaning = state.meaning(subject, schema);
    let is_free = |guid: &Guid| state.meaning_of_guid(*guid).is_none_or(|other| other == meaning);
    let free = wanted.into_iter().chain([schema.guid]).find(is_free);
    let guid = free.unwrap_or_else(|| Guid::from_digest(&meaning));

    // Version 0.6 takes the plain GUID, unless the record states another one.
    let is_implied = guid == schema.guid && schema.second_guid.is_none();
    Arc::new(Schema::new(schema.content.clone(), (!is_implied).then_some(guid)))
}
