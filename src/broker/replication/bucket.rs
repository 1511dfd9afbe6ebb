//! The token buckets behind the replication throttle.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{GroupId, Monotonic, NodeId};

/// Of a second's bytes, so much may be sent ahead.
const AHEAD: u64 = 10;

/// Senders are served in their order. Each takes as many bytes as it may send, and waits until the time that has passed
/// has paid for all that was taken before.
#[derive(Default)]
pub(super) struct Bucket {
    /// Both only grow.
    taken_bytes: u64,
    paid_bytes: u64,
    /// Bytes that were sent beyond what was taken. They are paid first, so senders that wait already wait for them too.
    debt_bytes: u64,
    /// Until when that was worked out.
    paid: Monotonic,
}

/// What one turn has taken of each of its buckets, and what it has sent.
#[derive(Clone, Copy)]
pub(super) struct Usage {
    pub(super) taken_bytes: u64,
    pub(super) sent_bytes: u64,
}

impl Usage {
    pub(super) fn of(taken_bytes: u64) -> Self {
        Self {
            taken_bytes,
            sent_bytes: 0,
        }
    }
}

impl Bucket {
    /// Gives the place in the queue.
    pub(super) fn take(&mut self, now: Monotonic, bytes: u64) -> u64 {
        if self.paid_bytes == self.taken_bytes && self.debt_bytes == 0 {
            // Time in which nobody wanted to send gives nothing for later.
            self.paid = now;
        }
        let place = self.taken_bytes;
        self.taken_bytes = place.saturating_add(bytes);
        place
    }

    /// Settles a turn. Later senders need not wait for bytes that were taken and not sent. A batch is never split, so a
    /// turn may also send more than it has taken: that excess is owed.
    pub(super) fn settle(&mut self, usage: Usage) {
        match usage.sent_bytes.checked_sub(usage.taken_bytes) {
            Some(excess) => self.debt_bytes = self.debt_bytes.saturating_add(excess),
            None => self.pay(usage.taken_bytes - usage.sent_bytes),
        }
    }

    fn pay(&mut self, bytes: u64) {
        let repaid = bytes.min(self.debt_bytes);
        self.debt_bytes -= repaid;
        self.paid_bytes = self
            .taken_bytes
            .min(self.paid_bytes.saturating_add(bytes - repaid));
    }

    /// How long this place has to wait at so many bytes per second.
    pub(super) fn wait(&mut self, now: Monotonic, rate: u64, place: u64) -> Duration {
        let nanos = now.since(self.paid).as_nanos();
        let earned = u64::try_from(u128::from(rate) * nanos / 1_000_000_000).unwrap_or(u64::MAX);
        // Less than a byte is not lost.
        if earned > 0 {
            self.paid = now;
            self.pay(earned);
        }
        let owed = place
            .saturating_add(self.debt_bytes)
            .saturating_sub(self.paid_bytes);
        let owed = owed.saturating_sub(rate / AHEAD);
        Duration::from_secs_f64(owed as f64 / rate as f64)
    }
}

/// What this core has sent lately, and how many other cores send.
#[derive(Default)]
pub(super) struct Throttles {
    pub(super) all: BTreeMap<Limited, Bucket>,
    /// The places of senders that will ask again. Each partition has one at most.
    pub(super) kept: BTreeMap<GroupId, Places>,
    /// How many cores send to each node whose replicas catch up, and when that was counted.
    pub(super) senders: (Option<Monotonic>, BTreeMap<NodeId, u64>),
}

/// What has a rate.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Limited {
    /// What this core sends.
    Leader,
    /// What this core sends to replicas on a node.
    Follower(NodeId),
}

/// A sender's place in each bucket's queue.
pub(super) type Places = BTreeMap<Limited, u64>;
