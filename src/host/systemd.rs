//! Reports readiness, status and liveness to systemd, with the protocol of `sd_notify(3)`.
//!
//! | phase | status text | the watchdog is fed |
//! |---|---|---|
//! | starting | that of `/ready` | always: a long recovery that gets killed would never finish |
//! | serving | that of `/ready`, or where the node serves | while every core makes progress |
//! | stopping | that of `/ready` | always: the drain has its own time limit |
//!
//! The housekeeping thread sends all messages. If it hangs, the watchdog fires in every phase.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::time::{Duration, Instant};

use corelog_admin::http::HttpState;
use tokio::sync::watch;

/// The time after which readiness is reported even if the node is still starting, so that
/// `systemctl start` returns. A node may wait for its peers, while an operator who starts them one
/// by one waits for that command.
const READY_DELAY_MAX: Duration = Duration::from_secs(30);
/// The interval between notifications. It is a quarter of the shortest useful `WatchdogSec`, since
/// a core counts as stuck only after several seconds.
const NOTIFY_INTERVAL: Duration = Duration::from_millis(500);

const READY: &str = "READY=1";
const STOPPING: &str = "STOPPING=1";
const WATCHDOG: &str = "WATCHDOG=1";

/// The handle through which the node reports its state to systemd. It does nothing if there is no
/// service manager.
pub struct SystemdNotifier(watch::Sender<ServiceState>);

/// The state of the node that the notification task watches.
#[derive(Clone)]
struct ServiceState {
    phase: ServicePhase,
    /// The state behind `/ready`, which provides the reason why the node is not ready.
    http_status: Arc<HttpState>,
}

/// The phase of the node's life cycle that is reported to systemd.
#[derive(Clone)]
enum ServicePhase {
    Starting,
    Serving { status: String, cores: CoreLiveness },
    Stopping,
}

/// Whether all cores make progress, according to their heartbeats.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CoreLiveness {
    Running,
    /// At least one core makes no progress.
    Stuck,
}

impl SystemdNotifier {
    /// Spawns the task that notifies systemd, if `NOTIFY_SOCKET` is set. Must be called on the
    /// housekeeping thread.
    pub fn start(http_status: Arc<HttpState>) -> Self {
        let (sender, receiver) =
            watch::channel(ServiceState { phase: ServicePhase::Starting, http_status });
        match NotifySocket::from_env() {
            Ok(Some(manager)) => drop(tokio::spawn(manager.run(receiver))),
            Ok(None) => {}
            Err(error) => tracing::warn!(%error, "cannot notify systemd"),
        }
        Self(sender)
    }

    /// Reports that the node serves clients. `status` is shown as long as `/ready` reports no
    /// problem.
    pub fn ready(&self, status: String) {
        let cores = CoreLiveness::Running;
        self.0.send_modify(|node| node.phase = ServicePhase::Serving { status, cores });
    }

    /// Updates the liveness of the cores. While the node is serving, a stuck core stops the
    /// watchdog messages.
    pub fn set_core_liveness(&self, liveness: CoreLiveness) {
        self.0.send_modify(|node| {
            if let ServicePhase::Serving { cores, .. } = &mut node.phase {
                *cores = liveness;
            }
        });
    }

    /// Reports that the node is shutting down.
    pub fn stopping(&self) {
        self.0.send_modify(|node| node.phase = ServicePhase::Stopping);
    }
}

/// The socket for notifications to the service manager.
struct NotifySocket {
    socket: UnixDatagram,
    address: SocketAddr,
    has_watchdog: bool,
}

impl NotifySocket {
    /// Creates the socket for the address in `NOTIFY_SOCKET`. Returns `None` if the variable is not
    /// set.
    fn from_env() -> io::Result<Option<Self>> {
        let Some(name) = std::env::var_os("NOTIFY_SOCKET") else {
            return Ok(None);
        };

        // A leading `@` denotes a socket in the abstract namespace.
        let address = match name.as_bytes().strip_prefix(b"@") {
            Some(name) => SocketAddr::from_abstract_name(name)?,
            None => SocketAddr::from_pathname(&name)?,
        };

        let socket = UnixDatagram::unbound()?;
        // A service manager that doesn't read must not block the housekeeping thread.
        socket.set_nonblocking(true)?;
        Ok(Some(Self {
            socket,
            address,
            has_watchdog: std::env::var_os("WATCHDOG_USEC").is_some(),
        }))
    }

    /// Sends notifications at each change of state and every [`NOTIFY_INTERVAL`], until the
    /// [`SystemdNotifier`] handle is dropped. A message that could not be sent is retried in the
    /// next round.
    async fn run(self, mut receiver: watch::Receiver<ServiceState>) {
        let started = Instant::now();
        let mut sent = SentNotifications::default();
        let mut has_warned = false;

        loop {
            let ServiceState { phase, http_status } = receiver.borrow_and_update().clone();
            let unready_reason = http_status.unready_reason();
            for message in sent.due_messages(&phase, unready_reason, started.elapsed()) {
                match self.send(&message) {
                    Ok(()) => sent.record_sent(message),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock || has_warned => {}
                    Err(error) => {
                        has_warned = true;
                        tracing::warn!(%error, "cannot notify systemd");
                    }
                }
            }

            if let Ok(Err(_)) = tokio::time::timeout(NOTIFY_INTERVAL, receiver.changed()).await {
                return;
            }
        }
    }

    /// Sends one notification. Watchdog messages are skipped if the unit has no watchdog.
    fn send(&self, message: &str) -> io::Result<()> {
        if message == WATCHDOG && !self.has_watchdog {
            return Ok(());
        }
        let sent = self.socket.send_to_addr(message.as_bytes(), &self.address);
        sent.map(drop)
    }
}

/// The notifications that have been sent to the service manager so far.
#[derive(Default)]
struct SentNotifications {
    /// The last `STATUS=` message.
    status: String,
    ready: bool,
    stopping: bool,
}

impl SentNotifications {
    /// Returns the messages to send now. The status comes first, so that it is visible when
    /// `systemctl start` returns.
    fn due_messages(
        &self,
        phase: &ServicePhase,
        unready_reason: Option<String>,
        uptime: Duration,
    ) -> Vec<String> {
        let (status, is_alive) = match phase {
            ServicePhase::Starting => ("starting", true),
            ServicePhase::Serving { status, cores } => {
                (status.as_str(), *cores == CoreLiveness::Running)
            }
            ServicePhase::Stopping => ("stopping", true),
        };

        // Replace control characters: a newline would start a second message, and names in the
        // status come from other nodes.
        let status = unready_reason.as_deref().unwrap_or(status);
        let status = format!("STATUS={}", status.replace(char::is_control, " "));

        let is_ready = !matches!(phase, ServicePhase::Starting) || uptime >= READY_DELAY_MAX;
        let messages = [
            (status.as_str(), status != self.status),
            (READY, is_ready && !self.ready),
            (STOPPING, matches!(phase, ServicePhase::Stopping) && !self.stopping),
            (WATCHDOG, is_alive),
        ];
        let due = messages.into_iter().filter(|(_, is_due)| *is_due);
        due.map(|(message, _)| message.to_owned()).collect()
    }

    /// Records that `message` was sent, so that it is not repeated. Watchdog messages are always
    /// repeated.
    fn record_sent(&mut self, message: String) {
        match message.as_str() {
            READY => self.ready = true,
            STOPPING => self.stopping = true,
            WATCHDOG => {}
            _ => self.status = message,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn serving(cores: CoreLiveness) -> ServicePhase {
        let status = "serves".to_owned();
        ServicePhase::Serving { status, cores }
    }

    /// Runs the rounds. Each has the uptime in seconds, the phase, the problem that `/ready`
    /// reports, and the expected messages.
    fn check(rounds: &[(u64, ServicePhase, Option<&str>, &[&str])]) {
        let mut sent = SentNotifications::default();
        for (second, phase, unready_reason, expected) in rounds {
            let unready_reason = unready_reason.map(str::to_owned);
            let due = sent.due_messages(phase, unready_reason, Duration::from_secs(*second));
            assert_eq!(due, *expected, "at second {second}");
            due.into_iter().for_each(|message| sent.record_sent(message));
        }
    }

    #[test]
    fn only_a_stuck_core_starves_the_watchdog() {
        check(&[
            (0, ServicePhase::Starting, None, &["STATUS=starting", WATCHDOG]),
            (1, serving(CoreLiveness::Running), None, &["STATUS=serves", READY, WATCHDOG]),
            (2, serving(CoreLiveness::Running), Some("repairing"), &["STATUS=repairing", WATCHDOG]),
            (3, serving(CoreLiveness::Stuck), Some("stuck"), &["STATUS=stuck"]),
            (4, serving(CoreLiveness::Stuck), Some("stuck"), &[]),
            (5, serving(CoreLiveness::Running), None, &["STATUS=serves", WATCHDOG]),
            (6, ServicePhase::Stopping, None, &["STATUS=stopping", STOPPING, WATCHDOG]),
            (60, ServicePhase::Stopping, None, &[WATCHDOG]),
        ]);
    }

    #[test]
    fn a_long_start_goes_on_behind_the_command_and_is_fed() {
        check(&[
            (29, ServicePhase::Starting, Some("waits"), &["STATUS=waits", WATCHDOG]),
            (30, ServicePhase::Starting, Some("waits"), &[READY, WATCHDOG]),
            (9000, ServicePhase::Starting, Some("waits"), &[WATCHDOG]),
            (9001, serving(CoreLiveness::Running), None, &["STATUS=serves", WATCHDOG]),
        ]);
    }

    #[test]
    fn a_status_is_one_line() {
        let expected = ["STATUS=a READY=1", WATCHDOG];
        check(&[(0, ServicePhase::Starting, Some("a\nREADY=1"), &expected)]);
    }
}
