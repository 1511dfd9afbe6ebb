//! Prepares the source to take the records of promoted topics.

use corelog_base::Role;
use corelog_client::{ConfigResource, NewTopic};

use super::cluster::Cluster;
use super::fence::Fence;
use super::plan::Line;
use super::record::{Record, those};
use super::rules::divergence;
use super::wait::{Wait, all};
use crate::rules::effective;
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

    pub(super) async fn check_allowed(self, records: &[Record]) -> Result<(), Error> {
        if !self.sides.source_has_roles {
            let checks = records
                .iter()
                .map(|record| back::check(self.sides, record.name()));
            return all(checks).await.map(drop);
        }
        // As our mirror, the source's topic would forget the way back to its own source.
        let twins = Fence::of(self.sides).twins(records).await?;
        let serves_third = |twin: &&Record| {
            twin.is_reversed() && twin.note.source_cluster != self.sides.destination_cluster
        };
        match twins.iter().find(serves_third) {
            Some(twin) => Err(twin.refusal(format_args!(
                "the source sends its records back to the cluster {}. Leave out --reverse",
                twin.note.source_cluster
            ))),
            None => Ok(()),
        }
    }

    /// A line for each partition of these promoted topics whose source doesn't end at the promotion offset.
    pub(super) async fn divergences(self, records: &[Record]) -> Result<Vec<Line>, Error> {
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

    pub(super) async fn check_ends(self, records: &[Record]) -> Result<(), Error> {
        let lines: Vec<String> = self
            .divergences(records)
            .await?
            .iter()
            .map(Line::to_string)
            .collect();
        if lines.is_empty() {
            return Ok(());
        }
        let remedy = match self.sides.source_has_roles {
            true => {
                "Save what you need with 'corelog consume', delete the topic at the source, and run this command again."
            }
            false => {
                "'corelog mirror failback --new-offsets' appends this cluster's records to the source's."
            }
        };
        let why = format!(
            "the records can't go back at the same offsets\n{}\n{remedy}",
            lines.join("\n")
        );
        Err(Error::new(Kind::Refused, why))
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
        let turn = |twin: &mut Record| {
            let record = records.iter().find(|record| record.name() == twin.name());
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
        for record in records
            .iter_mut()
            .filter(|record| missing.contains(&record.topic.name))
        {
            let mut twin = Fence::of(self.sides).first_twin(record);
            self.make_mirror(&mut twin, record);
            let wanted = [(self.like(record).await?, twin.topic.target)];
            let created = self.there.client.create_mirrors(&wanted).await;
            let twins = self.there.namesakes(std::slice::from_ref(&*record)).await?;
            let Some(twin) = twins.values().find(|twin| twin.mirrors(record)) else {
                let created = created.and_then(|each| each.into_iter().collect::<Result<(), _>>());
                created.map_err(|error| self.there.failed("create a mirror", error))?;
                return Err(record.refusal("it was deleted again at the source"));
            };
            let adopt = |record: &mut Record| {
                (record.topic.target.source, record.topic.target.reverse) = (twin.topic.id, true);
                (record.note.step, record.note.has_fence) = (Step::None, true);
            };
            self.here
                .change(std::slice::from_mut(record), adopt)
                .await?;
        }
        Ok(())
    }

    /// The topic with the settings that a mirror takes.
    async fn like(self, record: &Record) -> Result<NewTopic, Error> {
        let name = record.topic.name.clone();
        let resource = ConfigResource::Topic(name.clone());
        let entries = self.here.client.describe_configs(&resource).await;
        let entries = entries.map_err(|error| self.here.failed("read the settings", error))?;
        let settings = entries
            .into_iter()
            .filter_map(|entry| Some((entry.name, entry.value?)));
        Ok(NewTopic {
            name,
            partitions: i32::try_from(record.topic.partitions).ok(),
            replicas: None,
            configs: effective(settings.collect()).into_iter().collect(),
        })
    }
}
