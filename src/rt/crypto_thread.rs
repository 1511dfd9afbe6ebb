//! The thread for TLS handshakes and password checks, which any client that can connect can
//! trigger.
//!
//! It runs on a CPU without a core if there is one. Otherwise it shares a CPU with a core. It has a
//! low priority and yields between jobs, so a core that wakes up waits for one job at most.

use std::io;
use std::sync::{LazyLock, Mutex, PoisonError};

use crate::sys;

/// A closure for the crypto thread. It returns false if it has skipped its work because its future
/// was dropped.
type CryptoJob = Box<dyn FnOnce() -> bool + Send>;

/// The most jobs that may wait for the crypto thread, from all cores together.
const QUEUED_JOBS_MAX: usize = 1024;
/// The amount by which the thread's nice value is raised. It leaves the thread a tenth of a CPU
/// whose core is busy. With less, nodes under load could not connect to each other.
const NICE_INCREMENT: i32 = 10;

/// The CPUs that cores are pinned to. `None` once the thread has applied them to its affinity.
static CPUS_TO_AVOID: Mutex<Option<Vec<usize>>> = Mutex::new(Some(Vec::new()));

/// The queue of the crypto thread, which starts on first use. If the thread can't be started, the
/// queue is closed and every job is refused.
static QUEUE: LazyLock<flume::Sender<CryptoJob>> = LazyLock::new(|| {
    let (sender, receiver) = flume::bounded::<CryptoJob>(QUEUED_JOBS_MAX);
    let thread = std::thread::Builder::new().name("crypto".into());
    if let Err(error) = thread.spawn(move || run_jobs(&receiver)) {
        tracing::error!(%error, "cannot start the thread for handshakes");
    }
    sender
});

/// Runs `work` on the crypto thread, like [`crate::Runtime::crypto`], but needs no runtime.
///
/// # Errors
/// `WouldBlock` if the queue is full. The work is not run.
pub fn on_crypto_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = io::Result<T>> + 'static {
    let (sender, receiver) = flume::bounded(1);
    let queued = QUEUE.try_send(Box::new(move || {
        let is_awaited = !sender.is_disconnected();
        if is_awaited {
            sender.send(work()).ok();
        }
        is_awaited
    }));
    let message = "too many handshakes and logins are waiting";
    let queued = queued.map_err(|_| io::Error::new(io::ErrorKind::WouldBlock, message));
    async move {
        queued?;
        receiver.into_recv_async().await.map_err(io::Error::other)
    }
}

/// Sets the CPUs of the cores, which the crypto thread avoids from its next job on. The thread may
/// have started before the cores.
pub(crate) fn avoid_cpus(cpus: impl Iterator<Item = usize>) {
    *CPUS_TO_AVOID.lock().unwrap_or_else(PoisonError::into_inner) = Some(cpus.collect());
}

/// Runs the crypto thread's loop.
///
/// The thread inherits the single CPU of the core that first used it. If it can't change its
/// affinity or its priority, that only costs latency.
fn run_jobs(jobs: &flume::Receiver<CryptoJob>) {
    if let Err(error) = sys::lower_priority(NICE_INCREMENT) {
        tracing::debug!(%error, "cannot lower the priority of the thread for handshakes");
    }
    for job in jobs {
        let pinned = CPUS_TO_AVOID
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        if let Some(Err(error)) = pinned.map(|cpus| sys::set_affinity_avoiding(&cpus)) {
            tracing::debug!(%error, "cannot set the CPU affinity of the thread for handshakes");
        }
        // A yield gives up a whole time slice. If cancelled jobs cost one each, the retries of
        // handshakes that have timed out would keep the queue too long for any to succeed.
        if job() && !jobs.is_empty() {
            sys::yield_cpu();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::block_on;

    use super::*;
    use crate::allowed_cpus;

    /// Returns the calling thread's nice value and scheduling policy: fields 19 and 41 of
    /// proc_pid_stat(5).
    fn nice_and_policy() -> (i32, i32) {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        let fields: Vec<&str> = stat.rsplit_once(") ").unwrap().1.split(' ').collect();
        (fields[16].parse().unwrap(), fields[38].parse().unwrap())
    }

    #[test]
    fn the_thread_gives_way_to_its_caller() {
        let (nice, _) = nice_and_policy();
        let actual = block_on(on_crypto_thread(nice_and_policy)).unwrap();
        assert_eq!(actual, ((nice + NICE_INCREMENT).min(19), libc::SCHED_BATCH));
    }

    #[test]
    fn a_pinned_thread_moves_to_the_spare_cpus_or_else_to_all() {
        let all_cpus = allowed_cpus();
        let moved = std::thread::spawn(move || {
            assert!(core_affinity::set_for_current(core_affinity::CoreId {
                id: all_cpus[0]
            }));
            sys::set_affinity_avoiding(&all_cpus).unwrap();
            assert_eq!(allowed_cpus(), all_cpus);
            sys::set_affinity_avoiding(&all_cpus[1..]).unwrap();
            assert_eq!(allowed_cpus(), all_cpus[..1]);
        });
        moved.join().unwrap();
    }
}
