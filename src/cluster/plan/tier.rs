//! Plans changes to the metadata of tiered storage.

use corelog_base::BucketLocation;

use super::cluster::check_formed;
use crate::{Error, ErrorKind, MetadataImage, MetadataRecord, TierChange};

/// A node's request to change the metadata of tiered storage, after it has examined the bucket. A
/// repeated request changes nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TierRequest {
    /// The cluster's location at the time when the node decided on the change.
    pub expected_location: Option<BucketLocation>,
    pub change: TierChange,
}

/// Returns the record for a request, or none if its change is already in effect.
///
/// # Errors
/// `FeatureLevelTooLow`, or `Conflict` if the cluster's location is not the expected one.
pub fn plan_tier(
    image: &MetadataImage,
    request: &TierRequest,
) -> Result<Vec<MetadataRecord>, Error> {
    check_formed(image, "tiered topics")?;

    let is_in_effect = match &request.change {
        TierChange::SetLocation(location) => image.tier_location() == Some(location),
        TierChange::AddOwnerToken(token) => image.owner_tokens().contains(token),
        TierChange::ForgetDeletedTopic(topic) => !image.is_deleted_tiered_topic(*topic),
    };
    if is_in_effect {
        return Ok(Vec::new());
    }

    if image.tier_location() != request.expected_location.as_ref() {
        let message = "another command has changed the cluster's bucket: see `corelog tier status`";
        return Err(Error::new(ErrorKind::Conflict, message));
    }
    Ok(vec![MetadataRecord::Tier(request.change.clone())])
}

#[cfg(test)]
#[path = "tier_test.rs"]
mod tests;
