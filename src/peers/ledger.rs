//! Counts the traffic between this core and another node, and limits the log lines about it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use corelog_base::NodeId;

use crate::refusal::Refusal;

/// The traffic between one core and one other node, since this process started.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counts/*>TrafficCounters*/ {
    pub sent_frames: u64,
    pub sent_bytes: u64,
    pub received_frames: u64,
    pub received_bytes: u64,
    /// The frames that were rejected at once, or were still unsent when their connection failed.
    pub dropped_frames: u64,
}

/// Counts the traffic with one node, and detects outages, so that each is logged only at its start
/// and its end.
///
/// An *outage* starts with a dropped frame. It ends when frames are sent and none is dropped
/// between two ticks.
#[derive(Default)]
pub(crate) struct Ledger/*>TrafficTracker*/ {
    pub(crate) counts/*>counters*/: Counts,
    /// The counters when the current outage began. `None` if there is no outage.
    began/*>at_outage_start*/: Option<Counts>,
    swept/*>at_last_tick*/: Counts,
}

impl Ledger {
    /// Counts dropped frames, and returns whether they start an outage.
    #[must_use]
    pub(crate) fn dropped/*>record_dropped*/(&mut self, frames: u64) -> bool {
        let begins = frames > 0 && self.began.is_none();
        if begins {
            self.began = Some(self.counts);
        }
        self.counts.dropped_frames += frames;
        begins
    }

    /// Ends the outage if frames flow again, and then returns how many frames it has dropped.
    #[must_use]
    pub(crate) fn sweep/*>tick*/(&mut self) -> Option<u64> {
        let before = std::mem::replace(&mut self.swept, self.counts);
        let has_sent = self.counts.sent_frames > before.sent_frames;
        let has_dropped = self.counts.dropped_frames > before.dropped_frames;
        if !has_sent || has_dropped {
            return None;
        }
        let at_start = self.began.take()?;
        Some(self.counts.dropped_frames - at_start.dropped_frames)
    }
}

/// The refusals that are already logged. A refused connection is retried several times per second.
#[derive(Default)]
pub(crate) struct Told/*>LoggedRefusals*/(BTreeSet<(IpAddr, Option<NodeId>, Refusal)>);

/// How many logged refusals are remembered. The limit is needed because a connection can claim any
/// node id.
const TOLD_MAX/*>LOGGED_REFUSALS_MAX*/: usize = 64;

impl Told {
    /// Records a refusal, and returns whether it is new and should be logged.
    #[must_use]
    pub(crate) fn tell/*>insert*/(&mut self, address: IpAddr, node: Option<NodeId>, refusal: Refusal) -> bool {
        if self.0.len() >= TOLD_MAX {
            self.0.clear();
        }
        self.0.insert((address, node, refusal))
    }

    /// Forgets the refusals of a node that has connected, so that its next one is logged again.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.0.retain(|(_, refused, _)| *refused != Some(node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_begins_once_and_ends_when_frames_flow() {
        let mut traffic = Ledger::default();
        assert!(!traffic.dropped(0));
        assert!(traffic.dropped(2));
        assert!(!traffic.dropped(3));
        assert_eq!(traffic.sweep(), None);
        // Without a sent frame, it is unknown whether the outage is over.
        assert_eq!(traffic.sweep(), None);
        traffic.counts.sent_frames += 1;
        assert!(!traffic.dropped(1));
        assert_eq!(traffic.sweep(), None, "it still drops");
        traffic.counts.sent_frames += 1;
        assert_eq!(traffic.sweep(), Some(6));
        traffic.counts.sent_frames += 1;
        assert_eq!(traffic.sweep(), None);
        assert!(traffic.dropped(1));
    }

    #[test]
    fn a_refusal_is_told_once_until_the_node_was_welcome/*>a_refusal_is_logged_once_until_the_node_has_connected*/() {
        let mut logged = Told::default();
        let address = IpAddr::from([10, 0, 0, 1]);
        let two = Some(NodeId(2));
        assert!(logged.tell(address, two, Refusal::Secret));
        assert!(!logged.tell(address, two, Refusal::Secret));
        assert!(logged.tell(address, two, Refusal::Versions));
        assert!(logged.tell(address, None, Refusal::Secret));
        logged.forget(NodeId(2));
        assert!(logged.tell(address, two, Refusal::Secret));
        assert!(!logged.tell(address, None, Refusal::Secret));
        for node in 0..1000 {
            assert!(logged.tell(address, Some(NodeId(node)), Refusal::Cluster));
        }
        assert!(logged.0.len() <= TOLD_MAX);
    }
}
