//! The commands that name the cluster's bucket, and claim its prefix.

use std::rc::Rc;

use corelog_base::BucketLocation;
use corelog_rt::BoxFuture;

use crate::core::tier::{init, owner};
use crate::{Broker, TierCommandError};

impl Broker {
    /// Probes a location with this node's credentials, and makes it the cluster's. The first
    /// location must be unused, and a later one must have one of this cluster's owner tokens.
    ///
    /// The call is cancel-safe: it can be repeated on any node, wherever it was interrupted.
    pub fn init_tier(
        &self,
        location: BucketLocation,
    ) -> BoxFuture<'static, Result<(), TierCommandError>> {
        let core = Rc::clone(&self.0);
        Box::pin(async move { init::init_location(&core, location).await })
    }

    /// Deletes the owner tokens of other clusters from the bucket, and returns their number. A
    /// cluster that still runs stores a new one before this cluster deletes any object.
    pub fn claim_tier(&self) -> BoxFuture<'static, Result<u32, TierCommandError>> {
        let core = Rc::clone(&self.0);
        Box::pin(async move { owner::claim_prefix(&core).await })
    }
}
