//! What the listeners of one core share: memory, places for connections, and their counts.

use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use corelog_base::Principal;
use corelog_broker::Broker;
use corelog_rt::{Credit, Credits, Shared};

use super::limits::Limits;
use super::meter::Meter;
use super::options::Options;
use super::places::Places;

/// Of one core. Clones share it.
#[derive(Clone)]
pub struct Budget {
    pub(crate) pools: Rc<Pools>,
    /// Of the principals that have a connection, or have had one since the last sweep.
    pub(super) shares: Shared<BTreeMap<Principal, Weak<Pools>>>,
    pub(crate) connections: Places,
    /// None without a broker, whose metadata has them.
    pub(super) limits: Option<Limits>,
    pub(crate) meter: Meter,
}

/// The memory of a core, or one principal's share of it.
pub struct Pools {
    /// For frames, from their first byte until they are answered.
    pub(crate) frames: Credits,
    /// Memory for decoding and for responses without records. Who waits for it holds a frame at
    /// most, and who holds it waits for `records` at most, so it always comes free.
    pub(crate) work: Credits,
    /// Memory for records on their way out, and for recompressed batches. Who holds it waits for
    /// a socket or a disk, and those have deadlines: shorter ones while somebody waits for it.
    pub(crate) records: Credits,
    /// For what subscriptions remember. Nobody waits for it, as it is held for hours.
    pub(crate) streams: Credits,
}

impl Budget {
    pub fn new(options: &Options) -> Self {
        let all = options.memory_bytes;
        let frames = all / 4 * 3;
        let streams = (all - frames) / 16;
        let work = (all - frames) / 4 - streams;
        Self {
            pools: Rc::new(Pools {
                frames: Credits::new(frames),
                work: Credits::new(work),
                records: Credits::new(all - frames - work - streams),
                streams: Credits::new(streams),
            }),
            shares: Shared::new(BTreeMap::new()),
            limits: None,
            connections: Places::new(options.connections_max),
            meter: Meter::new(),
        }
    }

    /// With the limits for connections that the broker's metadata has.
    pub(crate) fn limited_by(self, broker: &Broker, options: &Options) -> Self {
        Self {
            limits: Some(Limits::new(broker, &options.census)),
            ..self
        }
    }

    /// What all connections of a principal may hold together. The largest request always fits.
    pub(super) fn share_of(&self, principal: Principal, options: &Options) -> Rc<Pools> {
        let Pools {
            frames,
            work,
            records,
            streams,
        } = &*self.pools;
        self.shares.with(|shares| {
            let known = shares.entry(principal).or_default();
            known.upgrade().unwrap_or_else(|| {
                let share = Rc::new(Pools {
                    frames: frames
                        .share((frames.total() / 2).max(options.request_bytes_max.into())),
                    work: work.share(work.total() / 2),
                    records: records.share(records.total() / 2),
                    // More, because beyond it a subscription is refused, and doesn't only wait.
                    streams: streams.share(streams.total() / 4 * 3),
                });
                *known = Rc::downgrade(&share);
                share
            })
        })
    }

    pub(super) fn forget_unused_shares(&self) {
        self.shares
            .with(|shares| shares.retain(|_, share| share.strong_count() > 0));
    }
}

impl Pools {
    /// Waits for memory, at most for all that there is. A caller that holds some of it already must not.
    pub async fn take_work(&self, bytes: u64) -> Credit {
        self.work.take(bytes.min(self.work.total())).await
    }

    /// Somebody waits for memory of some kind.
    pub(crate) fn is_awaited(&self) -> bool {
        let kinds = [&self.frames, &self.work, &self.records];
        kinds.into_iter().any(Credits::is_awaited)
    }
}
