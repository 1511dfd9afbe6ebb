//! Waits until fenced topics take no more records or markers.

use std::time::Duration;

use corelog_base::Offset;
use corelog_client::TopicPartition;
use corelog_wire::kafka::ErrorCode;
use tokio::time::Instant;

use super::cluster::{Cluster, Each};
use super::plan::Line;
use super::record::Record;
use super::wait::{Obstacle, all};
use crate::Error;

/// How long the ends must stay the same behind ACLs, and how long a transaction gets to commit behind a role.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);
const OPEN_STATES: [&str; 4] = [
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
];

/// What keeps producers out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Barrier {
    /// It is exact. But producers retry its refusal, so their transactions would stay open until they time out.
    Role,
    /// ACLs or the operator. Somebody may still write.
    Other,
}

pub(super) struct Quiescence<'a> {
    cluster: Cluster<'a>,
    records: &'a [Record],
    barrier: Barrier,
    started: Instant,
    ends: Each<Offset>,
    /// The last partition whose end was seen to move, and when.
    moved: Option<(TopicPartition, Instant)>,
}

impl<'a> Quiescence<'a> {
    pub(super) fn of(cluster: Cluster<'a>, records: &'a [Record], barrier: Barrier) -> Self {
        Self {
            cluster,
            records,
            barrier,
            started: Instant::now(),
            ends: Each::new(),
            moved: None,
        }
    }

    /// As of the last look.
    pub(super) fn ends(&self) -> &Each<Offset> {
        &self.ends
    }

    /// Adds a line for each transaction that it aborts.
    pub(super) async fn look(&mut self, lines: &mut Vec<Line>) -> Result<Obstacle, Error> {
        let side = self.cluster.side;
        // Transactions come first: once one has ended, its markers are within the ends.
        let open = self.transactions().await?;
        let ends = self.cluster.log_ends(self.records).await?;
        if let Some((at, _)) = ends
            .iter()
            .find(|(at, end)| self.ends.get(*at) != Some(*end))
        {
            self.moved = Some((at.clone(), Instant::now()));
        }
        self.ends = ends;
        if let Some((id, at)) = open.first() {
            if self.barrier == Barrier::Role && self.started.elapsed() >= PATIENCE {
                self.abort(&open, lines).await?;
            }
            return Ok(Some(format!(
                "transaction '{id}' is open in {at} at the {side}. Stop its producer"
            )));
        }
        let recent = self
            .moved
            .as_ref()
            .filter(|(_, when)| when.elapsed() < PATIENCE);
        if let (Some((at, _)), Barrier::Other) = (recent, self.barrier) {
            return Ok(Some(format!(
                "the end of {at} at the {side} has not stayed the same for {PATIENCE:?}. Stop the producers that no fence binds, such as super users"
            )));
        }
        // The list lacks hanging transactions, and those that this principal may not describe.
        let asked: Vec<TopicPartition> = self.ends.keys().cloned().collect();
        let stable = self.cluster.last_stable(&asked).await?;
        let unstable = stable
            .iter()
            .find(|(at, stable)| self.ends[*at] != **stable);
        Ok(unstable.map(|(at, stable)| format!("{at} has an open transaction or unreplicated records at the {side}, from offset {stable} on")))
    }

    /// The open transactions that name one of the topics, each with such a partition.
    async fn transactions(&self) -> Result<Vec<(String, TopicPartition)>, Error> {
        let cluster = self.cluster;
        let listed = cluster
            .client
            .list_transactions(&OPEN_STATES.map(str::to_owned))
            .await;
        let listed = listed.map_err(|error| cluster.failed("list the transactions", error))?;
        let calls = listed.into_iter().map(|one| async move {
            let named = match cluster.client.describe_transaction(&one.id).await {
                Ok(described) if OPEN_STATES.contains(&described.state.as_str()) => {
                    described.partitions
                }
                Err(error) if error.code() != Some(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND) => {
                    return Err(cluster.failed("describe a transaction", error));
                }
                _ => Vec::new(),
            };
            let is_ours =
                |at: &TopicPartition| self.records.iter().any(|record| record.name() == at.topic);
            Ok(named.into_iter().find(is_ours).map(|at| (one.id, at)))
        });
        Ok(all(calls).await?.into_iter().flatten().collect())
    }

    /// The coordinator aborts each in all its partitions, and its producer is told so.
    async fn abort(
        &self,
        open: &[(String, TopicPartition)],
        lines: &mut Vec<Line>,
    ) -> Result<(), Error> {
        let cluster = self.cluster;
        let calls = open.iter().map(|(id, at)| async move {
            Ok((id, at, cluster.client.fence_transactional_id(id).await))
        });
        let mut outcome = Ok(());
        for (id, at, fenced) in all(calls).await? {
            let text = format!(
                "aborted the open transaction '{id}' at the {}",
                cluster.side
            );
            match fenced {
                Ok(()) => lines.push(Line {
                    topic: at.topic.clone(),
                    text,
                }),
                Err(error) => outcome = Err(cluster.failed("abort an open transaction", error)),
            }
        }
        outcome
    }
}
