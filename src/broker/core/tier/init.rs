//! The broker's side of `corelog tier init`.
//!
//! The location is committed last. An interrupted command leaves at most probes and a token that
//! the metadata already has, and a repeat takes neither for a sign of another cluster.

use std::rc::Rc;

use corelog_base::BucketLocation;
use corelog_cluster::{OwnerToken, TierChange, check_formed};
use corelog_tier::{
    ListDepth, ListRequest, OWNER_DIRECTORY, PROBE_KEY, owner_key, parse_owner_key,
};

use super::cluster_prefix::{ClusterPrefix, PrefixResult};
use crate::core::core::Core;
use crate::core::permit::wait_for_permit;
use crate::{Error, TierCommandError};

/// Makes `location` the cluster's: see [`crate::Tiering::init`].
pub(super) async fn init_location(core: &Rc<Core>, location: BucketLocation) -> PrefixResult<()> {
    wait_for_permit(core).await?;
    core.view(|view| check_formed(view.image, "tiered topics")).map_err(Error::Cluster)?;

    let prefix = ClusterPrefix::candidate(core, location);
    prefix.require_writable()?;

    // This request has no retries, so that a wrong endpoint is reported quickly.
    let first_request = ListRequest {
        directory: OWNER_DIRECTORY.into(),
        depth: ListDepth::Children,
        continuation: None,
    };
    prefix.bucket.list(first_request).await?;

    match &prefix.recorded_location {
        Some(recorded) if *recorded == prefix.location => return prefix.probe().await,
        Some(recorded) => {
            require_own_token(&prefix, recorded).await?;
            prefix.probe().await?;
        }
        None => {
            require_unused(&prefix).await?;
            prefix.probe().await?;
            reserve(&prefix).await?;
        }
    }

    prefix.commit(TierChange::SetLocation(prefix.location.clone())).await?;
    tracing::info!("tiered storage uses {}", prefix.location);
    Ok(())
}

/// Refuses a prefix with any object that is not from an earlier attempt of this cluster.
async fn require_unused(prefix: &ClusterPrefix<'_>) -> PrefixResult<()> {
    let is_foreign = |key: &str| match parse_owner_key(key) {
        Some(token) => !prefix.own_tokens().contains(&OwnerToken(token)),
        // Consoles create a folder as an empty object.
        None => !(["", OWNER_DIRECTORY].contains(&key) || key.starts_with(PROBE_KEY)),
    };

    let listing = prefix.list("", ListDepth::Recursive);
    match listing.find_key(is_foreign).await? {
        None => Ok(()),
        Some(key) => Err(TierCommandError::Refused(format!(
            "{} is in use, because it has the object {key:?}: name an empty prefix. \
             `corelog tier restore` brings back the topics of an earlier cluster",
            prefix.location
        ))),
    }
}

/// Stores this cluster's token in an unused prefix. Of two clusters that do so at the same time, at
/// least one finds the other's token, and withdraws its own.
async fn reserve(prefix: &ClusterPrefix<'_>) -> PrefixResult<()> {
    let token = prefix.newest_token().await?;
    prefix.store_token(token).await?;

    let outcome = require_unused(prefix).await;
    if let Err(TierCommandError::Refused(_)) = outcome {
        // The objects are this cluster's own if a concurrent command has set the location.
        prefix.confirm_metadata().await?;
        prefix.delete_tokens(&[token]).await?;
    }
    outcome
}

/// Refuses a further location unless it has one of this cluster's tokens, as it does if it is a
/// copy of the `recorded` one or another address of it.
async fn require_own_token(
    prefix: &ClusterPrefix<'_>,
    recorded: &BucketLocation,
) -> PrefixResult<()> {
    let stored = prefix.stored_tokens().await?;
    let own = prefix.own_tokens();
    if own.iter().any(|token| stored.contains(token)) {
        return Ok(());
    }

    let key = owner_key(prefix.newest_token().await?.0);
    Err(TierCommandError::Refused(format!(
        "this cluster already uses {recorded}, and {} has none of its owner tokens: to move there, \
         first transfer all objects, and last the empty object {key}. After the move, transfer the \
         objects that were uploaded meanwhile",
        prefix.location
    )))
}
