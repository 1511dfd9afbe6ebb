//! Commits and fetches a consumer group's offsets.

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

/// One partition's result of an OffsetFetch: its committed offset, if it has one.
pub(super) type Fetched/*>FetchedOffset*/ = (Ticket, Result<Option<Offset>, Error>);

impl Session {
    /// Runs for ever: sends the automatic commits that polls have queued, and then releases revoked
    /// partitions.
    pub(super) async fn commit_and_release/*>run_commits_and_releases*/(&self) -> Infallible {
        fn has_work(claim: &Claim) -> bool {
            claim.due.is_some() || claim.is_releasing()
        }
        loop {
            self.shared.until(|m| m.claims.values().any(has_work)).await;
            if let Err(error) = self.commit_due().await {
                tracing::warn!(group = %self.shared.group, %error, "an automatic commit has failed");
            }
            // A release must not overtake a commit that is in flight.
            let _guard = self.committing.lock().await;
            self.shared
                .change(|m| m.claims.retain(|_, c| !c.is_releasing() || c.due.is_some()));
        }
    }

    /// Commits the offsets that are queued for an automatic commit. After a failure they are
    /// dropped, so that the group doesn't wait for ever for their partitions.
    pub(super) async fn commit_due/*>commit_queued*/(&self) -> Result<(), Error> {
        let _guard = self.committing.lock().await;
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

    /// Commits these offsets. A queued automatic commit for the same partitions is older, and is
    /// dropped.
    pub(super) async fn commit(&self, parts: Vec<Part>) -> Result<(), Error> {
        let _guard = self.committing.lock().await;
        self.shared.change(|membership| {
            for part in &parts {
                if let Some(claim) = membership.claim(&part.ticket) {
                    claim.due = None;
                }
            }
        });
        self.commit_in_turn(parts).await
    }

    /// Commits these offsets, with retries, and counts the outcome. The caller holds the commit
    /// lock.
    async fn commit_in_turn/*>commit_locked*/(&self, parts: Vec<Part>) -> Result<(), Error> {
        // A commit that fails or is cancelled may still be stored, so the committed offset is
        // unknown from here on.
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

    /// Sends OffsetCommit, once per member epoch: after `STALE_MEMBER_EPOCH` it waits for the next
    /// epoch and repeats.
    async fn try_commit(&self, offsets: &GroupOffsets) -> Result<(), Error> {
        loop {
            let request = offsets.request()?;
            if request.parts.is_empty() {
                return Ok(());
            }
            let decode = |reply: &Reply| read_commit(&self.shared, &request, reply);
            let error = match self.call(&request, Duration::ZERO, decode).await {
                Err(error) if error.kind == Kind::Broker(ErrorCode::STALE_MEMBER_EPOCH) => error,
                outcome => return outcome,
            };
            let epoch = request.member.epoch;
            let epoch_changed = self.shared.until(move |m| m.member.epoch != epoch);
            timeout(EPOCH_WAIT_MAX, epoch_changed).await.map_err(|_| error)?;
        }
    }

    /// Fetches committed offsets, with retries, which also wait out open transactions. `choose`
    /// selects the partitions before each attempt.
    pub(super) async fn committed/*>fetch_committed*/(
        &self,
        choose: fn(&Membership) -> Vec<Ticket>,
    ) -> Result<BTreeMap<TopicPartition, Option<Offset>>, Error> {
        self.client
            .retrying(|| async {
                let mut offsets = BTreeMap::new();
                for (token, offset) in self.fetch(self.shared.read(choose)).await? {
                    offsets.insert(token.at, offset?);
                }
                Ok(offsets)
            })
            .await
    }

    /// Sends one OffsetFetch request, and returns the result for each partition.
    pub(super) async fn fetch/*>try_fetch_offsets*/(&self, tokens: Vec<Ticket>) -> Result<Vec<Fetched>, Error> {
        if tokens.is_empty() {
            return Ok(Vec::new());
        }
        let request = OffsetFetchRequest {
            group: self.shared.group.clone(),
            topics: by_topic(tokens.iter().map(Ticket::key)),
        };
        let decode = |reply: &Reply| read_fetch(&request.group, tokens, reply);
        self.call(&request, Duration::ZERO, decode).await
    }
}

/// Returns the offsets that are queued for an automatic commit.
fn due/*>queued_commits*/(membership: &Membership) -> Vec<Part> {
    let claims = membership.claims.values();
    claims
        .filter_map(|claim| Some(Part::new(claim, claim.due?)))
        .collect()
}

/// Returns the first error of an OffsetCommit response, except for revoked partitions of a deleted
/// topic.
fn read_commit/*>check_commit_response*/(shared: &Shared, request: &OffsetCommitRequest, reply: &Reply) -> Result<(), Error> {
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

/// Pairs each requested partition with its offset or error from an OffsetFetch response.
fn read_fetch/*>decode_fetch_response*/(group: &str, tokens: Vec<Ticket>, reply: &Reply) -> Result<Vec<Fetched>, Error> {
    let response = reply.meta.read::<OffsetFetchResponse>()?;
    let context = || format!("fetch offsets of group '{group}'");
    check(response.error.to_native(), "", context)?;
    if response.parts.len() != tokens.len() {
        return Err(other_partitions());
    }
    let results = tokens.into_iter().zip(response.parts.iter());
    let results = results.map(|(token, part)| {
        let offset = Some(Offset(part.offset.to_native())).filter(|offset| offset.0 >= 0);
        let checked = check(part.error.to_native(), "", || {
            format!("{} for {}", context(), token.at)
        });
        (token, checked.map(|()| offset))
    });
    Ok(results.collect())
}
