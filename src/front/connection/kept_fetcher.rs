//! Keeps a consumer's fetcher between its fetches, as far as there is memory for its watches.
//!
//! A running fetch is charged for the partitions that its request lists. The limits on sessions
//! bound the others.

use std::cell::Cell;

use corelog_broker::{Broker, Fetcher};
use corelog_rt::{Credit, Credits};

/// The place for the fetcher of a connection or a subscription. The fetcher's watches end with it.
pub(crate) struct FetcherSlot {
    /// The memory that the owner already has for its fetcher.
    private_bytes: u64,
    /// `None` before the first fetch, during a fetch, and if the watches found no memory.
    kept: Cell<Option<KeptFetcher>>,
}

/// A fetcher, and the memory that it has taken from the pool.
pub(crate) struct KeptFetcher {
    pub(crate) fetcher: Fetcher,
    /// The Kafka fetch session whose partitions the fetcher has, if any.
    pub(crate) session: Option<SessionPosition>,
    pooled_memory: Option<Credit>,
}

/// Identifies the next request of a Kafka fetch session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SessionPosition {
    pub(crate) id: i32,
    pub(crate) next_epoch: i32,
}

impl FetcherSlot {
    pub(crate) fn new(private_bytes: u64) -> Self {
        Self { private_bytes, kept: Cell::new(None) }
    }

    /// Returns the fetcher of the previous fetch, or else a new one. It is for a caller that
    /// assigns all partitions, so the fetcher no longer belongs to a session.
    pub(crate) fn take(&self, broker: &Broker) -> KeptFetcher {
        let mut kept = self.take_with_session(broker);
        kept.session = None;
        kept
    }

    /// Returns the fetcher of the previous fetch with its session, or else a new one.
    pub(crate) fn take_with_session(&self, broker: &Broker) -> KeptFetcher {
        self.kept.take().unwrap_or_else(|| KeptFetcher {
            fetcher: broker.fetcher(),
            session: None,
            pooled_memory: None,
        })
    }

    /// Keeps a fetcher for the next fetch. If it exceeds the private memory, it takes the rest from
    /// `pool`, or is dropped.
    pub(crate) fn keep(&self, mut kept: KeptFetcher, pool: &Credits) {
        let memory_bytes = kept.fetcher.memory_bytes();
        let needed_bytes = memory_bytes.saturating_sub(self.private_bytes);
        let pooled_bytes = kept.pooled_memory.as_ref().map_or(0, Credit::amount);

        // A fetcher never shrinks, so a new one takes the place of one that was much larger.
        if needed_bytes > 0 && kept.fetcher.is_mostly_unused() {
            return;
        }

        if needed_bytes > pooled_bytes {
            kept.pooled_memory = None;
            // Watches only save work, but a subscription without memory is refused. So watches
            // leave half of the pool.
            kept.pooled_memory = pool.try_take_leaving(needed_bytes, 2);
            if kept.pooled_memory.is_none() {
                return;
            }
        }
        self.kept.set(Some(kept));
    }
}
