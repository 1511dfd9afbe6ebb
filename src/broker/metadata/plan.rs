//! Plans changes of the metadata: a request becomes records, and the answer to give once they count.

use corelog_base::{Member, PartitionIndex, TopicId};
use corelog_cluster::{
    Admission, Error as PlanError, Image, Kind, MirrorRequest, Observed, PolicyRequest, Record,
    TopicSpec, plan_add_partitions, plan_admit, plan_bootstrap, plan_configs, plan_create_topic,
    plan_delete_topic, plan_file, plan_finalize, plan_force_reconfigure, plan_level, plan_mirror,
    plan_moved, plan_node_state, plan_policy, plan_producer_ids, plan_reassign, plan_register_node,
    plan_replication_factor,
};

use crate::api::admin::{AdminReply, AdminRequest, CreatedTopic};
use crate::{Error, Result};

/// Of one request. They are one entry, which can have some more. Each partition of the largest topic may need one.
const RECORDS_MAX: usize = 60_000;

/// What is planned for one request: its records, and the answer once they are committed.
pub(crate) struct Planned {
    pub(crate) records: Vec<Record>,
    pub(crate) answer: AdminReply,
}

/// Plans the parts of one request, each against what those before it make.
pub(crate) struct Planner<'a> {
    random: &'a dyn Fn() -> u64,
    image: Image,
    /// Where the image goes back to, with the plan in it; None only validates a clone.
    into: Option<&'a mut Image>,
    records: Vec<Record>,
    /// For the parts that are still to be planned, if a client has asked.
    verdicts: std::vec::IntoIter<Result<()>>,
}

/// What a node is told that may join.
fn admitted(image: &Image, incarnation: u64) -> AdminReply {
    let members = image.metadata_replicas();
    let mut known = members
        .iter()
        .filter(|member| member.incarnation == incarnation);
    AdminReply::Admitted {
        replica: known.next().expect("it was just planned").replica,
        cluster: image.cluster_id().expect("it has a level"),
        members,
    }
}

fn is_trial(request: &AdminRequest) -> bool {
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
    /// Plans against `planned`, which holds the plan afterwards. `voters` found a new cluster; `observed` says which
    /// nodes are not heard.
    pub(crate) fn plan(
        planned: &'a mut Image,
        request: AdminRequest,
        (voters, observed): (&[Member], &Observed),
        random: &'a dyn Fn() -> u64,
    ) -> Planned {
        // All parts are judged first, because one of them may revoke what the next one needs.
        let verdicts = request.authorize(planned).into_iter();
        let planner = Planner::new(planned, random, is_trial(request.content()));
        Planner {
            verdicts,
            ..planner
        }
        .run(request, voters, observed)
    }

    fn run(mut self, request: AdminRequest, voters: &[Member], observed: &Observed) -> Planned {
        match request {
            AdminRequest::Envelope(_, request) => self.run(*request, voters, observed),
            AdminRequest::CreateTopics { topics, .. } => self.create_all(observed, &topics),
            AdminRequest::DeleteTopics(ids) => self.each(&ids, |i, id| plan_delete_topic(i, *id)),
            AdminRequest::AddPartitions { topics, .. } => {
                self.each(&topics, |i, asked| plan_add_partitions(i, observed, asked))
            }
            AdminRequest::AlterConfigs {
                resources, replace, ..
            } => self.each(&resources, |i, (resource, changes)| {
                plan_configs(i, resource, changes, replace)
            }),
            AdminRequest::RegisterNode { cluster, node } => {
                let first = self.take(|i| Ok(plan_bootstrap(i, cluster, voters)));
                let done = first.and_then(|()| self.take(|i| plan_register_node(i, &node)));
                let done = done.and_then(|()| self.take(|i| Ok(plan_level(i))));
                self.finish(AdminReply::Done(vec![done]))
            }
            AdminRequest::ReportFile(report) => self.each(&[report], |i, r| Ok(plan_file(i, r))),
            AdminRequest::ReserveProducerIds => {
                let (block, records) = plan_producer_ids(&self.image);
                self.add(records);
                self.finish(AdminReply::ProducerIds(block))
            }
            AdminRequest::Reassign {
                partitions,
                keeps_count,
            } => self.each(&partitions, |i, asked| {
                plan_reassign(i, observed, asked, keeps_count)
            }),
            AdminRequest::SetCopies(topics) => self.each(&topics, |i, (topic, copies)| {
                plan_replication_factor(i, observed, topic, *copies)
            }),
            AdminRequest::SetNodeState { node, state } => self.each(&[node], |i, node| {
                plan_node_state(i, observed, *node, state)
            }),
            AdminRequest::Moved {
                topic,
                partition,
                replicas,
                epoch,
            } => self.each(&[partition], |i, partition| {
                Ok(plan_moved(i, topic, *partition, &replicas, epoch))
            }),
            AdminRequest::Force(asked) => self.each(&[asked], |i, asked| {
                plan_force_reconfigure(i, observed, asked)
            }),
            AdminRequest::Mirror(parts) => self.mirror(observed, &parts),
            AdminRequest::Admit(asked) => self.admit(&asked),
            AdminRequest::Finalize { level, .. } => {
                self.each(&[level], |i, level| plan_finalize(i, observed, *level))
            }
            AdminRequest::Policy(request) => {
                let parts: Vec<usize> = (0..request.part_count()).collect();
                self.each(&parts, |i, part| plan_policy(i, &request, *part))
            }
        }
    }

    fn new(planned: &'a mut Image, random: &'a dyn Fn() -> u64, validate_only: bool) -> Self {
        let (image, into) = if validate_only {
            (planned.clone(), None)
        } else {
            (std::mem::take(planned), Some(planned))
        };
        Planner {
            random,
            image,
            into,
            records: Vec::new(),
            verdicts: Vec::new().into_iter(),
        }
    }

    /// Random, not yet in use, and not one of those with a meaning (the first bytes are zero).
    fn fresh_topic_id(&self) -> TopicId {
        loop {
            let mut id = [0u8; 16];
            id[..8].copy_from_slice(&(self.random)().to_be_bytes());
            id[8..].copy_from_slice(&(self.random)().to_be_bytes());
            // The version and variant of a random UUID (RFC 9562).
            id[6] = id[6] & 0x0f | 0x40;
            id[8] = id[8] & 0x3f | 0x80;
            let id = TopicId(id);
            // Clients print ids in base64, and tools take a leading '-' for an option.
            if id.0[0] >> 2 != 62 && self.image.topic(id).is_none() {
                return id;
            }
        }
    }

    fn add(&mut self, records: Vec<Record>) {
        for record in &records {
            // Nobody brings up groups for a plan: only what is committed counts.
            let _ = self.image.apply(record);
        }
        self.records.extend(records);
    }

    fn take(
        &mut self,
        plan: impl FnOnce(&Image) -> std::result::Result<Vec<Record>, PlanError>,
    ) -> Result<()> {
        self.verdicts.next().transpose()?;
        let records = plan(&self.image).map_err(Error::Cluster)?;
        if self.records.len() + records.len() > RECORDS_MAX {
            return Err(Error::Cluster(PlanError {
                kind: Kind::InvalidRequest,
                message: format!(
                    "one request makes at most {RECORDS_MAX} changes: ask for the rest with another one"
                ),
            }));
        }
        self.add(records);
        Ok(())
    }

    /// Plans what is asked, each on its own.
    fn each<T>(
        mut self,
        asked: &[T],
        plan: impl Fn(&Image, &T) -> std::result::Result<Vec<Record>, PlanError>,
    ) -> Planned {
        let done = asked.iter().map(|one| self.take(|image| plan(image, one)));
        let done = done.collect();
        self.finish(AdminReply::Done(done))
    }

    fn admit(mut self, asked: &Admission) -> Planned {
        let answer = match self.take(|image| plan_admit(image, asked)) {
            Ok(()) => admitted(&self.image, asked.incarnation),
            Err(refusal) => AdminReply::Done(vec![Err(refusal)]),
        };
        self.finish(answer)
    }

    fn mirror(mut self, observed: &Observed, parts: &[MirrorRequest]) -> Planned {
        let done = parts.iter().map(|part| {
            let id = self.fresh_topic_id();
            self.take(|image| plan_mirror(image, observed, part, id))
        });
        let done = done.collect();
        self.finish(AdminReply::Done(done))
    }

    fn create_all(mut self, observed: &Observed, topics: &[TopicSpec]) -> Planned {
        let created = topics.iter().map(|spec| {
            let id = self.fresh_topic_id();
            self.create(observed, spec, id)
        });
        let created = created.collect();
        self.finish(AdminReply::Created(created))
    }

    fn create(
        &mut self,
        observed: &Observed,
        spec: &TopicSpec,
        id: TopicId,
    ) -> Result<CreatedTopic> {
        self.take(|image| plan_create_topic(image, observed, spec, id))?;
        let topic = self.image.topic(id).expect("it was just planned");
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

    fn finish(mut self, answer: AdminReply) -> Planned {
        // In the same entry, so that no node can start without ACLs between the cause and the record.
        self.add(self.image.plan_acl_scope());
        match self.into {
            Some(planned) => {
                *planned = self.image;
                Planned {
                    records: self.records,
                    answer,
                }
            }
            None => Planned {
                records: Vec::new(),
                answer,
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
        let why = planner.take(|_| Ok(changes(1))).unwrap_err().to_string();
        assert!(why.contains("with another one"), "{why}");
        assert!(!corelog_cluster::encode(&planner.records).is_empty());
    }
}
