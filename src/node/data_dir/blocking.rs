//! Work on files for the housekeeping thread. A disk may hang for minutes, and that thread must go on answering HTTP
//! and hearing signals. So another thread does the work.

/// Gives what comes of `work`. A caller that awaits each piece of work before the next one keeps their order. Not
/// cancel-safe: the work goes on if this is dropped, so only the end of the process may drop it.
pub(crate) async fn on_disk<O: Send + 'static>(work: impl FnOnce() -> O + Send + 'static) -> O {
    let done = tokio::task::spawn_blocking(work).await;
    done.expect("the work does not panic, and the runtime outlives its tasks")
}

/// A file whose disk hangs, for tests.
#[cfg(test)]
pub(crate) mod hung {
    use std::fs::{self, File};
    use std::path::PathBuf;
    use std::process::Command;
    use std::sync::mpsc::{Sender, channel};
    use std::thread::JoinHandle;
    use std::time::Duration;

    /// After this time the disk goes on by itself, so that a test whose own thread hangs fails.
    const HANG_MAX: Duration = Duration::from_secs(120);

    /// A named pipe: a writer can't open it before a reader has. Its flush fails then.
    pub(crate) struct Hung {
        release: Sender<()>,
        reader: JoinHandle<(bool, File)>,
    }

    impl Hung {
        pub(crate) fn at(path: PathBuf) -> Self {
            let _ = fs::remove_file(&path);
            assert!(
                Command::new("mkfifo")
                    .arg(&path)
                    .status()
                    .unwrap()
                    .success()
            );
            let (release, released) = channel();
            let reader = std::thread::spawn(move || {
                let is_released = released.recv_timeout(HANG_MAX).is_ok();
                (is_released, File::open(path).unwrap())
            });
            Self { release, reader }
        }

        /// Returns once a writer has opened the file. Panics if the caller's thread has hung with the disk.
        pub(crate) fn release(self) {
            let _ = self.release.send(());
            let (is_released, _) = self.reader.join().unwrap();
            assert!(is_released, "this thread has hung with the disk");
        }
    }
}
