//! A failover: makes topics writable without contacting their source.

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

/// The time during which a failover restarts if other commands change the same topics.
const TRIES_FOR/*>RETRY_TIMEOUT*/: Duration = Duration::from_secs(30);
/// The timeout for reading the last comparison from the leaders of all mirrors. An unresponsive
/// leader must not delay a failover.
const STATUS_WAIT_MAX/*>STATUS_TIMEOUT*/: Duration = Duration::from_secs(5);

/// The command `mirror failover`, which makes topics writable without fencing or contacting their
/// source.
pub struct Failover {
    pub destination: Client,
}

impl Failover {
    /// Plans the failover, and lists what each partition loses. It changes nothing, and an offline
    /// partition delays no other.
    ///
    /// # Errors
    /// `Refused` if a pattern matches no mirrored topic. `Client` if a request fails.
    pub async fn plan(&self, patterns: &[String]) -> Result<Plan, Error> {
        let records = self.here().select(patterns).await?;
        let selection = Selection::parse(patterns)?;
        let requested = partitions(&records);
        let (statuses, last_comparison) = tokio::join!(
            self.destination.mirror_standings(&requested),
            timeout(
                STATUS_WAIT_MAX,
                Box::pin(status(&self.destination, Some(&selection)))
            ),
        );
        let statuses: Each<MirrorStanding> = statuses
            .into_iter()
            .filter_map(|(partition, result)| Some((partition, result.ok()?)))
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
            for partition in record
                .partitions()
                .filter(|_| record.role() == Role::Mirror)
            {
                let text = statuses.get(&partition).map_or_else(
                    || "its leader doesn't answer, so its loss is not known".to_owned(),
                    foreseen,
                );
                lines.push(Line::of(
                    record,
                    format!("partition {}: {text}", partition.partition),
                ));
            }
        }
        let differences = match last_comparison {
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

    /// Makes the plan's topics writable, and returns the lines to print.
    ///
    /// # Errors
    /// `Client` if a request fails. `TimedOut` if a partition doesn't take its role.
    pub async fn run(&self, plan: Plan) -> Result<Vec<Line>, Error> {
        let were_mirrors: Vec<bool> = plan
            .records
            .iter()
            .map(|record| record.role() == Role::Mirror)
            .collect();
        let (records, mut lines) = plan.run(self, self.here(), TRIES_FOR).await?;
        let statuses = self.here().standings(&records).await?;
        for (record, was_mirror) in records.iter().zip(were_mirrors) {
            lines.push(Line::of(
                record,
                "is writable. Restart its clients with this cluster's address",
            ));
            for partition in record.partitions() {
                let status = &statuses[&partition];
                let Some(promotion) = status.promotion_offset else {
                    continue;
                };
                let mut text = format!(
                    "partition {}: has the source's records below offset {promotion}",
                    partition.partition
                );
                if let Some(range) = offsets(promotion, status.role_offset).filter(|_| was_mirror)
                {
                    text += &format!(". The markers at {range} have aborted its open transactions");
                }
                lines.push(Line::of(record, text));
            }
        }
        Ok(lines)
    }

    fn here/*>destination*/(&self) -> Cluster<'_> {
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
        // The note keeps any fence, so that a later failback can lift it.
        self.here()
            .change(records, |record| record.enter(Role::Writable, Step::None))
            .await?;
        self.here()
            .await_roles(records, &mut Wait::for_brokers())
            .await
    }

    async fn undo(&self, records: &mut [Record]) -> Result<Vec<Line>, Error> {
        // A failover is never rolled back, so only report what has changed.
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

/// Adds a line for everything that `mirror run` last found, and returns the differences. None of
/// them stops a failover.
fn name_differences/*>report_differences*/(status: Status, lines: &mut Vec<Line>) -> Vec<Difference> {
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

/// Describes which records a failover of this partition loses, and which transactions it aborts.
fn foreseen/*>describe_consequences*/(status: &MirrorStanding) -> String {
    let lost = loss(status);
    if status.last_stable < status.end {
        format!(
            "{lost}. The transactions that are open from offset {} on will be aborted, even if other partitions have their commit",
            status.last_stable
        )
    } else {
        lost
    }
}
