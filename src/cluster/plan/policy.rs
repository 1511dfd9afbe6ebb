//! Plans changes of users, ACLs and quotas.

use super::cluster::check_formed;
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
    check_formed(image, "users, ACLs and quotas")?;
    let changes = request.plan(image.policy(), part)?;
    Ok(changes.into_iter().map(MetadataRecord::Policy).collect())
}

#[cfg(test)]
#[path = "policy_test.rs"]
mod tests;
