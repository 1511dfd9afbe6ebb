//! The state that a group's consumer, its background task and its `GroupOffsets` share. No I/O.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use corelog_base::{Offset, PartitionIndex, TopicId};
use corelog_wire::native::groups::{Member, Partitions};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::cluster::Followed;
use crate::consumer::Progress;
use crate::{Error, TopicPartition};

/// A partition as the coordinator identifies it: by topic id and index.
pub(crate) type Key/*>PartitionKey*/ = (TopicId, PartitionIndex);

/// A member's assigned partitions, each with its topic's name. The name is empty if the coordinator
/// didn't send it.
pub(crate) type Assignment = BTreeMap<Key, Arc<str>>;

/// A [`Membership`] behind a lock, with change notifications for the consumer and the background
/// task.
pub(crate) struct Shared/*>SharedMembership*/ {
    pub group: String,
    membership: Mutex<Membership>,
    /// Whether the consumer must check the membership before its next record. It is written only
    /// under the lock.
    has_news/*>has_updates*/: AtomicBool,
    /// Wakes the callers of [`Shared::until`].
    changed: Notify,
}

/// A member's state in its consumer group: identity, owned partitions, and updates for the next
/// poll.
pub(crate) struct Membership {
    /// The member's ids and epoch. The epoch is 0 while it is not in the group.
    pub member: Member,
    /// The partitions that heartbeats report as owned.
    pub claims: BTreeMap<Key, Claim>,
    /// Lost partitions that the consumer has not dropped yet.
    pub lost: BTreeMap<Key, Claim>,
    pub polling: Polling,
    /// Whether the next poll must queue an automatic commit.
    pub is_commit_due: bool,
    /// An error of the background task, for the next poll to return.
    pub error: Option<Error>,
    /// The last serial number that was given to a claim's token.
    serial/*>last_serial*/: u64,
    /// Wakes a consumer that is waiting for records.
    waker: Option<Waker>,
}

/// The state of the `max_poll_interval` check. The background task keeps the time, so that a poll
/// needs no clock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Polling/*>PollStatus*/ {
    /// The application doesn't have the consumer yet.
    Building,
    /// The application has polled since the last check.
    Active,
    /// The application has not polled since this time.
    Asked/*>IdleSince*/(Instant),
    /// The interval was exceeded. The member stays out of the group until the next poll.
    Overdue,
}

/// The state of a partition during one continuous period in which the member owns it.
pub(crate) struct Claim/*>PartitionClaim*/ {
    pub ticket/*>token*/: Ticket,
    pub stage: Stage,
    /// The offset at which reading started.
    pub start/*>start_offset*/: Offset,
    /// The position that needs no commit. `None` if there is no committed offset, or it is
    /// uncertain.
    pub committed: Option<Offset>,
    /// The number of delivered records that a commit or a rewind has covered.
    pub covered/*>records_covered*/: u64,
    /// The progress that the background task is to commit automatically.
    pub due/*>queued_commit*/: Option<Progress>,
}

/// Identifies one period of owning a partition. It becomes invalid once the partition is released,
/// lost or rewound, even if the member owns it again.
#[derive(Clone)]
pub(crate) struct Ticket/*>ClaimToken*/ {
    pub topic/*>topic_id*/: TopicId,
    pub at/*>topic_partition*/: TopicPartition,
    /// Distinguishes this period of ownership from others of the same partition.
    serial: u64,
}

/// The stages of an assigned partition, in order. The consumer holds the partition from `Reading`
/// through `Revoking`.
pub(crate) enum Stage/*>ClaimStage*/ {
    /// The start offset is being looked up.
    Starting,
    /// The start offset waits for an open transaction, which has a pending offset commit.
    Unstable,
    /// The start offset is known, and the next poll starts to read.
    Ready(Followed),
    /// The consumer reads the partition.
    Reading,
    /// The coordinator has revoked the partition, and the next poll reports that.
    Revoked,
    /// The application was notified of the revocation, and the next poll gives the partition up.
    Revoking,
    /// The partition is released as soon as no commit is queued or in flight.
    Releasing,
}

impl Shared {
    pub(crate) fn new(member: Member) -> Self {
        Self {
            group: member.group.clone(),
            membership: Mutex::new(Membership {
                member,
                claims: BTreeMap::new(),
                lost: BTreeMap::new(),
                polling: Polling::Building,
                is_commit_due: false,
                error: None,
                serial: 0,
                waker: None,
            }),
            has_news: AtomicBool::new(false),
            changed: Notify::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Membership> {
        self.membership
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&Membership) -> T) -> T {
        read(&self.lock())
    }

    /// Changes the membership under the lock, and wakes the callers of [`Shared::until`].
    pub(crate) fn change/*>update*/<T>(&self, change: impl FnOnce(&mut Membership) -> T) -> T {
        let outcome = change(&mut self.lock());
        self.changed.notify_waiters();
        outcome
    }

    /// Changes the membership as [`Shared::change`] does, and makes the consumer check it before
    /// the next record.
    pub(crate) fn announce/*>update_and_wake_consumer*/<T>(&self, change: impl FnOnce(&mut Membership) -> T) -> T {
        let (outcome, waker) = self.change(|membership| {
            self.has_news.store(true, Ordering::Relaxed);
            (change(membership), membership.waker.take())
        });
        if let Some(waker) = waker {
            waker.wake();
        }
        outcome
    }

    /// Returns whether the consumer must check the membership. It takes no lock.
    #[inline]
    pub(crate) fn has_news/*>has_updates*/(&self) -> bool {
        self.has_news.load(Ordering::Relaxed)
    }

    /// Calls `take` under the lock to get the consumer's next update. The update flag stays set
    /// until `take` returns `None`.
    pub(crate) fn take_news/*>take_update*/<T>(
        &self,
        take: impl FnOnce(&mut Membership) -> Option<T>,
    ) -> Option<T> {
        self.change(|membership| {
            let update = take(membership);
            self.has_news.store(update.is_some(), Ordering::Relaxed);
            update
        })
    }

    /// Registers the consumer's waker for the next update.
    pub(crate) fn wake_on_news/*>register_waker*/(&self, waker: &Waker) {
        self.lock().waker = Some(waker.clone());
        // An update may have arrived before the waker was stored.
        if self.has_news() {
            waker.wake_by_ref();
        }
    }

    /// Waits until the membership satisfies `condition`.
    pub(crate) async fn until/*>wait_until*/(&self, condition: impl Fn(&Membership) -> bool) {
        loop {
            // Created before the check, so that a change in between is not missed.
            let changed = self.changed.notified();
            if self.read(&condition) {
                return;
            }
            changed.await;
        }
    }
}

impl Membership {
    /// Returns the owned partitions by topic, as a heartbeat reports them.
    pub(crate) fn owned/*>owned_partitions*/(&self) -> Vec<Partitions> {
        by_topic(self.claims.keys().copied())
    }

    /// Applies the epoch and the assignment of a heartbeat response. Returns whether a partition
    /// was added or revoked.
    pub(crate) fn assign/*>apply_assignment*/(&mut self, epoch: i32, assignment: &Assignment) -> bool {
        self.member.epoch = epoch;
        let mut has_changed = false;
        for (key, claim) in &mut self.claims {
            claim.stage = match claim.stage {
                _ if assignment.contains_key(key) => continue,
                Stage::Revoked | Stage::Revoking | Stage::Releasing => continue,
                // The application never got this partition, so there is no revocation to report.
                Stage::Starting | Stage::Unstable | Stage::Ready(_) => Stage::Releasing,
                Stage::Reading => Stage::Revoked,
            };
            has_changed = true;
        }
        for (key, name) in assignment {
            let claim = self.claims.entry(*key).or_insert_with(|| {
                has_changed = true;
                self.serial += 1;
                Claim::new(*key, self.serial)
            });
            if claim.ticket.at.topic.is_empty() {
                claim.ticket.at.topic = Arc::clone(name);
            }
        }
        has_changed
    }

    /// Marks all partitions as lost, because the member is out of the group. Returns how many it
    /// owned.
    pub(crate) fn lose_all(&mut self) -> u64 {
        self.member.epoch = 0;
        let claims = std::mem::take(&mut self.claims);
        let count = claims.len() as u64;
        self.lost
            .extend(claims.into_iter().filter(|(_, claim)| claim.is_held()));
        count
    }

    /// Returns whether the token is still valid for a partition that the member owns.
    pub(crate) fn owns(&self, token: &Ticket) -> bool {
        let claim = self.claims.get(&token.key());
        claim.is_some_and(|claim| claim.ticket.serial == token.serial)
    }

    /// Returns the owned or lost claim that the token identifies, if the token is still valid.
    pub(crate) fn claim/*>claim_mut*/(&mut self, token: &Ticket) -> Option<&mut Claim> {
        let key = token.key();
        let candidates = [self.claims.get_mut(&key), self.lost.get_mut(&key)];
        candidates.into_iter()
            .flatten()
            .find(|claim| claim.ticket.serial == token.serial)
    }

    /// Returns the claims of the partitions that the consumer holds, including lost ones.
    pub(crate) fn held/*>held_claims*/(&self) -> impl Iterator<Item = &Claim> {
        let claims = self.claims.values().chain(self.lost.values());
        claims.filter(|claim| claim.is_held())
    }

    pub(crate) fn held_mut/*>held_claims_mut*/(&mut self) -> impl Iterator<Item = &mut Claim> {
        let claims = self.claims.values_mut().chain(self.lost.values_mut());
        claims.filter(|claim| claim.is_held())
    }

    /// Returns the tokens of the owned claims that satisfy the predicate.
    pub(crate) fn tickets/*>tokens_where*/(&self, is_wanted: impl Fn(&Claim) -> bool) -> Vec<Ticket> {
        let wanted = self.claims.values().filter(|claim| is_wanted(claim));
        wanted.map(|claim| claim.ticket.clone()).collect()
    }

    /// Gives the held claims new tokens, so that no offsets taken from the consumer so far can be
    /// committed.
    pub(crate) fn void_tickets/*>invalidate_tokens*/(&mut self) {
        self.serial += 1;
        let serial = self.serial;
        for claim in self.held_mut() {
            claim.ticket.serial = serial;
            claim.due = None;
        }
    }
}

impl Claim {
    fn new(key: Key, serial: u64) -> Self {
        let (topic, partition) = key;
        let topic_partition = TopicPartition::new("", partition);
        Self {
            ticket: Ticket { topic, at: topic_partition, serial },
            stage: Stage::Starting,
            start: Offset(0),
            committed: None,
            covered: 0,
            due: None,
        }
    }

    /// Returns whether the start offset can and must be looked up. That needs the topic's name from
    /// a heartbeat response.
    pub(crate) fn needs_start(&self) -> bool {
        matches!(self.stage, Stage::Starting | Stage::Unstable) && !self.ticket.at.topic.is_empty()
    }

    /// Returns whether the consumer has a cursor for the partition.
    fn is_held(&self) -> bool {
        matches!(
            self.stage,
            Stage::Reading | Stage::Revoked | Stage::Revoking
        )
    }

    /// Returns whether the coordinator has taken the partition out of the assignment.
    pub(crate) fn is_revoked(&self) -> bool {
        matches!(
            self.stage,
            Stage::Revoked | Stage::Revoking | Stage::Releasing
        )
    }

    pub(crate) fn is_releasing(&self) -> bool {
        matches!(self.stage, Stage::Releasing)
    }

    /// Returns whether records were delivered that no commit or rewind has covered.
    pub(crate) fn has_uncommitted_records(&self, progress: Progress) -> bool {
        progress.delivered > self.covered
    }

    /// Returns whether `progress` must be committed. It must while an automatic commit is queued,
    /// because that one may be in flight and replace the committed offset.
    pub(crate) fn needs_commit(&self, progress: Progress) -> bool {
        self.due.is_some()
            || self.committed != Some(progress.position)
            || self.has_uncommitted_records(progress)
    }

    /// Records that `progress` is committed, and drops a queued commit of the same position.
    pub(crate) fn note_committed/*>mark_committed*/(&mut self, progress: Progress) {
        self.committed = Some(progress.position);
        self.covered = self.covered.max(progress.delivered);
        self.due.take_if(|due| due.position == progress.position);
    }
}

impl Ticket {
    pub(crate) fn key(&self) -> Key {
        (self.topic, self.at.partition)
    }
}

/// Groups adjacent partitions of the same topic, and keeps their order.
pub(crate) fn by_topic/*>group_by_topic*/(keys: impl Iterator<Item = Key>) -> Vec<Partitions> {
    let keys: Vec<Key> = keys.collect();
    let topics = keys.chunk_by(|a, b| a.0 == b.0).map(|keys| Partitions {
        topic: keys[0].0.0,
        partitions: keys.iter().map(|(_, partition)| partition.0).collect(),
    });
    topics.collect()
}
