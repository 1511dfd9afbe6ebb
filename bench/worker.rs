//! A producing thread, which drives several connections with one schedule and one epoll instance.

use std::collections::VecDeque;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_connect::Security;
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, Event, EventData, EventFlags};
use rustix::fd::OwnedFd;
use rustix::io::Errno;

use crate::driver::Lane;
use crate::login::Session;
use crate::protocol::Answer;
use crate::schedule::Schedule;
use crate::socket::Socket;
use crate::stop::{DRAIN_MAX, Stop};
use crate::tally::{Counts, Published, Sent, Window};
use crate::{Error, clock};

/// How long a worker waits for outstanding responses after the run was stopped early.
const DRAIN_STOPPED_MAX/*>STOPPED_DRAIN_TIMEOUT*/: Duration = Duration::from_secs(2);
/// The most requests that a worker starts before it checks for responses again.
const STARTS_MAX/*>STARTS_PER_TURN_MAX*/: usize = 64;
/// The most requests that one worker has in flight. At this limit the broker is far behind, and the
/// run is invalid.
const IN_FLIGHT_MAX: usize = 1 << 20;
/// The unsent bytes, over all connections of a worker, at which it starts no more requests.
const WAITING_BYTES_MAX/*>QUEUED_BYTES_MAX*/: usize = 256 << 20;
/// How often a waiting worker checks whether the run was stopped.
const LOOK/*>STOP_CHECK_INTERVAL*/: Duration = Duration::from_millis(100);
const EVENTS_MAX/*>EPOLL_EVENTS_MAX*/: usize = 256;

/// The rule that decides when a worker starts a request.
#[derive(Debug)]
pub(crate) enum Pace/*>Pacing*/ {
    /// Requests follow a schedule, however fast the broker responds.
    Open/*>OpenLoop*/(Schedule),
    /// Each response starts a new request, which keeps `in_flight` requests on each connection.
    Closed/*>ClosedLoop*/ { in_flight: usize },
}

/// A non-blocking connection that produces, with its requests in flight.
#[derive(Debug)]
pub(crate) struct Line/*>ProducerConnection*/ {
    lane/*>codec*/: Lane,
    socket: Socket,
    session: Session,
    /// The requests that await a response, oldest first.
    sent/*>in_flight*/: VecDeque<Sent>,
    /// Whether the kernel's send buffer is full. epoll then reports when the socket is writable.
    blocked/*>write_blocked*/: bool,
}

/// The event loop of one producing thread, which sends requests and times their responses.
#[derive(Debug)]
pub(crate) struct Worker/*>ProducerWorker*/ {
    lines/*>connections*/: Vec<Line>,
    pace/*>pacing*/: Pace,
    window: Window,
    counts/*>stats*/: Counts<Published>,
    stop: Stop,
    /// Whether `acks` is 0. A request is then complete once the kernel has accepted its bytes.
    unanswered/*>without_acks*/: bool,
    epoll: OwnedFd,
    /// The index of the connection that gets the next scheduled request.
    turn/*>next_connection*/: usize,
    /// The number of requests in flight on all connections.
    in_flight: usize,
}

impl Worker {
    /// Creates a worker, and registers its connections with epoll. `without_acks` is true for
    /// `acks=0`.
    pub(crate) fn new(
        connections: Vec<Line>,
        pacing: Pace,
        stats: Counts<Published>,
        stop: Stop,
        without_acks: bool,
    ) -> Result<Self, Error> {
        let io_error = |errno: Errno| Error::io("watch a socket")(errno.into());
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC).map_err(io_error)?;
        for (index, connection) in connections.iter().enumerate() {
            let data = EventData::new_u64(index as u64);
            epoll::add(&epoll, &connection.socket, data, EventFlags::IN).map_err(io_error)?;
        }
        let window = stats.lock().window;
        Ok(Self {
            lines: connections,
            pace: pacing,
            window,
            counts: stats,
            stop,
            unanswered: without_acks,
            epoll,
            turn: 0,
            in_flight: 0,
        })
    }

    /// Produces from `start` until every request of the window has a response or is given up.
    pub(crate) fn run(mut self, start: Monotonic) -> Result<(), Error> {
        clock::sharpen_timers();
        let niceness = clock::go_first();
        self.counts.lock().niceness = niceness;
        clock::sleep_until(start);
        let result = self.drive();
        self.give_up();
        result
    }

    /// Sends and receives until the run is over, and its last responses have arrived or timed out.
    fn drive/*>event_loop*/(&mut self) -> Result<(), Error> {
        let mut events = Vec::with_capacity(EVENTS_MAX);
        loop {
            let now = clock::now();
            let stopped = self.stop.is_requested();
            self.renew_sessions(now)?;
            if !stopped {
                self.start(now)?;
            }
            self.flush()?;
            let done = stopped || now >= self.window.end && self.is_all_started();
            if done && self.in_flight == 0 {
                return Ok(());
            }
            let drain_timeout = if stopped {
                DRAIN_STOPPED_MAX
            } else {
                DRAIN_MAX
            };
            if now >= self.end(stopped) + drain_timeout {
                return Ok(());
            }
            self.wait(&mut events)?;
        }
    }

    /// Logs in again on each connection whose session needs it. Requests that are due meanwhile
    /// start late, as they would in an application.
    fn renew_sessions(&mut self, now: Monotonic) -> Result<(), Error> {
        for index in 0..self.lines.len() {
            let connection = &mut self.lines[index];
            if connection.session.is_due(now) && connection.socket.throttled_until().is_none() {
                connection.session.renew(&mut connection.socket)?;
                // The login may have buffered other responses, which epoll won't report.
                self.take_answers(index)?;
            }
        }
        Ok(())
    }

    /// Returns when the worker stops starting requests: at the end of the window, or at an earlier
    /// stop.
    fn end/*>sending_end*/(&self, stopped: bool) -> Monotonic {
        match self.stop.moment() {
            Some(stopped_at) if stopped => stopped_at.min(self.window.end),
            _ => self.window.end,
        }
    }

    /// Returns whether the schedule has no further request in the window. Always true in a closed
    /// loop.
    fn is_all_started/*>is_schedule_finished*/(&self) -> bool {
        match &self.pace {
            Pace::Open(schedule) => schedule.peek() >= self.window.end,
            Pace::Closed { .. } => true,
        }
    }

    /// Returns whether the limit on requests in flight or on queued bytes is reached.
    fn is_full(&self) -> bool {
        let queued: usize = self.lines.iter().map(|connection| connection.socket.waiting_bytes()).sum();
        self.in_flight >= IN_FLIGHT_MAX || queued >= WAITING_BYTES_MAX
    }

    /// Queues the requests that are due at `now`. In a closed loop, fills each connection up to its
    /// number in flight.
    fn start/*>start_due_requests*/(&mut self, now: Monotonic) -> Result<(), Error> {
        let mut stats = self.counts.lock();
        match &mut self.pace {
            Pace::Open(schedule) => {
                // The end of the window is exclusive.
                let due_through = now.min(Monotonic(self.window.end.0.saturating_sub(1)));
                for _ in 0..STARTS_MAX {
                    let intended = schedule.peek();
                    let queued = self.lines.iter().map(|connection| connection.socket.waiting_bytes());
                    let full = self.in_flight >= IN_FLIGHT_MAX
                        || queued.sum::<usize>() >= WAITING_BYTES_MAX;
                    if intended > due_through || full {
                        break;
                    }
                    schedule.advance();
                    let index = self.turn;
                    self.turn = (index + 1) % self.lines.len();
                    let connection = &mut self.lines[index];
                    let request = Sent {
                        intended,
                        started: clock::now(),
                    };
                    connection.send(request)?;
                    stats.started(request);
                    self.in_flight += 1;
                }
            }
            Pace::Closed { in_flight } => {
                for connection in &mut self.lines {
                    while now < self.window.end && connection.sent.len() < *in_flight {
                        let started = clock::now();
                        let request = Sent {
                            intended: started,
                            started,
                        };
                        connection.send(request)?;
                        stats.started(request);
                        self.in_flight += 1;
                    }
                }
            }
        }
        Ok(())
    }

    /// Flushes each connection that isn't waiting to become writable.
    fn flush(&mut self) -> Result<(), Error> {
        for index in 0..self.lines.len() {
            if !self.lines[index].blocked {
                self.flush_line(index)?;
            }
        }
        Ok(())
    }

    /// Writes the queued bytes of one connection unless it is throttled, and updates its epoll
    /// interest. With `acks=0`, this also completes its requests.
    fn flush_line/*>flush_connection*/(&mut self, index: usize) -> Result<(), Error> {
        let connection = &mut self.lines[index];
        let is_throttled = connection.socket.throttled_until().is_some();
        let blocked = !is_throttled && !connection.socket.flush()?;
        if blocked != connection.blocked {
            connection.blocked = blocked;
            let mut flags = EventFlags::IN;
            flags.set(EventFlags::OUT, blocked);
            let data = EventData::new_u64(index as u64);
            epoll::modify(&self.epoll, &connection.socket, data, flags)
                .map_err(|errno| Error::io("watch a socket")(errno.into()))?;
        }
        if self.unanswered && !blocked && !connection.sent.is_empty() {
            let now = clock::now();
            let mut stats = self.counts.lock();
            self.in_flight -= connection.sent.len();
            for request in connection.sent.drain(..) {
                stats.acknowledged(request, now);
            }
        }
        Ok(())
    }

    /// Waits for socket events, at most until the next request is due, and handles them.
    fn wait/*>poll_sockets*/(&mut self, events: &mut Vec<Event>) -> Result<(), Error> {
        let now = clock::now();
        let until_next = match &self.pace {
            Pace::Open(schedule) if !self.is_all_started() && !self.is_full() => {
                schedule.peek().since(now)
            }
            _ => LOOK,
        };
        let throttled = self
            .lines
            .iter()
            .filter_map(|connection| connection.socket.throttled_until());
        let until_unthrottled = throttled.min().map_or(LOOK, |end| end.since(now));
        let timeout = clock::timespec(until_next.min(until_unthrottled).min(LOOK));
        events.clear();
        match epoll::wait(&self.epoll, spare_capacity(events), Some(&timeout)) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(errno) => return Err(Error::io("wait for sockets")(errno.into())),
        }
        for event in events.iter() {
            let data = event.data;
            let flags = event.flags;
            let index = usize::try_from(data.u64()).unwrap_or(usize::MAX);
            if flags.intersects(EventFlags::OUT) {
                self.flush_line(index)?;
            }
            if flags.intersects(EventFlags::IN | EventFlags::HUP | EventFlags::ERR) {
                self.receive(index)?;
            }
        }
        Ok(())
    }

    /// Reads from the connection at `index`, and handles the responses that are complete.
    fn receive(&mut self, index: usize) -> Result<(), Error> {
        if self.lines[index].socket.fill()? {
            self.take_answers(index)
        } else {
            Ok(())
        }
    }

    /// Records the outcome of each complete response that the connection at `index` has buffered.
    fn take_answers/*>handle_responses*/(&mut self, index: usize) -> Result<(), Error> {
        let connection = &mut self.lines[index];
        let now = clock::now();
        let mut stats = self.counts.lock();
        while let Some(frame) = connection.socket.frame()? {
            let (request_index, outcome) = connection.lane.answer(&mut connection.socket, frame)?;
            let Some(request) = connection.sent.remove(request_index) else {
                continue;
            };
            self.in_flight -= 1;
            match outcome {
                Answer::Acknowledged => stats.acknowledged(request, now),
                Answer::Refused(reason) => stats.refused(reason),
            }
        }
        Ok(())
    }

    /// Counts the requests that have no response, and those that were due before the end but never
    /// sent.
    fn give_up/*>record_unfinished*/(&mut self) {
        let now = clock::now();
        let end = self.end(self.stop.is_requested());
        let mut stats = self.counts.lock();
        for connection in &mut self.lines {
            for request in connection.sent.drain(..) {
                stats.unanswered(request, now);
            }
        }
        if let Pace::Open(schedule) = &mut self.pace {
            while schedule.peek() < end.min(now) {
                stats.never_started(schedule.peek());
                schedule.advance();
            }
        }
    }
}

impl Line {
    /// Connects and logs in, and then switches the socket to non-blocking mode.
    pub(crate) fn open(mut codec: Lane, security: &Security) -> Result<Self, Error> {
        let (socket, session) = codec.connect(security)?;
        socket.set_nonblocking()?;
        Ok(Self {
            lane: codec,
            socket,
            session,
            sent: VecDeque::new(),
            blocked: false,
        })
    }

    /// Queues the next Produce request, and tracks it as in flight.
    fn send(&mut self, request: Sent) -> Result<(), Error> {
        // Track the request first. If sending fails, it may still have left, and counts as
        // unanswered.
        self.sent.push_back(request);
        self.lane.send(&mut self.socket, request.intended)
    }
}
