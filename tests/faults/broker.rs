//! The process under test.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::{Process, Serve};

/// How long a start or a drain may take.
const PATIENCE: Duration = Duration::from_secs(40);

/// How the broker is started.
#[derive(Clone, Debug)]
pub struct Setup {
    pub binary: PathBuf,
    pub data: PathBuf,
    /// The address of this host that it listens on.
    pub host: String,
    /// Kafka's port. HTTP's is the next, and then come those for other nodes, one per core.
    pub port: u16,
    /// The nodes that found a cluster with it, itself among them.
    pub join: Option<String>,
    /// The network namespace that it runs in; that of this process if none.
    pub namespace: Option<String>,
    pub cores: u16,
    /// Keys and values of `--set`.
    pub settings: Vec<(&'static str, String)>,
    pub environment: Vec<(String, String)>,
    /// What it prints is added here.
    pub log: PathBuf,
}

/// A running broker. Dropped, it is killed.
pub struct Broker {
    child: Process,
    started: Instant,
    ready: Option<oneshot::Receiver<()>>,
    log: PathBuf,
}

impl Setup {
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// Where it tells its figures.
    pub fn http(&self) -> String {
        format!("{}:{}", self.host, self.port + 1)
    }

    /// Where other nodes reach it.
    pub fn name(&self) -> String {
        format!("{}:{}", self.host, self.port + 2)
    }

    fn command(&self) -> Serve {
        let command = match &self.namespace {
            Some(name) => {
                let mut ip = Command::new("ip");
                ip.args(["netns", "exec", name]).arg(&self.binary);
                ip
            }
            None => Command::new(&self.binary),
        };
        let mut serve = Serve::by(command).at(&self.host, self.port);
        serve = serve.cores(self.cores).data(&self.data);
        if self.namespace.is_some() {
            // Nobody else is in that network.
            serve = serve.args(["--insecure"]);
        }
        if let Some(join) = &self.join {
            serve = serve.args(["--join", join, "--listen-peers", &self.name()]);
        }
        for (key, value) in &self.settings {
            serve = serve.args(["--set", &format!("{key}={value}")]);
        }
        serve.with(|command| command.envs(self.environment.iter().cloned()))
    }

    /// Starts the process and does not wait for it.
    ///
    /// # Errors
    /// If it cannot be started, or its log cannot be written.
    pub fn start(&self) -> io::Result<Broker> {
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log)?;
        let errors = log.try_clone()?;
        let serve = self
            .command()
            .with(|c| c.stdin(Stdio::null()).stderr(errors));
        let mut child = serve.spawn()?;
        let stdout = child.stdout.take().expect("it was piped");
        let (to, ready) = oneshot::channel();
        std::thread::spawn(move || copy_lines(BufReader::new(stdout), log, to));
        Ok(Broker {
            child,
            started: Instant::now(),
            ready: Some(ready),
            log: self.log.clone(),
        })
    }

    /// Starts the process and waits until it serves. Gives how long that took.
    ///
    /// # Errors
    /// As [`Setup::start`] and [`Broker::ready`].
    pub async fn serve(&self) -> Result<(Broker, Duration), String> {
        let start = self.start();
        let mut broker = start.map_err(|e| format!("start {}: {e}", self.binary.display()))?;
        let took = broker.ready().await?;
        Ok((broker, took))
    }
}

/// Ends with the process; says once that it is ready.
fn copy_lines(from: impl BufRead, mut log: File, ready: oneshot::Sender<()>) {
    let mut ready = Some(ready);
    for line in from.lines().map_while(Result::ok) {
        // The log is for people who look into a failure; the outcome does not depend on it.
        let _ = writeln!(log, "{line}");
        if line.starts_with("Try:")
            && let Some(ready) = ready.take()
        {
            let _ = ready.send(());
        }
    }
}

impl Broker {
    /// Waits until it serves. Gives how long that took since its start.
    ///
    /// # Errors
    /// If it ends before, or takes too long.
    pub async fn ready(&mut self) -> Result<Duration, String> {
        let Some(ready) = self.ready.take() else {
            return Ok(Duration::ZERO);
        };
        let failed = |what: &str| format!("{what}; see {}: {}", self.log.display(), self.last());
        match timeout(PATIENCE, ready).await {
            Ok(Ok(())) => Ok(self.started.elapsed()),
            Ok(Err(_)) => Err(failed("the broker ended while it started")),
            Err(_) => Err(failed("the broker does not get ready")),
        }
    }

    /// The last line of its log.
    fn last(&self) -> String {
        let text = std::fs::read_to_string(&self.log).unwrap_or_default();
        text.lines().last().unwrap_or_default().to_owned()
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// SIGKILL; returns when the process is gone.
    ///
    /// # Panics
    /// If the kernel refuses.
    pub fn kill(mut self) {
        self.child.kill().expect("a child can be killed");
        self.child.wait().expect("a child can be waited for");
    }

    /// Waits until the process is gone, however it ends.
    ///
    /// # Panics
    /// If the kernel does not know it.
    pub fn wait(&mut self) {
        self.child.wait().expect("a child can be waited for");
    }

    /// Sends a signal by its name, such as `STOP`.
    ///
    /// # Panics
    /// If there is no such process.
    pub fn signal(&self, name: &str) {
        self.child.signal(name);
    }

    /// SIGKILL; returns when no thread runs code of the broker any more, while the kernel may still
    /// wait for the disk on its behalf. The signal alone takes as long as a thread waits for a CPU.
    /// (SIGSTOP would not do: the kernel hands it to one thread, and if that one waits for a disk
    /// that does not answer, the others go on.)
    ///
    /// # Errors
    /// If that takes too long.
    pub fn cease(&self) -> Result<(), String> {
        self.signal("KILL");
        let since = Instant::now();
        while !self.has_ceased() {
            if since.elapsed() > PATIENCE {
                return Err("the broker does not die".to_owned());
            }
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        Ok(())
    }

    fn has_ceased(&self) -> bool {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", self.id()));
        tasks.into_iter().flatten().flatten().all(|task| {
            let stat = std::fs::read_to_string(task.path().join("stat"));
            // One that cannot be read has just gone.
            stat.map_or(true, |stat| has_left_user_mode(&stat))
        })
    }

    /// SIGTERM; returns when the process has drained.
    ///
    /// # Errors
    /// If it takes too long, or ends with another code than 0.
    pub async fn drain(mut self) -> Result<(), String> {
        self.signal("TERM");
        let (to, ended) = oneshot::channel();
        let (give_back, back) = oneshot::channel();
        let pid = self.child.id();
        std::thread::spawn(move || {
            let status = self.child.wait();
            let _ = to.send(status.map(|status| status.code()));
            let _ = give_back.send(self);
        });
        match timeout(PATIENCE, ended).await {
            Ok(Ok(Ok(Some(0)))) => Ok(()),
            Ok(other) => Err(format!("the drain ended with {other:?}")),
            Err(_) => {
                drop(back);
                Err(format!("process {pid} does not drain"))
            }
        }
    }

    /// Bytes of the process in memory.
    ///
    /// # Errors
    /// If the kernel doesn't know the process.
    pub(crate) fn resident_bytes(&self) -> Result<u64, String> {
        let path = format!("/proc/{}/statm", self.id());
        let text = std::fs::read_to_string(&path).map_err(|e| format!("{path}: {e}"))?;
        let pages = text.split(' ').nth(1).and_then(|n| n.parse::<u64>().ok());
        let bytes = pages.map(|pages| pages * 4096);
        bytes.ok_or_else(|| format!("{path}: {text}"))
    }

    /// Whether the process is still there.
    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }
}

/// Whether a killed thread, by its line in `/proc`, never runs code of its program again: it is
/// dead, about to be, the kernel's own, or waits in the kernel and is dead before it returns.
fn has_left_user_mode(stat: &str) -> bool {
    const EXITING: u32 = 0x4;
    const IO_WORKER: u32 = 0x10;
    // The name before it may hold anything.
    let mut fields = stat
        .rsplit_once(") ")
        .into_iter()
        .flat_map(|(_, rest)| rest.split(' '));
    let state = fields.next();
    let flags = fields.nth(5).and_then(|flags| flags.parse::<u32>().ok());
    matches!(state, Some("D" | "Z" | "X"))
        || flags.is_some_and(|flags| flags & (EXITING | IO_WORKER) != 0)
}
