//! Storing and fetching a group's offsets.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use corelog_base::{Offset, PartitionIndex, TopicId};
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::groups::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
};
use tokio::time::timeout;

use super::session::Session;
use crate::counters::Count;
use crate::error::check;
use crate::group_offsets::{GroupOffsets, Part};
use crate::membership::{Claim, Membership, Shared, Ticket, by_topic};
use crate::offsets::other_partitions;
use crate::reply::Reply;
use crate::{Error, Kind, TopicPartition};

/// How long a commit with a stale epoch waits for the heartbeat that brings the next one.
const EPOCH_WAIT_MAX: Duration = Duration::from_secs(5);

/// A partition's committed offset, if it has one.
pub(super) type Fetched = (Ticket, Result<Option<Offset>, Error>);

impl Session {
    /// Commits what polls have made due, and releases partitions after that.
    pub(super) async fn commit_and_release(&self) -> Infallible {
        fn has_work(claim: &Claim) -> bool {
            claim.due.is_some() || claim.is_releasing()
        }
        loop {
            self.shared.until(|m| m.claims.values().any(has_work)).await;
            if let Err(error) = self.commit_due().await {
                tracing::warn!(group = %self.shared.group, %error, "an automatic commit has failed");
            }
            let _turn = self.committing.lock().await;
            self.shared
                .change(|m| m.claims.retain(|_, c| !c.is_releasing() || c.due.is_some()));
        }
    }

    /// If it fails, the offsets that it has tried are given up, so that the group doesn't wait for ever.
    pub(super) async fn commit_due(&self) -> Result<(), Error> {
        let _turn = self.committing.lock().await;
        let parts = self.shared.read(due);
        let committed = self.commit_in_turn(parts.clone()).await;
        if committed.is_err() {
            self.shared.change(|membership| {
                for part in &parts {
                    if let Some(claim) = membership.claim(&part.ticket) {
                        claim
                            .due
                            .take_if(|due| due.position == part.progress.position);
                    }
                }
            });
        }
        committed
    }

    /// An automatic commit that is due for these partitions is older, and is dropped.
    pub(super) async fn commit(&self, parts: Vec<Part>) -> Result<(), Error> {
        let _turn = self.committing.lock().await;
        self.shared.change(|membership| {
            for part in &parts {
                if let Some(claim) = membership.claim(&part.ticket) {
                    claim.due = None;
                }
            }
        });
        self.commit_in_turn(parts).await
    }

    async fn commit_in_turn(&self, parts: Vec<Part>) -> Result<(), Error> {
        // A commit that fails or is cancelled may be stored all the same.
        self.shared.change(|membership| {
            for part in &parts {
                if let Some(claim) = membership.claim(&part.ticket) {
                    claim.committed = None;
                }
            }
        });
        let offsets = GroupOffsets::new(&self.shared, parts, None);
        if offsets.is_empty() {
            return Ok(());
        }
        let committed = self.client.retrying(|| self.try_commit(&offsets)).await;
        if committed.is_ok() {
            offsets.note_committed();
            tracing::debug!(group = offsets.group(), ?offsets, "committed");
            self.client.count(Count::OffsetCommits, 1);
        } else {
            self.client.count(Count::OffsetCommitsFailed, 1);
        }
        committed
    }

    /// One try per epoch.
    async fn try_commit(&self, offsets: &GroupOffsets) -> Result<(), Error> {
        loop {
            let request = offsets.request()?;
            if request.parts.is_empty() {
                return Ok(());
            }
            let read = |reply: &Reply| read_commit(&self.shared, &request, reply);
            let error = match self.call(&request, Duration::ZERO, read).await {
                Err(error) if error.kind == Kind::Broker(ErrorCode::STALE_MEMBER_EPOCH) => error,
                outcome => return outcome,
            };
            let epoch = request.member.epoch;
            let moved = self.shared.until(move |m| m.member.epoch != epoch);
            timeout(EPOCH_WAIT_MAX, moved).await.map_err(|_| error)?;
        }
    }

    /// The committed offsets of the partitions that `choose` names at each try. It waits for open transactions.
    pub(super) async fn committed(
        &self,
        choose: fn(&Membership) -> Vec<Ticket>,
    ) -> Result<BTreeMap<TopicPartition, Option<Offset>>, Error> {
        self.client
            .retrying(|| async {
                let mut all = BTreeMap::new();
                for (ticket, offset) in self.fetch(self.shared.read(choose)).await? {
                    all.insert(ticket.at, offset?);
                }
                Ok(all)
            })
            .await
    }

    /// One try.
    pub(super) async fn fetch(&self, tickets: Vec<Ticket>) -> Result<Vec<Fetched>, Error> {
        if tickets.is_empty() {
            return Ok(Vec::new());
        }
        let request = OffsetFetchRequest {
            group: self.shared.group.clone(),
            topics: by_topic(tickets.iter().map(Ticket::key)),
        };
        let read = |reply: &Reply| read_fetch(&request.group, tickets, reply);
        self.call(&request, Duration::ZERO, read).await
    }
}

fn due(membership: &Membership) -> Vec<Part> {
    let claims = membership.claims.values();
    claims
        .filter_map(|claim| Some(Part::new(claim, claim.due?)))
        .collect()
}

fn read_commit(shared: &Shared, request: &OffsetCommitRequest, reply: &Reply) -> Result<(), Error> {
    let response = reply.meta.read::<OffsetCommitResponse>()?;
    let context = || format!("commit offsets of group '{}'", request.member.group);
    check(response.error.to_native(), "", context)?;
    if response.parts.len() != request.parts.len() {
        return Err(other_partitions());
    }
    for (part, code) in request.parts.iter().zip(response.parts.iter()) {
        // A deleted topic has no offsets. A node may only lag, so the revocation must confirm that the topic is gone.
        let key = (TopicId(part.topic), PartitionIndex(part.partition));
        let is_deleted = ErrorCode(code.to_native()) == ErrorCode::UNKNOWN_TOPIC_ID
            && shared.read(|m| m.claims.get(&key).is_some_and(Claim::is_revoked));
        if !is_deleted {
            check(code.to_native(), "", context)?;
        }
    }
    Ok(())
}

fn read_fetch(group: &str, tickets: Vec<Ticket>, reply: &Reply) -> Result<Vec<Fetched>, Error> {
    let response = reply.meta.read::<OffsetFetchResponse>()?;
    let context = || format!("fetch offsets of group '{group}'");
    check(response.error.to_native(), "", context)?;
    if response.parts.len() != tickets.len() {
        return Err(other_partitions());
    }
    let each = tickets.into_iter().zip(response.parts.iter());
    let each = each.map(|(ticket, part)| {
        let offset = Some(Offset(part.offset.to_native())).filter(|offset| offset.0 >= 0);
        let checked = check(part.error.to_native(), "", || {
            format!("{} for {}", context(), ticket.at)
        });
        (ticket, checked.map(|()| offset))
    });
    Ok(each.collect())
}
