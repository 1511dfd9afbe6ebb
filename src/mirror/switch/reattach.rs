//! Pairs two clusters again after `corelog log recover` has given one of them a new cluster id.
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

/// The command `mirror reattach`, which records the new id of a recovered cluster in the other
/// cluster's topics.
pub struct Reattach {
    pub sides: Sides,
}

impl Reattach {
    /// Verifies the matching topics, and lists the cluster ids to replace. It changes nothing.
    ///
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

    /// Stores the new cluster ids in both clusters, and returns the lines to print.
    ///
    /// # Errors
    /// The errors of [`Reattach::plan`], or if another command has changed a topic since the plan.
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

    /// Returns the topic records that have an outdated id of the other cluster: first the
    /// destination's, then the source's. Fails if their topics or logs don't match.
    async fn detached/*>find_detached*/(&self, records: &[Record]) -> Result<[Vec<Record>; 2], Error> {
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
        at_source.retain(|source_record| {
            source_record.topic.target.source == ids[source_record.name()]
                && source_record.note.source_cluster != sides.destination_cluster
        });
        let at_destination = those(records, |record| {
            record.note.source_cluster != sides.source_cluster
        });
        self.check_logs(destination, &at_destination, source)
            .await?;
        self.check_logs(source, &at_source, destination).await?;
        Ok([at_destination, at_source])
    }

    /// Fails with `Refused` if a mirror among the standby's `records` has data that `primary`
    /// lacks.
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
        let statuses = standby.standings(&mirrors).await?;
        let ends = primary.log_ends(&mirrors).await?;
        let mut losses = Vec::from_iter(statuses.iter().filter_map(|(partition, status)| {
            let range = offsets(ends.get(partition).copied().unwrap_or_default(), status.end)?;
            Some(format!("{partition}: the {} has lost {range}", primary.side))
        }));
        if losses.is_empty() {
            match check_history(&self.sides, &statuses).await {
                Err(Error {
                    kind: Kind::Refused,
                    context,
                }) => losses.push(context),
                outcome => return outcome,
            }
        }
        let message = format!(
            "the {0} has records that the {1} lacks\n{2}\nTo keep them, run 'corelog mirror failover' against the {0}. Other topics can be reattached by name.",
            standby.side,
            primary.side,
            losses.join("\n")
        );
        Err(Error::new(Kind::Refused, message))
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
