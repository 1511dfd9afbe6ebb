//! Joining, staying and leaving.
//!
//! One heartbeat is under way at a time. The coordinator holds its answer until it has news, so assignments come at once.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{PartitionIndex, TopicId};
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::groups::{GroupHeartbeatRequest, GroupHeartbeatResponse};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::session::{Session, new_member_id};
use crate::counters::Count;
use crate::error::check;
use crate::membership::{Assignment, Membership, Polling};
use crate::reply::Reply;
use crate::{Error, Kind};

/// The epoch that leaves.
const LEAVE: i32 = -1;
/// The epoch with which a static member leaves, and keeps its partitions.
const AWAY: i32 = -2;
/// Between two equal heartbeats, in case the coordinator answers early. Also before a member joins again.
const GAP_MIN: Duration = Duration::from_millis(100);

/// A heartbeat that the coordinator has confirmed.
struct Beat {
    request: GroupHeartbeatRequest,
    sent_at: Instant,
    answer: Answer,
}

struct Answer {
    epoch: i32,
    interval: Duration,
    session_timeout: Duration,
    assignment: Assignment,
}

impl Session {
    /// Keeps the member in the group for as long as the application polls.
    pub(super) async fn stay(&self) -> Infallible {
        loop {
            let ended = tokio::select! {
                error = self.be_member() => Some(error),
                () = self.shared.until(|m| m.polling == Polling::Overdue) => None,
            };
            let partitions = self.shared.announce(Membership::lose_all);
            self.client.count(Count::PartitionsLost, partitions);
            let group = self.shared.group.as_str();
            if let Some(error) = ended {
                tracing::warn!(group, partitions, %error, "the member is out of its group");
                sleep(GAP_MIN).await;
            } else {
                tracing::warn!(group, partitions, "no poll within `max_poll_interval`");
            }
            self.change_id().await;
            self.shared.until(|m| m.polling != Polling::Overdue).await;
        }
    }

    /// Under its old id, the member could get its old epoch back. A commit that is still under way would then be accepted
    /// after the member has fetched its offsets, and the records of a transaction would count twice.
    async fn change_id(&self) {
        // The old id may still have the partitions. If it is refused, its session times out.
        while let Some(error) = self.leave().await.err().filter(Error::is_retriable) {
            self.report(error).await;
        }
        self.shared.change(|m| m.member.id = new_member_id());
    }

    /// Joins, and stays until the coordinator has removed the member, or may have.
    async fn be_member(&self) -> Error {
        let mut last = loop {
            match self.client.retrying(|| self.beat(Duration::ZERO)).await {
                Ok(beat) => break beat,
                Err(error) => self.report(error).await,
            }
        };
        let group = self.shared.group.as_str();
        tracing::info!(group, member = %last.request.member.id, "joined the group");
        loop {
            // The coordinator counts from the heartbeat's arrival, so the member gives up first.
            let expiry = last.sent_at + last.answer.session_timeout;
            let next = timeout_at(expiry, self.beat_after(&last)).await;
            last = match next {
                Ok(Ok(beat)) => beat,
                Ok(Err(error)) => return error,
                Err(_) => {
                    let context = "no heartbeat was confirmed within the session timeout";
                    return Error::new(Kind::TimedOut, context);
                }
            };
        }
    }

    /// # Errors
    /// The member is out of the group.
    async fn beat_after(&self, last: &Beat) -> Result<Beat, Error> {
        let Beat {
            request,
            sent_at,
            answer,
        } = last;
        let mut hold = answer.interval;
        // The coordinator holds nothing while the member has partitions to release.
        let is_reconciled = self
            .shared
            .read(|m| m.claims.keys().eq(answer.assignment.keys()));
        let gap = if is_reconciled {
            GAP_MIN.min(answer.interval)
        } else {
            answer.interval
        };
        if answer.epoch == request.member.epoch {
            tokio::select! {
                () = sleep_until(*sent_at + gap) => {}
                () = self.shared.until(|m| m.owned() != request.owned) => {}
            }
        }
        loop {
            // After a failure the session may be nearly over, so only the first try is held.
            let beat = || self.beat(std::mem::take(&mut hold));
            match self.client.retrying(beat).await {
                Err(error) if !is_out(&error) => self.report(error).await,
                outcome => return outcome,
            }
        }
    }

    /// One try.
    async fn beat(&self, hold: Duration) -> Result<Beat, Error> {
        let mut request = self.heartbeat();
        request.hold = !hold.is_zero();
        let sent_at = Instant::now();
        let answer = self.send(&request, hold).await?;
        let epoch = answer.epoch;
        let partitions = answer.assignment.len();
        if self
            .shared
            .announce(|m| m.assign(epoch, &answer.assignment))
        {
            self.client.count(Count::Rebalances, 1);
            let group = self.shared.group.as_str();
            tracing::info!(group, epoch, partitions, "the assignment has changed");
        }
        Ok(Beat {
            request,
            sent_at,
            answer,
        })
    }

    /// The member has given up its partitions before.
    pub(super) async fn leave(&self) -> Result<(), Error> {
        let mut request = self.heartbeat();
        request.member.epoch = request.member.instance.as_ref().map_or(LEAVE, |_| AWAY);
        let left = self
            .client
            .retrying(|| self.send(&request, Duration::ZERO))
            .await;
        let group = self.shared.group.as_str();
        match left {
            Ok(_) => tracing::info!(group, "left the group"),
            Err(error) if is_out(&error) => {}
            Err(error) => {
                tracing::debug!(group, %error, "could not leave the group");
                return Err(error);
            }
        }
        Ok(())
    }

    fn heartbeat(&self) -> GroupHeartbeatRequest {
        let settings = &self.settings;
        let timeout_ms = i32::try_from(settings.poll_interval_max.as_millis()).unwrap_or(i32::MAX);
        self.shared.read(|membership| GroupHeartbeatRequest {
            member: membership.member.clone(),
            rebalance_timeout_ms: timeout_ms.unsigned_abs(),
            topics: settings.selection.names.iter().cloned().collect(),
            pattern: settings.selection.pattern.clone(),
            assignor: settings.assignor.clone(),
            owned: membership.owned(),
            hold: false,
        })
    }

    async fn send(&self, request: &GroupHeartbeatRequest, hold: Duration) -> Result<Answer, Error> {
        self.call(request, hold, |reply| read(request, reply)).await
    }
}

fn read(request: &GroupHeartbeatRequest, reply: &Reply) -> Result<Answer, Error> {
    let response = reply.meta.read::<GroupHeartbeatResponse>()?;
    check(response.error.to_native(), &response.message, || {
        let verb = match request.member.epoch {
            ..0 => "leave",
            0 => "join",
            _ => "stay in",
        };
        format!("{verb} group '{}'", request.member.group)
    })?;
    let mut assignment = Assignment::new();
    for topic in response.assigned.iter() {
        let name: Arc<str> = topic.name.as_str().into();
        for partition in topic.partitions.iter() {
            let key = (TopicId(topic.topic), PartitionIndex(partition.to_native()));
            assignment.insert(key, Arc::clone(&name));
        }
    }
    let time = |ms: u32| Duration::from_millis(u64::from(ms.max(1)));
    Ok(Answer {
        epoch: response.epoch.to_native(),
        interval: time(response.interval_ms.to_native()),
        session_timeout: time(response.session_timeout_ms.to_native()),
        assignment,
    })
}

/// Whether the coordinator says that the sender is no member.
pub(super) fn is_out(error: &Error) -> bool {
    matches!(
        error.kind,
        Kind::Broker(
            ErrorCode::UNKNOWN_MEMBER_ID
                | ErrorCode::FENCED_MEMBER_EPOCH
                | ErrorCode::FENCED_INSTANCE_ID
                | ErrorCode::GROUP_ID_NOT_FOUND
        )
    )
}
