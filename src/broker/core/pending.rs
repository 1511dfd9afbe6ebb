//! Tracks the requests of a core that wait for a reply. Each has a numbered *slot*, to which its
//! reply is addressed.

use corelog_base::{CoreId, NodeId};
use corelog_rt::local::{Receiver, Sender};
use corelog_rt::{Credit, oneshot};

use crate::remote::Call;
use crate::step::message::Reply;
use crate::util::numbered::Numbered;

/// A request that was sent and has no reply yet.
struct Waiting/*>PendingRequest*/ {
    /// Passes the reply to the requesting task.
    sender: Sender<Reply>,
    /// The destination core, and the credit of its mesh channel. `None` if the request does not
    /// cross the mesh. Held until that core confirms receipt, even if the requester stops waiting.
    credit: Option<(CoreId, Credit)>,
    /// The broker that the request went to, and its call. `None` for a request within this node.
    peer_call: Option<(NodeId, Call)>,
}

/// The requests of one core that wait for a reply, by slot. Bounded by the requests that the
/// listeners have in flight.
pub(crate) struct Pending/*>PendingRequests*/ {
    waiting/*>by_slot*/: Numbered<Waiting>,
}

/// The upper bound of the random first slot number. It keeps all slots below 2^48 for the life of a
/// process.
const FIRST_MAX/*>FIRST_SLOT_MAX*/: u64 = 1 << 47;

impl Pending {
    /// Creates an empty table whose first slot number is derived from `random`. So a late response
    /// to a request from before a restart matches no new request.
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

    /// Opens a slot for a reply from this node, and returns its number and its receiver.
    pub(crate) fn open(&mut self, credit: Option<(CoreId, Credit)>) -> (u64, Receiver<Reply>) {
        self.insert(credit, None)
    }

    /// Opens a slot for the response of another broker. The response may be lost, so the requester
    /// must close the slot.
    pub(crate) fn open_to/*>open_for_peer*/(&mut self, node: NodeId, call: Call) -> (u64, Receiver<Reply>) {
        self.insert(None, Some((node, call)))
    }

    /// Adds a pending request, and returns its slot and the receiver of its reply.
    fn insert(
        &mut self,
        credit: Option<(CoreId, Credit)>,
        peer_call: Option<(NodeId, Call)>,
    ) -> (u64, Receiver<Reply>) {
        let (sender, receiver) = oneshot();
        let request = Waiting {
            sender,
            credit,
            peer_call,
        };
        (self.waiting.insert(request), receiver)
    }

    /// Removes all requests to `node`, whose connection is lost, and returns their senders. The
    /// caller drops the senders outside of any borrow.
    pub(crate) fn lose/*>close_for_node*/(&mut self, node: NodeId) -> Vec<Sender<Reply>> {
        let slots = self.waiting.iter();
        let slots =
            slots.filter(|(_, request)| request.peer_call.is_some_and(|(peer, _)| peer == node));
        let slots: Vec<u64> = slots.map(|(slot, _)| slot).collect();
        slots.iter().filter_map(|slot| self.take(*slot)).collect()
    }

    /// Removes and returns the credits of all requests to `core` through `last_slot`, which that
    /// core has received. The caller drops the credits outside of any borrow.
    pub(crate) fn taken/*>release_credits*/(&mut self, core: CoreId, last_slot: u64) -> Vec<Credit> {
        let holds_credit =
            |request: &Waiting| request.credit.as_ref().is_some_and(|(to, _)| *to == core);
        let slots = self
            .waiting
            .iter()
            .filter(|(slot, request)| *slot <= last_slot && holds_credit(request));
        let slots: Vec<u64> = slots.map(|(slot, _)| slot).collect();
        let credits = slots
            .into_iter()
            .filter_map(|slot| self.waiting.get_mut(slot)?.credit.take());
        credits.map(|(_, credit)| credit).collect()
    }

    /// Closes `slot` and returns its sender, or `None` if it was already closed. The caller sends
    /// outside of any borrow.
    pub(crate) fn take(&mut self, slot: u64) -> Option<Sender<Reply>> {
        self.waiting.remove(slot).map(|request| request.sender)
    }

    /// Returns whether the requester of `slot` has stopped waiting, or already has its reply.
    pub(crate) fn is_abandoned(&self, slot: u64) -> bool {
        let request = self.waiting.get(slot);
        request.is_none_or(|request| request.sender.is_abandoned())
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
    fn a_response_must_come_from_the_called_node_and_match_this_start() {
        let mut pending = Pending::new(u64::MAX);
        let (slot, _receiver) = pending.open_to(NodeId(2), Call::Health);
        let (local_slot, _receiver) = pending.open(None);
        assert!(slot < 1 << 48);
        assert_eq!(pending.awaited_call(NodeId(2), slot), Some(Call::Health));
        assert_eq!(pending.awaited_call(NodeId(3), slot), None);
        assert_eq!(pending.awaited_call(NodeId(2), local_slot), None);
        let mut restarted = Pending::new(12);
        let (other, _receiver) = restarted.open_to(NodeId(2), Call::Health);
        assert!(other != slot && restarted.awaited_call(NodeId(2), slot).is_none());
    }
}
