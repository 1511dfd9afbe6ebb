//! A hanging disk, for the tests of this crate and of those above it.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

/// The time after which the file unblocks by itself, so that a blocked test fails and doesn't
/// hang.
const HANG_MAX: Duration = Duration::from_secs(120);

/// A file that blocks its writer until it is released.
///
/// It is a named pipe, which a writer can't open before a reader has. The writer's fsync then
/// fails.
pub struct HangingFile {
    release: Sender<()>,
    /// The thread that opens the pipe. It returns whether it was released in time, and the open
    /// pipe.
    reader: JoinHandle<(bool, File)>,
}

impl HangingFile {
    /// Replaces the file at `path` with a named pipe.
    pub fn create(path: PathBuf) -> Self {
        let _ = fs::remove_file(&path);
        assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());

        let (release, released) = channel();
        let reader = std::thread::spawn(move || {
            let is_released = released.recv_timeout(HANG_MAX).is_ok();
            (is_released, File::open(path).unwrap())
        });
        Self { release, reader }
    }

    /// Unblocks the file, and waits until a writer has opened it.
    ///
    /// Panics if the file has already timed out, which means that it has blocked the caller's
    /// thread.
    pub fn release(self) {
        let _ = self.release.send(());
        let (is_released, _) = self.reader.join().unwrap();
        assert!(is_released, "the hanging file has blocked this thread");
    }
}
