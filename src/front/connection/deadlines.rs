//! Decides when a connection is too slow or idle. A sweep visits each connection once per second,
//! so the times are accurate to about two seconds.

use std::time::Duration;

use corelog_base::Monotonic;

use super::options::ListenerOptions;

/// The minimum rate at which a client must send a frame or read a response. A client that keeps it
/// is never closed as slow.
pub(super) const CLIENT_BYTES_PER_SECOND_MIN: u64 = 16 << 10;
/// How far a client may fall behind the minimum rate before it counts as below it. That covers the
/// sweep's clock, a TLS record, and a few retransmissions.
const RATE_GRACE_MS: i64 = 4_000;
/// The longest pause that earlier bytes pay for. A kernel with a large receive buffer opens its
/// window in steps of several hundred KiB, so a steady reader seems to pause between them.
const RATE_SURPLUS_MS_MAX: i64 = 30_000;

/// The direction of a transfer that waits for the client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Direction {
    /// A request frame is arriving.
    Receive,
    /// Responses are being sent.
    Send,
}

/// The reason for which the sweep closes a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MissedDeadline {
    /// The client has stayed below the minimum rate for too long.
    TooSlow(Direction),
    /// The client is below the minimum rate, and holds memory for which others wait.
    HoldsMemory(Direction),
    /// The connection had no requests for longer than the idle timeout.
    Idle,
}

/// Compares the progress of one direction with the minimum rate.
#[derive(Default)]
struct RateMeter {
    /// Whether a transfer is under way.
    is_active: bool,
    /// The bytes that have moved since the last sweep.
    new_bytes: u64,
    /// How far the client is ahead of the minimum rate. It is negative for one that is behind.
    balance_ms: i64,
    /// How far the client has fallen behind since it last kept up. Earlier bytes don't lower it.
    lag_ms: i64,
}

impl RateMeter {
    /// Accounts for the bytes since the last sweep, during which the client had `elapsed` to move
    /// them.
    fn advance(&mut self, elapsed: Duration) {
        let bytes = std::mem::take(&mut self.new_bytes);
        let earned_ms = bytes.saturating_mul(1000) / CLIENT_BYTES_PER_SECOND_MIN;
        let gain_ms = earned_ms as i64 - elapsed.as_millis() as i64;

        self.balance_ms = (self.balance_ms + gain_ms).min(RATE_SURPLUS_MS_MAX);
        self.lag_ms = (self.lag_ms - gain_ms).max(0);
    }

    /// Ends a transfer, and forgives its delay.
    fn finish(&mut self) {
        self.is_active = false;
        self.balance_ms = self.balance_ms.max(0);
        self.lag_ms = 0;
    }

    fn is_below_minimum(&self) -> bool {
        self.balance_ms <= -RATE_GRACE_MS
    }

    /// Whether the client is below the minimum rate, and has fallen behind it by `wait`.
    fn is_overdue(&self, wait: Duration) -> bool {
        self.is_below_minimum() && self.lag_ms as u128 >= wait.as_millis()
    }
}

/// The progress of one connection's transfers, and the time of its last activity.
#[derive(Default)]
pub(super) struct ConnectionDeadlines {
    /// The time of the last sweep. The loops use it instead of reading the clock.
    now: Monotonic,
    /// The time of the last request or response.
    last_active: Monotonic,
    receiving: RateMeter,
    sending: RateMeter,
    /// Whether the current frame waits for the node, such as for memory or for its quota.
    is_frame_suspended: bool,
    /// The bytes of all finished writes to the socket.
    written_bytes: u64,
    /// The bytes that the client had received at the last sweep that found a send under way.
    delivered_bytes: u64,
    /// See [`ListenerOptions::frame_wait`].
    frame_wait: Duration,
    /// See [`ListenerOptions::send_wait`].
    send_wait: Duration,
}

impl ConnectionDeadlines {
    /// Creates the deadlines of a connection that was accepted at `now`.
    pub(super) fn new(now: Monotonic, options: &ListenerOptions) -> Self {
        Self {
            now,
            last_active: now,
            frame_wait: options.frame_wait,
            send_wait: options.send_wait,
            ..Self::default()
        }
    }

    /// Records that a frame has arrived in part, so that the client must keep the minimum rate.
    pub(super) fn expect_rest_of_frame(&mut self) {
        self.receiving.is_active = true;
    }

    /// Suspends or resumes the current frame's deadline.
    pub(super) fn set_frame_suspended(&mut self, is_suspended: bool) {
        self.is_frame_suspended = is_suspended;
    }

    pub(super) fn count_received(&mut self, bytes: usize) {
        self.receiving.new_bytes += bytes as u64;
    }

    pub(super) fn finish_frame(&mut self) {
        self.receiving.finish();
        self.reset_idle_timer();
    }

    /// Records that responses are being sent, so that the client must keep the minimum rate.
    pub(super) fn start_send(&mut self) {
        self.sending.is_active = true;
    }

    pub(super) fn count_written(&mut self, bytes: u64) {
        self.written_bytes += bytes;
    }

    pub(super) fn finish_send(&mut self) {
        self.sending.finish();
        self.reset_idle_timer();
    }

    pub(super) fn reset_idle_timer(&mut self) {
        self.last_active = self.now;
    }

    /// Advances the clock to the time of a sweep. `acknowledged_bytes` returns the socket's count,
    /// and is called only during a send.
    pub(super) fn advance_to(
        &mut self,
        now: Monotonic,
        acknowledged_bytes: impl FnOnce() -> Option<u64>,
    ) {
        let elapsed = now.since(self.now);
        self.now = now;

        if self.receiving.is_active && !self.is_frame_suspended {
            self.receiving.advance(elapsed);
        }
        if self.sending.is_active {
            let delivered_bytes = acknowledged_bytes().unwrap_or(self.written_bytes);
            self.sending.new_bytes = delivered_bytes.saturating_sub(self.delivered_bytes);
            self.delivered_bytes = delivered_bytes;
            self.sending.advance(elapsed);
        }
    }

    /// Returns the direction in which the client has been below the minimum rate for too long.
    pub(super) fn overdue_direction(&self) -> Option<Direction> {
        if self.receiving.is_overdue(self.frame_wait) {
            Some(Direction::Receive)
        } else if self.sending.is_overdue(self.send_wait) {
            Some(Direction::Send)
        } else {
            None
        }
    }

    /// Whether a transfer in this direction is under way, and below the minimum rate.
    pub(super) fn is_below_minimum_rate(&self, direction: Direction) -> bool {
        match direction {
            Direction::Receive => self.receiving.is_below_minimum(),
            Direction::Send => self.sending.is_below_minimum(),
        }
    }

    /// Returns the time since the last request or response, or zero while a frame is arriving.
    pub(super) fn idle_time(&self) -> Duration {
        if self.receiving.is_active {
            return Duration::ZERO;
        }
        self.now.since(self.last_active)
    }
}
