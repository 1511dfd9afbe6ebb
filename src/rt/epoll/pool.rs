//! A few threads that run blocking calls side by side. One starts with the pool, the others when jobs would wait.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use crate::sys;

/// So many calls of one pool are in the kernel at once.
pub(super) const THREADS_MAX: usize = crate::WRITES_MAX;
/// Jobs that wait for a thread; more are refused. The ring has the same bound.
const JOBS_MAX: usize = 1 << 20;

type Job = Box<dyn FnOnce() + Send>;

/// The core's end of a pool. Only a shutdown ever waits for a thread.
pub(super) struct Pool {
    name: String,
    shared: Arc<Shared>,
    threads: RefCell<Vec<JoinHandle<()>>>,
}

#[derive(Default)]
struct Shared {
    /// Never held while a job runs.
    queue: Mutex<Queue>,
    arrival: Condvar,
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    /// Threads that wait for a job.
    idle: usize,
    is_closed: bool,
}

impl Pool {
    pub(super) fn start(name: &str) -> io::Result<Self> {
        let pool = Self {
            name: name.to_owned(),
            shared: Arc::default(),
            threads: RefCell::default(),
        };
        pool.grow()?;
        Ok(pool)
    }

    /// Runs `call` on a thread, and gives `state` back with its result. If the future is dropped, the job keeps `state`
    /// until the call has returned. A call that has not started by then is not made.
    ///
    /// # Errors
    /// ENOBUFS if too many jobs wait, and after the shutdown.
    pub(super) fn run<S, T, C>(
        &self,
        mut state: S,
        call: C,
    ) -> impl Future<Output = (io::Result<T>, S)> + use<S, T, C>
    where
        S: Send + 'static,
        T: Send + 'static,
        C: FnOnce(&mut S) -> io::Result<T> + Send + 'static,
    {
        let (done, outcome) = flume::bounded(1);
        let queue = self.shared.lock();
        if queue.is_closed || queue.jobs.len() >= JOBS_MAX {
            let _ = done.send((Err(io::Error::from_raw_os_error(libc::ENOBUFS)), state));
        } else {
            let job = move || {
                if !done.is_disconnected() {
                    let result = call(&mut state);
                    // The future may have been dropped meanwhile.
                    let _ = done.send((result, state));
                }
            };
            self.push(queue, Box::new(job));
        }
        async move {
            let outcome = outcome.into_recv_async().await;
            outcome.expect("the threads run every job, and no job panics")
        }
    }

    /// Drops a value on a thread. After the shutdown it is dropped here.
    pub(super) fn discard(&self, value: impl Send + 'static) {
        let queue = self.shared.lock();
        if !queue.is_closed && queue.jobs.len() < JOBS_MAX {
            self.push(queue, Box::new(move || drop(value)));
        }
    }

    fn push(&self, mut queue: MutexGuard<'_, Queue>, job: Job) {
        queue.jobs.push_back(job);
        let has_thread = queue.idle >= queue.jobs.len();
        drop(queue);
        if has_thread {
            self.shared.arrival.notify_one();
        } else if self.threads.borrow().len() < THREADS_MAX
            && let Err(error) = self.grow()
        {
            // A container may limit threads. The job then waits for one of those that exist.
            tracing::debug!(%error, "cannot start another thread for the disk");
        }
    }

    fn grow(&self) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        let thread = std::thread::Builder::new().name(self.name.clone());
        let thread = thread.spawn(move || shared.work())?;
        self.threads.borrow_mut().push(thread);
        Ok(())
    }

    /// Takes no more jobs, and waits until those that were taken are done.
    pub(super) fn shutdown(&self) {
        self.shared.lock().is_closed = true;
        self.shared.arrival.notify_all();
        for thread in self.threads.take() {
            assert!(thread.join().is_ok(), "no job panics");
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.shutdown();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn work(&self) {
        // The thread has inherited the one CPU of its core, where a finished flush would wait for a busy core to pause.
        if let Err(error) = sys::run_beside(&[]) {
            tracing::debug!(%error, "a thread for the disk stays on the CPU of its core");
        }
        while let Some(job) = self.next() {
            job();
        }
    }

    /// None once the pool is closed and empty.
    fn next(&self) -> Option<Job> {
        let mut queue = self.lock();
        while queue.jobs.is_empty() && !queue.is_closed {
            queue.idle += 1;
            queue = self
                .arrival
                .wait(queue)
                .unwrap_or_else(PoisonError::into_inner);
            queue.idle -= 1;
        }
        queue.jobs.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::block_on;

    use super::*;

    /// Occupies every thread until the sender is dropped. Each job holds a clone of `buffer`.
    fn hang(pool: &Pool, buffer: &Arc<()>) -> (flume::Sender<()>, Vec<impl Future + use<>>) {
        let (release, hold) = flume::bounded::<()>(0);
        let (started, starts) = flume::unbounded();
        let jobs = (0..THREADS_MAX).map(|_| {
            let hold = hold.clone();
            let started = started.clone();
            pool.run(Arc::clone(buffer), move |_| {
                started.send(()).unwrap();
                Ok(hold.recv().is_err())
            })
        });
        let jobs = jobs.collect();
        assert_eq!(starts.iter().take(THREADS_MAX).count(), THREADS_MAX);
        (release, jobs)
    }

    #[test]
    fn a_dropped_job_keeps_its_buffer_until_its_call_returns() {
        let pool = Pool::start("test").unwrap();
        let buffer = Arc::new(());
        let (release, jobs) = hang(&pool, &buffer);
        drop(jobs);
        assert_eq!(Arc::strong_count(&buffer), 1 + THREADS_MAX);
        drop(release);
        pool.shutdown();
        assert_eq!(Arc::strong_count(&buffer), 1);
    }

    #[test]
    fn jobs_wait_for_a_thread_and_one_that_is_dropped_meanwhile_is_not_run() {
        let pool = Pool::start("test").unwrap();
        let (release, _jobs) = hang(&pool, &Arc::new(()));
        let (ran, runs) = flume::unbounded();
        let job = |number: u8| pool.run(ran.clone(), move |ran| Ok(ran.send(number).is_ok()));
        let dropped = job(1);
        let kept = job(2);
        assert_eq!(pool.threads.borrow().len(), THREADS_MAX);
        drop((dropped, release));
        assert!(block_on(kept).0.unwrap());
        pool.shutdown();
        assert_eq!(runs.try_iter().collect::<Vec<_>>(), [2]);
    }

    #[test]
    fn a_job_after_the_shutdown_is_refused_and_gives_its_buffer_back() {
        let pool = Pool::start("test").unwrap();
        pool.shutdown();
        let (result, buffer) = block_on(pool.run(7, |_| Ok(())));
        assert_eq!(result.unwrap_err().raw_os_error(), Some(libc::ENOBUFS));
        assert_eq!(buffer, 7);
    }
}
