//! The fence that stops writes at the source: ACLs in Kafka, a role in corelog. The destination's
//! topic records determine whether it is set.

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

/// The maximum number of attempts to reconcile a fence. Only a concurrent change by another command
/// causes a further attempt.
const ROUNDS_MAX/*>RECONCILE_ROUNDS_MAX*/: u32 = 16;
/// The maximum number of ACLs per request. Kafka's controller limits the metadata records that one
/// request may create.
pub(super) const ACLS_PER_REQUEST_MAX: usize = 1000;

/// Sets, verifies and lifts the fences that stop writes to the source's topics.
#[derive(Clone, Copy)]
pub(super) struct Fence/*>SourceFence*/<'a> {
    sides: &'a Sides,
    here/*>destination*/: Cluster<'a>,
    there/*>source*/: Cluster<'a>,
}

impl<'a> Fence<'a> {
    pub(super) fn of/*>new*/(sides: &'a Sides) -> Self {
        Self {
            sides,
            here: Cluster::destination(&sides.destination),
            there: Cluster::source(&sides.source),
        }
    }

    /// Returns the principals to deny, by topic. The lists are empty for a source with mirror
    /// roles. It changes nothing.
    ///
    /// # Errors
    /// `Refused` if a topic can't be fenced.
    pub(super) async fn design/*>plan*/(
        self,
        records: &[Record],
        mirror_principal: Option<&str>,
    ) -> Result<BTreeMap<String, Vec<String>>, Error> {
        if records.is_empty() {
            return Ok(BTreeMap::new());
        }
        if self.sides.source_has_roles {
            let source_records = self.there.namesakes(records).await?;
            if let Some(source_record) = source_records
                .values()
                .find(|source_record| !self.holds(source_record) && !is_free(source_record))
            {
                return Err(source_record.refusal("at the source it is a mirror itself, or another command has started on it. Promote it there first"));
            }
            return Ok(records
                .iter()
                .map(|record| (record.topic.name.clone(), Vec::new()))
                .collect());
        }
        let acls = AclIndex::of(self.acls(records).await?.into_iter().flatten());
        let plan_topic = |record: &Record| match fence_of(record, &acls, mirror_principal) {
            Some(principals) => Ok((record.topic.name.clone(), principals)),
            None => Err(Error::new(
                Kind::Refused,
                unfenceable(record.name()).to_string(),
            )),
        };
        records.iter().map(plan_topic).collect()
    }

    /// Sets or lifts these topics' fences, as the destination's current topic records require.
    ///
    /// This can race: it reads the step "promoting", another command lifts the fence and finishes,
    /// and only then does this call's fence arrive. So it reads the records again afterwards, and
    /// removes any fence that they no longer require.
    pub(super) async fn align/*>reconcile*/(self, records: &[Record]) -> Result<(), Error> {
        let mut earlier = Vec::new();
        for _ in 0..ROUNDS_MAX {
            // Read the source first. Its compare-and-set then fails if another command has acted on
            // a newer record of the destination.
            let source_records = self.twins(records).await?;
            let current = self.here.reread(records).await?;
            let result = if self.sides.source_has_roles {
                self.align_roles(source_records, &earlier, &current).await
            } else {
                self.align_acls(&earlier, &current).await
            };
            match result {
                Ok(()) if is_unchanged(&current, &self.here.reread(records).await?) => return Ok(()),
                Err(error) if !is_conflict(&error) => return Err(error),
                _ => earlier.extend(those(&current, Record::wants_fence)),
            }
        }
        Err(Error::new(
            Kind::Refused,
            "other commands keep changing these topics",
        ))
    }

    /// Reads the source's record for each of the destination's topics, in the same order. An
    /// ordinary topic gets one of revision 0. The result is empty if the source has no mirror
    /// roles.
    pub(super) async fn twins/*>source_records*/(self, records: &[Record]) -> Result<Vec<Record>, Error> {
        if !self.sides.source_has_roles || records.is_empty() {
            return Ok(Vec::new());
        }
        let mut by_name = self.there.namesakes(records).await?;
        let take_record = |record: &Record| {
            by_name
                .remove(record.name())
                .filter(|candidate| candidate.topic.id == record.topic.target.source)
                .unwrap_or_else(|| self.first_twin(record))
        };
        Ok(records.iter().map(take_record).collect())
    }

    /// Returns a writable record of revision 0 for the source's counterpart of `record`, which has
    /// no mirror target yet.
    pub(super) fn first_twin/*>initial_source_record*/(self, record: &Record) -> Record {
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

    /// Returns whether this destination has fenced the source's topic, or made it a mirror.
    pub(super) fn holds/*>is_set_on*/(self, source_record: &Record) -> bool {
        source_record.is_fenced_by(&self.sides.destination_cluster)
    }

    /// Fences or unfences the topics of a corelog source, as the destination's `current` records
    /// require. `earlier` has the records that previous rounds may have fenced.
    ///
    /// The rest of each source record is kept, because it may refer to a third cluster.
    async fn align_roles/*>reconcile_roles*/(
        self,
        mut source_records: Vec<Record>,
        earlier: &[Record],
        current: &[Record],
    ) -> Result<(), Error> {
        let current: BTreeMap<&str, &Record> =
            current.iter().map(|record| (record.name(), record)).collect();
        let earlier = BTreeSet::from_iter(earlier.iter().map(Record::name));
        let edit = |source_record: &mut Record| {
            let record = current[source_record.name()];
            let was_set = earlier.contains(record.name());
            let lifts = !record.wants_fence() && (record.note.has_fence || was_set);
            if record.wants_fence() && is_free(source_record) {
                source_record.enter(Role::Fenced, Step::None);
                source_record.note.fenced_by = Some(self.sides.destination_cluster.clone());
            } else if lifts && self.holds(source_record) {
                source_record.enter(Role::Writable, Step::None);
            }
        };
        self.there.change(&mut source_records, edit).await
    }

    /// Creates the ACLs that the `current` records require, and deletes the other ACLs of the
    /// fences in `earlier` and `current`.
    async fn align_acls/*>reconcile_acls*/(self, earlier: &[Record], current: &[Record]) -> Result<(), Error> {
        let required = denials(&those(current, Record::wants_fence));
        let recorded = &denials(earlier) | &denials(current);
        let check = |action: &str, outcomes: Result<Vec<Result<(), ClientError>>, ClientError>| {
            let outcome: Result<(), ClientError> =
                outcomes.and_then(|results| results.into_iter().collect());
            outcome.map_err(|error| self.there.failed(action, error))
        };
        let obsolete: Vec<Acl> = recorded.difference(&required).cloned().collect();
        for acls in obsolete.chunks(ACLS_PER_REQUEST_MAX) {
            let deleted = check(
                "delete the fence's ACLs",
                self.there.client.delete_acls(acls).await,
            );
            // A principal that may not create ACLs may not delete them either. So the error matters
            // only if one of them exists.
            if deleted.is_err()
                && self
                    .acls(current)
                    .await?
                    .iter()
                    .flatten()
                    .any(|acl| acls.binary_search(acl).is_ok())
            {
                return deleted;
            }
        }
        for acls in Vec::from_iter(required).chunks(ACLS_PER_REQUEST_MAX) {
            let created = self.there.client.create_acls(acls).await;
            check(
                "create the fence's ACLs, which needs Alter on the cluster,",
                created,
            )?;
        }
        Ok(())
    }

    /// Lists the sorted ACLs of each source broker that leads a partition of these topics.
    async fn acls/*>leader_acls*/(self, records: &[Record]) -> Result<Vec<Vec<Acl>>, Error> {
        let topics = Vec::from_iter(records.iter().map(Record::name));
        acls_of_leaders(self.there, &topics).await
    }

    /// Waits until every leader at the source has set or lifted its fence, as the records require.
    pub(super) async fn await_effect(
        self,
        records: &[Record],
        poller: &mut Wait,
    ) -> Result<(), Error> {
        while poller.goes_on(self.obstacle(records)).await? {}
        Ok(())
    }

    /// Describes a fence at the source that is not yet set or lifted as the records require, if
    /// any.
    pub(super) async fn obstacle/*>find_mismatch*/(self, records: &[Record]) -> Result<Obstacle, Error> {
        let records = those(records, |record| record.note.has_fence);
        self.here.check_unchanged(&records).await?;
        if !self.sides.source_has_roles {
            return self.acl_obstacle(&records).await;
        }
        let mut source_records = self.twins(&records).await?;
        for (record, source_record) in records.iter().zip(&source_records) {
            if record.wants_fence() != self.holds(source_record) {
                return Ok(Some(format!(
                    "another command has changed the role of topic '{}' at the source",
                    record.name()
                )));
            }
        }
        // An ordinary topic has no role to wait for.
        source_records.retain(|source_record| source_record.topic.target.revision > 0);
        self.there.lacks_role(&source_records).await
    }

    /// Describes an ACL of the fences that some leader wrongly lacks or still has, if any.
    async fn acl_obstacle/*>find_acl_mismatch*/(self, records: &[Record]) -> Result<Obstacle, Error> {
        let recorded = denials(records);
        let required = denials(&those(records, Record::wants_fence));
        if recorded.is_empty() {
            return Ok(None);
        }
        let brokers = self.acls(records).await?;
        let differs = |acl: &&Acl| {
            brokers
                .iter()
                .any(|listed| listed.binary_search(*acl).is_ok() != required.contains(*acl))
        };
        Ok(recorded.iter().find(differs).map(|acl| {
            format!(
                "a broker of the source doesn't show the change of the ACL for {} on topic '{}'. Check that no other tool reverts ACLs there",
                acl.principal, acl.name
            )
        }))
    }

    /// Lifts the fences of the topics in the step `Lifting`. A note keeps its fence until no leader
    /// has it.
    pub(super) async fn finish_lifting(self, records: &mut [Record]) -> Result<(), Error> {
        let lifting = those(records, |record| record.note.step == Step::Lifting);
        if lifting.is_empty() {
            return Ok(());
        }
        self.align(&lifting).await?;
        self.await_effect(&lifting, &mut Wait::for_brokers())
            .await?;
        let clear_fence = |record: &mut Record| {
            if record.note.step == Step::Lifting {
                record.note.step = Step::None;
                record.note.has_fence = false;
                record.note.fence.clear();
            }
        };
        self.here.change(records, clear_fence).await
    }
}

/// Lists the sorted ACLs of each broker that leads a partition of these topics, with retries. Only
/// leaders accept writes, so other brokers may be down. If there is no leader, it queries any
/// broker.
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

/// Makes one attempt to list the ACLs of the topics' leaders. A broker without an authorizer has
/// none.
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
    let listed = move |response: Result<Vec<Acl>, ClientError>| match response {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => Ok(Vec::new()),
        response => response.map_err(|error| cluster.failed("list the ACLs", error)),
    };
    if leaders.is_empty() {
        return Ok(vec![listed(cluster.client.acls().await)?]);
    }
    let list = |node| async move { listed(cluster.client.acls_of_broker(node).await) };
    all(leaders.into_iter().map(list)).await
}

/// Returns whether the source's topic is writable, with no switch in progress.
fn is_free/*>can_be_fenced*/(source_record: &Record) -> bool {
    source_record.state() == (Role::Writable, Step::None)
}

/// Returns whether a compare-and-set failed because of a concurrent change.
fn is_conflict(error: &Error) -> bool {
    matches!(&error.kind, Kind::Client(error) if error.code() == Some(ErrorCode::INVALID_UPDATE_VERSION))
}

/// Returns the ACLs of the fences that these topics' notes list.
fn denials/*>recorded_fence_acls*/(records: &[Record]) -> BTreeSet<Acl> {
    let acls = records.iter().flat_map(|record| {
        record
            .note
            .fence
            .iter()
            .map(|principal| denial(record.name(), principal))
    });
    acls.collect()
}
