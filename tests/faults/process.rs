//! How every test starts a broker.

use std::ffi::OsStr;
use std::io;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::host::{free_ports, is_started};
use crate::secured::Secured;

/// `corelog serve`, so that several run beside each other: on one core, at free ports of loopback, and without the native
/// protocol. Its standard output is piped.
pub struct Serve {
    command: Command,
    kafka: Option<String>,
    http: Option<String>,
    native: String,
    cores: Option<String>,
}

/// A broker's process, or a client's. Dropped, it is killed.
pub struct Process(Child);

impl Serve {
    pub fn new(binary: impl AsRef<OsStr>) -> Self {
        Self::by(Command::new(binary))
    }

    /// `command` ends with the binary. It may be a program that runs the binary, and may have an environment.
    pub fn by(mut command: Command) -> Self {
        command.arg("serve").stdout(Stdio::piped());
        Self {
            command,
            kafka: None,
            http: None,
            native: "off".to_owned(),
            cores: Some(next_cpu()),
        }
    }

    /// Kafka's protocol at this port, and HTTP at the next one.
    pub fn at(mut self, host: &str, port: u16) -> Self {
        self.http = Some(format!("{host}:{}", port + 1));
        self.kafka(&format!("{host}:{port}"))
    }

    /// The value of `--listen-kafka`.
    pub fn kafka(mut self, listen: &str) -> Self {
        self.kafka = Some(listen.to_owned());
        self
    }

    /// The value of `--listen-http`.
    pub fn http(mut self, listen: &str) -> Self {
        self.http = Some(listen.to_owned());
        self
    }

    /// The value of `--listen-native`.
    pub fn native(mut self, listen: &str) -> Self {
        listen.clone_into(&mut self.native);
        self
    }

    pub fn cores(mut self, cores: impl ToString) -> Self {
        self.cores = Some(cores.to_string());
        self
    }

    /// Passes no `--cores`: other arguments or the broker's default decide.
    pub fn any_cores(mut self) -> Self {
        self.cores = None;
        self
    }

    pub fn data(self, dir: impl AsRef<Path>) -> Self {
        self.args([OsStr::new("--data"), dir.as_ref().as_os_str()])
    }

    /// With TLS and logins, as the node of this index from 0: see [`Secured::setting`].
    pub fn secured(self, secured: &Secured, index: usize) -> Self {
        let (key, value) = secured.setting(index);
        self.args(["--set", &format!("{key}={value}")])
    }

    pub fn args(self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        self.with(|command| command.args(arguments))
    }

    /// Changes anything else: the environment, the working directory, the outputs.
    pub fn with(mut self, change: impl FnOnce(&mut Command) -> &mut Command) -> Self {
        change(&mut self.command);
        self
    }

    /// Starts the process and does not wait for it.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn spawn(mut self) -> io::Result<Process> {
        let free = || format!("127.0.0.1:{}", free_ports());
        let command = &mut self.command;
        command.args(["--listen-kafka", &self.kafka.unwrap_or_else(free)]);
        command.args(["--listen-http", &self.http.unwrap_or_else(free)]);
        command.args(["--listen-native", &self.native]);
        command.args(self.cores.iter().flat_map(|cores| ["--cores", cores]));
        command.spawn().map(Process)
    }

    /// Starts the process and waits until it serves.
    ///
    /// # Panics
    /// If it ends before.
    #[track_caller]
    pub fn start(self) -> Process {
        let line = format!("{:?}", self.command);
        let mut process = self.spawn().expect("the binary is there");
        assert!(process.is_started(), "the broker starts: {line}");
        process
    }
}

/// A value of `--cores` for one core. `1` would pin the brokers of all tests to the same CPU.
fn next_cpu() -> String {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let allowed = core_affinity::get_core_ids().unwrap_or_default();
    match NEXT
        .fetch_add(1, Ordering::Relaxed)
        .checked_rem(allowed.len())
    {
        Some(at) => format!("{0}-{0}", allowed[at].id),
        None => "1".to_owned(),
    }
}

impl Process {
    /// Waits until it serves. False if it ends before.
    pub fn is_started(&mut self) -> bool {
        is_started(&mut self.0)
    }

    /// Sends a signal by its name, such as `STOP`.
    ///
    /// # Panics
    /// If there is no such process.
    pub fn signal(&self, name: &str) {
        let id = self.0.id().to_string();
        let sent = Command::new("kill").args(["-s", name, &id]).status();
        assert!(sent.is_ok_and(|s| s.success()), "send {name} to the broker");
    }

    /// Sends SIGTERM, and waits for the end. True if the exit code is 0.
    pub fn stop(&mut self) -> bool {
        self.signal("TERM");
        self.0.wait().is_ok_and(|status| status.success())
    }
}

impl From<Child> for Process {
    fn from(child: Child) -> Self {
        Self(child)
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
