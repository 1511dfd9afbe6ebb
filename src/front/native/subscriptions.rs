//! The subscriptions of one connection: their limits, their flow-control credit, and their
//! cancellation.

use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::task::{Context, Poll, Waker};

use corelog_rt::{Credit, Credits, Shared};
use corelog_wire::kafka::ErrorCode;

/// The most subscriptions and watches per connection.
const SUBSCRIPTIONS_MAX: usize = 64;
/// The number of partitions, over all its subscriptions, that a connection holds without pool
/// memory.
const OWN_PARTS/*>PRIVATE_PARTITIONS_MAX*/: u64 = 256;
/// The memory of one subscribed partition during a read: its index, the request to its core, and
/// the result.
const PART_BYTES/*>PARTITION_BYTES*/: u64 = 256;

/// The open subscriptions and watches of one connection, and their memory budget. Clones share the
/// table.
#[derive(Clone)]
pub(super) struct Subscriptions/*>SubscriptionTable*/ {
    /// The open subscriptions by id.
    open: Shared<BTreeMap<u64, Control>>,
    /// The connection's private allowance, counted in partitions.
    own/*>private_partitions*/: Credits,
    /// The core's memory for subscriptions, or the principal's share of it.
    pool: Credits,
    /// Limits this connection to half of the pool, or to one larger subscription.
    share/*>pool_share*/: Credits,
}

impl Subscriptions {
    pub(super) fn new(pool: Credits) -> Self {
        Self {
            open: Shared::new(BTreeMap::new()),
            own: Credits::new(OWN_PARTS),
            share: Credits::new(pool.total() / 2),
            pool,
        }
    }

    /// Registers a subscription, and reserves memory for its partitions. Returns `None` if `id` is
    /// already in use.
    ///
    /// # Errors
    /// POLICY_VIOLATION if the connection has too many subscriptions, and THROTTLING_QUOTA_EXCEEDED
    /// if there is no memory for the partitions.
    pub(super) fn begin/*>register*/(
        &self,
        id: u64,
        partition_count: usize,
        credit_bytes: u64,
    ) -> Result<Option<Place>, ErrorCode> {
        let (is_duplicate, count) = self.open.with(|open| (open.contains_key(&id), open.len()));
        if is_duplicate {
            return Ok(None);
        }
        if count >= SUBSCRIPTIONS_MAX {
            return Err(ErrorCode::POLICY_VIOLATION);
        }
        let partition_count = partition_count as u64;
        let pooled = || {
            let bytes = partition_count * PART_BYTES;
            let share = self.share.try_take(bytes.min(self.share.total()))?;
            Some(vec![share, self.pool.try_take(bytes)?])
        };
        let memory = self
            .own
            .try_take(partition_count)
            .map(|private| vec![private])
            .or_else(pooled);
        let memory = memory.ok_or(ErrorCode::THROTTLING_QUOTA_EXCEEDED)?;
        let control = Control::new(credit_bytes);
        self.open.with(|open| open.insert(id, control.clone()));
        Ok(Some(Place {
            id,
            control,
            home: self.clone(),
            _memory: memory,
        }))
    }

    /// Lets a subscription push `bytes` more. Does nothing if it has already ended.
    pub(super) fn add_credit(&self, id: u64, bytes: u64) {
        if let Some(control) = self.open.with(|open| open.get(&id).cloned()) {
            control.change(|state| state.credit = state.credit.saturating_add(whole(bytes)));
        }
    }

    /// Signals a subscription to end. Does nothing if it has already ended.
    pub(super) fn end/*>unsubscribe*/(&self, id: u64) {
        if let Some(control) = self.open.with(|open| open.get(&id).cloned()) {
            control.change(|state| state.ended = true);
        }
    }
}

/// A subscription's entry in its connection's table. Dropping it frees the id and the reserved
/// memory.
pub(super) struct Place/*>SubscriptionSlot*/ {
    /// The subscription's id, which is the correlation id of its request.
    pub(super) id: u64,
    pub(super) control: Control,
    home/*>table*/: Subscriptions,
    /// The memory reserved for the subscription's partitions.
    _memory: Vec<Credit>,
}

impl Drop for Place {
    fn drop(&mut self) {
        drop(self.home.open.with(|open| open.remove(&self.id)));
    }
}

/// The remaining credit of a subscription, and whether it was cancelled.
struct State/*>FlowControlState*/ {
    /// The bytes that may still be pushed. Negative once a large batch has overdrawn the credit.
    credit/*>credit_bytes*/: i64,
    ended/*>is_unsubscribed*/: bool,
    /// Wakes the subscription when the client adds credit or unsubscribes.
    waker: Option<Waker>,
}

/// Passes the client's Credit and Unsubscribe requests to one subscription. Only that subscription
/// may wait on it.
#[derive(Clone)]
pub(super) struct Control/*>SubscriptionControl*/(Shared<State>);

/// Converts a byte count to `i64`, saturating at the maximum.
fn whole/*>saturating_i64*/(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

impl Control {
    fn new(credit_bytes: u64) -> Self {
        Self(Shared::new(State {
            credit: whole(credit_bytes),
            ended: false,
            waker: None,
        }))
    }

    /// Updates the state, and wakes the subscription if it is waiting.
    fn change/*>update_and_wake*/(&self, update: impl FnOnce(&mut State)) {
        let waker = self.0.with(|state| {
            update(state);
            state.waker.take()
        });
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Returns the bytes that may still be pushed, or 0 if the credit is overdrawn.
    pub(super) fn credit/*>credit_bytes*/(&self) -> u64 {
        self.0
            .with(|state| u64::try_from(state.credit).unwrap_or(0))
    }

    /// Subtracts pushed bytes from the credit, which may become negative.
    pub(super) fn spend(&self, bytes: u64) {
        self.0
            .with(|state| state.credit = state.credit.saturating_sub(whole(bytes)));
    }

    /// Waits until the client unsubscribes.
    pub(super) fn ended/*>unsubscribed*/(&self) -> impl Future<Output = ()> {
        self.until(|state| state.ended)
    }

    /// Waits until the credit is positive.
    pub(super) fn has_credit/*>wait_for_credit*/(&self) -> impl Future<Output = ()> {
        self.until(|state| state.credit > 0)
    }

    /// Waits until `condition` holds for the state.
    fn until/*>wait_until*/(&self, mut condition: impl FnMut(&State) -> bool) -> impl Future<Output = ()> {
        let state = self.0.clone();
        poll_fn(move |cx: &mut Context<'_>| {
            let mut old_waker = None;
            let is_met = state.with(|state| {
                let is_met = condition(state);
                if !is_met {
                    old_waker = state.waker.replace(cx.waker().clone());
                }
                is_met
            });
            // The old waker is dropped only after the state is no longer borrowed.
            drop(old_waker);
            if is_met {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_connection_takes_half_of_the_pool_or_one_subscription() {
        let pool = Credits::new(4_000 * PART_BYTES);
        let [first, second] = [(); 2].map(|()| Subscriptions::new(pool.clone()));
        let slots = [1, 2].map(|id| first.begin(id, 1_000, 0).unwrap());
        let refusal = first.begin(3, 1_000, 0).err();
        assert_eq!(refusal, Some(ErrorCode::THROTTLING_QUOTA_EXCEEDED));
        assert!(second.begin(1, 2_000, 0).unwrap().is_some());
        drop(slots);
        assert!(first.begin(3, 4_000, 0).unwrap().is_some());
    }
}
