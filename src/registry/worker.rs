//! The child process that parses, compares and decodes. It reads one job per line of JSON from its
//! standard input, writes one result per line, and ends when the node does.

use std::io::{self, BufRead, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::time::Duration;

use corelog_rt::confinement;
use corelog_schema::Job;

/// The CPU time of one job.
pub(crate) const JOB_CPU_TIME_MAX: Duration = Duration::from_secs(5);
/// The memory of the process.
pub(crate) const WORKER_BYTES_MAX: u64 = 512 << 20;
/// The first argument with which the binary sets its limits, and executes itself again.
pub(crate) const START_ARGUMENT: &str = "--start-schema-worker";
/// The first argument with which the binary runs jobs.
const RUN_ARGUMENT: &str = "--schema-worker";

/// Runs the registry's child process, if this process was started as one. Call it first in `main`.
pub fn run_if_schema_worker() -> Option<ExitCode> {
    let result = match std::env::args_os().nth(1)?.to_str()? {
        START_ARGUMENT => confinement::prepare_confined_program(WORKER_BYTES_MAX)
            .and_then(|()| Err(own_program(RUN_ARGUMENT).exec())),
        RUN_ARGUMENT => run_jobs(),
        _ => return None,
    };
    Some(if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the command that runs this very binary, even if a package has replaced its file.
pub(crate) fn own_program(argument: &str) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("corelog").arg(argument).env_clear();
    command
}

fn run_jobs() -> io::Result<()> {
    confinement::forbid_new_descriptors()?;
    // A test build would otherwise unwind, and exit as if it had failed for another reason.
    std::panic::set_hook(Box::new(|_| std::process::abort()));

    let mut output = io::stdout().lock();
    for line in io::stdin().lock().lines() {
        confinement::allow_cpu_time(JOB_CPU_TIME_MAX)?;
        let job: Job = serde_json::from_str(&line?)?;

        let mut reply = serde_json::to_vec(&job.run())?;
        reply.push(b'\n');
        output.write_all(&reply)?;
        output.flush()?;
    }
    Ok(())
}
