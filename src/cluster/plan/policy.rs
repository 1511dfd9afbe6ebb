//! Plans changes of users, ACLs and quotas.

use super::cluster::require_level;
use crate::record::{LEVEL_OF_POLICY, Record};
use crate::{Error, Image, PolicyRequest};

/// Returns the records for the element with the index `part` of a request about users, ACLs or
/// quotas.
///
/// # Errors
/// `LevelTooLow`, `PolicyViolation` if a limit of the cluster is reached, or the element's
/// validation error.
///
/// # Panics
/// If `part` is out of range.
pub fn plan_policy(
    image: &Image,
    request: &PolicyRequest,
    part: usize,
) -> Result<Vec<Record>, Error> {
    check_policy_level(image)?;
    if let PolicyRequest::AlterQuotas { changes, .. } = request {
        changes[part].check_level(image.level())?;
    }
    let changes = request.plan(image.policy(), part)?;
    Ok(changes.into_iter().map(Record::Policy).collect())
}

/// Checks that the cluster's feature level supports users, ACLs and quotas.
///
/// # Errors
/// `LevelTooLow` while a node may run a release without them.
pub fn check_policy_level(image: &Image) -> Result<(), Error> {
    require_level(image, LEVEL_OF_POLICY, "users, ACLs and quotas")
}

#[cfg(test)]
#[path = "policy_test.rs"]
mod tests;
