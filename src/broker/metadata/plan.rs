//! Plans metadata changes: turns an admin request into records, and into the reply to send once
//! they are committed.

use corelog_base::{PartitionIndex, RaftMember, TimestampMs, TopicId};
use corelog_cluster::{
    AdmissionRequest, ClusterId, Error as PlanError, ErrorKind, MetadataImage, MetadataRecord,
    MirrorRequest, NodeRegistration, ObservedState, PolicyRequest, TopicSpec, plan_add_partitions,
    plan_admit, plan_bootstrap, plan_config_file_report, plan_configs, plan_create_topic,
    plan_delete_topic, plan_finalize_upgrade, plan_force_reconfigure, plan_mirror,
    plan_move_completion, plan_node_state, plan_policy, plan_producer_ids, plan_reassign,
    plan_register_node, plan_replication_factor, plan_tier,
};

use crate::api::admin::{AdminReply, AdminRequest, CreatedTopic};
use crate::{Error, Result};

/// The maximum number of metadata records per request. They form one entry, whose limit is slightly
/// higher. Each partition of the largest topic may need one record.
const RECORDS_MAX: usize = 60_000;

/// The six bits that URL-safe base64 prints as `-`.
const BASE64_DASH: u8 = 62;

/// The records that carry out one admin request, and the reply to send once they are committed.
pub(crate) struct PlannedChange {
    pub(crate) records: Vec<MetadataRecord>,
    pub(crate) reply: AdminReply,
}

/// Plans the parts of one admin request. Each part sees the changes of the parts before it.
pub(crate) struct RequestPlanner<'a> {
    random: &'a dyn Fn() -> u64,
    /// The working image, which includes the records planned so far.
    image: MetadataImage,
    /// The image that receives the result. `None` for a request that only validates, which works on
    /// a clone.
    write_back: Option<&'a mut MetadataImage>,
    records: Vec<MetadataRecord>,
    /// The authorization results of the parts that are still to be planned. Empty unless the
    /// request comes from a client.
    authorizations: std::vec::IntoIter<Result<()>>,
}

/// Builds the reply to the node with this incarnation, which `image` has just admitted to the
/// cluster.
fn admission_reply(image: &MetadataImage, incarnation: u64) -> AdminReply {
    let members = image.metadata_replicas();
    let admitted = members
        .iter()
        .find(|member| member.incarnation == incarnation)
        .expect("the node was just admitted");

    AdminReply::Admitted {
        replica: admitted.replica,
        cluster: image.cluster_id().expect("a cluster that admits nodes has an id"),
        members,
    }
}

/// Whether the request only validates its changes, without making them.
fn is_validate_only(request: &AdminRequest) -> bool {
    match request {
        AdminRequest::CreateTopics { validate_only, .. }
        | AdminRequest::AddPartitions { validate_only, .. }
        | AdminRequest::AlterConfigs { validate_only, .. }
        | AdminRequest::FinalizeFeatureLevel { validate_only, .. }
        | AdminRequest::Policy(PolicyRequest::AlterQuotas { validate_only, .. }) => *validate_only,
        _ => false,
    }
}

impl<'a> RequestPlanner<'a> {
    /// Authorizes and plans a request, and applies its records to `planned`. `voters` form the
    /// cluster if there is none yet. `observed` names the unreachable nodes. `now` and `random`
    /// are for new ids.
    pub(crate) fn plan(
        planned: &'a mut MetadataImage,
        request: AdminRequest,
        voters: &[RaftMember],
        observed: &ObservedState,
        now: TimestampMs,
        random: &'a dyn Fn() -> u64,
    ) -> PlannedChange {
        // Authorize all parts first, because one part may revoke a permission that the next one
        // needs.
        let authorizations = request.authorize(planned).into_iter();
        let validate_only = is_validate_only(request.without_envelope());

        let mut planner = RequestPlanner::new(planned, random, validate_only);
        planner.authorizations = authorizations;
        planner.plan_request(request, voters, observed, now)
    }

    /// Dispatches a request to the planning function for its kind.
    fn plan_request(
        self,
        request: AdminRequest,
        voters: &[RaftMember],
        observed: &ObservedState,
        now: TimestampMs,
    ) -> PlannedChange {
        match request {
            AdminRequest::Envelope(_, inner) => self.plan_request(*inner, voters, observed, now),
            AdminRequest::CreateTopics { topics, .. } => self.create_topics(observed, &topics),
            AdminRequest::DeleteTopics(ids) => {
                self.plan_each(&ids, |image, id| plan_delete_topic(image, *id))
            }
            AdminRequest::AddPartitions { topics, .. } => {
                self.plan_each(&topics, |image, part| plan_add_partitions(image, observed, part))
            }
            AdminRequest::AlterConfigs { resources, replace, .. } => self
                .plan_each(&resources, |image, (resource, changes)| {
                    plan_configs(image, resource, changes, replace)
                }),
            AdminRequest::RegisterNode { cluster, node } => self.register(cluster, &node, voters),
            AdminRequest::ReportConfigFile(report) => self
                .plan_each(&[report], |image, report| Ok(plan_config_file_report(image, report))),
            AdminRequest::ReserveProducerIds => self.reserve_producer_ids(now),
            AdminRequest::Reassign { partitions, keeps_replication_factor } => self
                .plan_each(&partitions, |image, part| {
                    plan_reassign(image, observed, part, keeps_replication_factor)
                }),
            AdminRequest::SetReplicationFactor(topics) => self
                .plan_each(&topics, |image, (topic, factor)| {
                    plan_replication_factor(image, observed, topic, *factor)
                }),
            AdminRequest::SetNodeState { node, state } => self
                .plan_each(&[node], |image, node| plan_node_state(image, observed, *node, state)),
            AdminRequest::CompleteReassignment { topic, partition, replicas, epoch } => self
                .plan_each(&[partition], |image, partition| {
                    Ok(plan_move_completion(image, topic, *partition, &replicas, epoch))
                }),
            AdminRequest::ForceReconfigure(survivor) => self
                .plan_each(&[survivor], |image, survivor| {
                    plan_force_reconfigure(image, observed, survivor)
                }),
            AdminRequest::Mirror(parts) => self.change_mirrors(observed, &parts),
            AdminRequest::Tier(request) => self.plan_each(&[*request], plan_tier),
            AdminRequest::AdmitNode(admission) => self.admit(&admission),
            AdminRequest::FinalizeFeatureLevel { level, .. } => self
                .plan_each(&[level], |image, level| plan_finalize_upgrade(image, observed, *level)),
            AdminRequest::Policy(request) => {
                let parts: Vec<usize> = (0..request.part_count()).collect();
                self.plan_each(&parts, |image, part| plan_policy(image, &request, *part))
            }
        }
    }

    /// Takes the image out of `planned` until [`RequestPlanner::finish`] puts it back. With
    /// `validate_only`, works on a clone.
    fn new(
        planned: &'a mut MetadataImage,
        random: &'a dyn Fn() -> u64,
        validate_only: bool,
    ) -> Self {
        let (image, write_back) = if validate_only {
            (planned.clone(), None)
        } else {
            (std::mem::take(planned), Some(planned))
        };

        RequestPlanner {
            random,
            image,
            write_back,
            records: Vec::new(),
            authorizations: Vec::new().into_iter(),
        }
    }

    /// Returns a random topic id that is not in use. It is never a reserved id, whose first bytes
    /// are zero.
    fn new_topic_id(&self) -> TopicId {
        loop {
            let mut id = [0u8; 16];
            id[..8].copy_from_slice(&(self.random)().to_be_bytes());
            id[8..].copy_from_slice(&(self.random)().to_be_bytes());

            // The version and variant of a random UUID (RFC 9562).
            id[6] = id[6] & 0x0f | 0x40;
            id[8] = id[8] & 0x3f | 0x80;
            let id = TopicId(id);

            // Clients print ids in base64, and tools take a leading '-' for an option.
            if id.0[0] >> 2 != BASE64_DASH && self.image.topic(id).is_none() {
                return id;
            }
        }
    }

    /// Applies records to the working image, and adds them to the plan.
    fn add_records(&mut self, records: Vec<MetadataRecord>) {
        for record in &records {
            // The returned change is ignored, because groups start only from committed records.
            let _ = self.image.apply(record);
        }
        self.records.extend(records);
    }

    /// Plans the next part of the request with `plan`, and adds its records.
    ///
    /// # Errors
    /// If the part is not authorized, `plan` rejects it, or the request would exceed
    /// [`RECORDS_MAX`].
    fn plan_part(
        &mut self,
        plan: impl FnOnce(&MetadataImage) -> std::result::Result<Vec<MetadataRecord>, PlanError>,
    ) -> Result<()> {
        if let Some(Err(refusal)) = self.authorizations.next() {
            return Err(refusal);
        }

        let records = plan(&self.image).map_err(Error::Cluster)?;
        if self.records.len() + records.len() > RECORDS_MAX {
            return Err(Error::Cluster(PlanError {
                kind: ErrorKind::InvalidRequest,
                message: format!(
                    "one request can make at most {RECORDS_MAX} changes: send the rest in another request"
                ),
            }));
        }

        self.add_records(records);
        Ok(())
    }

    /// Plans each of `parts`, and replies with one outcome per part. A part that fails doesn't stop
    /// the others.
    fn plan_each<T>(
        mut self,
        parts: &[T],
        plan: impl Fn(&MetadataImage, &T) -> std::result::Result<Vec<MetadataRecord>, PlanError>,
    ) -> PlannedChange {
        let outcomes = parts.iter().map(|part| self.plan_part(|image| plan(image, part))).collect();
        self.finish(AdminReply::Done(outcomes))
    }

    /// Plans a node's registration. Forms the cluster first if there is none.
    fn register(
        mut self,
        cluster: ClusterId,
        node: &NodeRegistration,
        voters: &[RaftMember],
    ) -> PlannedChange {
        let outcome = self
            .plan_part(|image| Ok(plan_bootstrap(image, cluster, voters)))
            .and_then(|()| self.plan_part(|image| plan_register_node(image, node)));
        self.finish(AdminReply::Done(vec![outcome]))
    }

    /// Plans the reservation of the next block of producer ids.
    fn reserve_producer_ids(mut self, now: TimestampMs) -> PlannedChange {
        let (block, records) = plan_producer_ids(&self.image, now, (self.random)());
        self.add_records(records);
        self.finish(AdminReply::ProducerIds(block))
    }

    /// Plans the admission of a node that wants to join the cluster.
    fn admit(mut self, admission: &AdmissionRequest) -> PlannedChange {
        let reply = match self.plan_part(|image| plan_admit(image, admission)) {
            Ok(()) => admission_reply(&self.image, admission.incarnation),
            Err(refusal) => AdminReply::Done(vec![Err(refusal)]),
        };
        self.finish(reply)
    }

    /// Plans mirroring requests. Each gets a new topic id, in case it creates a topic.
    fn change_mirrors(
        mut self,
        observed: &ObservedState,
        parts: &[MirrorRequest],
    ) -> PlannedChange {
        let mut outcomes = Vec::new();
        for part in parts {
            let id = self.new_topic_id();
            outcomes.push(self.plan_part(|image| plan_mirror(image, observed, part, id)));
        }

        self.finish(AdminReply::Done(outcomes))
    }

    /// Plans the creation of each topic under a new id.
    fn create_topics(mut self, observed: &ObservedState, topics: &[TopicSpec]) -> PlannedChange {
        let mut created = Vec::new();
        for spec in topics {
            let id = self.new_topic_id();
            created.push(self.create_topic(observed, spec, id));
        }

        self.finish(AdminReply::Created(created))
    }

    /// Plans the creation of one topic, and describes it for the reply. The id in the reply is zero
    /// if the request only validates.
    fn create_topic(
        &mut self,
        observed: &ObservedState,
        spec: &TopicSpec,
        id: TopicId,
    ) -> Result<CreatedTopic> {
        self.plan_part(|image| plan_create_topic(image, observed, spec, id))?;

        let topic = self.image.topic(id).expect("the topic was just created");
        let partitions = i32::try_from(topic.partition_count()).expect("bounded by the plan");
        Ok(CreatedTopic {
            id: if self.write_back.is_some() { id } else { TopicId::ZERO },
            partition_count: PartitionIndex(partitions),
            replication_factor: i16::try_from(topic.replication_factor())
                .expect("bounded by the plan"),
            configs: topic.configs().clone(),
        })
    }

    /// Writes the working image back, and returns the records with `reply`. A request that only
    /// validates yields no records.
    fn finish(mut self, reply: AdminReply) -> PlannedChange {
        // Record a change of ACL enforcement in the same entry as its cause, so that no node can
        // start without ACLs in between.
        self.add_records(self.image.plan_acl_scope());

        match self.write_back {
            Some(planned) => {
                *planned = self.image;
                PlannedChange { records: self.records, reply }
            }
            None => PlannedChange { records: Vec::new(), reply },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_one_request_changes_fits_into_one_entry() {
        let mut image = MetadataImage::default();
        let mut planner = RequestPlanner::new(&mut image, &|| 0, false);
        let changes = |count| vec![MetadataRecord::ProducerIds { next: 1 }; count];

        assert_eq!(planner.plan_part(|_| Ok(changes(RECORDS_MAX))), Ok(()));
        let message = planner.plan_part(|_| Ok(changes(1))).unwrap_err().to_string();
        assert!(message.contains("in another request"), "{message}");
        assert!(!corelog_cluster::encode(&planner.records).is_empty());
    }
}
