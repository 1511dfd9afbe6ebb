//! Changes of the metadata, sent to the core that owns it.

use std::time::Duration;

use corelog_base::{ProducerEpoch, ProducerId};
use corelog_cluster::{
    MirrorRequest, PolicyRequest, check_mirror_level, check_pair_level, check_policy_level,
};

use super::file;
use crate::api::Quorum;
use crate::api::admin::{AdminReply, AdminRequest};
use crate::core::{controller, hold_lease, wait_for_permit};
use crate::{Broker, Error, Outcomes, Result};

/// How long a block of producer ids may take to commit.
const IDS_WAIT_MAX: Duration = Duration::from_secs(10);

impl Broker {
    /// Asks the metadata's leader, whichever node has it, and waits at most `limit` until the change
    /// is committed and served by every core of this node. After a timeout it may still happen.
    ///
    /// A node that registers itself also reports what its configuration file says.
    pub async fn admin(&self, request: AdminRequest, limit: Duration) -> Result<AdminReply> {
        let own = match &request {
            AdminRequest::RegisterNode { node, .. } if node.id == self.0.node => {
                Some(node.incarnation)
            }
            _ => None,
        };
        self.check_level(request.content()).await?;
        let reply = controller::admin(&self.0, request, limit).await?;
        if let Some(incarnation) = own {
            file::report(&self.0, incarnation).await;
        }
        Ok(reply)
    }

    /// [`Broker::admin`] for users, ACLs and quotas. It gives one outcome per part of the request.
    pub async fn change_policy(&self, request: PolicyRequest, limit: Duration) -> Outcomes<()> {
        let count = request.part_count();
        match self.admin(AdminRequest::Policy(request), limit).await {
            Ok(AdminReply::Done(outcomes)) => outcomes,
            Ok(_) => unreachable!("changes are answered as done"),
            Err(error) => vec![Err(error); count],
        }
    }

    /// The controller may run a version that can't read the request, so this node refuses it.
    async fn check_level(&self, request: &AdminRequest) -> Result<()> {
        let check = match request {
            AdminRequest::Policy(_) => check_policy_level,
            AdminRequest::Mirror(parts) if parts.iter().any(MirrorRequest::is_about_pair) => {
                check_pair_level
            }
            AdminRequest::Mirror(_) => check_mirror_level,
            _ => return Ok(()),
        };
        if self.image(check).is_err() {
            // The upgrade may just have been finalized through another node.
            self.catch_up_metadata().await;
        }
        self.image(check).map_err(Error::Cluster)
    }

    /// The metadata's replicas, as their leader sees them.
    pub async fn quorum(&self) -> Result<Quorum> {
        controller::quorum(&self.0).await
    }

    /// Waits two seconds at most until this node has the metadata that its controller has committed. False if there is
    /// no controller, or this node doesn't get there in time.
    pub async fn catch_up_metadata(&self) -> bool {
        controller::knows_all_topics(&self.0).await
    }

    /// The same, and a quorum confirms that no other controller knows more. It is for callers that are about to store a
    /// default for good. Without a controller it fails at once.
    pub async fn confirm_metadata(&self) -> bool {
        self.catch_up_metadata().await && wait_for_permit(&self.0).await.is_ok()
    }

    /// For callers that store or compare the id of a topic that a client has named. True if no name in this core's image
    /// had gone to a newer topic at the call. It asks nobody while the core has a lease, and is false without a
    /// controller quorum.
    pub async fn confirm_names(&self) -> bool {
        hold_lease(&self.0).await
    }

    /// An id for an idempotent producer, with epoch 0. Ids come from blocks that this core
    /// reserves, so most calls wait for nothing; an id is given once, ever.
    pub async fn producer_id(&self) -> Result<(ProducerId, ProducerEpoch)> {
        // The client may take its id to the other cluster, which drops the batches of a known id as repeated ones. So it
        // gets one that no block reaches. A refusal here could not tell it why, as that of its first batch does.
        if super::produce::write_refusal(&self.0).is_some() {
            let id = i64::MAX - (self.0.rt.random() >> 2).cast_signed();
            return Ok((ProducerId(id), ProducerEpoch(0)));
        }
        loop {
            if let Some(id) = self.0.producer_ids.with(|ids| ids.next()) {
                return Ok((id, ProducerEpoch(0)));
            }
            let block = self.admin(AdminRequest::ReserveProducerIds, IDS_WAIT_MAX);
            let AdminReply::ProducerIds(block) = block.await? else {
                unreachable!("a reservation is answered by a block")
            };
            self.0.producer_ids.with(|ids| ids.add(block));
        }
    }
}
