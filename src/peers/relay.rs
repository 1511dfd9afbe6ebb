//! Keeps the number of connections linear in the number of cores.
//!
//! A group is on core `id % cores`. If two nodes have different numbers of cores, each core of one
//! has frames for each core of the other. With 64 and 63 cores, that would take 16,128 connections.
//! So only the local core `n % cores` connects to core `n` of another node. It is the *carrier*,
//! and the other cores pass their frames to it. The other node needs no support for this.
//!
//! Between nodes with equal numbers of cores, a group's frames start on their carrier and take no
//! detour. Every core connects to core 0 directly, because that connection shows whether the node
//! is reachable.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, Waker};

use corelog_base::{CoreId, GatheredBytes, NodeId};

use crate::outgoing::LinkTarget;
use crate::send_queue::FRAME_OVERHEAD_BYTES;

/// Returns the most connections between two nodes whose cores share [`RelayMailboxes`]. Per traffic
/// class and direction, there is one to each core, and one from each core to core 0.
pub fn connections_between_max(cores: u16, other_cores: u16) -> u64 {
    // Two classes times two directions. The sum counts the connection between both cores 0 twice.
    4 * (u64::from(cores) + u64::from(other_cores)).saturating_sub(1)
}

/// Returns the one core of a node with `cores` cores that connects to the remote core `to`. `None`
/// for core 0, to which every core connects.
pub(crate) fn carrier_of(to: CoreId, cores: u16) -> Option<CoreId> {
    if to.0 == 0 { None } else { to.0.checked_rem(cores).map(CoreId) }
}

/// One mailbox per local core, through which the other cores hand it frames to send. Clones share
/// the mailboxes.
#[derive(Clone)]
pub struct RelayMailboxes(Arc<[Mutex<RelayMailbox>]>);

/// The frames that one core is to send for others, and the losses of frames that others have sent
/// for it.
#[derive(Default)]
struct RelayMailbox {
    /// Whether the core relays frames. While it doesn't, as during a stop, the other cores connect
    /// directly.
    is_open: bool,
    frames: Vec<OutgoingFrame>,
    /// The memory charged for the queued frames, per traffic class.
    bytes: [u64; 2],
    /// Wakes the core's relay task.
    waker: Option<Waker>,
    /// The nodes that may have missed a frame that this core has passed to a carrier.
    nodes_with_losses: BTreeSet<NodeId>,
}

/// A frame with its sending core and its target, on the way to a link.
pub(crate) struct OutgoingFrame {
    pub(crate) from: CoreId,
    pub(crate) to: LinkTarget,
    pub(crate) parts: GatheredBytes,
    /// The total length of `parts`.
    pub(crate) bytes: u32,
}

/// The result of passing a frame to its carrier core.
#[must_use]
pub(crate) enum RelayOutcome {
    Queued,
    /// The carrier's mailbox is full, and the frame was dropped.
    Full,
    /// The carrier doesn't relay, so the sender gets the frame back to send it directly.
    Closed(OutgoingFrame),
}

impl RelayMailboxes {
    /// Creates a closed mailbox for each core.
    ///
    /// # Panics
    /// If `cores` is 0.
    pub fn new(cores: u16) -> Self {
        assert!(cores > 0);
        Self((0..cores).map(|_| Mutex::default()).collect())
    }

    /// Returns the local core that relays from core `from` to the remote core `to`. `None` if
    /// `from` connects directly.
    pub(crate) fn carrier(&self, from: CoreId, to: CoreId) -> Option<CoreId> {
        let cores = u16::try_from(self.0.len()).expect("`new` takes the number of cores as a u16");
        carrier_of(to, cores).filter(|carrier| *carrier != from)
    }

    /// Lets the mailbox of `core` accept frames.
    pub(crate) fn open(&self, core: CoreId) {
        self.with(core, |mailbox| mailbox.is_open = true);
    }

    /// Closes the mailbox of `core`, and returns the frames that were still in it.
    pub(crate) fn close(&self, core: CoreId) -> Vec<OutgoingFrame> {
        self.with(core, |mailbox| std::mem::take(mailbox).frames)
    }

    /// Puts a frame into the carrier's mailbox. Per traffic class, a mailbox holds `bytes_max` per
    /// core, or one frame of any size.
    pub(crate) fn push(
        &self,
        carrier: CoreId,
        frame: OutgoingFrame,
        bytes_max: u64,
    ) -> RelayOutcome {
        let bytes_max = bytes_max * self.0.len() as u64;
        let cost = u64::from(frame.bytes) + FRAME_OVERHEAD_BYTES;

        let (outcome, waker) = self.with(carrier, |mailbox| {
            let used = &mut mailbox.bytes[frame.to.class as usize];
            if !mailbox.is_open {
                return (RelayOutcome::Closed(frame), None);
            }
            if *used > 0 && *used + cost > bytes_max {
                return (RelayOutcome::Full, None);
            }

            *used += cost;
            mailbox.frames.push(frame);
            (RelayOutcome::Queued, mailbox.waker.take())
        });

        if let Some(waker) = waker {
            waker.wake();
        }
        outcome
    }

    /// Waits for frames in the mailbox of `core`, and returns all of them in order. Cancel-safe.
    pub(crate) async fn receive(&self, core: CoreId) -> Vec<OutgoingFrame> {
        poll_fn(|context| {
            self.with(core, |mailbox| {
                if mailbox.frames.is_empty() {
                    mailbox.waker = Some(context.waker().clone());
                    return Poll::Pending;
                }

                mailbox.bytes = [0; 2];
                Poll::Ready(std::mem::take(&mut mailbox.frames))
            })
        })
        .await
    }

    /// Notes that frames from `core` to `node` may be lost. The core reads this only at its next
    /// tick. It reacts by sending again, so two cores would otherwise keep each other busy while
    /// the node is down.
    pub(crate) fn record_loss(&self, core: CoreId, node: NodeId) {
        self.with(core, |mailbox| mailbox.nodes_with_losses.insert(node));
    }

    /// Returns and clears the nodes for which relayed frames of `core` may be lost.
    pub(crate) fn take_losses(&self, core: CoreId) -> BTreeSet<NodeId> {
        self.with(core, |mailbox| std::mem::take(&mut mailbox.nodes_with_losses))
    }

    fn with<O>(&self, core: CoreId, visit: impl FnOnce(&mut RelayMailbox) -> O) -> O {
        let mailbox = self.0[usize::from(core.0)].lock();
        visit(&mut mailbox.unwrap_or_else(PoisonError::into_inner))
    }
}
