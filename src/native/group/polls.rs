//! What a poll does: it takes the news of the group first, and then records.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use corelog_base::ColdSort;

use super::builder::Commit;
use super::handle::{Event, GroupConsumer};
use crate::group_offsets::given_up;
use crate::membership::{Claim, Membership, Polling, Stage};
use crate::{Error, Message, TopicPartition};

/// The clock is read once per so many records, and once per batch.
const RECORDS_PER_CHECK: u32 = 64;
/// A full buffer never makes a poll wait, and the heartbeats may need the same thread. So a poll yields this often.
const YIELD_INTERVAL: Duration = Duration::from_millis(5);

impl GroupConsumer {
    #[inline]
    pub(super) fn poll_message(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Message, Error>> {
        loop {
            if self.unchecked < RECORDS_PER_CHECK
                && !self.session.shared.has_news()
                && let Some(message) = self.state.pop_message()
            {
                self.unchecked += 1;
                return Poll::Ready(Ok(message));
            }
            ready!(self.poll_change(context))?;
        }
    }

    /// A change of the assignment, or none once the current batch has a record.
    pub(super) fn poll_change(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Option<Event>, Error>> {
        if self.session.shared.has_news() {
            let shared = Arc::clone(&self.session.shared);
            if let Some(news) = shared.take_news(|membership| self.take_news(membership)) {
                return Poll::Ready(news.map(Some));
            }
        }
        self.unchecked = 0;
        let now = Instant::now();
        if now - *self.busy_since.get_or_insert(now) >= YIELD_INTERVAL {
            self.busy_since = None;
            ready!(pin!(tokio::task::yield_now()).poll(context));
        }
        let polled = self.state.poll_batch(context);
        if polled.is_pending() {
            self.busy_since = None;
            self.session.shared.wake_on_news(context.waker());
        }
        polled.map_ok(|()| None)
    }

    /// The application has come back from all that it was given. A loss is told first, because the same partition may be
    /// ready again.
    fn take_news(&mut self, membership: &mut Membership) -> Option<Result<Event, Error>> {
        membership.polling = Polling::Active;
        if std::mem::take(&mut membership.is_commit_due) {
            membership.held_mut().for_each(|claim| self.make_due(claim));
        }
        let released = self.release(membership);
        let event = sorted(self.drop_lost(membership)).map(Event::Lost);
        let event = event.or_else(|| sorted(revoke(membership)).map(Event::Revoking));
        let event = event.or_else(|| sorted(self.adopt(membership)).map(Event::Assigned));
        if released > 0 || event.is_some() {
            self.state.attach();
        }
        event.map(Ok).or_else(|| membership.error.take().map(Err))
    }

    /// Has the background task commit the position, if commits are automatic.
    fn make_due(&self, claim: &mut Claim) {
        if self.session.settings.commit != Commit::Manual {
            let progress = self.state.progress(&claim.ticket.at);
            claim.due = progress.filter(|now| claim.needs_commit(*now));
        }
    }

    /// Gives up the partitions of the last [`Event::Revoking`], and says how many they are.
    fn release(&mut self, membership: &mut Membership) -> usize {
        let mut count = 0;
        for claim in membership.claims.values_mut() {
            if matches!(claim.stage, Stage::Revoking) {
                self.make_due(claim);
                self.stop_reading(claim);
                claim.stage = Stage::Releasing;
                count += 1;
            }
        }
        count
    }

    fn drop_lost(&mut self, membership: &mut Membership) -> Vec<TopicPartition> {
        let lost = std::mem::take(&mut membership.lost);
        lost.values().for_each(|claim| self.stop_reading(claim));
        lost.into_values().map(|claim| claim.ticket.at).collect()
    }

    fn stop_reading(&mut self, claim: &Claim) {
        let at = &claim.ticket.at;
        let progress = self.state.progress(at);
        if progress.is_some_and(|progress| claim.has_uncommitted_records(progress)) {
            self.needs_rewind = Some(given_up(at));
        }
        self.state.remove(at);
    }

    fn adopt(&mut self, membership: &mut Membership) -> Vec<TopicPartition> {
        let mut adopted = Vec::new();
        for claim in membership.claims.values_mut() {
            match std::mem::replace(&mut claim.stage, Stage::Reading) {
                Stage::Ready(followed) => {
                    let at = &claim.ticket.at;
                    let start = claim.start;
                    tracing::debug!(partition = %at, offset = start.0, "starting to read");
                    self.state.assign(at, claim.ticket.topic, followed, start);
                    adopted.push(at.clone());
                }
                other => claim.stage = other,
            }
        }
        adopted
    }
}

fn revoke(membership: &mut Membership) -> Vec<TopicPartition> {
    let mut revoked = Vec::new();
    for claim in membership.claims.values_mut() {
        if matches!(claim.stage, Stage::Revoked) {
            claim.stage = Stage::Revoking;
            revoked.push(claim.ticket.at.clone());
        }
    }
    revoked
}

/// None if there are none.
fn sorted(mut partitions: Vec<TopicPartition>) -> Option<Vec<TopicPartition>> {
    partitions.cold_sort();
    (!partitions.is_empty()).then_some(partitions)
}
