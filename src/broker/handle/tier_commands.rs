//! The commands that name the cluster's bucket, claim its prefix, and check its objects.

use std::rc::Rc;

use corelog_base::BucketLocation;
use corelog_rt::BoxFuture;

use crate::core::SCATTER_WAIT_MAX;
use crate::core::tier::{init, owner};
use crate::step::shard_requests;
use crate::{Broker, TierCheck, TierCheckProgress, TierCommandError};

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

    /// Starts or polls a check of a partition that this node leads, and waits up to a second for
    /// its end. After `NotLeader`, the caller must start a new check.
    pub fn check_tier(
        &self,
        check: TierCheck,
    ) -> BoxFuture<'static, Result<TierCheckProgress, TierCommandError>> {
        let core = Rc::clone(&self.0);
        Box::pin(async move {
            let group = core.view(|view| view.group_of(check.key))?;
            let owner = corelog_cluster::core_of(group, core.core_count);
            let request = shard_requests::TierCheck(Box::new(check));
            *core.call(owner, request, SCATTER_WAIT_MAX).await?
        })
    }

    /// Deletes the owner tokens of other clusters from the bucket, and returns their number. A
    /// cluster that still runs stores a new one before this cluster deletes any object.
    pub fn claim_tier(&self) -> BoxFuture<'static, Result<u32, TierCommandError>> {
        let core = Rc::clone(&self.0);
        Box::pin(async move { owner::claim_prefix(&core).await })
    }
}
