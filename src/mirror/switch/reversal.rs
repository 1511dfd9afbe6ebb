//! Prepares the source to receive the records of promoted topics.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{MirrorTarget, Role};
use corelog_client::{AclOperation, AclResource, NewTopic};

use super::fence::Fence;
use super::plan::Line;
use crate::cluster::Cluster;
use crate::comparison::divergence;
use crate::permissions::Login;
use crate::record::{Record, those};
use crate::rules::{SETTINGS, effective};
use crate::wait::{Wait, all};
use crate::{Error, Kind, Note, Sides, Step, back};

/// The steps of a promotion that prepare the source for reverse mirroring.
#[derive(Clone, Copy)]
pub(super) struct Reversal/*>ReverseSetup*/<'a> {
    sides: &'a Sides,
    here/*>destination*/: Cluster<'a>,
    there/*>source*/: Cluster<'a>,
}

impl<'a> Reversal<'a> {
    pub(super) fn of/*>new*/(sides: &'a Sides) -> Self {
        Self {
            sides,
            here: Cluster::destination(&sides.destination),
            there: Cluster::source(&sides.source),
        }
    }

    /// Fails if Kafka denies the writes of reverse mirroring, as the fence itself may do.
    ///
    /// One request covers all topics. A trial write follows for the first topic, because Kafka's
    /// versions need different ACLs for markers, and for each topic that the response leaves in
    /// doubt.
    pub(super) async fn check_kafka_takes_writes/*>check_kafka_accepts_writes*/(self, records: &[Record]) -> Result<(), Error> {
        let mut topics = Vec::from_iter(records.iter().map(Record::name));
        let login = Login::read(self.there, &topics).await?;
        let first = topics.first().copied();
        let may_write = |topic: &str| login.may(AclOperation::Write, AclResource::Topic, topic);
        if let Some(denied) = topics.iter().find(|topic| may_write(topic) == Some(false)) {
            let message = format!(
                "topic '{denied}': the way back needs Write on the source's topic. If the fence denies the mirror's own principal, name that with --source-principal"
            );
            return Err(Error::new(Kind::Refused, message));
        }
        topics.retain(|topic| Some(*topic) == first || may_write(topic).is_none());
        let trials = Vec::from_iter(topics.iter().map(|topic| back::check(self.sides, topic)));
        all(trials.into_iter()).await.map(drop)
    }

    /// Returns a line for each partition of these promoted topics whose source doesn't end at the
    /// promotion offset.
    pub(super) async fn divergences(self, records: &[Record]) -> Result<Vec<Line>, Error> {
        // Records that were mirrored back are not stranded.
        let records = &those(records, |record| !record.note.has_ended_reverse);
        if records.is_empty() {
            return Ok(Vec::new());
        }
        self.here
            .await_roles(records, &mut Wait::for_brokers())
            .await?;
        let statuses = self.here.standings(records).await?;
        let ends = self.there.log_ends(records).await?;
        let lines = ends.into_iter().filter_map(|(partition, end)| {
            let promotion = statuses
                .get(&partition)
                .and_then(|status| status.promotion_offset);
            let text = format!(
                "partition {}: {}",
                partition.partition,
                divergence(promotion, end)?
            );
            Some(Line {
                topic: partition.topic,
                text,
            })
        });
        Ok(lines.collect())
    }

    /// Makes mirrors of the fenced topics of a corelog source. They must have no open transaction.
    pub(super) async fn turn_source/*>demote_source*/(
        self,
        records: &[Record],
        poller: &mut Wait,
    ) -> Result<(), Error> {
        let fence = Fence::of(self.sides);
        let mut source_records = fence.twins(records).await?;
        self.here.check_unchanged(records).await?;
        let by_name = BTreeMap::from_iter(records.iter().map(|record| (record.name(), record)));
        let demote = |source_record: &mut Record| {
            let record = by_name.get(source_record.name());
            if let Some(record) = record.filter(|_| fence.holds(source_record)) {
                self.make_mirror(source_record, record);
            }
        };
        self.there.change(&mut source_records, demote).await?;
        fence.await_effect(records, poller).await
    }

    /// Edits a source record in memory, so that its topic mirrors the destination's topic
    /// `primary`.
    fn make_mirror(self, source_record: &mut Record, primary: &Record) {
        let destination_id = &self.sides.destination_cluster;
        source_record.enter(Role::Mirror, Step::None);
        source_record.note = Note {
            source_cluster: destination_id.clone(),
            fenced_by: Some(destination_id.clone()),
            ..Note::default()
        };
        source_record.topic.target.source = primary.topic.id;
        source_record.topic.target.note = source_record.note.encode();
    }

    /// Returns the names of the promoted topics that a corelog source has deleted. This includes
    /// those that an interrupted command has recreated without recording their ids.
    pub(super) async fn missing/*>find_missing*/(self, records: &[Record]) -> Result<Vec<String>, Error> {
        let promoted = those(records, |record| record.role() == Role::Writable);
        let topics = self.there.topics(&promoted).await?;
        let source_records = self.there.namesakes(&promoted).await?;
        let is_missing = |record: &Record| match source_records.get(record.name()) {
            Some(source_record) => source_record.mirrors(record) && source_record.topic.id != record.topic.target.source,
            None => !topics.contains_key(record.name()),
        };
        Ok(promoted
            .into_iter()
            .filter(is_missing)
            .map(|record| record.topic.name)
            .collect())
    }

    /// Creates the missing topics as empty mirrors at the source, and records their ids at the
    /// destination.
    pub(super) async fn create/*>create_missing*/(
        self,
        records: &mut [Record],
        missing: &[String],
    ) -> Result<(), Error> {
        let missing = BTreeSet::from_iter(missing.iter().map(String::as_str));
        let promoted = those(records, |record| missing.contains(record.name()));
        if promoted.is_empty() {
            return Ok(());
        }
        let new_mirrors = self.mirrors_of(&promoted).await?;
        // An interrupted command may have created some already. So an error matters only if a
        // mirror is still missing afterwards.
        let created = self.there.client.create_mirrors(&new_mirrors).await;
        let source_records = self.there.namesakes(&promoted).await?;
        let mirror_of =
            |record: &Record| source_records.get(record.name()).filter(|source_record| source_record.mirrors(record));
        let adopt = |record: &mut Record| {
            if let Some(source_record) = mirror_of(record) {
                record.topic.target.source = source_record.topic.id;
                record.topic.target.reverse = true;
                record.note.step = Step::None;
                record.note.has_fence = true;
                record.note.has_ended_reverse = false;
            }
        };
        self.here.change(records, adopt).await?;
        let Some(record) = promoted.iter().find(|record| mirror_of(record).is_none()) else {
            return Ok(());
        };
        let created = created.and_then(|results| results.into_iter().collect::<Result<(), _>>());
        created.map_err(|error| self.there.failed("create a mirror", error))?;
        Err(record.refusal("it was deleted again at the source"))
    }

    /// Returns the definitions of the mirrors that the source needs for these topics, with the
    /// destination's settings.
    async fn mirrors_of/*>mirror_definitions*/(self, records: &[Record]) -> Result<Vec<(NewTopic, MirrorTarget)>, Error> {
        let failed = |error| self.here.failed("read the settings", error);
        let names = Vec::from_iter(records.iter().map(Record::name));
        let settings = self.here.client.topics_settings(&names, SETTINGS).await;
        let mut settings = BTreeMap::from_iter(settings.map_err(failed)?);
        let mirror_of = |record: &Record| {
            let Some(settings) = settings.remove(record.name()) else {
                return Err(record.refusal("the destination reports no settings for it"));
            };
            let mut source_record = Fence::of(self.sides).first_twin(record);
            self.make_mirror(&mut source_record, record);
            let topic = NewTopic {
                name: record.topic.name.clone(),
                partitions: i32::try_from(record.topic.partitions).ok(),
                replicas: None,
                configs: effective(settings.map_err(failed)?).into_iter().collect(),
            };
            Ok((topic, source_record.topic.target))
        };
        records.iter().map(mirror_of).collect()
    }
}
