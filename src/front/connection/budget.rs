//! The resources that the listeners of one core share: memory, connection slots and request
//! metrics.

use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use corelog_base::Principal;
use corelog_broker::Broker;
use corelog_rt::{Credit, Credits, Runtime, Shared};

use super::deadlines::Direction;
use super::lender::CheckLender;
use super::limits::ConnectionLimiter;
use super::mesh::{ListenerMesh, ListenerMeshEnd};
use super::meter::RequestMeter;
use super::options::ListenerOptions;
use super::slots::ConnectionSlots;
use super::transfer_pool::TransferPool;

/// The most work memory that counts as a connection's own. So a heartbeat or a commit never waits
/// behind a large description.
const PRIVATE_WORK_BYTES_MAX: u64 = 16 << 10;

/// The memory, connection slots and request metrics that all listeners of one core share. Clones
/// share the same state.
#[derive(Clone)]
pub struct ListenerBudget {
    /// The memory of the whole core.
    pub(crate) pools: Rc<MemoryPools>,
    /// The memory share of each principal that has a connection, or has had one since the last
    /// sweep.
    pub(super) principal_shares: Shared<BTreeMap<Principal, Weak<MemoryPools>>>,
    /// Limits the number of connections on this core.
    pub(crate) connection_slots: ConnectionSlots,
    /// Limits the connections per address and principal. `None` without a broker, because the
    /// limits are in its metadata.
    pub(super) limiter: Option<ConnectionLimiter>,
    pub(crate) meter: RequestMeter,
    /// The way to the listeners of the other cores. `None` on a node with one core.
    pub(super) mesh: Option<ListenerMesh>,
}

/// The memory budgets of a core's listeners, or one principal's share of them, in bytes.
pub struct MemoryPools {
    /// Memory for request frames, from their first byte until they are answered.
    pub(crate) frames: TransferPool,
    /// Memory for decoding a request and building its response. Its holders never wait for a
    /// client.
    pub(crate) work: Credits,
    /// Memory for large responses until they are sent, and for recompressed batches.
    pub(crate) responses: TransferPool,
    /// Memory for the state of subscriptions. No request waits for it, because it may be held for
    /// hours.
    pub(crate) streams: Credits,
    /// Memory for fetches that list many partitions, while they run. Only they wait for it.
    pub(crate) fetches: Credits,
}

impl ListenerBudget {
    /// Creates the budget of one core, and divides `options.memory_bytes` among the pools. The pool
    /// for fetches comes on top.
    pub fn new(options: &ListenerOptions) -> Self {
        let total = options.memory_bytes;
        // Frames get three quarters. Of the rest, responses get 12/16, work 3/16 and streams 1/16.
        let frames = total / 4 * 3;
        let streams = (total - frames) / 16;
        let work = (total - frames) / 4 - streams;
        let responses = total - frames - work - streams;

        Self {
            pools: Rc::new(MemoryPools {
                // Slow senders get more than slow readers, because a frame can't be made smaller.
                frames: TransferPool::new(frames, frames / 8 * 5),
                work: Credits::new(work),
                responses: TransferPool::new(responses, responses / 2),
                streams: Credits::new(streams),
                fetches: Credits::new(total / 8),
            }),
            principal_shares: Shared::new(BTreeMap::new()),
            limiter: None,
            connection_slots: ConnectionSlots::new(options.connections_max),
            meter: RequestMeter::new(),
            mesh: None,
        }
    }

    /// Connects this core's listeners to those of the other cores, and starts to run their jobs.
    #[must_use]
    pub fn with_mesh(self, rt: &Runtime, end: ListenerMeshEnd) -> Self {
        Self { mesh: ListenerMesh::start(rt, end), ..self }
    }

    /// Returns the handle with which this core's requests lend checks to other cores.
    pub(crate) fn lender(&self) -> CheckLender {
        CheckLender(self.mesh.clone())
    }

    /// Adds the connection limits from the broker's metadata.
    pub(crate) fn with_connection_limits(self, broker: &Broker, options: &ListenerOptions) -> Self {
        Self { limiter: Some(ConnectionLimiter::new(broker, &options.connection_registry)), ..self }
    }

    /// Returns the memory that all connections of a principal may hold together: half of each pool,
    /// or more for streams. The largest request always fits.
    pub(super) fn principal_share(
        &self,
        principal: Principal,
        options: &ListenerOptions,
    ) -> Rc<MemoryPools> {
        let MemoryPools { frames, work, responses, streams, fetches } = &*self.pools;

        self.principal_shares.with(|shares| {
            let entry = shares.entry(principal).or_default();
            if let Some(share) = entry.upgrade() {
                return share;
            }

            let share = Rc::new(MemoryPools {
                frames: frames
                    .share((frames.memory.total() / 2).max(options.request_bytes_max.into())),
                work: work.share(work.total() / 2),
                responses: responses.share(responses.memory.total() / 2),
                // A larger share, because a subscription beyond it is refused instead of
                // waiting.
                streams: streams.share(streams.total() / 4 * 3),
                fetches: fetches.share(fetches.total() / 2),
            });
            *entry = Rc::downgrade(&share);
            share
        })
    }

    /// Removes the memory shares of principals that have no connection left.
    pub(super) fn remove_unused_shares(&self) {
        self.principal_shares.with(|shares| shares.retain(|_, share| share.strong_count() > 0));
    }
}

impl MemoryPools {
    /// Reserves memory for decoding and for building a response, and waits until it is free.
    /// `bytes` is capped at the pool's size. The caller must not hold work memory already.
    pub async fn take_work(&self, bytes: u64) -> Credit {
        if bytes <= PRIVATE_WORK_BYTES_MAX {
            return self.work.take_nothing();
        }
        self.work.take(bytes.min(self.work.total())).await
    }

    /// Returns the pool whose memory a transfer in this direction holds.
    pub(super) fn transfer_pool(&self, direction: Direction) -> &TransferPool {
        match direction {
            Direction::Receive => &self.frames,
            Direction::Send => &self.responses,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, poll_once};

    use super::*;

    #[test]
    fn a_small_request_passes_those_that_wait_for_work_memory() {
        let pools = ListenerBudget::new(&ListenerOptions::default()).pools;
        let _all = block_on(pools.take_work(u64::MAX));

        let mut large = Box::pin(pools.take_work(PRIVATE_WORK_BYTES_MAX + 1));
        assert!(block_on(poll_once(&mut large)).is_none());
        assert!(block_on(poll_once(pools.take_work(PRIVATE_WORK_BYTES_MAX))).is_some());
    }
}
