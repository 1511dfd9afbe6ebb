//! `corelog cluster partitions elect`: preferred and unclean leader elections.

use std::collections::BTreeMap;

use clap::Args;
use corelog_base::OffsetNumbering;
use corelog_client::{
    Client, OfflinePartitionReport, PartitionMetadata, RecoveryProspect, TopicPartition,
    UncleanElectionStatus,
};
use serde_json::json;

use super::partition_report::PartitionReport;
use super::partition_selection::PartitionSelectionArgs;
use super::recover::print_restore_advice;
use crate::connection::flags::CommonArgs;
use crate::output::error::CommandError;
use crate::topic::command::is_corelog;

/// Make the first replica of each partition its leader, if that replica is in sync. corelog also
/// does this by itself, and this command ends the wait.
#[derive(Args)]
pub(super) struct ElectArgs {
    #[command(flatten)]
    selection: PartitionSelectionArgs,
    /// Force a leader for the offline partitions of the named topics. Records that only other
    /// replicas have are lost. Run 'corelog cluster recover' first, which shows what remains.
    #[arg(long, requires = "topics")]
    unclean: bool,
    /// Only show which partitions would get another leader.
    #[arg(long, alias = "dry-run")]
    dry: bool,
    #[command(flatten)]
    common: CommonArgs,
}

type Partitions = BTreeMap<TopicPartition, PartitionMetadata>;

impl ElectArgs {
    /// Runs the elections that are needed, and prints the outcome of each.
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let client = self.common.connect().await?;
        let partitions = self.selection.fetch_partitions(&client).await?;

        let report = if self.unclean {
            self.elect_unclean(&client, &partitions).await?
        } else {
            self.elect_preferred(&client, partitions).await?
        };
        report.print(&self.common)
    }

    /// Elects the first replica of each partition that has another leader or none.
    async fn elect_preferred(
        &self,
        client: &Client,
        mut partitions: Partitions,
    ) -> Result<PartitionReport, CommandError> {
        partitions.retain(|_, metadata| metadata.leader.as_ref() != metadata.replicas.first());
        let mut outcomes = BTreeMap::new();
        if !self.dry {
            let requested = Vec::from_iter(partitions.keys().cloned());
            outcomes.extend(client.elect_preferred(&requested).await?);
        }

        let verb = if self.dry { "Would elect" } else { "Elected" };
        let mut report = PartitionReport::new("each partition has its preferred leader already\n");
        for (partition, metadata) in &partitions {
            let Some(preferred) = metadata.replicas.first() else {
                continue;
            };
            let outcome = match outcomes.remove(partition) {
                Some(outcome) => outcome.map_err(CommandError::from),
                None if !self.dry => Err(CommandError::refused("the broker reports no outcome")),
                None if metadata.in_sync.contains(preferred) => Ok(()),
                None => Err(CommandError::refused(format!(
                    "the replica on node {preferred} is out of sync"
                ))),
            };

            let outcome = outcome
                .map(|()| format!("{verb} node {preferred} as the leader of {partition}"))
                .map_err(|failure| {
                    with_hint(
                        failure,
                        "'corelog cluster health' shows the replicas that are out of sync.",
                    )
                });
            let before = metadata.leader.map(|node| node.0);
            report.add(
                partition,
                outcome,
                json!({"before": before, "preferred": preferred.0}),
            );
        }
        Ok(report)
    }

    /// Forces a leader for each of the partitions that is offline.
    async fn elect_unclean(
        &self,
        client: &Client,
        partitions: &Partitions,
    ) -> Result<PartitionReport, CommandError> {
        // Only corelog reports what remains of an offline partition.
        let offline = if is_corelog(client).await {
            client.offline_partitions().await?
        } else {
            Vec::new()
        };

        let verb = if self.dry { "Would force" } else { "Forced" };
        let mut report = PartitionReport::new("each partition has a leader already\n");
        let mut recovered = Vec::new();
        for (partition, metadata) in partitions {
            let remains = offline
                .iter()
                .find(|offline| offline.partition == *partition);
            if remains.is_none() && metadata.leader.is_some() {
                continue;
            }

            let outcome = if self.dry {
                remains.map_or(Ok(()), check_can_force)
            } else {
                force_leader(client, partition).await
            };
            if outcome.is_ok() && !self.dry {
                recovered.extend(remains);
            }

            let left = remains.map(|remains| &remains.description);
            let suffix = left.map_or(String::new(), |left| format!(": {left}"));
            let outcome = outcome
                .map(|()| format!("{verb} a leader for {partition}{suffix}"))
                .map_err(|failure| {
                    with_hint(
                        failure,
                        "'corelog cluster recover' shows what the partition needs.",
                    )
                });
            report.add(partition, outcome, json!({"left": left}));
        }

        print_restore_advice(client, &recovered).await;
        Ok(report)
    }
}

/// Fails if the cluster would refuse an unclean election of this partition.
fn check_can_force(offline: &OfflinePartitionReport) -> Result<(), CommandError> {
    match offline.prospect {
        RecoveryProspect::NeedsNodes | RecoveryProspect::LoadingLog => Ok(()),
        _ => Err(CommandError::refused(&offline.description)),
    }
}

/// Requests an unclean election until the chosen replica has read its log. The broker delays each
/// response while it reads.
async fn force_leader(client: &Client, partition: &TopicPartition) -> Result<(), CommandError> {
    loop {
        let status = client
            .elect_unclean(partition, OffsetNumbering::Jump)
            .await?;
        if status == UncleanElectionStatus::Done {
            return Ok(());
        }
    }
}

/// Adds `hint` to a failure that has none.
fn with_hint(mut failure: CommandError, hint: &str) -> CommandError {
    failure.hint.get_or_insert_with(|| hint.to_owned());
    failure
}
