//! A pool of memory that waits for clients: for frames that are arriving, or for unsent responses.
//!
//! The client decides how long such memory is held. So each reservation also counts against one of
//! three *parts* of the pool, and a client's speed decides which parts it may use:
//!
//! | part | for | order |
//! |---|---|---|
//! | common | all clients | arrival, so every reservation gets its turn |
//! | unproven | clients that are not known to be slow | smallest first |
//! | fast | clients whose last transfer was fast | smallest first |
//!
//! A reservation stays in its part if the client turns slow. Clients that begin fast can therefore
//! fill the last two parts, but each leaves headroom there for smaller reservations.
//!
//! The parts add up to the pool. So a reservation that has its part waits at most for the broker's
//! own work, such as a produce that is not committed yet. The exception is a reservation above the
//! size of the common part: it takes all of that part, and may then wait for the other two.

use std::future::pending;

use corelog_rt::{Credit, Credits};
use futures_lite::future::or;

use super::speed::ClientSpeed;

/// The most that a reservation leaves free in the parts for unproven and fast clients. It lets the
/// default batch of 1 MiB pass larger ones, with its own headroom.
const HEADROOM_BYTES_MAX: u64 = 2 << 20;

/// The memory of one direction of a core's connections, or one principal's share of it, in bytes.
pub(crate) struct TransferPool {
    /// The whole pool. Memory that never waits for a client is taken directly from it.
    pub(crate) memory: Credits,
    common: Credits,
    unproven: Credits,
    fast: Credits,
}

impl TransferPool {
    /// Creates a pool whose common part has `common_bytes`. The other two parts halve the rest.
    pub(super) fn new(total_bytes: u64, common_bytes: u64) -> Self {
        let part_bytes = (total_bytes - common_bytes) / 2;
        Self {
            memory: Credits::new(total_bytes),
            common: Credits::new(common_bytes),
            unproven: Credits::smallest_first(part_bytes, HEADROOM_BYTES_MAX),
            fast: Credits::smallest_first(part_bytes, HEADROOM_BYTES_MAX),
        }
    }

    /// Creates a share of `total_bytes`, which has half of each part. The common part grows with a
    /// share that is larger than half of the pool.
    pub(super) fn share(&self, total_bytes: u64) -> Self {
        let memory = self.memory.share(total_bytes);
        let part_bytes = self.fast.total() / 2;
        Self {
            common: self.common.share(memory.total() - 2 * part_bytes),
            unproven: self.unproven.share(part_bytes),
            fast: self.fast.share(part_bytes),
            memory,
        }
    }

    /// Takes `bytes` from a part that a client of this speed may use, without waiting.
    pub(super) fn try_admit(&self, speed: ClientSpeed, bytes: u64) -> Option<Credit> {
        let common = self.common.try_take(bytes.min(self.common.total()));
        common.or_else(|| self.faster_parts(speed).find_map(|part| part.try_take(bytes)))
    }

    /// Takes `bytes` from the first part that has them for a client of this speed. Cancel-safe.
    pub(super) async fn admit(&self, speed: ClientSpeed, bytes: u64) -> Credit {
        if let Some(credit) = self.try_admit(speed, bytes) {
            return credit;
        }

        let take = async |part: Option<&Credits>| match part {
            Some(part) if part.can_ever_take(bytes) => part.take(bytes).await,
            _ => pending().await,
        };
        let mut parts = self.faster_parts(speed);
        let faster = or(take(parts.next()), take(parts.next()));
        let common = self.common.take(bytes.min(self.common.total()));
        Box::pin(or(common, faster)).await
    }

    /// Takes memory for a reservation that has its part, or for one that needs none. A size above
    /// the pool's takes the whole pool. Cancel-safe.
    pub(super) async fn take_memory(&self, bytes: u64) -> Credit {
        self.memory.take(bytes.min(self.memory.total())).await
    }

    /// Reserves `bytes` with their part, and waits until they are free. Cancel-safe.
    pub(super) async fn reserve(&self, speed: ClientSpeed, bytes: u64) -> Credit {
        let admission = self.admit(speed, bytes).await;
        self.take_memory(bytes).await.linked_with(admission)
    }

    /// Reserves `bytes` with their part, without waiting.
    pub(super) fn try_reserve(&self, speed: ClientSpeed, bytes: u64) -> Option<Credit> {
        self.try_add_memory(self.try_admit(speed, bytes)?, bytes)
    }

    /// Reserves `bytes` that the caller can do without, such as for a larger response. It leaves a
    /// quarter of the common part and half of the others for reservations that can't be smaller.
    pub(super) fn try_reserve_spare(&self, speed: ClientSpeed, bytes: u64) -> Option<Credit> {
        let admission = self
            .common
            .try_take_leaving(bytes, 4)
            .or_else(|| self.faster_parts(speed).find_map(|part| part.try_take_leaving(bytes, 2)));
        self.try_add_memory(admission?, bytes)
    }

    /// Returns the bytes for which reservations wait. Each one that lacks a part waits for the
    /// common part, among others.
    pub(super) fn awaited_bytes(&self) -> u64 {
        self.common.awaited() + self.memory.awaited()
    }

    /// Returns the parts besides the common one that a client of this speed may use.
    fn faster_parts(&self, speed: ClientSpeed) -> impl Iterator<Item = &Credits> {
        let count = match speed {
            ClientSpeed::Slow => 0,
            ClientSpeed::Unproven => 1,
            ClientSpeed::Fast => 2,
        };
        [&self.unproven, &self.fast].into_iter().take(count)
    }

    /// Adds the memory to a reservation that has its part, without waiting.
    fn try_add_memory(&self, admission: Credit, bytes: u64) -> Option<Credit> {
        let memory = self.memory.try_take(bytes.min(self.memory.total()))?;
        Some(memory.linked_with(admission))
    }
}

#[cfg(test)]
mod tests {
    use std::iter::from_fn;

    use super::ClientSpeed::{Fast, Slow, Unproven};
    use super::*;

    /// Reserves `bytes` as often as a client of this speed can.
    fn fill(pool: &TransferPool, speed: ClientSpeed, bytes: u64) -> Vec<Credit> {
        from_fn(|| pool.try_reserve(speed, bytes)).collect()
    }

    #[test]
    fn each_speed_leaves_memory_to_faster_clients_and_smaller_sizes() {
        let pool = TransferPool::new(4000, 2000);

        let held = [Slow, Unproven, Fast].map(|speed| fill(&pool, speed, 100));
        assert_eq!(held.each_ref().map(Vec::len), [20, 9, 9]);
        assert!(pool.try_reserve(Slow, 1).is_none());
        assert!(pool.try_reserve(Unproven, 50).is_some());

        drop(held);
        assert_eq!(fill(&pool, Fast, 100).len(), 38);
    }

    #[test]
    fn spare_memory_leaves_space_for_what_cannot_be_smaller() {
        let pool = TransferPool::new(4000, 2000);

        let spare: Vec<_> = from_fn(|| pool.try_reserve_spare(Fast, 100)).collect();
        assert_eq!(spare.len(), 15 + 5 + 5);
        assert_eq!(fill(&pool, Slow, 100).len(), 5);
    }

    #[test]
    fn a_principal_has_half_of_each_part_and_its_largest_size_fits() {
        let pool = TransferPool::new(4000, 2000);
        let share = pool.share(2000);

        let held = fill(&share, Fast, 100);
        assert_eq!(held.len(), 10 + 4 + 4);
        assert_eq!(fill(&pool, Slow, 100).len(), 10);

        drop(held);
        assert_eq!(share.try_reserve(Slow, 5000).unwrap().amount(), 2000);
    }
}
