//! Counts the requests of one connection, and times those that the core's meter chooses.
//!
//! A request that is not timed costs a few additions: no clock is read for it, and nothing is
//! allocated or looked up. The stages of a timed request begin and end at the turn time. Only its
//! polls are measured with the real clock.

use std::borrow::Cow;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_broker::sample::RequestTiming;
use corelog_rt::{Runtime, Shared};

use super::meter::{
    ApiId, ClientCost, ClientName, LimitedConnection, RequestMeter, RequestTime, SharedClientCost,
};
use super::service::{Reply, RequestFrame};
use super::session::ClientSession;

/// The number of initial requests at which a connection's client is identified. The login and the
/// greeting are over by then. Later, only timed requests update the identity.
const IDENTIFYING_REQUESTS: u64 = 8;
/// The length to which client ids are truncated in metrics.
const CLIENT_ID_BYTES_MAX: usize = 128;

/// Functions that extract the labels of request metrics from a protocol's frames. They must accept
/// malformed frames.
#[derive(Clone, Copy)]
pub(crate) struct FrameLabels {
    /// Returns the API of a frame.
    pub(crate) api: fn(&[u8]) -> ApiId,
    /// Returns the id of the protocol's Produce API.
    pub(crate) produce_api: fn() -> ApiId,
    /// Returns the client id in a frame, or `None` if the frame has none.
    pub(crate) client_id: fn(&[u8]) -> Option<Cow<'_, str>>,
}

/// Records the request metrics of one connection: counts all requests, and times a sample of them.
/// Clones share the state.
#[derive(Clone)]
pub(super) struct RequestTimer {
    rt: Runtime,
    meter: RequestMeter,
    state: Shared<RequestTimerState>,
}

/// The timestamps and the API of a started request that was chosen for timing.
#[derive(Clone, Copy)]
pub(super) struct TimedRequest {
    timing: RequestTiming,
    api: ApiId,
}

/// The client for which a connection's requests are counted, and the timings in progress.
struct RequestTimerState {
    labels: FrameLabels,
    /// The id of the protocol's Produce API.
    produce_api: ApiId,
    session: ClientSession,
    /// The number of requests that the connection has read.
    request_count: u64,
    /// The name under which the client is tracked, or `None` while it is counted with the other
    /// clients.
    client_name: Option<ClientName>,
    /// The last client id that was seen in a request.
    client_id: String,
    /// The usage counters to which the connection adds.
    cost: SharedClientCost,
    /// Keeps the connection's throttling in the meter's samples. `None` until a quota applies.
    limited: Option<Rc<LimitedConnection>>,
    /// The timed requests whose responses are not sent yet, each with the time at which its
    /// response was ready. Bounded by the requests in flight.
    unsent: Vec<(RequestTime, Monotonic)>,
    /// The number of leading entries of `unsent` whose responses are being sent.
    sending_count: usize,
}

impl RequestTimer {
    pub(super) fn new(
        rt: Runtime,
        meter: RequestMeter,
        labels: FrameLabels,
        session: ClientSession,
    ) -> Self {
        let state = Shared::new(RequestTimerState {
            labels,
            produce_api: (labels.produce_api)(),
            session,
            request_count: 0,
            client_name: None,
            client_id: String::new(),
            cost: meter.other_clients_cost(),
            limited: None,
            unsent: Vec::new(),
            sending_count: 0,
        });
        Self { rt, meter, state }
    }

    /// Counts a request that was just read, and attaches timestamps to it if it is chosen for
    /// timing.
    pub(super) fn on_request_read(&self, frame: &mut RequestFrame) {
        self.state.with(|state| {
            let api = (state.labels.api)(&frame.bytes);
            frame.timing = self.meter.count_request(api).map(|weight| {
                let received_at = self.rt.turn_time();
                RequestTiming { weight, received_at, handler_started_at: received_at }
            });

            state.request_count += 1;
            if frame.timing.is_some() || state.request_count <= IDENTIFYING_REQUESTS {
                state.identify_client(&frame.bytes, &self.meter);
                if state.session.account().is_limited()
                    && state.limited.is_none()
                    && let Some(name) = &state.client_name
                {
                    state.limited = self.meter.track_throttling(name, &state.session);
                }
            }

            let bytes = frame.bytes.len() as u64;
            let is_produce = api == state.produce_api;
            state.update_cost(|cost| {
                cost.requests += 1;
                cost.received_bytes += bytes;
                cost.produce_requests += u64::from(is_produce);
                cost.produce_bytes += if is_produce { bytes } else { 0 };
            });
        });
    }

    /// Records the start time of a request. Returns `None` if the request is not timed.
    pub(super) fn mark_started(&self, frame: &mut RequestFrame) -> Option<TimedRequest> {
        let timing = frame.timing.as_mut()?;
        timing.handler_started_at = self.rt.turn_time();
        let api = self.state.with(|state| (state.labels.api)(&frame.bytes));
        Some(TimedRequest { timing: *timing, api })
    }

    /// Marks all responses that are ready as being sent.
    pub(super) fn on_send_started(&self) {
        self.state.with(|state| state.sending_count = state.unsent.len());
    }

    /// Adds sent bytes to the client's usage.
    pub(super) fn count_sent(&self, bytes: u64) {
        self.state.with(|state| state.update_cost(|cost| cost.sent_bytes += bytes));
    }

    /// Adds time on a core to the client's usage.
    pub(super) fn count_busy(&self, busy: Duration) {
        self.state.with(|state| state.update_cost(|cost| cost.busy += busy));
    }

    /// Records the latencies of the timed requests whose responses the socket has just accepted.
    pub(super) fn on_send_finished(&self) {
        self.state.with(|state| {
            let sent_count = std::mem::take(&mut state.sending_count);
            if sent_count == 0 {
                return;
            }

            let now = self.rt.turn_time();
            for (time, ready_at) in state.unsent.drain(..sent_count) {
                let send = Some(now.since(ready_at));
                self.meter.record_time(RequestTime { send, ..time });
            }
        });
    }

    /// Runs a stage of a request. If the request is timed, the time of each poll is charged to the
    /// client.
    pub(super) fn measure_polls<F: Future + Unpin>(
        &self,
        timed: Option<TimedRequest>,
        mut stage: F,
    ) -> impl Future<Output = F::Output> {
        poll_fn(move |cx| {
            let poll_start = timed.map(|_| self.rt.now());
            let polled = Pin::new(&mut stage).poll(cx);

            if let Some((TimedRequest { timing, .. }, poll_start)) = timed.zip(poll_start) {
                // This request also stands for those that were not timed.
                let weight = u32::try_from(timing.weight).unwrap_or(u32::MAX);
                self.count_busy(self.rt.now().since(poll_start).saturating_mul(weight));
            }
            polled
        })
    }

    /// Records the queue and handling times of a finished request, if it is timed. With a response,
    /// the timing is completed after the send.
    pub(super) fn on_reply_ready(&self, timed: Option<TimedRequest>, reply: &Reply) {
        let Some(TimedRequest { timing, api }) = timed else {
            return;
        };

        let now = self.rt.turn_time();
        let time = RequestTime {
            api,
            weight: timing.weight,
            queue: timing.handler_started_at.since(timing.received_at),
            handle: now.since(timing.handler_started_at),
            send: None,
        };

        match reply {
            Reply::Send(_) => self.state.with(|state| state.unsent.push((time, now))),
            Reply::NoResponse | Reply::Close => self.meter.record_time(time),
        }
    }
}

impl RequestTimerState {
    /// Applies `update` to the client's usage counters.
    fn update_cost(&self, update: impl FnOnce(&mut ClientCost)) {
        let mut cost = self.cost.get();
        update(&mut cost);
        self.cost.set(cost);
    }

    /// Switches to the usage counters of the current principal and the frame's client id, if either
    /// has changed.
    fn identify_client(&mut self, frame: &[u8], meter: &RequestMeter) {
        if let Some(id) = (self.labels.client_id)(frame) {
            let id = &id[..id.floor_char_boundary(CLIENT_ID_BYTES_MAX)];
            if self.client_id != id {
                self.client_id = id.to_owned();
            }
        }

        let principal = self.session.principal();
        let current = self.client_name.as_ref();
        if current.is_some_and(|name| name.principal == principal && name.id == self.client_id) {
            return;
        }

        self.limited = None;
        let id = self.client_id.clone();
        let name = ClientName { principal, id };
        (self.client_name, self.cost) = match meter.client_cost(&name) {
            Some(shared_cost) => (Some(name), shared_cost),
            None => (None, meter.other_clients_cost()),
        };

        let address = self.session.peer().ip();
        self.update_cost(|cost| cost.address = Some(address));
    }
}
