//! Requests of this core that wait for an answer, by slot.

use corelog_base::{CoreId, NodeId};
use corelog_rt::local::{Receiver, Sender};
use corelog_rt::{Credit, oneshot};

use crate::remote::Call;
use crate::step::message::Reply;
use crate::util::numbered::Numbered;

struct Waiting {
    sender: Sender<Reply>,
    /// The request's place in the lane to a core; none for the own core. Held until that core is known to have taken the
    /// request, also when the asker has gone.
    credit: Option<(CoreId, Credit)>,
    /// The broker that the request went to, and its call. `None` for a request within this node.
    peer_call: Option<(NodeId, Call)>,
}

/// Bounded by the requests that the listeners have in flight.
pub(crate) struct Pending {
    waiting: Numbered<Waiting>,
}

/// Slots begin anywhere below this, and stay below 2^48 for as long as a process lives.
const FIRST_MAX: u64 = 1 << 47;

impl Pending {
    /// Another broker may answer late, when this one has restarted. So each start begins with
    /// other slots: `random` says where.
    pub(crate) fn new(random: u64) -> Self {
        Self {
            waiting: Numbered::above(random % FIRST_MAX),
        }
    }

    /// Returns the call that waits in `slot` for a response from `node`, if there is one.
    pub(crate) fn awaited_call(&self, node: NodeId, slot: u64) -> Option<Call> {
        let (peer, call) = self.waiting.get(slot)?.peer_call?;
        (peer == node).then_some(call)
    }

    pub(crate) fn open(&mut self, credit: Option<(CoreId, Credit)>) -> (u64, Receiver<Reply>) {
        self.insert(credit, None)
    }

    /// For a question to another broker, whose answer may get lost: the asker closes the slot.
    pub(crate) fn open_to(&mut self, node: NodeId, call: Call) -> (u64, Receiver<Reply>) {
        self.insert(None, Some((node, call)))
    }

    fn insert(
        &mut self,
        credit: Option<(CoreId, Credit)>,
        peer_call: Option<(NodeId, Call)>,
    ) -> (u64, Receiver<Reply>) {
        let (sender, receiver) = oneshot();
        let waiting = Waiting {
            sender,
            credit,
            peer_call,
        };
        (self.waiting.insert(waiting), receiver)
    }

    /// The connection to a broker is lost: what it was asked may never be answered. The caller drops
    /// the senders outside of any borrow.
    pub(crate) fn lose(&mut self, lost: NodeId) -> Vec<Sender<Reply>> {
        let slots = self.waiting.iter();
        let slots =
            slots.filter(|(_, waiting)| waiting.peer_call.is_some_and(|(peer, _)| peer == lost));
        let slots: Vec<u64> = slots.map(|(slot, _)| slot).collect();
        slots.iter().filter_map(|slot| self.take(*slot)).collect()
    }

    /// A core has taken all requests up to this slot. Gives their credits, which the caller drops outside of any borrow.
    pub(crate) fn taken(&mut self, core: CoreId, upto: u64) -> Vec<Credit> {
        let is_taken =
            |waiting: &Waiting| waiting.credit.as_ref().is_some_and(|(to, _)| *to == core);
        let slots = self
            .waiting
            .iter()
            .filter(|(slot, waiting)| *slot <= upto && is_taken(waiting));
        let slots: Vec<u64> = slots.map(|(slot, _)| slot).collect();
        let credits = slots
            .into_iter()
            .filter_map(|slot| self.waiting.get_mut(slot)?.credit.take());
        credits.map(|(_, credit)| credit).collect()
    }

    /// Takes the slot's sender; None if it was closed meanwhile. The caller sends outside of any
    /// borrow.
    pub(crate) fn take(&mut self, slot: u64) -> Option<Sender<Reply>> {
        self.waiting.remove(slot).map(|waiting| waiting.sender)
    }

    /// The asker has gone, or has been answered.
    pub(crate) fn is_abandoned(&self, slot: u64) -> bool {
        let waiting = self.waiting.get(slot);
        waiting.is_none_or(|waiting| waiting.sender.is_abandoned())
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_abandoned_when_nobody_waits_for_it() {
        let mut pending = Pending::new(7);
        let (slot, receiver) = pending.open(None);
        assert!(!pending.is_abandoned(slot));
        drop(receiver);
        assert!(pending.is_abandoned(slot));
        let (slot, _receiver) = pending.open(None);
        drop(pending.take(slot));
        assert!(pending.is_abandoned(slot) && pending.len() == 1);
    }

    #[test]
    fn only_who_was_asked_since_this_start_answers() {
        let mut pending = Pending::new(u64::MAX);
        let (slot, _receiver) = pending.open_to(NodeId(2), Call::Health);
        let (own, _receiver) = pending.open(None);
        assert!(slot < 1 << 48);
        assert_eq!(pending.awaited_call(NodeId(2), slot), Some(Call::Health));
        assert_eq!(pending.awaited_call(NodeId(3), slot), None);
        assert_eq!(pending.awaited_call(NodeId(2), own), None);
        let mut anew = Pending::new(12);
        let (other, _receiver) = anew.open_to(NodeId(2), Call::Health);
        assert!(other != slot && anew.awaited_call(NodeId(2), slot).is_none());
    }
}
