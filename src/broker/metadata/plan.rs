//! Plans metadata changes: turns an admin request into records, and into the reply to send once
//! they are committed.

use corelog_base::{Member, PartitionIndex, TopicId};
use corelog_cluster::{
    Admission, ClusterId, Node, Error as PlanError, Image, Kind, MirrorRequest, Observed, PolicyRequest, Record,
    TopicSpec, plan_add_partitions, plan_admit, plan_bootstrap, plan_configs, plan_create_topic,
    plan_delete_topic, plan_file, plan_finalize, plan_force_reconfigure, plan_level, plan_mirror,
    plan_moved, plan_node_state, plan_policy, plan_producer_ids, plan_reassign, plan_register_node,
    plan_replication_factor,
};

use crate::api::admin::{AdminReply, AdminRequest, CreatedTopic};
use crate::{Error, Result};

/// The maximum number of metadata records per request. They form one entry, whose limit is slightly
/// higher. Each partition of the largest topic may need one record.
const RECORDS_MAX: usize = 60_000;

/// The six bits that URL-safe base64 prints as `-`.
const BASE64_DASH: u8 = 62;

/// The records that carry out one admin request, and the reply to send once they are committed.
pub(crate) struct Planned/*>PlannedChange*/ {
    pub(crate) records: Vec<Record>,
    pub(crate) answer/*>reply*/: AdminReply,
}

/// Plans the parts of one admin request. Each part sees the changes of the parts before it.
pub(crate) struct Planner/*>RequestPlanner*/<'a> {
    random: &'a dyn Fn() -> u64,
    /// The working image, which includes the records planned so far.
    image: Image,
    /// The image that receives the result. `None` for a request that only validates, which works on
    /// a clone.
    into/*>write_back*/: Option<&'a mut Image>,
    records: Vec<Record>,
    /// The authorization results of the parts that are still to be planned. Empty unless the
    /// request comes from a client.
    verdicts/*>authorizations*/: std::vec::IntoIter<Result<()>>,
}

/// Builds the reply to the node with this incarnation, which `image` has just admitted to the
/// cluster.
fn admitted/*>admission_reply*/(image: &Image, incarnation: u64) -> AdminReply {
    let members = image.metadata_replicas();
    let mut matching = members
        .iter()
        .filter(|member| member.incarnation == incarnation);
    AdminReply::Admitted {
        replica: matching.next().expect("the node was just admitted").replica,
        cluster: image.cluster_id().expect("a cluster that admits nodes has an id"),
        members,
    }
}

/// Whether the request only validates its changes, without making them.
fn is_trial/*>is_validate_only*/(request: &AdminRequest) -> bool {
    match request {
        AdminRequest::CreateTopics { validate_only, .. }
        | AdminRequest::AddPartitions { validate_only, .. }
        | AdminRequest::AlterConfigs { validate_only, .. }
        | AdminRequest::Finalize { validate_only, .. }
        | AdminRequest::Policy(PolicyRequest::AlterQuotas { validate_only, .. }) => *validate_only,
        _ => false,
    }
}

impl<'a> Planner<'a> {
    /// Authorizes and plans a request, and applies its records to `planned`. `voters` form the
    /// cluster if there is none yet. `observed` names the unreachable nodes.
    pub(crate) fn plan(
        planned: &'a mut Image,
        request: AdminRequest,
        voters: &[Member],
        observed: &Observed,
        random: &'a dyn Fn() -> u64,
    ) -> Planned {
        // Authorize all parts first, because one part may revoke a permission that the next one
        // needs.
        let authorizations = request.authorize(planned).into_iter();
        let planner = Planner::new(planned, random, is_trial(request.content()));
        Planner {
            verdicts: authorizations,
            ..planner
        }
        .run(request, voters, observed)
    }

    /// Dispatches a request to the planning function for its kind.
    fn run/*>plan_request*/(self, request: AdminRequest, voters: &[Member], observed: &Observed) -> Planned {
        match request {
            AdminRequest::Envelope(_, request) => self.run(*request, voters, observed),
            AdminRequest::CreateTopics { topics, .. } => self.create_all(observed, &topics),
            AdminRequest::DeleteTopics(ids) => self.each(&ids, |image, id| plan_delete_topic(image, *id)),
            AdminRequest::AddPartitions { topics, .. } => {
                self.each(&topics, |image, part| plan_add_partitions(image, observed, part))
            }
            AdminRequest::AlterConfigs {
                resources, replace, ..
            } => self.each(&resources, |image, (resource, changes)| {
                plan_configs(image, resource, changes, replace)
            }),
            AdminRequest::RegisterNode { cluster, node } => self.register(cluster, &node, voters),
            AdminRequest::ReportFile(report) => self.each(&[report], |image, report| Ok(plan_file(image, report))),
            AdminRequest::ReserveProducerIds => self.reserve_producer_ids(),
            AdminRequest::Reassign {
                partitions,
                keeps_count,
            } => self.each(&partitions, |image, part| {
                plan_reassign(image, observed, part, keeps_count)
            }),
            AdminRequest::SetCopies(topics) => self.each(&topics, |image, (topic, factor)| {
                plan_replication_factor(image, observed, topic, *factor)
            }),
            AdminRequest::SetNodeState { node, state } => self.each(&[node], |image, node| {
                plan_node_state(image, observed, *node, state)
            }),
            AdminRequest::Moved {
                topic,
                partition,
                replicas,
                epoch,
            } => self.each(&[partition], |image, partition| {
                Ok(plan_moved(image, topic, *partition, &replicas, epoch))
            }),
            AdminRequest::Force(survivor) => self.each(&[survivor], |image, survivor| {
                plan_force_reconfigure(image, observed, survivor)
            }),
            AdminRequest::Mirror(parts) => self.mirror(observed, &parts),
            AdminRequest::Admit(admission) => self.admit(&admission),
            AdminRequest::Finalize { level, .. } => {
                self.each(&[level], |image, level| plan_finalize(image, observed, *level))
            }
            AdminRequest::Policy(request) => {
                let parts: Vec<usize> = (0..request.part_count()).collect();
                self.each(&parts, |image, part| plan_policy(image, &request, *part))
            }
        }
    }

    /// Takes the image out of `planned` until [`Planner::finish`] puts it back. With
    /// `validate_only`, works on a clone.
    fn new(planned: &'a mut Image, random: &'a dyn Fn() -> u64, validate_only: bool) -> Self {
        let (image, write_back) = if validate_only {
            (planned.clone(), None)
        } else {
            (std::mem::take(planned), Some(planned))
        };
        Planner {
            random,
            image,
            into: write_back,
            records: Vec::new(),
            verdicts: Vec::new().into_iter(),
        }
    }

    /// Returns a random topic id that is not in use. It is never a reserved id, whose first bytes
    /// are zero.
    fn fresh_topic_id/*>new_topic_id*/(&self) -> TopicId {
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
    fn add/*>add_records*/(&mut self, records: Vec<Record>) {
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
    fn take/*>plan_part*/(
        &mut self,
        plan: impl FnOnce(&Image) -> std::result::Result<Vec<Record>, PlanError>,
    ) -> Result<()> {
        self.verdicts.next().transpose()?;
        let records = plan(&self.image).map_err(Error::Cluster)?;
        if self.records.len() + records.len() > RECORDS_MAX {
            return Err(Error::Cluster(PlanError {
                kind: Kind::InvalidRequest,
                message: format!(
                    "one request can make at most {RECORDS_MAX} changes: send the rest in another request"
                ),
            }));
        }
        self.add(records);
        Ok(())
    }

    /// Plans each of `parts`, and replies with one outcome per part. A part that fails doesn't stop
    /// the others.
    fn each/*>plan_each*/<T>(
        mut self,
        parts: &[T],
        plan: impl Fn(&Image, &T) -> std::result::Result<Vec<Record>, PlanError>,
    ) -> Planned {
        let outcomes = parts.iter().map(|part| self.take(|image| plan(image, part)));
        let outcomes = outcomes.collect();
        self.finish(AdminReply::Done(outcomes))
    }

    /// Plans a node's registration. Forms the cluster first if there is none, and then raises the
    /// feature level if that is due.
    fn register(mut self, cluster: ClusterId, node: &Node, voters: &[Member]) -> Planned {
        let outcome = self
            .take(|image| Ok(plan_bootstrap(image, cluster, voters)))
            .and_then(|()| self.take(|image| plan_register_node(image, node)))
            .and_then(|()| self.take(|image| Ok(plan_level(image))));
        self.finish(AdminReply::Done(vec![outcome]))
    }

    /// Plans the reservation of the next block of producer ids.
    fn reserve_producer_ids(mut self) -> Planned {
        let (block, records) = plan_producer_ids(&self.image);
        self.add(records);
        self.finish(AdminReply::ProducerIds(block))
    }

    /// Plans the admission of a node that wants to join the cluster.
    fn admit(mut self, admission: &Admission) -> Planned {
        let reply = match self.take(|image| plan_admit(image, admission)) {
            Ok(()) => admitted(&self.image, admission.incarnation),
            Err(refusal) => AdminReply::Done(vec![Err(refusal)]),
        };
        self.finish(reply)
    }

    /// Plans mirroring requests. Each gets a new topic id, in case it creates a topic.
    fn mirror/*>change_mirrors*/(mut self, observed: &Observed, parts: &[MirrorRequest]) -> Planned {
        let outcomes = parts.iter().map(|part| {
            let id = self.fresh_topic_id();
            self.take(|image| plan_mirror(image, observed, part, id))
        });
        let outcomes = outcomes.collect();
        self.finish(AdminReply::Done(outcomes))
    }

    /// Plans the creation of each topic under a new id.
    fn create_all/*>create_topics*/(mut self, observed: &Observed, topics: &[TopicSpec]) -> Planned {
        let created = topics.iter().map(|spec| {
            let id = self.fresh_topic_id();
            self.create(observed, spec, id)
        });
        let created = created.collect();
        self.finish(AdminReply::Created(created))
    }

    /// Plans the creation of one topic, and describes it for the reply. The id in the reply is zero
    /// if the request only validates.
    fn create/*>create_topic*/(
        &mut self,
        observed: &Observed,
        spec: &TopicSpec,
        id: TopicId,
    ) -> Result<CreatedTopic> {
        self.take(|image| plan_create_topic(image, observed, spec, id))?;
        let topic = self.image.topic(id).expect("the topic was just created");
        let partitions = i32::try_from(topic.partition_count()).expect("bounded by the plan");
        Ok(CreatedTopic {
            id: if self.into.is_some() {
                id
            } else {
                TopicId::ZERO
            },
            partitions: PartitionIndex(partitions),
            replication: i16::try_from(topic.replication()).expect("bounded by the plan"),
            configs: topic.configs().clone(),
        })
    }

    /// Writes the working image back, and returns the records with `reply`. A request that only
    /// validates yields no records.
    fn finish(mut self, reply: AdminReply) -> Planned {
        // Record a change of ACL enforcement in the same entry as its cause, so that no node can
        // start without ACLs in between.
        self.add(self.image.plan_acl_scope());
        match self.into {
            Some(planned) => {
                *planned = self.image;
                Planned {
                    records: self.records,
                    answer: reply,
                }
            }
            None => Planned {
                records: Vec::new(),
                answer: reply,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_one_request_changes_fits_into_one_entry() {
        let mut image = Image::default();
        let mut planner = Planner::new(&mut image, &|| 0, false);
        let changes = |count| vec![Record::ProducerIds { next: 1 }; count];
        assert_eq!(planner.take(|_| Ok(changes(RECORDS_MAX))), Ok(()));
        let message = planner.take(|_| Ok(changes(1))).unwrap_err().to_string();
        assert!(message.contains("in another request"), "{message}");
        assert!(!corelog_cluster::encode(&planner.records).is_empty());
    }
}
