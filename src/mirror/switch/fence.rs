//! The fence at the source: ACLs in Kafka, a role in corelog. It follows the destination's records.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{MirrorTarget, Role};
use corelog_client::{Acl, Error as ClientError, MirroredTopic, TopicFilter};
use corelog_wire::kafka::ErrorCode;
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::permissions::{AclIndex, denial, fence_of, unfenceable};
use crate::record::{Record, is_unchanged, those};
use crate::wait::{LOOK_EVERY, Obstacle, Wait, all};
use crate::{Error, Kind, Note, Sides, Step};

/// A further round needs a change by another command.
const ROUNDS_MAX: u32 = 16;
/// Kafka's controller bounds the records of one request.
pub(super) const ACLS_PER_REQUEST_MAX: usize = 1000;

#[derive(Clone, Copy)]
pub(super) struct Fence<'a> {
    sides: &'a Sides,
    here: Cluster<'a>,
    there: Cluster<'a>,
}

impl<'a> Fence<'a> {
    pub(super) fn of(sides: &'a Sides) -> Self {
        Self {
            sides,
            here: Cluster::destination(&sides.destination),
            there: Cluster::source(&sides.source),
        }
    }

    /// The principals to deny, by topic: none for a source with roles. It changes nothing.
    pub(super) async fn design(
        self,
        records: &[Record],
        own: Option<&str>,
    ) -> Result<BTreeMap<String, Vec<String>>, Error> {
        if records.is_empty() {
            return Ok(BTreeMap::new());
        }
        if self.sides.source_has_roles {
            let twins = self.there.namesakes(records).await?;
            if let Some(twin) = twins
                .values()
                .find(|twin| !self.holds(twin) && !is_free(twin))
            {
                return Err(twin.refusal("at the source it is a mirror itself, or another command has started on it. Promote it there first"));
            }
            return Ok(records
                .iter()
                .map(|record| (record.topic.name.clone(), Vec::new()))
                .collect());
        }
        let acls = AclIndex::of(self.acls(records).await?.into_iter().flatten());
        let design = |record: &Record| match fence_of(record, &acls, own) {
            Some(principals) => Ok((record.topic.name.clone(), principals)),
            None => Err(Error::new(
                Kind::Refused,
                unfenceable(record.name()).to_string(),
            )),
        };
        records.iter().map(design).collect()
    }

    /// Sets and lifts fences as the current records say.
    ///
    /// This call may be slow: it reads "promoting", another command lifts the fence and ends, and only then this call's
    /// fence arrives. So it reads the records again afterwards, and takes back what they no longer want.
    pub(super) async fn align(self, records: &[Record]) -> Result<(), Error> {
        let mut before = Vec::new();
        for _ in 0..ROUNDS_MAX {
            // The source is read first. Its compare-and-set then fails if a later record has been acted on.
            let twins = self.twins(records).await?;
            let now = self.here.reread(records).await?;
            let aligned = if self.sides.source_has_roles {
                self.align_roles(twins, &before, &now).await
            } else {
                self.align_acls(&before, &now).await
            };
            match aligned {
                Ok(()) if is_unchanged(&now, &self.here.reread(records).await?) => return Ok(()),
                Err(error) if !is_conflict(&error) => return Err(error),
                _ => before.extend(those(&now, Record::wants_fence)),
            }
        }
        Err(Error::new(
            Kind::Refused,
            "other commands keep changing these topics",
        ))
    }

    /// The records of the source's topics, if it has roles. An ordinary topic gets one of revision 0.
    pub(super) async fn twins(self, records: &[Record]) -> Result<Vec<Record>, Error> {
        if !self.sides.source_has_roles || records.is_empty() {
            return Ok(Vec::new());
        }
        let mut found = self.there.namesakes(records).await?;
        let twin = |record: &Record| {
            let found = found.remove(record.name());
            found
                .filter(|twin| twin.topic.id == record.topic.target.source)
                .unwrap_or_else(|| self.first_twin(record))
        };
        Ok(records.iter().map(twin).collect())
    }

    pub(super) fn first_twin(self, record: &Record) -> Record {
        let note = Note {
            source_cluster: self.sides.destination_cluster.clone(),
            ..Note::default()
        };
        let target = MirrorTarget {
            revision: 0,
            role: Role::Writable,
            generation: 0,
            source: record.topic.id,
            reverse: false,
            note: note.encode(),
        };
        let topic = MirroredTopic {
            id: record.topic.target.source,
            target,
            ..record.topic.clone()
        };
        Record { topic, note }
    }

    pub(super) fn holds(self, twin: &Record) -> bool {
        twin.is_fenced_by(&self.sides.destination_cluster)
    }

    /// A twin keeps the rest of its record, which may be about a third cluster.
    async fn align_roles(
        self,
        mut twins: Vec<Record>,
        before: &[Record],
        now: &[Record],
    ) -> Result<(), Error> {
        let now: BTreeMap<&str, &Record> =
            now.iter().map(|record| (record.name(), record)).collect();
        let before = BTreeSet::from_iter(before.iter().map(Record::name));
        let edit = |twin: &mut Record| {
            let record = now[twin.name()];
            let was_set = before.contains(record.name());
            let lifts = !record.wants_fence() && (record.note.has_fence || was_set);
            if record.wants_fence() && is_free(twin) {
                twin.enter(Role::Fenced, Step::None);
                twin.note.fenced_by = Some(self.sides.destination_cluster.clone());
            } else if lifts && self.holds(twin) {
                twin.enter(Role::Writable, Step::None);
            }
        };
        self.there.change(&mut twins, edit).await
    }

    async fn align_acls(self, before: &[Record], now: &[Record]) -> Result<(), Error> {
        let wanted = denials(&those(now, Record::wants_fence));
        let ours = &denials(before) | &denials(now);
        let check = |what: &str, outcomes: Result<Vec<Result<(), ClientError>>, ClientError>| {
            let outcome: Result<(), ClientError> =
                outcomes.and_then(|each| each.into_iter().collect());
            outcome.map_err(|error| self.there.failed(what, error))
        };
        let unwanted: Vec<Acl> = ours.difference(&wanted).cloned().collect();
        for acls in unwanted.chunks(ACLS_PER_REQUEST_MAX) {
            let deleted = check(
                "delete the fence's ACLs",
                self.there.client.delete_acls(acls).await,
            );
            // A principal that was not allowed to create them is not allowed to delete them either.
            if deleted.is_err()
                && self
                    .acls(now)
                    .await?
                    .iter()
                    .flatten()
                    .any(|acl| acls.binary_search(acl).is_ok())
            {
                return deleted;
            }
        }
        for acls in Vec::from_iter(wanted).chunks(ACLS_PER_REQUEST_MAX) {
            let created = self.there.client.create_acls(acls).await;
            check(
                "create the fence's ACLs, which needs Alter on the cluster,",
                created,
            )?;
        }
        Ok(())
    }

    async fn acls(self, records: &[Record]) -> Result<Vec<Vec<Acl>>, Error> {
        let topics = Vec::from_iter(records.iter().map(Record::name));
        acls_of_leaders(self.there, &topics).await
    }

    /// Waits until every leader at the source does what the records say.
    pub(super) async fn await_effect(
        self,
        records: &[Record],
        wait: &mut Wait,
    ) -> Result<(), Error> {
        while wait.goes_on(self.obstacle(records)).await? {}
        Ok(())
    }

    /// Where the source doesn't do what the records say.
    pub(super) async fn obstacle(self, records: &[Record]) -> Result<Obstacle, Error> {
        let records = those(records, |record| record.note.has_fence);
        self.here.check_unchanged(&records).await?;
        if !self.sides.source_has_roles {
            return self.acl_obstacle(&records).await;
        }
        let mut twins = self.twins(&records).await?;
        for (record, twin) in records.iter().zip(&twins) {
            if record.wants_fence() != self.holds(twin) {
                return Ok(Some(format!(
                    "another command has changed the role of topic '{}' at the source",
                    record.name()
                )));
            }
        }
        twins.retain(|twin| twin.topic.target.revision > 0);
        self.there.lacks_role(&twins).await
    }

    async fn acl_obstacle(self, records: &[Record]) -> Result<Obstacle, Error> {
        let ours = denials(records);
        let wanted = denials(&those(records, Record::wants_fence));
        if ours.is_empty() {
            return Ok(None);
        }
        let brokers = self.acls(records).await?;
        let differs = |acl: &&Acl| {
            brokers
                .iter()
                .any(|shown| shown.binary_search(*acl).is_ok() != wanted.contains(*acl))
        };
        Ok(ours.iter().find(differs).map(|acl| {
            format!(
                "a broker of the source doesn't show the change of the ACL for {} on topic '{}'. Check that no other tool reverts ACLs there",
                acl.principal, acl.name
            )
        }))
    }

    /// Lifts the fences of the records that say "lifting". They forget a fence only once no leader has it.
    pub(super) async fn finish_lifting(self, records: &mut [Record]) -> Result<(), Error> {
        let lifting = those(records, |record| record.note.step == Step::Lifting);
        if lifting.is_empty() {
            return Ok(());
        }
        self.align(&lifting).await?;
        self.await_effect(&lifting, &mut Wait::for_brokers())
            .await?;
        let forget = |record: &mut Record| {
            if record.note.step == Step::Lifting {
                (record.note.step, record.note.has_fence) = (Step::None, false);
                record.note.fence.clear();
            }
        };
        self.here.change(records, forget).await
    }
}

/// The sorted ACLs of each broker that leads a partition of these topics. Only leaders take
/// writes, so another broker may be dead. Without a leader, any broker answers.
pub(super) async fn acls_of_leaders(
    cluster: Cluster<'_>,
    topics: &[&str],
) -> Result<Vec<Vec<Acl>>, Error> {
    let started = Instant::now();
    loop {
        match acls_of_leaders_once(cluster, topics).await {
            Err(error)
                if error.is_retriable()
                    && started.elapsed() < cluster.client.options().retry_for =>
            {
                sleep(LOOK_EVERY).await;
            }
            outcome => return outcome,
        }
    }
}

async fn acls_of_leaders_once(
    cluster: Cluster<'_>,
    topics: &[&str],
) -> Result<Vec<Vec<Acl>>, Error> {
    let metadata = cluster.client.metadata(TopicFilter::Named(topics)).await;
    let metadata = metadata.map_err(|error| cluster.failed("describe the topics", error))?;
    let partitions = metadata
        .topics
        .values()
        .flat_map(|topic| topic.partitions.values());
    let leaders = BTreeSet::from_iter(partitions.filter_map(|partition| partition.leader));
    let listed = move |answer: Result<Vec<Acl>, ClientError>| match answer {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => Ok(Vec::new()),
        answer => answer.map_err(|error| cluster.failed("list the ACLs", error)),
    };
    if leaders.is_empty() {
        return Ok(vec![listed(cluster.client.acls().await)?]);
    }
    let list = |node| async move { listed(cluster.client.acls_of_broker(node).await) };
    all(leaders.into_iter().map(list)).await
}

fn is_free(twin: &Record) -> bool {
    twin.state() == (Role::Writable, Step::None)
}

fn is_conflict(error: &Error) -> bool {
    matches!(&error.kind, Kind::Client(error) if error.code() == Some(ErrorCode::INVALID_UPDATE_VERSION))
}

fn denials(records: &[Record]) -> BTreeSet<Acl> {
    let each = records.iter().flat_map(|record| {
        record
            .note
            .fence
            .iter()
            .map(|principal| denial(record.name(), principal))
    });
    each.collect()
}
