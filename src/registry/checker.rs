//! Runs jobs in the child process, one at a time. Users take turns, so one user's slow schemas
//! delay another's by one job. A job that was run recently gets its result from memory, because
//! the tasks of an application start together, and all send the same schema.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Stdio};
use std::time::Duration;

use corelog_base::Principal;
use corelog_front::ClientIdentity;
use corelog_front::NamedLocks;
use corelog_rt::confinement::is_own_fault;
use corelog_schema::{Job, JobOutput, SchemaError};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::unix::pipe;
use tokio::sync::{Mutex, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::error::{RefusalCode, RegistryError, Result};
use crate::schema::Digest;
use crate::worker::{JOB_CPU_TIME_MAX, START_ARGUMENT, WORKER_BYTES_MAX, own_program};

/// The most jobs that wait or run. Each connection has one at most, and so has each viewer of the
/// status page.
const WAITING_JOBS_MAX: usize = 2048;
/// The size at which the remembered replies are dropped, and the longest one that is kept.
const REMEMBERED_BYTES_MAX: usize = 4 << 20;
const REMEMBERED_REPLY_BYTES_MAX: usize = 1 << 20;
const TURN_WAIT_MAX: Duration = Duration::from_secs(15);
/// The real time of one job. Beside a busy core, the child gets only a tenth of a CPU.
const JOB_TIME_MAX: Duration = Duration::from_secs(60);
/// The longest result. It may be a schema of 8 MiB with its escapes.
const REPLY_BYTES_MAX: u64 = 24 << 20;
/// The length at which a message of a parser is cut. It may quote the whole schema.
const MESSAGE_CHARS_MAX: usize = 1000;

/// The queue of the child process, which starts with the first job.
pub(crate) struct SchemaChecker {
    waiting: Semaphore,
    /// Each user has one job at most in the queue of `child`.
    users: NamedLocks,
    child: Mutex<Option<WorkerProcess>>,
}

/// A running child. Dropping it kills the process.
struct WorkerProcess {
    process: Option<Child>,
    input: pipe::Sender,
    output: BufReader<pipe::Receiver>,
    replies: RememberedReplies,
}

/// The child's recent replies, by the digests of their jobs.
#[derive(Default)]
struct RememberedReplies {
    by_job: BTreeMap<Digest, Vec<u8>>,
    bytes: usize,
}

impl SchemaChecker {
    pub(crate) fn new() -> Self {
        Self {
            waiting: Semaphore::new(WAITING_JOBS_MAX),
            users: NamedLocks::default(),
            child: Mutex::default(),
        }
    }

    /// Runs the job that `make_job` builds. A job has copies of its schemas, so it is built only
    /// when its turn has come.
    ///
    /// # Errors
    /// `InvalidSchema` if a schema is invalid, crashes the child, or exceeds its limits. Otherwise
    /// `Unavailable`.
    pub(crate) async fn run(
        &self,
        client: &ClientIdentity,
        make_job: impl Fn() -> Job,
    ) -> Result<JobOutput> {
        let user = self.users.get(&user_name(client));
        let _permit =
            self.waiting.try_acquire().map_err(|_| checker_failed("too many are waiting"))?;

        let turn = async { (user.lock().await, self.child.lock().await) };
        let turn = timeout(TURN_WAIT_MAX, turn).await;
        let (_user_turn, mut slot) = turn.map_err(|_| checker_failed("others take too long"))?;

        // The child leaves its slot meanwhile. So a cancelled request kills it, and no later job
        // can read the wrong result.
        let mut used = slot.take().and_then(|mut child| child.is_running().then_some(child));
        loop {
            let is_fresh = used.is_none();
            let mut child =
                used.take().map_or_else(WorkerProcess::start, Ok).map_err(checker_failed)?;

            match timeout(JOB_TIME_MAX, child.exchange(make_job())).await {
                Ok(Ok(result)) => {
                    *slot = Some(child);
                    return result
                        .map_err(|error| RefusalCode::InvalidSchema.because(shorten(&error.0)));
                }
                Ok(Err(error)) if is_fresh => return Err(child.explain_failure(error).await),
                // Earlier jobs count against the child's limits too, because the kernel's count of
                // its CPU time drifts. So only a fresh child can blame this job.
                Ok(Err(_)) => {}
                Err(_) => return Err(checker_failed("the node is too busy")),
            }
        }
    }
}

impl WorkerProcess {
    fn start() -> io::Result<Self> {
        let (input, child_input) = pipe::pipe()?;
        let (child_output, output) = pipe::pipe()?;
        let process = own_program(START_ARGUMENT)
            .stdin(child_input.into_blocking_fd()?)
            .stdout(child_output.into_blocking_fd()?)
            .stderr(Stdio::null())
            .spawn()?;
        let output = BufReader::new(output);
        Ok(Self { process: Some(process), input, output, replies: RememberedReplies::default() })
    }

    fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| matches!(process.try_wait(), Ok(None)))
    }

    async fn exchange(
        &mut self,
        job: Job,
    ) -> io::Result<std::result::Result<JobOutput, SchemaError>> {
        let mut line = serde_json::to_vec(&job)?;
        drop(job);
        let key: Digest = Sha256::digest(&line).into();
        if let Some(reply) = self.replies.by_job.get(&key) {
            return Ok(serde_json::from_slice(reply)?);
        }

        line.push(b'\n');
        self.input.write_all(&line).await?;

        line.clear();
        (&mut self.output).take(REPLY_BYTES_MAX).read_until(b'\n', &mut line).await?;
        if line.len() as u64 == REPLY_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }

        let result = serde_json::from_slice(&line)?;
        self.replies.insert(key, &line);
        Ok(result)
    }

    /// Ends the child after a failed exchange, and returns whether its job was to blame.
    async fn explain_failure(mut self, error: io::Error) -> RegistryError {
        let process = self.process.take();
        let signal = spawn_blocking(|| reap(process?)).await.ok().flatten();

        if signal.is_some_and(is_own_fault) || error.kind() == io::ErrorKind::FileTooLarge {
            return RefusalCode::InvalidSchema.because(format!(
                "the parser has crashed, or needed more than {JOB_CPU_TIME_MAX:?} or {} MiB: make \
                 the schema simpler",
                WORKER_BYTES_MAX >> 20
            ));
        }
        checker_failed(format!("their process has ended: {error}"))
    }
}

impl RememberedReplies {
    fn insert(&mut self, job: Digest, reply: &[u8]) {
        if reply.len() > REMEMBERED_REPLY_BYTES_MAX {
            return;
        }
        if self.bytes + reply.len() > REMEMBERED_BYTES_MAX {
            *self = Self::default();
        }

        self.bytes += size_of::<(Digest, Vec<u8>)>() + reply.len();
        self.by_job.insert(job, reply.to_vec());
    }
}

impl Drop for WorkerProcess {
    fn drop(&mut self) {
        if let Some(process) = self.process.take() {
            spawn_blocking(|| reap(process));
        }
    }
}

/// Kills a process unless it has ended, and returns the signal that has ended it.
fn reap(mut process: Child) -> Option<i32> {
    let _ = process.kill();
    process.wait().ok()?.signal()
}

/// Returns the name under which a client takes turns. Clients without a login go by their address.
fn user_name(client: &ClientIdentity) -> String {
    if client.principal == Principal::anonymous() {
        return client.address.ip().to_string();
    }
    client.principal.as_str().to_owned()
}

/// Cuts a message of the child to a length that people read.
pub(crate) fn shorten(message: &str) -> String {
    match message.char_indices().nth(MESSAGE_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &message[..end]),
        None => message.to_owned(),
    }
}

fn checker_failed(cause: impl std::fmt::Display) -> RegistryError {
    RefusalCode::Unavailable.because(format!("schemas can't be checked now: {cause}"))
}

/// Returns the error for a result that doesn't belong to its job.
pub(crate) fn unexpected_output() -> RegistryError {
    checker_failed("their process has sent a wrong result")
}
