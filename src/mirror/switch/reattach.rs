//! Joins two clusters again after one of them has got a new id, as `corelog log recover` gives it.
//!
//! The topics keep their ids, which proves that they are the same. A recovered cluster may have
//! lost its last records, so each mirror is compared with the log that it will follow.

use std::collections::BTreeMap;

use corelog_base::Role;

use super::fence::Fence;
use super::plan::{Line, Plan};
use crate::cluster::Cluster;
use crate::comparison::{check_history, offsets, replaced_topic};
use crate::record::{Record, those};
use crate::{Error, Kind, Sides, pair};

/// The command `mirror reattach`.
pub struct Reattach {
    pub sides: Sides,
}

impl Reattach {
    /// # Errors
    /// `Refused` if the source has other topics, or a mirror has records that its source has lost.
    pub async fn plan(&self, patterns: &[String]) -> Result<Plan, Error> {
        let sides = &self.sides;
        let records = Cluster::destination(&sides.destination)
            .select(patterns)
            .await?;
        let detached = self.detached(&records).await?;
        let mut lines = Vec::new();
        for (records, new_id) in detached
            .iter()
            .zip([&sides.source_cluster, &sides.destination_cluster])
        {
            lines.extend(records.iter().map(|record| {
                let old_id = &record.note.source_cluster;
                Line::of(
                    record,
                    format!("the cluster {new_id} will take the place of the cluster {old_id}"),
                )
            }));
        }
        if lines.is_empty() {
            lines.extend(
                records
                    .iter()
                    .map(|record| Line::of(record, "is attached already")),
            );
        }
        Ok(Plan {
            lines,
            records,
            ..Plan::default()
        })
    }

    /// # Errors
    /// Those of [`Reattach::plan`]; or another command has changed a topic since the plan.
    pub async fn run(&self, plan: Plan) -> Result<Vec<Line>, Error> {
        let sides = &self.sides;
        let [at_destination, at_source] = self.detached(&plan.records).await?;
        attach(
            Cluster::source(&sides.source),
            at_source,
            &sides.destination_cluster,
        )
        .await?;
        attach(
            Cluster::destination(&sides.destination),
            at_destination,
            &sides.source_cluster,
        )
        .await?;
        pair::forget_unused_sources(&sides.destination, &plan.records).await?;
        let text = "is attached. Start 'corelog mirror run' if it has ended";
        Ok(plan
            .records
            .iter()
            .map(|record| Line::of(record, text))
            .collect())
    }

    /// The records that name the other cluster by an old id: the destination's, and the source's.
    async fn detached(&self, records: &[Record]) -> Result<[Vec<Record>; 2], Error> {
        let sides = &self.sides;
        let source = Cluster::source(&sides.source);
        let destination = Cluster::destination(&sides.destination);
        let topics = source.topics(records).await?;
        for record in records {
            if let Some(difference) = replaced_topic(&record.topic, topics.get(record.name())) {
                return Err(Error::new(Kind::Refused, difference.to_string()));
            }
        }
        let ids = BTreeMap::from_iter(
            records
                .iter()
                .map(|record| (record.name(), record.topic.id)),
        );
        let mut at_source = Fence::of(sides).twins(records).await?;
        // The source's record may be about a third cluster.
        at_source.retain(|twin| {
            twin.topic.target.source == ids[twin.name()]
                && twin.note.source_cluster != sides.destination_cluster
        });
        let at_destination = those(records, |record| {
            record.note.source_cluster != sides.source_cluster
        });
        self.check_logs(destination, &at_destination, source)
            .await?;
        self.check_logs(source, &at_source, destination).await?;
        Ok([at_destination, at_source])
    }

    /// Refuses unless the logs of `primary` continue the mirrors among the records of `standby`.
    async fn check_logs(
        &self,
        standby: Cluster<'_>,
        records: &[Record],
        primary: Cluster<'_>,
    ) -> Result<(), Error> {
        let mirrors = those(records, |record| record.role() == Role::Mirror);
        if mirrors.is_empty() {
            return Ok(());
        }
        let standings = standby.standings(&mirrors).await?;
        let ends = primary.log_ends(&mirrors).await?;
        let mut losses = Vec::from_iter(standings.iter().filter_map(|(at, standing)| {
            let range = offsets(ends.get(at).copied().unwrap_or_default(), standing.end)?;
            Some(format!("{at}: the {} has lost {range}", primary.side))
        }));
        if losses.is_empty() {
            match check_history(&self.sides, &standings).await {
                Err(Error {
                    kind: Kind::Refused,
                    context,
                }) => losses.push(context),
                outcome => return outcome,
            }
        }
        let why = format!(
            "the {0} has records that the {1} lacks\n{2}\nTo keep them, run 'corelog mirror failover' against the {0}. Other topics can be reattached by name.",
            standby.side,
            primary.side,
            losses.join("\n")
        );
        Err(Error::new(Kind::Refused, why))
    }
}

/// Stores the other cluster's new id in these records.
async fn attach(cluster: Cluster<'_>, mut records: Vec<Record>, new_id: &str) -> Result<(), Error> {
    let rename = |record: &mut Record| {
        if record.is_fenced_by(&record.note.source_cluster) {
            record.note.fenced_by = Some(new_id.to_owned());
        }
        new_id.clone_into(&mut record.note.source_cluster);
    };
    cluster.change(&mut records, rename).await
}
