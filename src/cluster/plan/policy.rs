//! Plans changes of users, ACLs and quotas.

use super::cluster::check_formed;
use crate::image::is_machine_key;
use crate::policy::PolicyChange;
use crate::record::MetadataRecord;
use crate::{Error, MetadataImage, PolicyRequest};

/// Returns the records for the element with the index `part` of a request about users, ACLs or
/// quotas.
///
/// # Errors
/// `FeatureLevelTooLow`, `PolicyViolation` if a limit of the cluster is reached, or the element's
/// validation error.
///
/// # Panics
/// If `part` is out of range.
pub fn plan_policy(
    image: &MetadataImage,
    request: &PolicyRequest,
    part: usize,
) -> Result<Vec<MetadataRecord>, Error> {
    let changes = request.plan(image.policy(), part);
    // The first partitions may be placed before the cluster has formed, so the machines come first.
    let is_machine = |change: &PolicyChange| matches!(change, PolicyChange::Entry(entry) if is_machine_key(&entry.key));
    if !changes.as_deref().is_ok_and(|changes| matches!(changes, [only] if is_machine(only))) {
        check_formed(image, "users, ACLs and quotas")?;
    }

    let changes = changes?;
    Ok(changes.into_iter().map(MetadataRecord::Policy).collect())
}

#[cfg(test)]
#[path = "policy_test.rs"]
mod tests;
