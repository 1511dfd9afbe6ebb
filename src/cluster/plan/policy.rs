//! Changes of users, ACLs and quotas.

use super::cluster::require_level;
use crate::record::{LEVEL_OF_POLICY, Record};
use crate::{Error, Image, PolicyRequest};

/// The records for one part of a request.
///
/// # Errors
/// `LevelTooLow`; `PolicyViolation` at a bound of the cluster; what the part's own checks say.
///
/// # Panics
/// If the request has no such part.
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

/// # Errors
/// `LevelTooLow` while a node may run a version that knows neither users nor ACLs nor quotas.
pub fn check_policy_level(image: &Image) -> Result<(), Error> {
    require_level(image, LEVEL_OF_POLICY, "users, ACLs and quotas")
}

#[cfg(test)]
#[path = "policy_test.rs"]
mod tests;
