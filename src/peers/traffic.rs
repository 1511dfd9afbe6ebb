//! Counts the traffic between this core and another node, and limits the log lines about it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use corelog_base::NodeId;

use crate::refusal::PeerRefusal;

/// The traffic between one core and one other node, since this process started.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct TrafficCounters {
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
pub(crate) struct TrafficTracker {
    pub(crate) counters: TrafficCounters,
    /// The counters when the current outage began. `None` if there is no outage.
    at_outage_start: Option<TrafficCounters>,
    at_last_tick: TrafficCounters,
}

impl TrafficTracker {
    /// Counts dropped frames, and returns whether they start an outage.
    #[must_use]
    pub(crate) fn record_dropped(&mut self, frames: u64) -> bool {
        let begins = frames > 0 && self.at_outage_start.is_none();
        if begins {
            self.at_outage_start = Some(self.counters);
        }
        self.counters.dropped_frames += frames;
        begins
    }

    /// Ends the outage if frames flow again, and then returns how many frames it has dropped.
    #[must_use]
    pub(crate) fn tick(&mut self) -> Option<u64> {
        let before = std::mem::replace(&mut self.at_last_tick, self.counters);
        let has_sent = self.counters.sent_frames > before.sent_frames;
        let has_dropped = self.counters.dropped_frames > before.dropped_frames;
        if !has_sent || has_dropped {
            return None;
        }

        let at_start = self.at_outage_start.take()?;
        Some(self.counters.dropped_frames - at_start.dropped_frames)
    }
}

/// The refusals that are already logged. A refused connection is retried several times per second.
#[derive(Default)]
pub(crate) struct LoggedRefusals(BTreeSet<(IpAddr, Option<NodeId>, PeerRefusal)>);

/// How many logged refusals are remembered. The limit is needed because a connection can claim any
/// node id.
const LOGGED_REFUSALS_MAX: usize = 64;

impl LoggedRefusals {
    /// Records a refusal, and returns whether it is new and should be logged.
    #[must_use]
    pub(crate) fn insert(
        &mut self,
        address: IpAddr,
        node: Option<NodeId>,
        refusal: PeerRefusal,
    ) -> bool {
        if self.0.len() >= LOGGED_REFUSALS_MAX {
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
        let mut traffic = TrafficTracker::default();
        assert!(!traffic.record_dropped(0));
        assert!(traffic.record_dropped(2));
        assert!(!traffic.record_dropped(3));
        assert_eq!(traffic.tick(), None);

        // Without a sent frame, it is unknown whether the outage is over.
        assert_eq!(traffic.tick(), None);

        traffic.counters.sent_frames += 1;
        assert!(!traffic.record_dropped(1));
        assert_eq!(traffic.tick(), None, "it still drops");

        traffic.counters.sent_frames += 1;
        assert_eq!(traffic.tick(), Some(6));

        traffic.counters.sent_frames += 1;
        assert_eq!(traffic.tick(), None);
        assert!(traffic.record_dropped(1));
    }

    #[test]
    fn a_refusal_is_logged_once_until_the_node_has_connected() {
        let mut logged = LoggedRefusals::default();
        let address = IpAddr::from([10, 0, 0, 1]);
        let two = Some(NodeId(2));

        assert!(logged.insert(address, two, PeerRefusal::WrongSecret));
        assert!(!logged.insert(address, two, PeerRefusal::WrongSecret));
        assert!(logged.insert(address, two, PeerRefusal::IncompatibleVersions));
        assert!(logged.insert(address, None, PeerRefusal::WrongSecret));

        logged.forget(NodeId(2));
        assert!(logged.insert(address, two, PeerRefusal::WrongSecret));
        assert!(!logged.insert(address, None, PeerRefusal::WrongSecret));

        for node in 0..1000 {
            assert!(logged.insert(address, Some(NodeId(node)), PeerRefusal::WrongCluster));
        }
        assert!(logged.0.len() <= LOGGED_REFUSALS_MAX);
    }
}
