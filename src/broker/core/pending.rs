//! Tracks the requests of a core that wait for a reply. Each has a numbered *slot*, to which its
//! reply is addressed, and in which the reply waits for the requesting task.
//!
//! Nothing is woken or dropped while the table is borrowed, because both may run other code.

use std::mem::replace;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use corelog_base::{CoreId, NodeId};
use corelog_rt::{Credit, Shared};

use crate::remote::Call;
use crate::step::message::ShardReply;
use crate::util::id_table::IdTable;

/// The upper bound of the random first slot number. It keeps all slots below 2^48 for the life of a
/// process.
const FIRST_SLOT_MAX: u64 = 1 << 47;

/// The requests of one core that wait for a reply, by slot. Bounded by the requests that the
/// listeners have in flight.
pub(crate) struct PendingRequests(Shared<IdTable<PendingRequest>>);

/// The future of a request's reply. It yields `None` if the slot was closed without one.
/// Dropping it discards the reply, and frees the slot once that holds no credit.
pub(crate) struct PendingReply {
    table: Shared<IdTable<PendingRequest>>,
    slot: u64,
}

/// A request that was sent, until its requester has the reply.
struct PendingRequest {
    state: ReplyState,
    /// The destination core, and the credit of its mesh channel. `None` if the request does not
    /// cross the mesh. Held until that core confirms receipt, even if the requester stops waiting.
    credit: Option<(CoreId, Credit)>,
    /// The broker that the request went to, and its call. `None` for a request within this node.
    peer_call: Option<(NodeId, Call)>,
}

/// How far the reply to a request has come.
enum ReplyState {
    /// There is no reply yet. The waker is that of the requester, once it waits.
    Awaited(Option<Waker>),
    /// The requester has yet to take the reply.
    Arrived(ShardReply),
    /// The requester has stopped waiting, and the request still holds its credit.
    Abandoned,
}

impl PendingRequest {
    fn has_reply(&self) -> bool {
        matches!(self.state, ReplyState::Arrived(_))
    }

    /// Wakes the requester of a request that has left the table or got its reply, and returns its
    /// credit.
    fn release(self) {
        if let ReplyState::Awaited(Some(waker)) = self.state {
            waker.wake();
        }
    }
}

impl PendingRequests {
    /// Creates an empty table whose first slot number is derived from `random`. So a late response
    /// to a request from before a restart matches no new request.
    pub(crate) fn new(random: u64) -> Self {
        Self(Shared::new(IdTable::with_ids_above(random % FIRST_SLOT_MAX)))
    }

    /// Returns the call that waits in `slot` for a response from `node`, if there is one.
    pub(crate) fn awaited_call(&self, node: NodeId, slot: u64) -> Option<Call> {
        let (peer, call) = self.0.with(|table| table.get(slot)?.peer_call)?;
        (peer == node).then_some(call)
    }

    /// Opens a slot for a reply from this node, and returns its number and the future of the reply.
    pub(crate) fn open(&self, credit: Option<(CoreId, Credit)>) -> (u64, PendingReply) {
        self.insert(credit, None)
    }

    /// Opens a slot for the response of another broker.
    pub(crate) fn open_for_peer(&self, node: NodeId, call: Call) -> (u64, PendingReply) {
        self.insert(None, Some((node, call)))
    }

    fn insert(
        &self,
        credit: Option<(CoreId, Credit)>,
        peer_call: Option<(NodeId, Call)>,
    ) -> (u64, PendingReply) {
        let request = PendingRequest { state: ReplyState::Awaited(None), credit, peer_call };
        let slot = self.0.with(|table| table.insert(request));
        (slot, PendingReply { table: self.0.clone(), slot })
    }

    /// Passes a reply to the requester of `slot`. Discards it if the slot is closed or has a reply,
    /// or if the requester has stopped waiting.
    pub(crate) fn deliver(&self, slot: u64, reply: ShardReply) {
        let mut reply = Some(reply);
        let before = self.0.with(|table| {
            let request = table.get_mut(slot)?;
            match request.state {
                ReplyState::Awaited(_) => {
                    let state = ReplyState::Arrived(reply.take()?);
                    Some(replace(request, PendingRequest { state, credit: None, peer_call: None }))
                }
                ReplyState::Arrived(_) => None,
                ReplyState::Abandoned => table.remove(slot),
            }
        });

        if let Some(request) = before {
            request.release();
        }
    }

    /// Ends the wait of `slot`, and discards any later reply. One that has arrived can still be
    /// taken.
    fn close(&self, slot: u64) {
        let closed = self
            .0
            .with(|table| if table.get(slot)?.has_reply() { None } else { table.remove(slot) });
        if let Some(request) = closed {
            request.release();
        }
    }

    /// Closes the slots of all requests to `node`, whose connection is lost.
    pub(crate) fn close_for_node(&self, node: NodeId) {
        let is_for_node =
            |request: &PendingRequest| request.peer_call.is_some_and(|(peer, _)| peer == node);
        for slot in self.slots_where(is_for_node) {
            self.close(slot);
        }
    }

    /// Returns the credits of all requests to `core` through `last_slot`, which that core has
    /// received.
    pub(crate) fn release_credits(&self, core: CoreId, last_slot: u64) {
        let slots =
            self.slots_where(|request| matches!(request.credit, Some((to, _)) if to == core));
        for slot in slots.into_iter().filter(|slot| *slot <= last_slot) {
            let credit = self.0.with(|table| match table.get_mut(slot)? {
                PendingRequest { state: ReplyState::Abandoned, .. } => table.remove(slot)?.credit,
                request => request.credit.take(),
            });
            drop(credit);
        }
    }

    /// Returns whether the requester of `slot` has stopped waiting, or already has its reply.
    pub(crate) fn is_abandoned(&self, slot: u64) -> bool {
        self.0.with(|table| {
            table.get(slot).is_none_or(|request| !matches!(request.state, ReplyState::Awaited(_)))
        })
    }

    /// Returns the number of requests that have no reply yet.
    pub(crate) fn len(&self) -> usize {
        self.slots_where(|request| !request.has_reply()).len()
    }

    fn slots_where(&self, matches: impl Fn(&PendingRequest) -> bool) -> Vec<u64> {
        self.0.with(|table| {
            table.iter().filter(|(_, request)| matches(request)).map(|(slot, _)| slot).collect()
        })
    }
}

impl Future for PendingReply {
    type Output = Option<ShardReply>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<ShardReply>> {
        let mut old_waker = None;
        self.table.with(|table| {
            if let Some(PendingRequest { state: ReplyState::Awaited(waker), .. }) =
                table.get_mut(self.slot)
            {
                if !waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
                    old_waker = waker.replace(cx.waker().clone());
                }
                return Poll::Pending;
            }

            match table.remove(self.slot) {
                Some(PendingRequest { state: ReplyState::Arrived(reply), .. }) => {
                    Poll::Ready(Some(reply))
                }
                _ => Poll::Ready(None),
            }
        })
    }
}

impl Drop for PendingReply {
    fn drop(&mut self) {
        let unused = self.table.with(|table| {
            let request = table.get_mut(self.slot)?;
            if request.credit.is_none() {
                return table.remove(self.slot).map(|request| request.state);
            }
            Some(replace(&mut request.state, ReplyState::Abandoned))
        });
        drop(unused);
    }
}

#[cfg(test)]
mod tests {
    use corelog_rt::Credits;
    use futures_lite::future::{block_on, poll_once};

    use super::*;

    /// Returns what a reply's future yields now: `None` while it waits.
    fn poll(reply: &mut PendingReply) -> Option<Option<bool>> {
        let is_true = |reply| matches!(reply, ShardReply::MetadataAwaited(true));
        block_on(poll_once(reply)).map(|reply| reply.map(is_true))
    }

    #[test]
    fn a_slot_is_abandoned_when_nobody_waits_for_it() {
        let pending = PendingRequests::new(7);
        let (slot, reply) = pending.open(None);
        assert!(!pending.is_abandoned(slot));

        drop(reply);
        assert!(pending.is_abandoned(slot) && pending.len() == 0);

        let (slot, mut reply) = pending.open(None);
        pending.close(slot);
        assert!(pending.is_abandoned(slot) && pending.len() == 0);
        assert_eq!(poll(&mut reply), Some(None));
    }

    #[test]
    fn the_first_reply_counts_and_outlasts_its_connection() {
        let pending = PendingRequests::new(7);
        let (slot, mut reply) = pending.open_for_peer(NodeId(2), Call::Health);
        assert_eq!(poll(&mut reply), None);

        pending.deliver(slot, ShardReply::MetadataAwaited(true));
        pending.deliver(slot, ShardReply::MetadataAwaited(false));
        pending.close_for_node(NodeId(2));
        pending.close(slot);

        assert_eq!(poll(&mut reply), Some(Some(true)));
        assert_eq!(pending.0.with(|table| table.len()), 0);
    }

    #[test]
    fn a_credit_returns_with_the_reply_whether_or_not_that_is_taken() {
        let pending = PendingRequests::new(7);
        let credits = Credits::new(2);
        let open = || pending.open(Some((CoreId(1), credits.try_take(1).unwrap())));
        let (awaited_slot, awaited) = open();
        let (abandoned_slot, _) = open();
        assert_eq!(credits.free(), 0);

        for slot in [awaited_slot, abandoned_slot] {
            pending.deliver(slot, ShardReply::Received);
        }
        assert_eq!(credits.free(), 2);

        drop(awaited);
        assert_eq!(pending.0.with(|table| table.len()), 0);
    }

    #[test]
    fn an_abandoned_request_keeps_its_slot_and_credit_until_it_is_received() {
        let pending = PendingRequests::new(7);
        let credits = Credits::new(1);
        let (slot, reply) = pending.open(Some((CoreId(1), credits.try_take(1).unwrap())));

        drop(reply);
        assert_eq!((credits.free(), pending.len()), (0, 1));

        pending.release_credits(CoreId(1), slot);
        assert_eq!((credits.free(), pending.len()), (1, 0));
    }

    #[test]
    fn a_response_must_come_from_the_called_node_and_match_this_start() {
        let pending = PendingRequests::new(u64::MAX);
        let (slot, _reply) = pending.open_for_peer(NodeId(2), Call::Health);
        let (local_slot, _reply) = pending.open(None);

        assert!(slot < 1 << 48);
        assert_eq!(pending.awaited_call(NodeId(2), slot), Some(Call::Health));
        assert_eq!(pending.awaited_call(NodeId(3), slot), None);
        assert_eq!(pending.awaited_call(NodeId(2), local_slot), None);

        let restarted = PendingRequests::new(12);
        let (other, _reply) = restarted.open_for_peer(NodeId(2), Call::Health);
        assert!(other != slot && restarted.awaited_call(NodeId(2), slot).is_none());
    }
}
