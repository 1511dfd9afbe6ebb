//! The controller's link to one generator: a child process and its two pipes.

use std::io::BufReader;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use corelog_base::Monotonic;

use super::messages::{Order, Report, read_messages, write_message};
use crate::load::threads::spawn_thread;
use crate::{Error, ErrorKind, StopSignal, clock};

/// The longest single wait for a report. Between two, the caller looks for a request to stop.
const WAIT_INTERVAL: Duration = Duration::from_millis(100);

/// A generator's process, or the process that leads to it. Dropping the link ends that process.
#[derive(Debug)]
pub(super) struct GeneratorLink {
    /// The generator's position among the `--generator` flags, from 1. Messages don't quote its
    /// command, which may hold a secret.
    pub number: usize,
    child: Child,
    reports: Receiver<Result<Report, String>>,
}

impl GeneratorLink {
    /// Runs `command` with the arguments `bench generator`. Its errors go to the user's terminal.
    /// Requests `budget_spent` as soon as the generator ends for that reason.
    pub(super) fn spawn(
        number: usize,
        command: &str,
        budget_spent: StopSignal,
    ) -> Result<Self, Error> {
        // Ctrl-C reaches SSH too, which must outlive it to deliver the last reports. With `exec`,
        // the child is the command itself, and `env` lets that begin with variables.
        let script = format!("trap '' INT; exec env {command} bench generator");
        let mut child = Command::new("sh")
            .args(["-c", &script])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(Error::io(format!("start generator {number}")))?;

        let output = BufReader::new(child.stdout.take().expect("the output is a pipe"));
        let (sender, reports) = channel();
        let link = Self { number, child, reports };
        spawn_thread(move || {
            for report in read_messages(output) {
                if matches!(&report, Ok(Report::Ended(ending)) if ending.is_budget_spent) {
                    budget_spent.request();
                }
                if sender.send(report).is_err() {
                    break;
                }
            }
            Ok(())
        })?;
        Ok(link)
    }

    /// Sends an order. If the generator is gone, the next [`Self::receive`] says so.
    pub(super) fn send(&mut self, order: &Order) {
        if let Some(input) = &mut self.child.stdin {
            let _ = write_message(input, order);
        }
    }

    /// Tells the generator to stop early.
    pub(super) fn close_input(&mut self) {
        self.child.stdin = None;
    }

    pub(super) fn is_input_open(&self) -> bool {
        self.child.stdin.is_some()
    }

    /// Waits for the next report until `deadline`, or returns `None` after a tenth of a second.
    ///
    /// # Errors
    /// If the generator has ended, wrote something else, or was silent until `deadline`.
    pub(super) fn receive(&self, deadline: Monotonic) -> Result<Option<Report>, Error> {
        match self.reports.recv_timeout(WAIT_INTERVAL) {
            Ok(report) => report.map(Some).map_err(|fault| self.error(&fault)),
            Err(RecvTimeoutError::Disconnected) => Err(self.error("ended early")),
            Err(RecvTimeoutError::Timeout) if clock::now() < deadline => Ok(None),
            Err(RecvTimeoutError::Timeout) => Err(self.error("does not answer")),
        }
    }

    /// Returns an error that says `fault` of this generator.
    pub(super) fn error(&self, fault: &str) -> Error {
        Error::new(ErrorKind::Refused, format!("generator {} {fault}", self.number))
    }
}

impl Drop for GeneratorLink {
    fn drop(&mut self) {
        // Both fail only if the process is gone already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
