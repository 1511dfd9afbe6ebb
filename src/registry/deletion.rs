//! Deletes versions and subjects. A soft deletion hides them, and their ids still resolve. A
//! permanent deletion must follow a soft one.

use std::collections::BTreeSet;

use corelog_cluster::AclOperation;
use corelog_schema::context_of;
use serde_json::json;

use crate::error::{RefusalCode, Result};
use crate::permissions::Caller;
use crate::records::{NewRecord, RecordKey, SettingKind};
use crate::service::Registry;
use crate::settings::check_not_read_only;
use crate::state::{Deleted, RegistryState, Version};
use crate::writer::Change;

/// The most versions that one batch deletes permanently.
const VERSIONS_PER_BATCH_MAX: usize = 1000;
/// The most deleted ids whose schemas are remembered, so that no import can give them another one.
const DELETED_IDS_MAX: usize = 100_000;

/// How far a deletion goes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deletion {
    Soft,
    Permanent,
}

impl Registry {
    /// Deletes a version, or the latest if `number` is `None`. Returns its number.
    pub(crate) async fn delete_version(
        &self,
        caller: &Caller,
        subject: &str,
        number: Option<i32>,
        deletion: Deletion,
    ) -> Result<i32> {
        caller.require(AclOperation::Delete, subject)?;

        // The latest is chosen once. Otherwise a repeated attempt would delete the one before it.
        let latest_among =
            if deletion == Deletion::Soft { Deleted::Hidden } else { Deleted::Included };
        let number = match number {
            Some(number) => number,
            None => {
                self.write(Some(caller), |view| {
                    Ok(Change::new(
                        Vec::new(),
                        view.state.version(subject, None, latest_among)?.number,
                    ))
                })
                .await?
            }
        };

        self.write(Some(caller), |view| {
            let records = delete_version(view.state, subject, number, deletion)?;
            Ok(Change::new(records, number))
        })
        .await
    }

    /// Deletes all versions of a subject, and returns their numbers.
    pub(crate) async fn delete_subject(
        &self,
        caller: &Caller,
        subject: &str,
        deletion: Deletion,
    ) -> Result<Vec<i32>> {
        caller.require(AclOperation::Delete, subject)?;
        if deletion == Deletion::Soft {
            return self.write(Some(caller), |view| hide_subject(view.state, subject)).await;
        }

        let mut numbers = BTreeSet::new();
        loop {
            let (found, is_last) =
                self.write(Some(caller), |view| purge_subject(view.state, subject)).await?;
            numbers.extend(found);
            if is_last {
                return Ok(Vec::from_iter(numbers));
            }
        }
    }
}

pub(crate) fn delete_version(
    state: &RegistryState,
    subject: &str,
    number: i32,
    deletion: Deletion,
) -> Result<Vec<NewRecord>> {
    let version = state.version(subject, Some(number), Deleted::Included)?;
    check_not_read_only(state, subject)?;
    match (deletion, version.is_deleted) {
        (Deletion::Soft, true) => Err(RefusalCode::VersionIsDeleted.because(format!(
            "Version {number} of '{subject}' is soft-deleted. Add permanent=true to remove it."
        ))),
        (Deletion::Permanent, false) => Err(RefusalCode::VersionIsNotDeleted
            .because(format!("Version {number} of '{subject}' must be soft-deleted first."))),
        (Deletion::Soft, false) => {
            check_unreferenced(state, subject, &[version], deletion)?;
            Ok(vec![NewRecord::version(subject, number, version.id, &version.schema, true)])
        }
        (Deletion::Permanent, true) => {
            check_unreferenced(state, subject, &[version], deletion)?;
            Ok(purge_versions(state, subject, &[version]))
        }
    }
}

/// Decides on the soft deletion of a subject. Its level stays, so that it holds for new versions.
pub(crate) fn hide_subject(state: &RegistryState, subject: &str) -> Result<Change<Vec<i32>>> {
    let last = state.version(subject, None, Deleted::Included)?.number;
    check_not_read_only(state, subject)?;
    let versions = Vec::from_iter(state.versions(subject, Deleted::Hidden));
    if versions.is_empty() {
        return Err(RefusalCode::SubjectIsDeleted.because(format!(
            "Subject '{subject}' is soft-deleted. Add permanent=true to remove it."
        )));
    }
    check_unreferenced(state, subject, &versions, Deletion::Soft)?;

    // Compaction keeps only this record of its key, so it must also cover what earlier ones did.
    let key = RecordKey::DeleteSubject(subject.to_owned());
    let mut records = state.tombstones_of_cleared(subject);
    records.push(NewRecord::new(&key, &json!({ "subject": subject, "version": last })));
    Ok(Change::new(records, versions.iter().map(|version| version.number).collect()))
}

/// Decides on one batch of a subject's permanent deletion. Its result has the numbers of all
/// versions, and whether the batch is the last.
pub(crate) fn purge_subject(
    state: &RegistryState,
    subject: &str,
) -> Result<Change<(Vec<i32>, bool)>> {
    state.version(subject, None, Deleted::Included)?;
    check_not_read_only(state, subject)?;
    if state.versions(subject, Deleted::Hidden).next().is_some() {
        let message = format!("Subject '{subject}' must be soft-deleted first.");
        return Err(RefusalCode::SubjectIsNotDeleted.because(message));
    }
    let versions = Vec::from_iter(state.versions(subject, Deleted::Included));
    check_unreferenced(state, subject, &versions, Deletion::Permanent)?;

    // The newest go first, because they may reference older ones.
    let kept_count = versions.len().saturating_sub(VERSIONS_PER_BATCH_MAX);
    let records = purge_versions(state, subject, &versions[kept_count..]);

    let numbers = versions.iter().map(|version| version.number).collect();
    Ok(Change::new(records, (numbers, kept_count == 0)))
}

/// Returns the records that remove versions, and that keep their ids from being given again.
/// The subject's settings go with its last version.
fn purge_versions(state: &RegistryState, subject: &str, versions: &[&Version]) -> Vec<NewRecord> {
    let context = context_of(subject);
    let mut records = vec![NewRecord::highest_id(state.highest_id())];

    for version in versions {
        records.extend(state.tombstones(&RecordKey::Version(subject.to_owned(), version.number)));
        if state.deleted_id_count() < DELETED_IDS_MAX {
            let meaning = state.meaning(subject, &version.schema);
            records.push(NewRecord::deleted_id(context, version.id, version.schema.guid, &meaning));
        }
    }

    let is_emptied = state.versions(subject, Deleted::Included).nth(versions.len()).is_none();
    for kind in [SettingKind::Config, SettingKind::Mode] {
        if is_emptied && state.setting(kind, subject).is_some() {
            records.extend(state.tombstones(&RecordKey::Setting(kind, subject.to_owned())));
        }
    }
    records
}

/// Fails if a version that stays references one of `versions`, which are in ascending order.
///
/// A soft-deleted version also prevents a permanent deletion. Its id still resolves, and a new
/// version with the same number would change what that id means.
fn check_unreferenced(
    state: &RegistryState,
    subject: &str,
    versions: &[&Version],
    deletion: Deletion,
) -> Result<()> {
    let stays = |(name, referrer): (&str, &Version)| {
        let is_included = name == subject
            && versions.binary_search_by_key(&referrer.number, |version| version.number).is_ok();
        !is_included && (deletion == Deletion::Permanent || !referrer.is_deleted)
    };

    match versions.iter().find(|version| state.referrers(subject, version.number).any(stays)) {
        None => Ok(()),
        Some(Version { number, .. }) => Err(RefusalCode::Referenced.because(format!(
            "Other schemas reference version {number} of '{subject}', so delete those first. \
             GET /subjects/SUBJECT/versions/{number}/referencedby?deleted=true has their ids."
        ))),
    }
}
