//! Waits until fenced topics take no more records or markers.

use std::time::Duration;

use corelog_base::Offset;
use corelog_client::TopicPartition;
use corelog_wire::kafka::ErrorCode;
use tokio::time::{Instant, sleep_until};

use super::plan::Line;
use crate::Error;
use crate::cluster::{Cluster, Each};
use crate::comparison::OPEN_STATES;
use crate::record::Record;
use crate::wait::{Obstacle, all};

/// How long the ends must stay the same behind ACLs, and how long a transaction gets to commit behind a role.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);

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
    /// When these ends were first read.
    ends_since: Instant,
    /// When they were last requested.
    ends_checked: Instant,
    /// The last partition whose end was seen to move.
    moved: Option<TopicPartition>,
    next_look: Instant,
}

impl<'a> Quiescence<'a> {
    pub(super) fn of(cluster: Cluster<'a>, records: &'a [Record], barrier: Barrier) -> Self {
        Self {
            cluster,
            records,
            barrier,
            started: Instant::now(),
            ends: Each::new(),
            ends_since: Instant::now(),
            ends_checked: Instant::now(),
            moved: None,
            next_look: Instant::now(),
        }
    }

    /// Reads the ends, and returns an open transaction. Adds a line for each one that it aborts.
    pub(super) async fn look(&mut self, lines: &mut Vec<Line>) -> Result<Obstacle, Error> {
        sleep_until(self.next_look).await;
        let side = self.cluster.side;
        // Transactions come first: once one has ended, its markers are within the ends.
        let open = self.transactions().await?;
        let written = self.written_since_look().await?;
        if let Some((id, at)) = open.first() {
            if self.barrier == Barrier::Role && self.started.elapsed() >= PATIENCE {
                self.abort(&open, lines).await?;
            }
            return Ok(Some(format!(
                "transaction '{id}' is open in {at} at the {side}. Stop its producer"
            )));
        }
        Ok(written)
    }

    /// Reads the ends, and names one that has moved.
    pub(super) async fn written_since_look(&mut self) -> Result<Obstacle, Error> {
        self.ends_checked = Instant::now();
        let ends = self.cluster.log_ends(self.records).await?;
        if ends == self.ends {
            return Ok(None);
        }
        let before = std::mem::replace(&mut self.ends, ends);
        self.ends_since = Instant::now();
        if before.is_empty() {
            return Ok(None);
        }
        let mut both = self.ends.keys().chain(before.keys());
        self.moved = both
            .find(|at| before.get(*at) != self.ends.get(*at))
            .cloned();
        let side = self.cluster.side;
        Ok(self
            .unrested()
            .or_else(|| Some(format!("the {side} is still being written to"))))
    }

    /// Why the ends of the last look may not be final.
    pub(super) fn unrested(&self) -> Obstacle {
        if self.barrier == Barrier::Role || self.ends_checked >= self.ends_since + PATIENCE {
            return None;
        }
        let side = self.cluster.side;
        Some(match &self.moved {
            Some(at) => format!(
                "the end of {at} at the {side} has not stayed the same for {PATIENCE:?}. Stop the \
                 producers that no fence binds, such as super users"
            ),
            None => format!(
                "no record has come, but the logs of the {side} must rest for {PATIENCE:?} before \
                 the last comparison. Raise --timeout"
            ),
        })
    }

    /// Delays the next look until the ends can have rested.
    pub(super) fn rest_before_next_look(&mut self) {
        self.next_look = self.ends_since + PATIENCE;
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
