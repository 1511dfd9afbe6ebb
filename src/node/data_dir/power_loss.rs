//! Whether the machine may have lost power while this node ran.
//!
//! A file `boot` in the data directory names the boot of the machine under which the node runs. It is there
//! from before the log opens until a planned stop. A start that finds it under another boot comes after a loss
//! of power, or of the kernel: what was written and not flushed may be gone.
//!
//! The file then names the earlier boot until all copies of partitions here are whole again. So the next start
//! hears of the loss too, if this process is killed before.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use tokio::task::{JoinHandle, spawn_blocking};

use crate::data_dir::blocking::on_disk;

const NAME: &str = "boot";
/// Another one after each boot. Containers are told that of their machine.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

pub(crate) struct Power {
    path: PathBuf,
    /// The present boot.
    boot: String,
    was_lost: bool,
    /// The write that says that the loss is made up for.
    writing: Option<JoinHandle<()>>,
}

impl Power {
    /// Durable when it returns.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub(crate) fn look(dir: &Path) -> io::Result<Self> {
        // Where nobody says, each start is taken for one under another boot.
        let boot = fs::read_to_string(BOOT_ID);
        let boot = boot.unwrap_or_else(|_| format!("{:016x}", corelog_base::entropy()));
        Self::under(boot.trim(), dir)
    }

    fn under(boot: &str, dir: &Path) -> io::Result<Self> {
        let path = dir.join(NAME);
        let before = match fs::read(&path) {
            Ok(before) => Some(before),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let power = Self {
            path,
            boot: boot.to_owned(),
            was_lost: before.as_ref().is_some_and(|b| b != boot.as_bytes()),
            writing: None,
        };
        if before.is_none()
            && let Err(error) = write(&power.path, boot)
        {
            // A part of it would be taken for another boot's name.
            let _ = fs::remove_file(&power.path);
            return Err(error);
        }
        // The process before may have been killed before it had flushed the name.
        File::open(dir)?.sync_all()?;
        Ok(power)
    }

    /// Until all copies are whole.
    pub(crate) fn was_lost(&self) -> bool {
        self.was_lost
    }

    /// All copies are whole. Another thread writes that. If it cannot, the next start takes them for less.
    pub(crate) fn is_made_up_for(&mut self) {
        if std::mem::take(&mut self.was_lost) {
            let (path, boot) = (self.path.clone(), self.boot.clone());
            self.writing = Some(spawn_blocking(move || {
                if let Err(error) = write(&path, &boot) {
                    tracing::warn!("write {}: {error}", path.display());
                }
            }));
        }
    }

    async fn written(&mut self) {
        if let Some(writing) = self.writing.take() {
            writing.await.expect("the write does not panic");
        }
    }

    /// All logs are flushed and closed.
    pub(crate) async fn end(mut self) {
        // A write that came later would make the file again.
        self.written().await;
        let path = self.path.clone();
        if !self.was_lost
            && let Err(error) = on_disk(|| fs::remove_file(path)).await
        {
            tracing::warn!("remove {}: {error}", self.path.display());
        }
    }
}

/// A part of the name is another boot's, too.
fn write(path: &Path, boot: &str) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(boot.as_bytes())?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::blocking::hung::Hung;

    #[tokio::test]
    async fn a_loss_is_known_until_it_is_made_up_for() {
        let dir = tempfile::tempdir().unwrap();
        let start = |boot| Power::under(boot, dir.path()).unwrap();
        assert!(!start("a").was_lost(), "the first start");
        assert!(!start("a").was_lost(), "killed");
        start("a").end().await;
        assert!(!start("b").was_lost(), "stopped");
        assert!(start("c").was_lost(), "without power");
        assert!(start("c").was_lost(), "killed before the copies were whole");
        start("c").end().await;
        assert!(start("c").was_lost(), "stopped before that");
        let mut power = start("c");
        power.is_made_up_for();
        power.written().await;
        assert!(!power.was_lost() && !start("c").was_lost());
        power.end().await;
        assert!(!start("d").was_lost());
        fs::write(dir.path().join(NAME), "").unwrap();
        assert!(start("d").was_lost(), "cut short");
    }

    #[tokio::test]
    async fn a_disk_that_hangs_does_not_hold_the_thread() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(NAME);
        Power::under("a", dir.path()).unwrap();
        let mut power = Power::under("b", dir.path()).unwrap();
        let hung = Hung::at(path.clone());
        power.is_made_up_for();
        hung.release();
        power.end().await;
        assert!(!path.exists());
    }
}
