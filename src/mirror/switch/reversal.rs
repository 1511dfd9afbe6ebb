//! Prepares the source to take the records of promoted topics.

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

#[derive(Clone, Copy)]
pub(super) struct Reversal<'a> {
    sides: &'a Sides,
    here: Cluster<'a>,
    there: Cluster<'a>,
}

impl<'a> Reversal<'a> {
    pub(super) fn of(sides: &'a Sides) -> Self {
        Self {
            sides,
            here: Cluster::destination(&sides.destination),
            there: Cluster::source(&sides.source),
        }
    }

    /// Refuses if Kafka denies the way back, as the fence itself may do.
    ///
    /// One request covers all topics. A trial write follows for the first topic, because Kafka's
    /// versions need different ACLs for markers, and for each topic that the answer leaves in doubt.
    pub(super) async fn check_kafka_takes_writes(self, records: &[Record]) -> Result<(), Error> {
        let mut topics = Vec::from_iter(records.iter().map(Record::name));
        let login = Login::read(self.there, &topics).await?;
        let first = topics.first().copied();
        let may_write = |topic: &str| login.may(AclOperation::Write, AclResource::Topic, topic);
        if let Some(denied) = topics.iter().find(|topic| may_write(topic) == Some(false)) {
            let why = format!(
                "topic '{denied}': the way back needs Write on the source's topic. If the fence denies the mirror's own principal, name that with --source-principal"
            );
            return Err(Error::new(Kind::Refused, why));
        }
        topics.retain(|topic| Some(*topic) == first || may_write(topic).is_none());
        let trials = Vec::from_iter(topics.iter().map(|topic| back::check(self.sides, topic)));
        all(trials.into_iter()).await.map(drop)
    }

    /// A line for each partition of these promoted topics whose source doesn't end at the promotion offset.
    pub(super) async fn divergences(self, records: &[Record]) -> Result<Vec<Line>, Error> {
        // Records that have gone back are not stranded.
        let records = &those(records, |record| !record.note.has_ended_reverse);
        if records.is_empty() {
            return Ok(Vec::new());
        }
        self.here
            .await_roles(records, &mut Wait::for_brokers())
            .await?;
        let standings = self.here.standings(records).await?;
        let ends = self.there.log_ends(records).await?;
        let lines = ends.into_iter().filter_map(|(at, end)| {
            let promotion = standings
                .get(&at)
                .and_then(|standing| standing.promotion_offset);
            let text = format!(
                "partition {}: {}",
                at.partition,
                divergence(promotion, end)?
            );
            Some(Line {
                topic: at.topic,
                text,
            })
        });
        Ok(lines.collect())
    }

    /// Makes mirrors of the fenced topics of a corelog source. They must have no open transaction.
    pub(super) async fn turn_source(
        self,
        records: &[Record],
        wait: &mut Wait,
    ) -> Result<(), Error> {
        let fence = Fence::of(self.sides);
        let mut twins = fence.twins(records).await?;
        self.here.check_unchanged(records).await?;
        let by_name = BTreeMap::from_iter(records.iter().map(|record| (record.name(), record)));
        let turn = |twin: &mut Record| {
            let record = by_name.get(twin.name());
            if let Some(record) = record.filter(|_| fence.holds(twin)) {
                self.make_mirror(twin, record);
            }
        };
        self.there.change(&mut twins, turn).await?;
        fence.await_effect(records, wait).await
    }

    fn make_mirror(self, twin: &mut Record, of: &Record) {
        let ours = &self.sides.destination_cluster;
        twin.enter(Role::Mirror, Step::None);
        twin.note = Note {
            source_cluster: ours.clone(),
            fenced_by: Some(ours.clone()),
            ..Note::default()
        };
        (twin.topic.target.source, twin.topic.target.note) = (of.topic.id, twin.note.encode());
    }

    /// The promoted topics that a corelog source has deleted, also where an interrupted command has created them again.
    pub(super) async fn missing(self, records: &[Record]) -> Result<Vec<String>, Error> {
        let promoted = those(records, |record| record.role() == Role::Writable);
        let topics = self.there.topics(&promoted).await?;
        let twins = self.there.namesakes(&promoted).await?;
        let is_missing = |record: &Record| match twins.get(record.name()) {
            Some(twin) => twin.mirrors(record) && twin.topic.id != record.topic.target.source,
            None => !topics.contains_key(record.name()),
        };
        Ok(promoted
            .into_iter()
            .filter(is_missing)
            .map(|record| record.topic.name)
            .collect())
    }

    /// Creates the missing topics as empty mirrors, and records their ids.
    pub(super) async fn create(
        self,
        records: &mut [Record],
        missing: &[String],
    ) -> Result<(), Error> {
        let missing = BTreeSet::from_iter(missing.iter().map(String::as_str));
        let promoted = those(records, |record| missing.contains(record.name()));
        if promoted.is_empty() {
            return Ok(());
        }
        let wanted = self.mirrors_of(&promoted).await?;
        let created = self.there.client.create_mirrors(&wanted).await;
        let twins = self.there.namesakes(&promoted).await?;
        let twin_of =
            |record: &Record| twins.get(record.name()).filter(|twin| twin.mirrors(record));
        let adopt = |record: &mut Record| {
            if let Some(twin) = twin_of(record) {
                record.topic.target.source = twin.topic.id;
                record.topic.target.reverse = true;
                record.note.step = Step::None;
                record.note.has_fence = true;
                record.note.has_ended_reverse = false;
            }
        };
        self.here.change(records, adopt).await?;
        let Some(record) = promoted.iter().find(|record| twin_of(record).is_none()) else {
            return Ok(());
        };
        let created = created.and_then(|each| each.into_iter().collect::<Result<(), _>>());
        created.map_err(|error| self.there.failed("create a mirror", error))?;
        Err(record.refusal("it was deleted again at the source"))
    }

    /// The mirrors that the source needs for these topics, with their settings.
    async fn mirrors_of(self, records: &[Record]) -> Result<Vec<(NewTopic, MirrorTarget)>, Error> {
        let failed = |error| self.here.failed("read the settings", error);
        let names = Vec::from_iter(records.iter().map(Record::name));
        let settings = self.here.client.topics_settings(&names, SETTINGS).await;
        let mut settings = BTreeMap::from_iter(settings.map_err(failed)?);
        let mirror_of = |record: &Record| {
            let Some(settings) = settings.remove(record.name()) else {
                return Err(record.refusal("the destination reports no settings for it"));
            };
            let mut twin = Fence::of(self.sides).first_twin(record);
            self.make_mirror(&mut twin, record);
            let topic = NewTopic {
                name: record.topic.name.clone(),
                partitions: i32::try_from(record.topic.partitions).ok(),
                replicas: None,
                configs: effective(settings.map_err(failed)?).into_iter().collect(),
            };
            Ok((topic, twin.topic.target))
        };
        records.iter().map(mirror_of).collect()
    }
}
