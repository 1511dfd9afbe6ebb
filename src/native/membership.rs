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

/// A partition as the coordinator names it.
pub(crate) type Key = (TopicId, PartitionIndex);

/// Each partition with the name of its topic, which is empty if the coordinator doesn't tell it.
pub(crate) type Assignment = BTreeMap<Key, Arc<str>>;

pub(crate) struct Shared {
    pub group: String,
    membership: Mutex<Membership>,
    /// The consumer must look at the membership before its next record. It is only written under the lock.
    has_news: AtomicBool,
    changed: Notify,
}

pub(crate) struct Membership {
    /// Its epoch is 0 while it is not in the group.
    pub member: Member,
    /// The partitions that heartbeats report as owned.
    pub claims: BTreeMap<Key, Claim>,
    /// Lost partitions that the consumer still has.
    pub lost: BTreeMap<Key, Claim>,
    pub polling: Polling,
    /// The next poll is to start an automatic commit.
    pub is_commit_due: bool,
    /// For the next poll to return.
    pub error: Option<Error>,
    /// Of the last claim.
    serial: u64,
    waker: Option<Waker>,
}

/// Whether the application polls. The background task asks, so that a poll needs no clock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Polling {
    /// The application doesn't have the consumer yet.
    Building,
    Active,
    /// No poll has come since this time.
    Asked(Instant),
    /// The member stays out of the group until the next poll.
    Overdue,
}

/// One period in which the member owns a partition.
pub(crate) struct Claim {
    pub ticket: Ticket,
    pub stage: Stage,
    /// Where reading has started.
    pub start: Offset,
    /// The position that needs no commit.
    pub committed: Option<Offset>,
    /// How many of the delivered records a commit or a rewind has covered.
    pub covered: u64,
    /// For the background task to commit.
    pub due: Option<Progress>,
}

/// Names a claim. It is void once the partition was released, lost or rewound, even if the member owns it again.
#[derive(Clone)]
pub(crate) struct Ticket {
    pub topic: TopicId,
    pub at: TopicPartition,
    serial: u64,
}

/// In their order. The consumer has the partition from `Reading` to `Revoking`.
pub(crate) enum Stage {
    /// The first offset is being looked for.
    Starting,
    /// As `Starting`, but an open transaction has an offset for it.
    Unstable,
    /// The next poll takes it.
    Ready(Followed),
    Reading,
    /// The coordinator wants it back, and the next poll says so.
    Revoked,
    /// The application knows, and the next poll gives it up.
    Revoking,
    /// It is released as soon as no commit is due or under way.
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

    /// A change of which [`Shared::until`] hears.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut Membership) -> T) -> T {
        let outcome = change(&mut self.lock());
        self.changed.notify_waiters();
        outcome
    }

    /// A change of which the consumer hears, too.
    pub(crate) fn announce<T>(&self, change: impl FnOnce(&mut Membership) -> T) -> T {
        let (outcome, waker) = self.change(|membership| {
            self.has_news.store(true, Ordering::Relaxed);
            (change(membership), membership.waker.take())
        });
        if let Some(waker) = waker {
            waker.wake();
        }
        outcome
    }

    #[inline]
    pub(crate) fn has_news(&self) -> bool {
        self.has_news.load(Ordering::Relaxed)
    }

    /// There is news until `take` finds none.
    pub(crate) fn take_news<T>(
        &self,
        take: impl FnOnce(&mut Membership) -> Option<T>,
    ) -> Option<T> {
        self.change(|membership| {
            let news = take(membership);
            self.has_news.store(news.is_some(), Ordering::Relaxed);
            news
        })
    }

    pub(crate) fn wake_on_news(&self, waker: &Waker) {
        self.lock().waker = Some(waker.clone());
        if self.has_news() {
            waker.wake_by_ref();
        }
    }

    pub(crate) async fn until(&self, is_so: impl Fn(&Membership) -> bool) {
        loop {
            let changed = self.changed.notified();
            if self.read(&is_so) {
                return;
            }
            changed.await;
        }
    }
}

impl Membership {
    pub(crate) fn owned(&self) -> Vec<Partitions> {
        by_topic(self.claims.keys().copied())
    }

    /// Takes the coordinator's answer. True if a partition has come, or has to go.
    pub(crate) fn assign(&mut self, epoch: i32, assignment: &Assignment) -> bool {
        self.member.epoch = epoch;
        let mut has_changed = false;
        for (key, claim) in &mut self.claims {
            claim.stage = match claim.stage {
                _ if assignment.contains_key(key) => continue,
                Stage::Revoked | Stage::Revoking | Stage::Releasing => continue,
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

    /// The member is out of the group. Says how many partitions it had.
    pub(crate) fn lose_all(&mut self) -> u64 {
        self.member.epoch = 0;
        let claims = std::mem::take(&mut self.claims);
        let count = claims.len() as u64;
        self.lost
            .extend(claims.into_iter().filter(|(_, claim)| claim.is_held()));
        count
    }

    pub(crate) fn owns(&self, ticket: &Ticket) -> bool {
        let claim = self.claims.get(&ticket.key());
        claim.is_some_and(|claim| claim.ticket.serial == ticket.serial)
    }

    /// It may be a lost one.
    pub(crate) fn claim(&mut self, ticket: &Ticket) -> Option<&mut Claim> {
        let key = ticket.key();
        let both = [self.claims.get_mut(&key), self.lost.get_mut(&key)];
        both.into_iter()
            .flatten()
            .find(|claim| claim.ticket.serial == ticket.serial)
    }

    /// The partitions that the consumer has, lost ones included.
    pub(crate) fn held(&self) -> impl Iterator<Item = &Claim> {
        let all = self.claims.values().chain(self.lost.values());
        all.filter(|claim| claim.is_held())
    }

    pub(crate) fn held_mut(&mut self) -> impl Iterator<Item = &mut Claim> {
        let all = self.claims.values_mut().chain(self.lost.values_mut());
        all.filter(|claim| claim.is_held())
    }

    pub(crate) fn tickets(&self, is_wanted: impl Fn(&Claim) -> bool) -> Vec<Ticket> {
        let wanted = self.claims.values().filter(|claim| is_wanted(claim));
        wanted.map(|claim| claim.ticket.clone()).collect()
    }

    /// No offset that was taken from the consumer up to now can be committed any more.
    pub(crate) fn void_tickets(&mut self) {
        self.serial += 1;
        let serial = self.serial;
        for claim in self.held_mut() {
            claim.ticket.serial = serial;
            claim.due = None;
        }
    }
}

impl Claim {
    fn new((topic, partition): Key, serial: u64) -> Self {
        let at = TopicPartition::new("", partition);
        Self {
            ticket: Ticket { topic, at, serial },
            stage: Stage::Starting,
            start: Offset(0),
            committed: None,
            covered: 0,
            due: None,
        }
    }

    /// A partition can't start before a heartbeat has brought the name of its topic.
    pub(crate) fn needs_start(&self) -> bool {
        matches!(self.stage, Stage::Starting | Stage::Unstable) && !self.ticket.at.topic.is_empty()
    }

    fn is_held(&self) -> bool {
        matches!(
            self.stage,
            Stage::Reading | Stage::Revoked | Stage::Revoking
        )
    }

    pub(crate) fn is_revoked(&self) -> bool {
        matches!(
            self.stage,
            Stage::Revoked | Stage::Revoking | Stage::Releasing
        )
    }

    pub(crate) fn is_releasing(&self) -> bool {
        matches!(self.stage, Stage::Releasing)
    }

    pub(crate) fn has_uncommitted_records(&self, progress: Progress) -> bool {
        progress.delivered > self.covered
    }

    /// A commit that is due may be under way, and replace the committed offset.
    pub(crate) fn needs_commit(&self, progress: Progress) -> bool {
        self.due.is_some()
            || self.committed != Some(progress.position)
            || self.has_uncommitted_records(progress)
    }

    pub(crate) fn note_committed(&mut self, progress: Progress) {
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

/// The order stays.
pub(crate) fn by_topic(keys: impl Iterator<Item = Key>) -> Vec<Partitions> {
    let keys: Vec<Key> = keys.collect();
    let topics = keys.chunk_by(|a, b| a.0 == b.0).map(|keys| Partitions {
        topic: keys[0].0.0,
        partitions: keys.iter().map(|(_, partition)| partition.0).collect(),
    });
    topics.collect()
}
