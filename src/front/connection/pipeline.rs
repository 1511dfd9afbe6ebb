//! The requests in flight on one connection, and its deadlines. The connection's loops share this
//! state.
//!
//! A request passes each stage once: queued, running, finished, sent. It never overtakes another
//! request, so responses leave in the order of their requests.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_rt::Shared;
use smallvec::SmallVec;

use super::deadlines::{ConnectionDeadlines, Direction, MissedDeadline};
use super::options::{
    ListenerOptions, PUSHED_BYTES_MAX, REQUESTS_IN_FLIGHT_MAX, UNPOOLED_UNSENT_BYTES_MAX,
    UNSENT_BYTES_MAX,
};
use super::service::{Reply, RequestFrame, ResponseFrame, Task};

/// The reason why a connection ends, which decides whether its remaining responses are sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CloseReason {
    /// The client has disconnected, or the connection is unusable. The requests that have arrived
    /// still take effect, and their responses are discarded.
    Disconnected,
    /// The node closes the connection in an orderly way, such as at shutdown. Started requests are
    /// still answered.
    Drained,
}

/// An item in the queue of a connection's write loop.
pub(crate) enum WriteItem {
    /// A response to send.
    Response(ResponseFrame),
    /// Closes the connection after the earlier responses.
    Close,
}

/// The requests and responses of one connection, by stage.
#[derive(Default)]
struct PipelineState {
    /// The pool memory of the frame that is arriving.
    arriving_bytes: u64,
    /// Whether the read loop has ended, so that no further request is queued.
    has_stopped_reading: bool,
    /// The requests that were read and have not started.
    queued: VecDeque<RequestFrame>,
    /// The number of concurrent requests that have not finished. The dispatcher has them.
    running_count: usize,
    /// The total frame size of the concurrent requests that have not finished.
    running_bytes: u64,
    /// The frame size of the request that was dequeued last.
    current_bytes: u64,
    /// Whether a request was dequeued, and is neither running concurrently nor finished yet.
    has_current: bool,
    /// The streams that the stream loop has not picked up yet. The service bounds their number.
    new_streams: Vec<Task<()>>,
    /// The responses that wait for the write loop, in order.
    finished: VecDeque<WriteItem>,
    /// The size of the responses that are finished or being sent. Both hold memory.
    unsent_bytes: u64,
    /// The size of the responses that are being sent.
    sending_bytes: u64,
    /// The size of the unsent responses that no memory pool accounts for.
    unpooled_unsent_bytes: u64,
    /// The size of the responses being sent that no memory pool accounts for.
    unpooled_sending_bytes: u64,
    /// The reason why the connection is ending, or `None` while it is open.
    close_reason: Option<CloseReason>,
    /// Whether a reply has closed the connection, so that no further request is queued.
    has_closing_reply: bool,
    /// Whether the node has ended the connection, so that no request waits for its quota any
    /// longer.
    is_closed_by_node: bool,
    /// The time until which the connection is throttled, and starts no request.
    muted_until: Monotonic,
    deadlines: ConnectionDeadlines,
    /// Wakes the connection's task. One waker is enough, because all loops run in that task.
    waker: Option<Waker>,
    /// Whether a loop waits for a later loop to make progress, which must then wake the task.
    is_blocked: bool,
}

/// Keeps one connection's requests in order from reading to sending, and tracks its deadlines.
///
/// Clones share the state. Only the connection's own task may wait on it.
#[derive(Clone)]
pub(crate) struct RequestPipeline(Shared<PipelineState>);

impl RequestPipeline {
    /// Creates the empty pipeline of a connection that was accepted at `now`.
    pub(crate) fn new(now: Monotonic, options: &ListenerOptions) -> Self {
        Self(Shared::new(PipelineState {
            deadlines: ConnectionDeadlines::new(now, options),
            ..PipelineState::default()
        }))
    }

    /// Updates the state and wakes the connection's task, because any of its loops may be able to
    /// continue.
    fn update_and_wake<O>(&self, update: impl FnOnce(&mut PipelineState) -> O) -> O {
        let (result, waker) = self.0.with(|state| {
            state.is_blocked = false;
            (update(state), state.waker.take())
        });

        if let Some(waker) = waker {
            waker.wake();
        }
        result
    }

    /// Updates the state to move a request to its next stage. Wakes the task only if an earlier
    /// loop is blocked, because the later loops are polled next anyway.
    fn advance(&self, update: impl FnOnce(&mut PipelineState)) {
        if self.0.with(|state| state.is_blocked) {
            self.update_and_wake(update)
        } else {
            self.0.with(update)
        }
    }

    /// Waits until `is_met` returns true, for a condition that a later loop fulfils. `is_met` runs
    /// at every poll of the task.
    fn wait_for_downstream(
        &self,
        is_met: impl Fn(&PipelineState) -> bool,
    ) -> impl Future<Output = ()> {
        self.wait_for(move |state| {
            if is_met(state) {
                return Some(());
            }

            state.is_blocked = true;
            None
        })
    }

    /// Waits until `check` returns a value, for a condition that an earlier loop or another task
    /// fulfils.
    fn wait_for<O>(
        &self,
        mut check: impl FnMut(&mut PipelineState) -> Option<O>,
    ) -> impl Future<Output = O> {
        let state = self.0.clone();
        poll_fn(move |cx| {
            state.with(|state| match check(state) {
                Some(value) => Poll::Ready(value),
                None => {
                    state.register_waker(cx);
                    Poll::Pending
                }
            })
        })
    }

    // Deadlines.

    /// Calls `visit` with the connection's deadlines.
    pub(super) fn with_deadlines<O>(&self, visit: impl FnOnce(&mut ConnectionDeadlines) -> O) -> O {
        self.0.with(|state| visit(&mut state.deadlines))
    }

    /// Awaits something that is not the client's fault, such as memory or a quota. The current
    /// frame's deadline is suspended meanwhile.
    ///
    /// If the future is dropped, the deadline stays suspended: the node reads no more of the frame.
    pub(super) async fn wait_for_node<O>(&self, wait: impl Future<Output = O>) -> O {
        self.with_deadlines(|deadlines| deadlines.set_frame_suspended(true));
        let output = wait.await;
        self.with_deadlines(|deadlines| deadlines.set_frame_suspended(false));
        output
    }

    /// Resets the idle timer, so that a connection that waits for a quota is not closed as idle.
    pub(crate) fn reset_idle_timer(&self) {
        self.with_deadlines(ConnectionDeadlines::reset_idle_timer);
    }

    /// Records how much pool memory the frame holds that is arriving.
    pub(super) fn set_arriving_bytes(&self, bytes: u64) {
        self.0.with(|state| state.arriving_bytes = bytes);
    }

    /// Returns the deadline that the connection had missed at the last sweep, if any.
    pub(super) fn missed_deadline(&self, idle_max: Option<Duration>) -> Option<MissedDeadline> {
        self.0.with(|state| {
            if let Some(direction) = state.deadlines.overdue_direction() {
                return Some(MissedDeadline::TooSlow(direction));
            }

            let idle_time = state.deadlines.idle_time();
            let is_idle = state.in_flight() == 0 && idle_max.is_some_and(|max| idle_time >= max);
            is_idle.then_some(MissedDeadline::Idle)
        })
    }

    /// Returns the pool memory that waits for the client in this direction, or 0 if the client
    /// keeps the minimum rate.
    pub(super) fn bytes_held_below_minimum_rate(&self, direction: Direction) -> u64 {
        self.0.with(|state| {
            if !state.deadlines.is_below_minimum_rate(direction) {
                return 0;
            }
            match direction {
                Direction::Receive => state.arriving_bytes,
                Direction::Send => state.unsent_bytes - state.unpooled_unsent_bytes,
            }
        })
    }

    /// Returns the time until which a response has throttled the connection, or zero if none has.
    pub(crate) fn muted_until(&self) -> Monotonic {
        self.0.with(|state| state.muted_until)
    }

    /// Throttles the connection: no request starts before `until`. Never shortens an earlier
    /// throttle.
    pub(crate) fn mute(&self, until: Monotonic) {
        self.0.with(|state| {
            state.muted_until = state.muted_until.max(until);
        });
    }

    // The stages of a request.

    /// Waits until the limits on requests in flight and on unsent bytes allow reading another
    /// request.
    pub(crate) fn wait_for_read_capacity(&self) -> impl Future<Output = ()> {
        self.wait_for_downstream(PipelineState::has_read_capacity)
    }

    /// Waits until no earlier request is queued or runs exclusively. A request must not hold shared
    /// memory while it is queued behind a long poll.
    pub(crate) fn wait_for_empty_queue(&self) -> impl Future<Output = ()> {
        self.wait_for_downstream(|state| state.queued.is_empty() && !state.has_current)
    }

    /// Waits until a new request would start without waiting for the client to read responses.
    pub(crate) fn wait_for_send_capacity(&self) -> impl Future<Output = ()> {
        self.wait_for_downstream(PipelineState::has_send_capacity)
    }

    /// Waits until the frames of the running requests total at most `bytes_max`.
    pub(crate) fn wait_for_running_bytes(&self, bytes_max: u64) -> impl Future<Output = ()> {
        self.wait_for_downstream(move |state| state.running_bytes <= bytes_max)
    }

    /// Returns whether the connection is open, and has sent the responses to all its requests.
    pub(crate) fn is_idle(&self) -> bool {
        self.0.with(|state| {
            state.in_flight() == 0 && state.close_reason.is_none() && !state.has_closing_reply
        })
    }

    /// Queues a request that was just read. Drops it if an earlier reply has closed the connection.
    pub(crate) fn enqueue(&self, frame: RequestFrame) {
        self.advance(|state| {
            if !state.has_closing_reply {
                state.queued.push_back(frame);
            }
        });
    }

    /// Dequeues the next request, once the unsent responses are below their limits, and makes it
    /// the current request. Returns `None` when reading has stopped and the queue is empty.
    pub(crate) fn next_request(&self) -> impl Future<Output = Option<RequestFrame>> {
        self.wait_for(|state| {
            debug_assert!(!state.has_current, "requests start one at a time");

            // A pooled frame had capacity before it was read. It starts now, or it would hold
            // shared memory for as long as the client doesn't read.
            let is_pooled = state.queued.front().is_some_and(|frame| frame.memory.is_pooled);
            if !is_pooled && !state.has_send_capacity() {
                state.is_blocked = true;
                return None;
            }

            match state.queued.pop_front() {
                Some(frame) => {
                    state.has_current = true;
                    state.current_bytes = frame.bytes.len() as u64;
                    Some(Some(frame))
                }
                None if state.has_stopped_reading => Some(None),
                None => None,
            }
        })
    }

    /// Waits until all requests before the current one have finished.
    pub(crate) fn wait_for_earlier_requests(&self) -> impl Future<Output = ()> {
        self.wait_for_downstream(|state| state.running_count == 0)
    }

    /// Counts the current request among the concurrent ones, so that the next can start. Returns
    /// the size of its frame, for [`RequestPipeline::finish_oldest`].
    pub(crate) fn run_concurrently(&self) -> u64 {
        self.advance(|state| {
            state.has_current = false;
            state.running_count += 1;
            state.running_bytes += state.current_bytes;
        });
        self.0.with(|state| state.current_bytes)
    }

    /// Queues the reply to the current request. All earlier requests must have finished.
    pub(crate) fn finish_current(&self, reply: Reply) {
        self.advance(|state| {
            debug_assert!(
                state.running_count == 0,
                "responses leave in the order of their requests"
            );

            state.has_current = false;
            state.queue_reply(reply);
        });
    }

    /// Drops the current request without a reply.
    pub(crate) fn drop_current(&self) {
        self.update_and_wake(|state| state.has_current = false);
    }

    /// Queues the reply to the oldest concurrent request, whose frame had `frame_bytes`.
    pub(crate) fn finish_oldest(&self, frame_bytes: u64, reply: Reply) {
        self.advance(|state| {
            state.running_count -= 1;
            state.running_bytes -= frame_bytes;
            state.queue_reply(reply);
        });
    }

    /// Hands a new stream's task to the connection's stream loop.
    pub(crate) fn add_stream(&self, task: Task<()>) {
        self.update_and_wake(|state| state.new_streams.push(task));
    }

    /// Moves the streams that were added since the last call into `streams`, and registers the
    /// waker for the next one.
    pub(crate) fn take_new_streams(&self, cx: &Context<'_>, streams: &mut Vec<Task<()>>) {
        self.0.with(|state| {
            streams.append(&mut state.new_streams);
            state.register_waker(cx);
        });
    }

    /// Drops the streams that were never polled. Each refers to this pipeline, so the cycle would
    /// leak its memory.
    pub(crate) fn drop_new_streams(&self) {
        drop(self.0.with(|state| std::mem::take(&mut state.new_streams)));
    }

    /// Waits until few enough bytes are unsent for a stream to push another response. Never
    /// completes once the connection has ended.
    pub(crate) fn wait_for_push_capacity(&self) -> impl Future<Output = ()> {
        self.wait_for_downstream(|state| {
            let has_capacity = state.unsent_bytes < PUSHED_BYTES_MAX
                && state.unpooled_unsent_bytes < UNPOOLED_UNSENT_BYTES_MAX;
            has_capacity && state.close_reason.is_none()
        })
    }

    /// Queues a reply for sending, without waiting for the requests that are still running.
    pub(crate) fn push_out_of_band(&self, reply: Reply) {
        self.update_and_wake(|state| state.queue_reply(reply));
    }

    /// Waits for a finished response, and then takes all of them in order, for sending.
    pub(crate) fn take_finished(&self) -> impl Future<Output = SmallVec<[WriteItem; 1]>> {
        self.wait_for(|state| {
            if state.finished.is_empty() {
                return None;
            }

            state.sending_bytes = state.unsent_bytes;
            state.unpooled_sending_bytes = state.unpooled_unsent_bytes;
            Some(state.finished.drain(..).collect())
        })
    }

    /// Records that the responses from [`RequestPipeline::take_finished`] were sent, which frees
    /// their capacity.
    pub(crate) fn mark_sent(&self) {
        self.advance(|state| {
            state.unsent_bytes -= std::mem::take(&mut state.sending_bytes);
            state.unpooled_unsent_bytes -= std::mem::take(&mut state.unpooled_sending_bytes);
        });
    }

    // Closing.

    /// Ends the connection. A disconnect overrides a drain.
    pub(crate) fn end(&self, reason: CloseReason) {
        self.update_and_wake(|state| {
            state.is_closed_by_node |= reason == CloseReason::Drained;
            if state.close_reason != Some(CloseReason::Disconnected) {
                state.close_reason = Some(reason);
            }
        });
    }

    /// Records that no further request is read.
    pub(crate) fn stop_reading(&self) {
        self.update_and_wake(|state| {
            state.has_stopped_reading = true;
            state.deadlines.finish_frame();
        });
    }

    /// Ends the connection at once, such as when it has timed out, or a new one takes its slot.
    pub(crate) fn abort(&self) {
        self.update_and_wake(|state| {
            state.close_reason = Some(CloseReason::Disconnected);
            state.is_closed_by_node = true;
        });
    }

    /// Waits until the node ends the connection, whether or not the client has disconnected before.
    pub(crate) fn closed_by_node(&self) -> impl Future<Output = ()> {
        self.wait_for(|state| if state.is_closed_by_node { Some(()) } else { None })
    }

    /// Waits until the connection is ended, and returns the reason.
    pub(crate) fn ended(&self) -> impl Future<Output = CloseReason> {
        self.wait_for(|state| state.close_reason)
    }

    /// Waits until all requests have finished and their responses are sent, or the client has
    /// disconnected.
    pub(crate) fn wait_until_flushed(&self) -> impl Future<Output = ()> {
        self.wait_for_downstream(|state| {
            state.in_flight() == 0 || state.close_reason == Some(CloseReason::Disconnected)
        })
    }
}

impl PipelineState {
    /// Returns the number of requests in all stages. The responses that are being sent count as
    /// one.
    fn in_flight(&self) -> usize {
        let running = usize::from(self.has_current) + self.running_count;
        let sending = usize::from(self.sending_bytes > 0);
        self.queued.len() + running + self.finished.len() + sending
    }

    /// Stores the waker of the connection's task.
    fn register_waker(&mut self, cx: &Context<'_>) {
        if !self.waker.as_ref().is_some_and(|w| w.will_wake(cx.waker())) {
            self.waker = Some(cx.waker().clone());
        }
    }

    /// Returns whether another request may be read.
    fn has_read_capacity(&self) -> bool {
        self.in_flight() < REQUESTS_IN_FLIGHT_MAX && self.unsent_bytes < UNSENT_BYTES_MAX
    }

    /// Returns whether the unsent responses allow another request to start.
    fn has_send_capacity(&self) -> bool {
        let is_full = self.unsent_bytes >= UNSENT_BYTES_MAX
            || self.unpooled_unsent_bytes >= UNPOOLED_UNSENT_BYTES_MAX;
        !is_full || self.close_reason.is_some()
    }

    /// Queues a reply for the write loop, and accounts for its size.
    fn queue_reply(&mut self, reply: Reply) {
        match reply {
            Reply::Send(_) if self.close_reason == Some(CloseReason::Disconnected) => {}
            Reply::Send(response) => {
                self.unsent_bytes += response.bytes();
                self.unpooled_unsent_bytes += response.unpooled_bytes();
                self.finished.push_back(WriteItem::Response(response));
            }
            Reply::NoResponse => {}
            Reply::Close => {
                self.finished.push_back(WriteItem::Close);
                // The requests after this one would never be answered.
                self.queued.clear();
                self.has_closing_reply = true;
            }
        }
    }
}
