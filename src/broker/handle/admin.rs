//! Changes and confirms the metadata through the controller, and assigns producer ids.

use std::time::Duration;

use corelog_base::{ProducerEpoch, ProducerId, TypedRequest};
use corelog_cluster::PolicyRequest;

use super::config_file;
use crate::api::admin::AdminRequest;
use crate::api::{QuorumStatus, admin_requests};
use crate::core::{controller, ensure_name_lease, wait_for_permit};
use crate::{Broker, Outcomes, Result};

/// How long a block of producer ids may take to commit.
const PRODUCER_IDS_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long the end of a transaction waits for such a block. Most elections are shorter.
const SPARE_PRODUCER_ID_WAIT_MAX: Duration = Duration::from_secs(2);

impl Broker {
    /// Sends a metadata change to the controller, on whichever node it runs. Waits at most
    /// `wait_max` until the change is committed and every core of this node has applied it. After a
    /// timeout, the change may still take effect.
    ///
    /// A node that registers itself also reports the cluster-wide settings in its configuration
    /// file.
    pub async fn admin<R: TypedRequest<AdminRequest>>(
        &self,
        request: R,
        wait_max: Duration,
    ) -> Result<R::Reply> {
        let request = request.into_enum();
        let local_incarnation = match &request {
            AdminRequest::RegisterNode { node, .. } if node.id == self.0.node => {
                Some(node.incarnation)
            }
            _ => None,
        };

        let reply = controller::send_admin_request(&self.0, request, wait_max).await?;

        if let Some(incarnation) = local_incarnation {
            config_file::report_settings(&self.0, incarnation).await;
        }
        Ok(R::unpack_reply(reply))
    }

    /// Changes users, ACLs or quotas through [`Broker::admin`]. Returns one outcome per part of the
    /// request.
    pub async fn change_policy(&self, request: PolicyRequest, wait_max: Duration) -> Outcomes<()> {
        let part_count = request.part_count();
        match self.admin(admin_requests::Policy(request), wait_max).await {
            Ok(outcomes) => outcomes,
            Err(error) => vec![Err(error); part_count],
        }
    }

    /// Requests the state of the controller quorum from the controller.
    pub async fn describe_quorum(&self) -> Result<QuorumStatus> {
        controller::describe_quorum(&self.0).await
    }

    /// Waits at most two seconds until this node has applied the metadata that its controller has
    /// committed. Returns `false` if there is no controller, or on a timeout.
    pub async fn catch_up_metadata(&self) -> bool {
        controller::ensure_current_metadata(&self.0).await
    }

    /// Catches up with the metadata, and confirms by a quorum read that no newer controller has
    /// more. Returns `false` if that fails, and at once without a controller.
    ///
    /// Use it before an irreversible decision, such as storing a default.
    pub async fn confirm_metadata(&self) -> bool {
        if !self.catch_up_metadata().await {
            return false;
        }

        wait_for_permit(&self.0).await.is_ok()
    }

    /// Confirms that no topic name in this core's image belonged to a newer topic at the time of
    /// the call. Returns `false` without a controller quorum. Sends no request while the core holds
    /// the lease on names.
    ///
    /// Use it before storing or comparing the id of a topic that a client has named.
    pub async fn confirm_topic_names(&self) -> bool {
        ensure_name_lease(&self.0).await
    }

    /// Returns a new id for an idempotent producer, with epoch 0. No id is ever assigned twice. Ids
    /// come from blocks that this core reserves, so most calls do not wait.
    pub async fn allocate_producer_id(&self) -> Result<(ProducerId, ProducerEpoch)> {
        // This node refuses writes, and the client may take its id to the other cluster. That
        // cluster would drop the batches of a known id as duplicates. So return a random id. An
        // error here could not carry the reason, but the refusal of the first batch does.
        if super::produce::write_refusal(&self.0).is_some() {
            return Ok((self.random_producer_id(), ProducerEpoch(0)));
        }

        loop {
            if let Some(id) = self.0.producer_ids.with(|ids| ids.next()) {
                return Ok((id, ProducerEpoch(0)));
            }

            let request = admin_requests::ReserveProducerIds;
            let block = self.admin(request, PRODUCER_IDS_WAIT_MAX).await?;
            self.0.producer_ids.with(|ids| ids.replace(block));
        }
    }

    /// Returns a new id for a producer that ends a transaction. Without a controller the id is
    /// random, so that the transaction can still commit.
    pub async fn spare_producer_id(&self) -> ProducerId {
        let allocation = self.allocate_producer_id();
        match corelog_rt::timeout(self.runtime(), SPARE_PRODUCER_ID_WAIT_MAX, allocation).await {
            Ok(Ok((id, _))) => id,
            Ok(Err(_)) | Err(_) => self.random_producer_id(),
        }
    }

    /// Returns a random id from 2^62 up, which no block reaches.
    fn random_producer_id(&self) -> ProducerId {
        ProducerId(i64::MAX - (self.0.rt.random() >> 2).cast_signed())
    }
}
