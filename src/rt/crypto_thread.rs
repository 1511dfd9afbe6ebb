//! The thread for TLS handshakes and password checks, which anybody who can connect can ask for.
//!
//! It runs on a CPU without a core if there is one. Otherwise it shares a CPU with a core, and gives way: it has a low
//! priority, and offers the CPU between jobs. So a core that wakes waits for one job at most.

use std::io;
use std::sync::{LazyLock, Mutex, PoisonError};

use crate::sys;

/// Returns whether it has done its work, which it leaves out if nobody waits for it any more.
type Job = Box<dyn FnOnce() -> bool + Send>;

/// Jobs of all cores that may wait.
const QUEUE_MAX: usize = 1024;
/// Leaves the thread a tenth of a CPU whose core is busy. With less, nodes under load could not connect to each other.
const NICE_STEPS: i32 = 10;

/// The CPUs that cores are pinned to, until the thread has seen them.
static NEWLY_PINNED: Mutex<Option<Vec<usize>>> = Mutex::new(Some(Vec::new()));

/// If the thread can't be started, the queue is closed and every job is refused.
static QUEUE: LazyLock<flume::Sender<Job>> = LazyLock::new(|| {
    let (sender, receiver) = flume::bounded::<Job>(QUEUE_MAX);
    let thread = std::thread::Builder::new().name("crypto".into());
    if let Err(error) = thread.spawn(move || work(&receiver)) {
        tracing::error!(%error, "cannot start the thread for handshakes");
    }
    sender
});

/// [`crate::Runtime::crypto`], for a thread without a runtime.
///
/// # Errors
/// `WouldBlock` if too much waits already: the work was not done.
pub fn on_crypto_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = io::Result<T>> + 'static {
    let (sender, receiver) = flume::bounded(1);
    let queued = QUEUE.try_send(Box::new(move || {
        let awaited = !sender.is_disconnected();
        if awaited {
            sender.send(work()).ok();
        }
        awaited
    }));
    let full = "too many handshakes and logins are waiting";
    let queued = queued.map_err(|_| io::Error::new(io::ErrorKind::WouldBlock, full));
    async move {
        queued?;
        receiver.into_recv_async().await.map_err(io::Error::other)
    }
}

/// Says which CPUs the cores take. The thread may have started before them.
pub(crate) fn keep_off(cpus: impl Iterator<Item = usize>) {
    *NEWLY_PINNED.lock().unwrap_or_else(PoisonError::into_inner) = Some(cpus.collect());
}

/// The thread starts with the one CPU of the core that has first asked for it. A refusal to change that, or the
/// priority, costs only latency.
fn work(jobs: &flume::Receiver<Job>) {
    if let Err(error) = sys::lower_priority(NICE_STEPS) {
        tracing::debug!(%error, "the thread for handshakes keeps its priority");
    }
    for job in jobs {
        let pinned = NEWLY_PINNED
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        if let Some(Err(error)) = pinned.map(|cpus| sys::run_beside(&cpus)) {
            tracing::debug!(%error, "the thread for handshakes keeps its CPUs");
        }
        // A yield gives up a whole time slice. If cancelled jobs cost one each, the retries of handshakes that have timed
        // out would keep the queue too long for any to succeed.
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

    /// Fields 19 and 41 of proc_pid_stat(5).
    fn nice_and_policy() -> (i32, i32) {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        let fields: Vec<&str> = stat.rsplit_once(") ").unwrap().1.split(' ').collect();
        (fields[16].parse().unwrap(), fields[38].parse().unwrap())
    }

    #[test]
    fn the_thread_gives_way_to_its_caller() {
        let (nice, _) = nice_and_policy();
        let found = block_on(on_crypto_thread(nice_and_policy)).unwrap();
        assert_eq!(found, ((nice + NICE_STEPS).min(19), libc::SCHED_BATCH));
    }

    #[test]
    fn a_pinned_thread_moves_to_the_spare_cpus_or_else_to_all() {
        let all = allowed_cpus();
        let moved = std::thread::spawn(move || {
            assert!(core_affinity::set_for_current(core_affinity::CoreId {
                id: all[0]
            }));
            sys::run_beside(&all).unwrap();
            assert_eq!(allowed_cpus(), all);
            sys::run_beside(&all[1..]).unwrap();
            assert_eq!(allowed_cpus(), all[..1]);
        });
        moved.join().unwrap();
    }
}
