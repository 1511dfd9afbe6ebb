//! Counts the requests of one connection, and times those that the core's meter chooses.
//!
//! A request that is not timed costs a few additions: no clock is read for it, and nothing is allocated or looked up.

use std::future::poll_fn;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_broker::sample::Timed;
use corelog_rt::{Runtime, Shared};

use super::meter::{Account, ApiId, ClientCost, ClientName, Meter, RequestTime};
use super::service::{Frame, Reply, Service, Started, Task};
use super::session::Session;

/// The first so many requests of a connection are asked who sends them: a login and a greeting are over by then. Of the
/// later ones only those are asked that are timed.
const FIRST_REQUESTS: u64 = 8;
/// A longer client id is cut.
const CLIENT_ID_BYTES_MAX: usize = 128;

/// What metrics read from a protocol's frames, which may be malformed.
#[derive(Clone, Copy)]
pub(crate) struct Labels {
    pub(crate) api: fn(&[u8]) -> ApiId,
    pub(crate) produce: fn() -> ApiId,
    /// None if this frame doesn't say.
    pub(crate) client_id: fn(&[u8]) -> Option<String>,
}

/// Clones share it.
#[derive(Clone)]
pub(super) struct Stopwatch {
    rt: Runtime,
    meter: Meter,
    state: Shared<State>,
}

struct State {
    labels: Labels,
    produce: ApiId,
    session: Session,
    requests: u64,
    /// None while the connection counts with the rest.
    name: Option<ClientName>,
    id: String,
    account: Account,
    /// Timed requests whose responses have not left yet, with when each was ready. Bounded by the requests in flight.
    unsent: Vec<(RequestTime, Monotonic)>,
    /// The first so many of them are being sent.
    sending: usize,
}

impl Stopwatch {
    pub(super) fn new(rt: Runtime, meter: Meter, labels: Labels, session: Session) -> Self {
        let state = Shared::new(State {
            labels,
            produce: (labels.produce)(),
            session,
            requests: 0,
            name: None,
            id: String::new(),
            account: meter.nameless(),
            unsent: Vec::new(),
            sending: 0,
        });
        Self { rt, meter, state }
    }

    /// A frame has arrived.
    pub(super) fn read(&self, frame: &mut Frame) {
        self.state.with(|state| {
            let api = (state.labels.api)(&frame.bytes);
            frame.timed = self.meter.request(api).map(|weight| {
                let read = self.rt.now();
                Box::new(Timed {
                    weight,
                    read,
                    began: read,
                })
            });
            state.requests += 1;
            if frame.timed.is_some() || state.requests <= FIRST_REQUESTS {
                state.identify(&frame.bytes, &self.meter);
            }
            let bytes = frame.bytes.len() as u64;
            let is_produce = api == state.produce;
            state.charge(|cost| {
                cost.requests += 1;
                cost.received_bytes += bytes;
                cost.produce_requests += u64::from(is_produce);
                cost.produce_bytes += if is_produce { bytes } else { 0 };
            });
        });
    }

    /// [`Service::start`].
    pub(super) fn start(&self, service: &dyn Service, mut frame: Frame) -> Task<Started> {
        let Some((timed, api)) = self.begin(&mut frame) else {
            return service.start(frame);
        };
        let watch = self.clone();
        let task = service.start(frame);
        Box::pin(async move {
            match watch.work(timed, task).await {
                Started::Done(reply) => Started::Done(watch.ready(timed, api, reply)),
                Started::Later(task) => Started::Later(watch.finish(timed, api, task)),
            }
        })
    }

    /// A request starts. None if it is not timed.
    pub(super) fn begin(&self, frame: &mut Frame) -> Option<(Timed, ApiId)> {
        let timed = frame.timed.as_deref_mut()?;
        timed.began = self.rt.now();
        let api = self.state.with(|state| (state.labels.api)(&frame.bytes));
        Some((*timed, api))
    }

    /// Times the rest of a request.
    pub(super) fn finish(self, timed: Timed, api: ApiId, task: Task<Reply>) -> Task<Reply> {
        Box::pin(async move {
            let reply = self.work(timed, task).await;
            self.ready(timed, api, reply)
        })
    }

    /// All responses that are ready go to the socket now.
    pub(super) fn send_begins(&self) {
        self.state.with(|state| state.sending = state.unsent.len());
    }

    pub(super) fn count_sent(&self, bytes: u64) {
        self.state
            .with(|state| state.charge(|cost| cost.sent_bytes += bytes));
    }

    /// The socket has taken them.
    pub(super) fn send_ends(&self) {
        self.state.with(|state| {
            if state.sending > 0 {
                let now = self.rt.now();
                for (time, ready) in state.unsent.drain(..std::mem::take(&mut state.sending)) {
                    let send = Some(now.since(ready));
                    self.meter.time(RequestTime { send, ..time });
                }
            }
        });
    }

    /// Drives a task, and charges the time of its polls to the client.
    async fn work<T>(&self, timed: Timed, mut task: Task<T>) -> T {
        let mut busy = Duration::ZERO;
        let done = poll_fn(|cx| {
            let began = self.rt.now();
            let polled = task.as_mut().poll(cx);
            busy += self.rt.now().since(began);
            polled
        })
        .await;
        let busy = busy.saturating_mul(u32::try_from(timed.weight).unwrap_or(u32::MAX));
        self.state
            .with(|state| state.charge(|cost| cost.busy += busy));
        done
    }

    fn ready(&self, timed: Timed, api: ApiId, reply: Reply) -> Reply {
        let now = self.rt.now();
        let time = RequestTime {
            api,
            weight: timed.weight,
            queue: timed.began.since(timed.read),
            handle: now.since(timed.began),
            send: None,
        };
        match reply {
            Reply::Send(_) => self.state.with(|state| state.unsent.push((time, now))),
            _ => self.meter.time(time),
        }
        reply
    }
}

impl State {
    fn charge(&self, change: impl FnOnce(&mut ClientCost)) {
        let mut cost = self.account.get();
        change(&mut cost);
        self.account.set(cost);
    }

    fn identify(&mut self, frame: &[u8], meter: &Meter) {
        if let Some(mut id) = (self.labels.client_id)(frame) {
            id.truncate(id.floor_char_boundary(CLIENT_ID_BYTES_MAX));
            id.shrink_to_fit();
            self.id = id;
        }
        let principal = self.session.principal();
        let known = self.name.as_ref();
        if known.is_some_and(|name| name.principal == principal && name.id == self.id) {
            return;
        }
        let id = self.id.clone();
        let name = ClientName { principal, id };
        (self.name, self.account) = match meter.account(&name) {
            Some(account) => (Some(name), account),
            None => (None, meter.nameless()),
        };
        let address = self.session.peer().ip();
        self.charge(|cost| cost.address = Some(address));
    }
}
