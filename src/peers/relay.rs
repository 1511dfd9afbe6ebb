//! Keeps the number of connections linear in the number of cores.
//!
//! A group is on core `id % cores`. If two nodes have different numbers of cores, each core of one has frames for each
//! core of the other: with 64 and 63 cores, 16,128 connections. So only core `n % own cores` connects to core `n` of
//! another node. It is the *carrier*, and the other cores pass their frames to it. The other node notices nothing.
//!
//! Between nodes with equal numbers of cores, a group's frames start on their carrier and take no detour. Every core
//! connects to core 0 by itself, because that connection tells it whether the node can be reached.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, Waker};

use corelog_base::{CoreId, Gathered, NodeId};

use crate::outbox::FRAME_COST_BYTES;
use crate::outgoing::Target;

/// The most connections between two nodes whose cores share [`Relays`]. For each lane and direction, there is one to
/// each core, and one from each core to core 0.
pub fn connections_between(cores: u16, other_cores: u16) -> u64 {
    4 * (u64::from(cores) + u64::from(other_cores)).saturating_sub(1)
}

/// One mailbox per core of this node. Clones share them.
#[derive(Clone)]
pub struct Relays(Arc<[Mutex<Mailbox>]>);

#[derive(Default)]
struct Mailbox {
    /// The core carries frames for others. While it doesn't, as during a stop, they connect by themselves.
    is_open: bool,
    parcels: Vec<Parcel>,
    /// Of `parcels`, by lane.
    bytes: [u64; 2],
    waker: Option<Waker>,
    /// Nodes that may have missed a frame which this core has passed to a carrier.
    doubted: BTreeSet<NodeId>,
}

/// A frame on its way to its carrier.
pub(crate) struct Parcel {
    pub(crate) from: CoreId,
    pub(crate) to: Target,
    pub(crate) parts: Gathered,
    pub(crate) bytes: u32,
}

#[must_use]
pub(crate) enum Passed {
    Queued,
    /// The carrier is behind by more than it may be.
    Full,
    Closed(Parcel),
}

impl Relays {
    /// # Panics
    /// If `cores` is 0.
    pub fn new(cores: u16) -> Self {
        assert!(cores > 0);
        Self((0..cores).map(|_| Mutex::default()).collect())
    }

    /// None if core `from` connects to core `to` by itself.
    pub(crate) fn carrier(&self, from: CoreId, to: CoreId) -> Option<CoreId> {
        let cores = u16::try_from(self.0.len()).expect("it was made from a u16");
        let carrier = CoreId(to.0 % cores);
        (to.0 != 0 && carrier != from).then_some(carrier)
    }

    pub(crate) fn open(&self, core: CoreId) {
        self.with(core, |mailbox| mailbox.is_open = true);
    }

    /// Gives the frames that the core will not carry any more.
    pub(crate) fn close(&self, core: CoreId) -> Vec<Parcel> {
        self.with(core, |mailbox| std::mem::take(mailbox).parcels)
    }

    /// Each lane of a mailbox holds `bytes_max` per core, or one frame of any size.
    pub(crate) fn pass(&self, carrier: CoreId, parcel: Parcel, bytes_max: u64) -> Passed {
        let bytes_max = bytes_max * self.0.len() as u64;
        let cost = u64::from(parcel.bytes) + FRAME_COST_BYTES;
        let (passed, waker) = self.with(carrier, |mailbox| {
            let held = &mut mailbox.bytes[parcel.to.lane as usize];
            if !mailbox.is_open {
                return (Passed::Closed(parcel), None);
            }
            if *held > 0 && *held + cost > bytes_max {
                return (Passed::Full, None);
            }
            *held += cost;
            mailbox.parcels.push(parcel);
            (Passed::Queued, mailbox.waker.take())
        });
        if let Some(waker) = waker {
            waker.wake();
        }
        passed
    }

    /// Waits for frames, and gives all that have come, in their order. Cancel-safe.
    pub(crate) async fn take(&self, core: CoreId) -> Vec<Parcel> {
        poll_fn(|context| {
            self.with(core, |mailbox| {
                if mailbox.parcels.is_empty() {
                    mailbox.waker = Some(context.waker().clone());
                    return Poll::Pending;
                }
                mailbox.bytes = [0; 2];
                Poll::Ready(std::mem::take(&mut mailbox.parcels))
            })
        })
        .await
    }

    /// Frames of `core` for `node` may be lost. The core reads this at its next sweep and not at once: its answer is to
    /// send again, and two cores would keep each other busy while the node is away.
    pub(crate) fn doubt(&self, core: CoreId, node: NodeId) {
        self.with(core, |mailbox| mailbox.doubted.insert(node));
    }

    pub(crate) fn take_doubted(&self, core: CoreId) -> BTreeSet<NodeId> {
        self.with(core, |mailbox| std::mem::take(&mut mailbox.doubted))
    }

    fn with<O>(&self, core: CoreId, visit: impl FnOnce(&mut Mailbox) -> O) -> O {
        let mailbox = self.0[usize::from(core.0)].lock();
        visit(&mut mailbox.unwrap_or_else(PoisonError::into_inner))
    }
}
