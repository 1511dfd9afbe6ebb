//! Plans changes of users, ACLs and quotas.

use super::cluster::require_feature_level;
use crate::record::{LEVEL_OF_POLICY, MetadataRecord};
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
    check_policy_level(image)?;
    if let PolicyRequest::AlterQuotas { changes, .. } = request {
        changes[part].check_level(image.feature_level())?;
    }
    let changes = request.plan(image.policy(), part)?;
    Ok(changes.into_iter().map(MetadataRecord::Policy).collect())
}

/// Checks that the cluster's feature level supports users, ACLs and quotas.
///
/// # Errors
/// `FeatureLevelTooLow` while a node may run a release without them.
pub fn check_policy_level(image: &MetadataImage) -> Result<(), Error> {
    require_feature_level(image, LEVEL_OF_POLICY, "users, ACLs and quotas")
}

#[cfg(test)]
#[path = "policy_test.rs"]
mod tests;
