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

use corelog_admin::http::Board;
use tokio::sync::watch;

/// The time after which readiness is reported even if the node is still starting, so that
/// `systemctl start` returns. A node may wait for its peers, while an operator who starts them one
/// by one waits for that command.
const START_MAX/*>READY_DELAY_MAX*/: Duration = Duration::from_secs(30);
/// The interval between notifications. It is a quarter of the shortest useful `WatchdogSec`, since
/// a core counts as stuck only after several seconds.
const TELL_EVERY/*>NOTIFY_INTERVAL*/: Duration = Duration::from_millis(500);

const READY: &str = "READY=1";
const STOPPING: &str = "STOPPING=1";
const ALIVE/*>WATCHDOG*/: &str = "WATCHDOG=1";

/// The handle through which the node reports its state to systemd. It does nothing if there is no
/// service manager.
pub(crate) struct Systemd/*>SystemdNotifier*/(watch::Sender<Node>);

/// The state of the node that the notification task watches.
#[derive(Clone)]
struct Node/*>ServiceState*/ {
    phase: Phase,
    /// The state behind `/ready`, which provides the reason why the node is not ready.
    board/*>http_status*/: Arc<Board>,
}

/// The phase of the node's life cycle that is reported to systemd.
#[derive(Clone)]
enum Phase/*>ServicePhase*/ {
    Starting,
    Serving { status: String, cores: Cores },
    Stopping,
}

/// Whether all cores make progress, according to their heartbeats.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cores/*>CoreLiveness*/ {
    Turning/*>Running*/,
    /// At least one core makes no progress.
    Stuck,
}

impl Systemd {
    /// Spawns the task that notifies systemd, if `NOTIFY_SOCKET` is set. Must be called on the
    /// housekeeping thread.
    pub(crate) fn start(http_status: Arc<Board>) -> Self {
        let (sender, receiver) = watch::channel(Node {
            phase: Phase::Starting,
            board: http_status,
        });
        match Manager::of_environment() {
            Ok(Some(manager)) => drop(tokio::spawn(manager.attend(receiver))),
            Ok(None) => {}
            Err(error) => tracing::warn!(%error, "cannot notify systemd"),
        }
        Self(sender)
    }

    /// Reports that the node serves clients. `status` is shown as long as `/ready` reports no
    /// problem.
    pub(crate) fn ready(&self, status: String) {
        let cores = Cores::Turning;
        self.0
            .send_modify(|node| node.phase = Phase::Serving { status, cores });
    }

    /// Updates the liveness of the cores. While the node is serving, a stuck core stops the
    /// watchdog messages.
    pub(crate) fn cores_are/*>set_core_liveness*/(&self, liveness: Cores) {
        self.0.send_modify(|node| {
            if let Phase::Serving { cores, .. } = &mut node.phase {
                *cores = liveness;
            }
        });
    }

    /// Reports that the node is shutting down.
    pub(crate) fn stopping(&self) {
        self.0.send_modify(|node| node.phase = Phase::Stopping);
    }
}

/// The socket for notifications to the service manager.
struct Manager/*>NotifySocket*/ {
    socket: UnixDatagram,
    address: SocketAddr,
    has_watchdog: bool,
}

impl Manager {
    /// Creates the socket for the address in `NOTIFY_SOCKET`. Returns `None` if the variable is not
    /// set.
    fn of_environment/*>from_env*/() -> io::Result<Option<Self>> {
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

    /// Sends notifications at each change of state and every [`TELL_EVERY`], until the [`Systemd`]
    /// handle is dropped. A message that could not be sent is retried in the next round.
    async fn attend/*>run*/(self, mut receiver: watch::Receiver<Node>) {
        let started = Instant::now();
        let mut sent = Told::default();
        let mut has_warned = false;
        loop {
            let Node { phase, board: http_status } = receiver.borrow_and_update().clone();
            let unready_reason = http_status.unready();
            for message in sent.due(&phase, unready_reason, started.elapsed()) {
                match self.send(&message) {
                    Ok(()) => sent.note(message),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock || has_warned => {}
                    Err(error) => {
                        has_warned = true;
                        tracing::warn!(%error, "cannot notify systemd");
                    }
                }
            }
            if let Ok(Err(_)) = tokio::time::timeout(TELL_EVERY, receiver.changed()).await {
                return;
            }
        }
    }

    /// Sends one notification. Watchdog messages are skipped if the unit has no watchdog.
    fn send(&self, message: &str) -> io::Result<()> {
        if message == ALIVE && !self.has_watchdog {
            return Ok(());
        }
        let sent = self.socket.send_to_addr(message.as_bytes(), &self.address);
        sent.map(drop)
    }
}

/// The notifications that have been sent to the service manager so far.
#[derive(Default)]
struct Told/*>SentNotifications*/ {
    /// The last `STATUS=` message.
    status: String,
    ready: bool,
    stopping: bool,
}

impl Told {
    /// Returns the messages to send now. The status comes first, so that it is visible when
    /// `systemctl start` returns.
    fn due/*>due_messages*/(&self, phase: &Phase, unready_reason: Option<String>, uptime: Duration) -> Vec<String> {
        let (status, is_alive) = match phase {
            Phase::Starting => ("starting", true),
            Phase::Serving { status, cores } => (status.as_str(), *cores == Cores::Turning),
            Phase::Stopping => ("stopping", true),
        };
        // Replace control characters: a newline would start a second message, and names in the
        // status come from other nodes.
        let status = unready_reason.as_deref().unwrap_or(status);
        let status = format!("STATUS={}", status.replace(char::is_control, " "));
        let is_ready = !matches!(phase, Phase::Starting) || uptime >= START_MAX;
        let messages = [
            (status.as_str(), status != self.status),
            (READY, is_ready && !self.ready),
            (STOPPING, matches!(phase, Phase::Stopping) && !self.stopping),
            (ALIVE, is_alive),
        ];
        let due = messages.into_iter().filter(|(_, is_due)| *is_due);
        due.map(|(message, _)| message.to_owned()).collect()
    }

    /// Records that `message` was sent, so that it is not repeated. Watchdog messages are always
    /// repeated.
    fn note/*>record_sent*/(&mut self, message: String) {
        match message.as_str() {
            READY => self.ready = true,
            STOPPING => self.stopping = true,
            ALIVE => {}
            _ => self.status = message,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn serving(cores: Cores) -> Phase {
        let status = "serves".to_owned();
        Phase::Serving { status, cores }
    }

    /// Runs the rounds. Each has the uptime in seconds, the phase, the problem that `/ready`
    /// reports, and the expected messages.
    fn check(rounds: &[(u64, Phase, Option<&str>, &[&str])]) {
        let mut sent = Told::default();
        for (second, phase, unready_reason, expected) in rounds {
            let unready_reason = unready_reason.map(str::to_owned);
            let due = sent.due(phase, unready_reason, Duration::from_secs(*second));
            assert_eq!(due, *expected, "at second {second}");
            due.into_iter().for_each(|message| sent.note(message));
        }
    }

    #[test]
    fn only_a_stuck_core_starves_the_watchdog() {
        check(&[
            (0, Phase::Starting, None, &["STATUS=starting", ALIVE]),
            (
                1,
                serving(Cores::Turning),
                None,
                &["STATUS=serves", READY, ALIVE],
            ),
            (
                2,
                serving(Cores::Turning),
                Some("repairing"),
                &["STATUS=repairing", ALIVE],
            ),
            (3, serving(Cores::Stuck), Some("stuck"), &["STATUS=stuck"]),
            (4, serving(Cores::Stuck), Some("stuck"), &[]),
            (5, serving(Cores::Turning), None, &["STATUS=serves", ALIVE]),
            (
                6,
                Phase::Stopping,
                None,
                &["STATUS=stopping", STOPPING, ALIVE],
            ),
            (60, Phase::Stopping, None, &[ALIVE]),
        ]);
    }

    #[test]
    fn a_long_start_goes_on_behind_the_command_and_is_fed() {
        check(&[
            (29, Phase::Starting, Some("waits"), &["STATUS=waits", ALIVE]),
            (30, Phase::Starting, Some("waits"), &[READY, ALIVE]),
            (9000, Phase::Starting, Some("waits"), &[ALIVE]),
            (
                9001,
                serving(Cores::Turning),
                None,
                &["STATUS=serves", ALIVE],
            ),
        ]);
    }

    #[test]
    fn a_status_is_one_line() {
        let expected = ["STATUS=a READY=1", ALIVE];
        check(&[(0, Phase::Starting, Some("a\nREADY=1"), &expected)]);
    }
}
