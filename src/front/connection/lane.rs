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

use super::options::{
    FINISHED_BYTES_MAX, OWN_FINISHED_BYTES_MAX, Options, PRESSED_FRAME_BYTES_PER_SECOND,
    PRESSED_FRAME_WAIT, PRESSED_SEND_WAIT, PUSHED_BYTES_MAX, REQUESTS_IN_FLIGHT_MAX,
};
use super::service::{Frame, Reply, Response, Task};

/// The reason why a connection ends, which decides whether its remaining responses are sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum End/*>CloseReason*/ {
    /// The client has disconnected, or the connection is unusable. Remaining responses are
    /// discarded.
    Gone/*>Disconnected*/,
    /// The node closes the connection in an orderly way, such as at shutdown. Started requests are
    /// still answered.
    Drained,
}

/// An item in the queue of a connection's write loop.
pub(crate) enum Outgoing/*>WriteItem*/ {
    /// A response to send.
    Response(Response),
    /// Closes the connection after the earlier responses.
    Close,
}

/// The requests and responses of one connection, by stage.
#[derive(Default)]
struct State/*>PipelineState*/ {
    /// The requests that were read and have not started.
    read/*>queued*/: VecDeque<Frame>,
    /// The concurrent requests in order, each with the size of its frame. The oldest is removed
    /// while it is awaited.
    running: VecDeque<(u64, Task<Reply>)>,
    /// Whether the oldest concurrent request was removed from `running` and is being awaited.
    first_runs/*>is_awaiting_oldest*/: bool,
    /// The total frame size of the concurrent requests that have not finished.
    running_bytes: u64,
    /// The frame size of the request that was dequeued last.
    taken_bytes/*>current_bytes*/: u64,
    /// Whether a request was dequeued, and is neither in `running` nor finished yet.
    taken/*>has_current*/: bool,
    /// The streams that the stream loop has not picked up yet. The service bounds their number.
    begun/*>new_streams*/: Vec<Task<()>>,
    /// The responses that wait for the write loop, in order.
    finished: VecDeque<Outgoing>,
    /// The size of the responses that are finished or being sent. Both hold memory.
    finished_bytes/*>unsent_bytes*/: u64,
    /// The size of the responses that are being sent.
    sending_bytes: u64,
    /// The size of the unsent responses that no memory pool accounts for.
    own_finished_bytes/*>unpooled_unsent_bytes*/: u64,
    /// The size of the responses being sent that no memory pool accounts for.
    own_sending_bytes/*>unpooled_sending_bytes*/: u64,
    /// The reason why the connection is ending, or `None` while it is open.
    end/*>close_reason*/: Option<End>,
    /// Whether the node has ended the connection, so that no request waits for its quota any
    /// longer.
    is_dismissed/*>is_closed_by_node*/: bool,
    clock/*>deadlines*/: Clock,
    /// Wakes the connection's task. One waker is enough, because all loops run in that task.
    waker: Option<Waker>,
    /// Whether a loop waits for a later loop to make progress, which must then wake the task.
    is_held_up/*>is_blocked*/: bool,
}

/// The timestamps from which the periodic sweep decides whether a connection has timed out.
#[derive(Default)]
struct Clock/*>ConnectionDeadlines*/ {
    /// The time of the last request or response.
    active/*>last_active*/: Monotonic,
    /// The time by which the partly received frame must be complete, or `None` without such a
    /// frame.
    frame_due/*>frame_deadline*/: Option<Monotonic>,
    /// The time at which the current frame began to arrive.
    frame_began/*>frame_started_at*/: Monotonic,
    /// The bytes of the current frame that have arrived since its deadline started.
    frame_bytes/*>frame_received_bytes*/: u64,
    /// Whether the frame's deadline is suspended, because the frame waits for memory or for its
    /// quota.
    frame_paused/*>is_frame_suspended*/: bool,
    /// The time at which the current write to the socket began, or `None` without one.
    send_began/*>send_started_at*/: Option<Monotonic>,
    /// The time until which the connection is throttled, and starts no request.
    muted_until: Monotonic,
    /// The time of the last sweep. The loops use it instead of reading the clock.
    now: Monotonic,
    /// The time allowed for receiving a frame: [`Options::frame_wait`].
    frame_wait: Duration,
    /// The time allowed for one write to the socket: [`Options::send_wait`].
    send_wait: Duration,
}

/// Keeps one connection's requests in order from reading to sending, and tracks its deadlines.
///
/// Clones share the state. Only the connection's own task may wait on it.
#[derive(Clone)]
pub(crate) struct Lane/*>RequestPipeline*/(Shared<State>);

/// Which memory pools have waiting requests. Slow connections get shorter deadlines then.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Pressed/*>MemoryPressure*/ {
    /// Whether a request waits for frame memory.
    pub(crate) frames: bool,
    /// Whether a request waits for any pool. A slow receiver can block each of them, through its
    /// unsent responses and the requests behind those.
    pub(crate) any: bool,
}

/// The deadline that a connection has missed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Overdue/*>MissedDeadline*/ {
    /// A request frame did not arrive completely in time.
    Frame,
    /// The client did not read its responses in time.
    Send,
    /// The connection had no requests for longer than the idle timeout.
    Idle,
}

impl Lane {
    /// Creates the empty pipeline of a connection that was accepted at `now`.
    pub(crate) fn new(now: Monotonic, options: &Options) -> Self {
        Self(Shared::new(State {
            clock: Clock {
                active: now,
                now,
                frame_wait: options.frame_wait,
                send_wait: options.send_wait,
                ..Clock::default()
            },
            ..State::default()
        }))
    }

    /// Updates the state and wakes the connection's task, because any of its loops may be able to
    /// continue.
    fn change/*>update_and_wake*/<O>(&self, update: impl FnOnce(&mut State) -> O) -> O {
        let (result, waker) = self.0.with(|state| {
            state.is_held_up = false;
            (update(state), state.waker.take())
        });
        if let Some(waker) = waker {
            waker.wake();
        }
        result
    }

    /// Updates the state to move a request to its next stage. Wakes the task only if an earlier
    /// loop is blocked, because the later loops are polled next anyway.
    fn pass_on/*>advance*/(&self, update: impl FnOnce(&mut State)) {
        if self.0.with(|state| state.is_held_up) {
            self.change(update)
        } else {
            self.0.with(update)
        }
    }

    /// Waits until `check` returns a value, for a condition that a later loop fulfils. `check` runs
    /// at every poll of the task.
    fn until/*>wait_for_downstream*/<O>(&self, mut check: impl FnMut(&mut State) -> Option<O>) -> impl Future<Output = O> {
        self.until_given(move |state| {
            let value = check(state);
            state.is_held_up |= value.is_none();
            value
        })
    }

    /// Waits until `check` returns a value, for a condition that an earlier loop or another task
    /// fulfils.
    fn until_given/*>wait_for*/<O>(
        &self,
        mut check: impl FnMut(&mut State) -> Option<O>,
    ) -> impl Future<Output = O> {
        let state = self.0.clone();
        poll_fn(move |cx| {
            state.with(|state| match check(state) {
                Some(value) => Poll::Ready(value),
                None => {
                    state.keep(cx);
                    Poll::Pending
                }
            })
        })
    }

    // Deadlines. The sweep runs once per second, so they are accurate to about two seconds.

    /// Starts or extends the deadline for a partly received frame. `bytes` is the frame's length,
    /// or 0 if that is not known yet.
    pub(crate) fn frame_begins/*>start_frame_deadline*/(&self, bytes: u64) {
        self.0.with(|state| {
            // A large frame gets one more second per MiB.
            let wait = state.clock.frame_wait + Duration::from_secs(bytes >> 20);
            if state.clock.frame_due.is_none() {
                state.clock.frame_began = state.clock.now;
                state.clock.frame_bytes = 0;
            }
            // Count from the first byte, so that a client gains no time by sending the length
            // slowly.
            let deadline = state.clock.frame_began + wait;
            let previous = state.clock.frame_due.unwrap_or(deadline);
            state.clock.frame_due = Some(previous.max(deadline));
        });
    }

    /// Suspends or resumes the current frame's deadline. It is suspended while the frame waits for
    /// memory or for its quota.
    pub(crate) fn pause_frame/*>set_frame_suspended*/(&self, is_suspended: bool) {
        self.0.with(|state| state.clock.frame_paused = is_suspended);
    }

    /// Records that more bytes of the current frame have arrived.
    pub(crate) fn frame_goes_on/*>record_frame_progress*/(&self, bytes: u64) {
        self.0.with(|state| state.clock.frame_bytes += bytes);
    }

    /// Clears the deadline of a frame that is now complete, and resets the idle timer.
    pub(crate) fn frame_ends/*>clear_frame_deadline*/(&self) {
        self.0.with(|state| {
            state.clock.frame_due = None;
            state.clock.active = state.clock.now;
        });
    }

    /// Starts the deadline for a write to the socket.
    pub(crate) fn send_begins/*>start_send_deadline*/(&self) {
        self.0.with(|state| {
            state.clock.send_began = Some(state.clock.now);
        });
    }

    /// Clears the deadline of a completed write, and resets the idle timer.
    pub(crate) fn send_ends/*>clear_send_deadline*/(&self) {
        self.0.with(|state| {
            state.clock.send_began = None;
            state.clock.active = state.clock.now;
        });
    }

    /// Advances the connection's clock to `now`, and returns the deadline that it has missed, if
    /// any.
    pub(crate) fn sweep/*>check_deadlines*/(
        &self,
        now: Monotonic,
        idle_max: Option<Duration>,
        pressure: Pressed,
    ) -> Option<Overdue> {
        self.0.with(|state| {
            state.clock.pass(now);
            if state.clock.is_frame_overdue(pressure.frames) {
                return Some(Overdue::Frame);
            }
            if state.clock.is_send_overdue(pressure.any) {
                return Some(Overdue::Send);
            }
            let idle = now.since(state.clock.active);
            let is_idle = state.in_flight() == 0 && idle_max.is_some_and(|max| idle >= max);
            is_idle.then_some(Overdue::Idle)
        })
    }

    /// Resets the idle timer, so that a connection that waits for a quota is not closed as idle.
    pub(crate) fn note_active/*>reset_idle_timer*/(&self) {
        self.0.with(|state| state.clock.active = state.clock.now);
    }

    /// Returns the time until which a response has throttled the connection, or zero if none has.
    pub(crate) fn muted_until(&self) -> Monotonic {
        self.0.with(|state| state.clock.muted_until)
    }

    /// Throttles the connection: no request starts before `until`. Never shortens an earlier
    /// throttle.
    pub(crate) fn mute(&self, until: Monotonic) {
        self.0.with(|state| {
            state.clock.muted_until = state.clock.muted_until.max(until);
        });
    }

    // The stages of a request.

    /// Waits until the limits on requests in flight and on unsent bytes allow reading another
    /// request.
    pub(crate) fn may_read/*>wait_for_read_capacity*/(&self) -> impl Future<Output = ()> {
        self.until(|state| state.has_room().then_some(()))
    }

    /// Waits until no earlier request is queued or runs exclusively. A request must not hold shared
    /// memory while it is queued behind a long poll.
    pub(crate) fn nothing_before/*>wait_for_empty_queue*/(&self) -> impl Future<Output = ()> {
        self.until(|state| (state.read.is_empty() && !state.taken).then_some(()))
    }

    /// Waits until the frames of the running requests total at most `bytes_max`.
    pub(crate) fn running_at_most/*>wait_for_running_bytes*/(&self, bytes_max: u64) -> impl Future<Output = ()> {
        self.until(move |state| (state.running_bytes <= bytes_max).then_some(()))
    }

    /// Queues a request that was just read.
    pub(crate) fn push/*>enqueue*/(&self, frame: Frame) {
        self.pass_on(|state| state.read.push_back(frame));
    }

    /// Dequeues the next request, once the unsent responses are below their limits, and makes it
    /// the current request. Returns `None` when the connection has ended and the queue is empty.
    pub(crate) fn next_request(&self) -> impl Future<Output = Option<Frame>> {
        self.until_given(|state| {
            debug_assert!(!state.taken);
            let is_full = state.finished_bytes >= FINISHED_BYTES_MAX
                || state.own_finished_bytes >= OWN_FINISHED_BYTES_MAX;
            if is_full && state.end.is_none() {
                state.is_held_up = true;
                return None;
            }
            match state.read.pop_front() {
                Some(frame) => {
                    state.taken = true;
                    state.taken_bytes = frame.bytes.len() as u64;
                    Some(Some(frame))
                }
                None => state.end.is_some().then_some(None),
            }
        })
    }

    /// Waits until all requests before the current one have finished.
    pub(crate) fn earlier_finished/*>wait_for_earlier_requests*/(&self) -> impl Future<Output = ()> {
        self.until(|state| (state.running.is_empty() && !state.first_runs).then_some(()))
    }

    /// Moves the current request to the concurrent ones, so that the next can start. `task`
    /// produces its reply.
    pub(crate) fn run/*>run_concurrently*/(&self, task: Task<Reply>) {
        self.pass_on(|state| {
            state.taken = false;
            state.running_bytes += state.taken_bytes;
            state.running.push_back((state.taken_bytes, task));
        });
    }

    /// Queues the reply to the current request. All earlier requests must have finished.
    pub(crate) fn finish_taken/*>finish_current*/(&self, reply: Reply) {
        self.pass_on(|state| {
            debug_assert!(state.running.is_empty() && !state.first_runs);
            state.taken = false;
            state.finish(reply);
        });
    }

    /// Drops the current request without a reply.
    pub(crate) fn drop_taken/*>drop_current*/(&self) {
        self.change(|state| state.taken = false);
    }

    /// Awaits the concurrent requests in order, and queues their replies. Never returns.
    pub(crate) async fn finish_running/*>finish_loop*/(&self) {
        loop {
            let oldest = self.until_given(|state| {
                let oldest = state.running.pop_front();
                state.first_runs = oldest.is_some();
                oldest
            });
            let (bytes, task) = oldest.await;
            let reply = task.await;
            self.pass_on(|state| {
                state.running_bytes -= bytes;
                state.first_runs = false;
                state.finish(reply);
            });
        }
    }

    /// Hands a new stream's task to the connection's stream loop.
    pub(crate) fn stream/*>add_stream*/(&self, task: Task<()>) {
        self.change(|state| state.begun.push(task));
    }

    /// Moves the streams that were added since the last call into `streams`, and registers the
    /// waker for the next one.
    pub(crate) fn begun/*>take_new_streams*/(&self, cx: &Context<'_>, streams: &mut Vec<Task<()>>) {
        self.0.with(|state| {
            streams.append(&mut state.begun);
            state.keep(cx);
        });
    }

    /// Drops the streams that were never polled. Each refers to this pipeline, so the cycle would
    /// leak its memory.
    pub(crate) fn drop_begun/*>drop_new_streams*/(&self) {
        drop(self.0.with(|state| std::mem::take(&mut state.begun)));
    }

    /// Waits until few enough bytes are unsent for a stream to push another response. Never
    /// completes once the connection has ended.
    pub(crate) fn may_push/*>wait_for_push_capacity*/(&self) -> impl Future<Output = ()> {
        self.until(|state| {
            let has_capacity = state.finished_bytes < PUSHED_BYTES_MAX
                && state.own_finished_bytes < OWN_FINISHED_BYTES_MAX;
            (has_capacity && state.end.is_none()).then_some(())
        })
    }

    /// Queues a reply for sending, without waiting for the requests that are still running.
    pub(crate) fn finish_aside/*>push_out_of_band*/(&self, reply: Reply) {
        self.change(|state| state.finish(reply));
    }

    /// Waits for a finished response, and then takes all of them in order, for sending.
    pub(crate) fn outgoing/*>take_finished*/(&self) -> impl Future<Output = Vec<Outgoing>> {
        self.until_given(|state| {
            if state.finished.is_empty() {
                return None;
            }
            state.sending_bytes = state.finished_bytes;
            state.own_sending_bytes = state.own_finished_bytes;
            Some(state.finished.drain(..).collect())
        })
    }

    /// Records that the responses from [`Lane::outgoing`] were sent, which frees their capacity.
    pub(crate) fn sent/*>mark_sent*/(&self) {
        self.pass_on(|state| {
            state.finished_bytes -= std::mem::take(&mut state.sending_bytes);
            state.own_finished_bytes -= std::mem::take(&mut state.own_sending_bytes);
        });
    }

    // Closing.

    /// Ends the connection. A disconnect overrides a drain.
    pub(crate) fn end(&self, reason: End) {
        self.change(|state| {
            state.is_dismissed |= reason == End::Drained;
            if state.end != Some(End::Gone) {
                state.end = Some(reason);
            }
        });
    }

    /// Ends the connection at once, because a new connection takes its slot.
    pub(crate) fn displace/*>evict*/(&self) {
                self.change(|state| {
                    state.end = Some(End::Gone);
                    state.is_dismissed = true;
                });
    }

    /// Waits until the node ends the connection, whether or not the client has disconnected before.
    pub(crate) fn dismissed/*>closed_by_node*/(&self) -> impl Future<Output = ()> {
        self.until_given(|state| state.is_dismissed.then_some(()))
    }

    /// Waits until the connection is ended, and returns the reason.
    pub(crate) fn ended(&self) -> impl Future<Output = End> {
        self.until_given(|state| state.end)
    }

    /// Waits until all requests have finished and their responses are sent, or the client has
    /// disconnected.
    pub(crate) fn all_sent/*>wait_until_flushed*/(&self) -> impl Future<Output = ()> {
        self.until(|state| (state.in_flight() == 0 || state.end == Some(End::Gone)).then_some(()))
    }
}

impl Clock {
    /// Sets the clock to `now`. A suspended frame's deadline moves by the elapsed time.
    fn pass/*>advance_to*/(&mut self, now: Monotonic) {
        if self.frame_paused {
            let elapsed = now.since(self.now);
            self.frame_began = self.frame_began + elapsed;
            self.frame_due = self.frame_due.map(|deadline| deadline + elapsed);
        }
        self.now = now;
    }

    /// Returns whether the current frame has missed its deadline. Under memory pressure, it must
    /// also arrive at a minimum rate.
    fn is_frame_overdue(&self, is_under_pressure: bool) -> bool {
        let Some(deadline) = self.frame_due else {
            return false;
        };
        let elapsed = self.now.since(self.frame_began);
        let bytes_min = elapsed.as_secs() * PRESSED_FRAME_BYTES_PER_SECOND;
        let is_stalled = elapsed >= PRESSED_FRAME_WAIT && self.frame_bytes < bytes_min;
        deadline <= self.now || is_under_pressure && is_stalled
    }

    /// Returns whether the current write has taken too long. The limit is shorter under memory
    /// pressure.
    fn is_send_overdue(&self, is_under_pressure: bool) -> bool {
        let wait = if is_under_pressure {
            self.send_wait.min(PRESSED_SEND_WAIT)
        } else {
            self.send_wait
        };
        let started_at = self.send_began;
        started_at.is_some_and(|started_at| self.now.since(started_at) >= wait)
    }
}

impl State {
    /// Returns the number of requests in all stages. The responses that are being sent count as
    /// one.
    fn in_flight(&self) -> usize {
        let running = self.running.len() + usize::from(self.first_runs);
        let sending = usize::from(self.sending_bytes > 0);
        self.read.len() + usize::from(self.taken) + running + self.finished.len() + sending
    }

    /// Stores the waker of the connection's task.
    fn keep/*>register_waker*/(&mut self, cx: &Context<'_>) {
        if !self.waker.as_ref().is_some_and(|w| w.will_wake(cx.waker())) {
            self.waker = Some(cx.waker().clone());
        }
    }

    /// Returns whether another request may be read.
    fn has_room/*>has_read_capacity*/(&self) -> bool {
        self.in_flight() < REQUESTS_IN_FLIGHT_MAX && self.finished_bytes < FINISHED_BYTES_MAX
    }

    /// Queues a reply for the write loop, and accounts for its size.
    fn finish/*>queue_reply*/(&mut self, reply: Reply) {
        match reply {
            Reply::Send(response) => {
                self.finished_bytes += response.bytes();
                self.own_finished_bytes += response.own_bytes();
                self.finished.push_back(Outgoing::Response(response));
            }
            Reply::Silence => {}
            Reply::Close => {
                self.finished.push_back(Outgoing::Close);
                // The requests after this one would never be answered.
                self.read.clear();
            }
        }
    }
}
