//! Makes topics writable without their source.

use std::time::Duration;

use corelog_base::{MirrorStanding, Role};
use corelog_client::Client;
use tokio::time::timeout;

use super::plan::{Command, Line, Plan};
use super::rules::{already, loss};
use crate::cluster::{Cluster, Each};
use crate::comparison::offsets;
use crate::record::{Record, partitions};
use crate::status::{Status, status};
use crate::wait::Wait;
use crate::{Difference, Error, Selection, Step};

/// For starting over, while other commands change the same topics.
const TRIES_FOR: Duration = Duration::from_secs(30);
/// The last comparison is read from the leaders of all mirrors. A silent one must not delay a failover.
const STATUS_WAIT_MAX: Duration = Duration::from_secs(5);

pub struct Failover {
    pub destination: Client,
}

impl Failover {
    /// An offline partition holds up no other.
    ///
    /// # Errors
    /// `Refused` if a pattern matches no mirrored topic; what the cluster refuses.
    pub async fn plan(&self, patterns: &[String]) -> Result<Plan, Error> {
        let records = self.here().select(patterns).await?;
        let selection = Selection::parse(patterns)?;
        let asked = partitions(&records);
        let (standings, last_found) = tokio::join!(
            self.destination.mirror_standings(&asked),
            timeout(
                STATUS_WAIT_MAX,
                Box::pin(status(&self.destination, Some(&selection)))
            ),
        );
        let standings: Each<MirrorStanding> = standings
            .into_iter()
            .filter_map(|(at, found)| Some((at, found.ok()?)))
            .collect();
        let mut lines = Vec::new();
        for record in &records {
            let text = match record.role() {
                Role::Writable => &already(record, "is writable already"),
                _ => {
                    "will become writable. This doesn't fence the other cluster: keep producers away from it"
                }
            };
            lines.push(Line::of(record, text));
            for at in record
                .partitions()
                .filter(|_| record.role() == Role::Mirror)
            {
                let text = standings.get(&at).map_or_else(
                    || "its leader doesn't answer, so its loss is not known".to_owned(),
                    foreseen,
                );
                lines.push(Line::of(
                    record,
                    format!("partition {}: {text}", at.partition),
                ));
            }
        }
        let differences = match last_found {
            Ok(Ok(status)) => name_differences(status, &mut lines),
            _ => {
                lines.push(Line::general(
                    "warning: the last comparison of the clusters could not be read",
                ));
                Vec::new()
            }
        };
        Ok(Plan {
            lines,
            differences,
            records,
            patterns: patterns.to_vec(),
        })
    }

    /// # Errors
    /// What the cluster refuses; `TimedOut` if a partition doesn't take its role.
    pub async fn run(&self, plan: Plan) -> Result<Vec<Line>, Error> {
        let were_mirrors: Vec<bool> = plan
            .records
            .iter()
            .map(|record| record.role() == Role::Mirror)
            .collect();
        let (records, mut lines) = plan.run(self, self.here(), TRIES_FOR).await?;
        let standings = self.here().standings(&records).await?;
        for (record, was_mirror) in records.iter().zip(were_mirrors) {
            lines.push(Line::of(
                record,
                "is writable. Restart its clients with this cluster's address",
            ));
            for at in record.partitions() {
                let standing = &standings[&at];
                let Some(promotion) = standing.promotion_offset else {
                    continue;
                };
                let mut text = format!(
                    "partition {}: has the source's records below offset {promotion}",
                    at.partition
                );
                if let Some(range) = offsets(promotion, standing.role_offset).filter(|_| was_mirror)
                {
                    text += &format!(". The markers at {range} have aborted its open transactions");
                }
                lines.push(Line::of(record, text));
            }
        }
        Ok(lines)
    }

    fn here(&self) -> Cluster<'_> {
        Cluster::destination(&self.destination)
    }
}

impl Command for Failover {
    async fn attempt(
        &self,
        records: &mut [Record],
        _: &mut Wait,
        _: &mut Vec<Line>,
    ) -> Result<(), Error> {
        // A fence stays on record, for a later failback to lift.
        self.here()
            .change(records, |record| record.enter(Role::Writable, Step::None))
            .await?;
        self.here()
            .await_roles(records, &mut Wait::for_brokers())
            .await
    }

    async fn undo(&self, records: &mut [Record]) -> Result<Vec<Line>, Error> {
        let changed = records
            .iter()
            .filter(|record| record.role() == Role::Writable);
        Ok(changed
            .map(|record| {
                Line::of(
                    record,
                    "each partition is writable as soon as it has a leader",
                )
            })
            .collect())
    }
}

/// Adds a line for all that `mirror run` last found. None of it stops a failover.
fn name_differences(status: Status, lines: &mut Vec<Line>) -> Vec<Difference> {
    lines.extend(status.differences.iter().map(|reported| Line {
        topic: reported.difference.topic.clone().unwrap_or_default(),
        text: format!("{}: {}", reported.when(), reported.difference),
    }));
    for (prefix, texts) in [
        ("only the source has the user ", &status.missing_users),
        ("only the source has the ACL ", &status.missing_acls),
        ("", &status.warnings),
    ] {
        lines.extend(
            texts
                .iter()
                .map(|text| Line::general(format!("warning: {prefix}{text}"))),
        );
    }
    status
        .differences
        .into_iter()
        .map(|reported| reported.difference)
        .collect()
}

fn foreseen(standing: &MirrorStanding) -> String {
    let lost = loss(standing);
    if standing.last_stable < standing.end {
        format!(
            "{lost}. The transactions that are open from offset {} on will be aborted, even if other partitions have their commit",
            standing.last_stable
        )
    } else {
        lost
    }
}
