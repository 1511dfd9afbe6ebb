//! What systemd is told, as `sd_notify(3)` has it: that the node is ready, its status, and that it is alive.
//!
//! | the node | status | the watchdog is fed |
//! |---|---|---|
//! | starts | what `/ready` says | always: a recovery that is killed for its length would never end |
//! | serves | what `/ready` says, or where it serves | while every core turns |
//! | stops | what `/ready` says | always: the drain has a limit of its own |
//!
//! The housekeeping thread sends all of it, so the watchdog starves in each row if that thread hangs.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::time::{Duration, Instant};

use corelog_admin::http::Board;
use tokio::sync::watch;

/// A start that takes longer goes on behind `systemctl start`: a node may wait for others, and whoever starts
/// them one by one waits for this command.
const START_MAX: Duration = Duration::from_secs(30);
/// A quarter of the shortest `WatchdogSec` that makes sense: a core counts as stuck only after seconds.
const TELL_EVERY: Duration = Duration::from_millis(500);

const READY: &str = "READY=1";
const STOPPING: &str = "STOPPING=1";
const ALIVE: &str = "WATCHDOG=1";

/// The node's side. Does nothing where no service manager listens.
pub(crate) struct Systemd(watch::Sender<Node>);

#[derive(Clone)]
struct Node {
    phase: Phase,
    board: Arc<Board>,
}

#[derive(Clone)]
enum Phase {
    Starting,
    Serving { status: String, cores: Cores },
    Stopping,
}

/// What the heartbeats say.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cores {
    Turning,
    Stuck,
}

impl Systemd {
    /// Call it on the housekeeping thread.
    pub(crate) fn start(board: Arc<Board>) -> Self {
        let (node, seen) = watch::channel(Node {
            phase: Phase::Starting,
            board,
        });
        match Manager::of_environment() {
            Ok(Some(manager)) => drop(tokio::spawn(manager.attend(seen))),
            Ok(None) => {}
            Err(error) => tracing::warn!(%error, "systemd cannot be told of this node"),
        }
        Self(node)
    }

    /// Clients are served. `status` is shown while `/ready` has no complaint.
    pub(crate) fn ready(&self, status: String) {
        let cores = Cores::Turning;
        self.0
            .send_modify(|node| node.phase = Phase::Serving { status, cores });
    }

    pub(crate) fn cores_are(&self, now: Cores) {
        self.0.send_modify(|node| {
            if let Phase::Serving { cores, .. } = &mut node.phase {
                *cores = now;
            }
        });
    }

    pub(crate) fn stopping(&self) {
        self.0.send_modify(|node| node.phase = Phase::Stopping);
    }
}

/// The socket of the service manager.
struct Manager {
    socket: UnixDatagram,
    address: SocketAddr,
    has_watchdog: bool,
}

impl Manager {
    fn of_environment() -> io::Result<Option<Self>> {
        let Some(name) = std::env::var_os("NOTIFY_SOCKET") else {
            return Ok(None);
        };
        // An `@` stands for a socket that is no file.
        let address = match name.as_bytes().strip_prefix(b"@") {
            Some(name) => SocketAddr::from_abstract_name(name)?,
            None => SocketAddr::from_pathname(&name)?,
        };
        let socket = UnixDatagram::unbound()?;
        // A manager that doesn't read must not stop the housekeeping thread.
        socket.set_nonblocking(true)?;
        Ok(Some(Self {
            socket,
            address,
            has_watchdog: std::env::var_os("WATCHDOG_USEC").is_some(),
        }))
    }

    /// Until the node is dropped. A message that could not be sent is due again in the next round.
    async fn attend(self, mut seen: watch::Receiver<Node>) {
        let started = Instant::now();
        let mut told = Told::default();
        let mut has_warned = false;
        loop {
            let Node { phase, board } = seen.borrow_and_update().clone();
            let unready = board.unready();
            for message in told.due(&phase, unready, started.elapsed()) {
                match self.send(&message) {
                    Ok(()) => told.note(message),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock || has_warned => {}
                    Err(error) => {
                        has_warned = true;
                        tracing::warn!(%error, "systemd cannot be told of this node");
                    }
                }
            }
            if let Ok(Err(_)) = tokio::time::timeout(TELL_EVERY, seen.changed()).await {
                return;
            }
        }
    }

    fn send(&self, message: &str) -> io::Result<()> {
        if message == ALIVE && !self.has_watchdog {
            return Ok(());
        }
        let sent = self.socket.send_to_addr(message.as_bytes(), &self.address);
        sent.map(drop)
    }
}

/// What the manager has got so far.
#[derive(Default)]
struct Told {
    status: String,
    ready: bool,
    stopping: bool,
}

impl Told {
    /// The status comes first, so it is there when `systemctl start` returns.
    fn due(&self, phase: &Phase, unready: Option<String>, age: Duration) -> Vec<String> {
        let (status, is_alive) = match phase {
            Phase::Starting => ("starting", true),
            Phase::Serving { status, cores } => (status.as_str(), *cores == Cores::Turning),
            Phase::Stopping => ("stopping", true),
        };
        // A second line would be a second message, and names in the status come from other nodes.
        let status = unready.as_deref().unwrap_or(status);
        let status = format!("STATUS={}", status.replace(char::is_control, " "));
        let is_ready = !matches!(phase, Phase::Starting) || age >= START_MAX;
        let messages = [
            (status.as_str(), status != self.status),
            (READY, is_ready && !self.ready),
            (STOPPING, matches!(phase, Phase::Stopping) && !self.stopping),
            (ALIVE, is_alive),
        ];
        let due = messages.into_iter().filter(|(_, is_due)| *is_due);
        due.map(|(message, _)| message.to_owned()).collect()
    }

    fn note(&mut self, message: String) {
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

    /// Each round: the second, the phase, what `/ready` says, and the messages.
    fn check(rounds: &[(u64, Phase, Option<&str>, &[&str])]) {
        let mut told = Told::default();
        for (second, phase, unready, expected) in rounds {
            let unready = unready.map(str::to_owned);
            let due = told.due(phase, unready, Duration::from_secs(*second));
            assert_eq!(due, *expected, "at second {second}");
            due.into_iter().for_each(|message| told.note(message));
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
