//! Detects that the machine may have lost power while this node was running.
//!
//! The file `boot` in the data directory holds the machine's boot id. It exists from before the log
//! opens until a clean shutdown. If a start finds another boot id there, the machine has lost power
//! or its kernel has crashed, and unflushed writes may be gone.
//!
//! The file then keeps the earlier boot id until all local replicas are repaired. So the next start
//! detects the loss too, if this process is killed before that.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use corelog_rt::{Runtime, Task};

/// The file in the data directory that holds the boot id while the node runs.
const FILE_NAME: &str = "boot";

/// The `boot` file, which shows the next start whether the machine went down under the running
/// node.
pub struct PowerLossMarker {
    path: PathBuf,
    /// The id of the machine's current boot.
    boot_id: String,
    /// Whether a power loss was detected, and the replicas are not yet repaired.
    has_unrepaired_loss: bool,
    /// Whether the previous process has left the file behind.
    was_left_behind: bool,
    /// The background write of the current boot id, which records that the loss is repaired.
    write_task: Option<Task<()>>,
    /// Whether the write of the current boot id has yet to be started or retried.
    is_write_due: Rc<Cell<bool>>,
}

impl PowerLossMarker {
    /// Compares the stored boot id with the current one, or durably stores the current one if the
    /// file doesn't exist.
    ///
    /// A truncated file, or a system without a boot id, counts as another boot. Containers have the
    /// boot id of their machine.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub async fn open(rt: &Runtime, boot_id: &str, dir: &Path) -> io::Result<Self> {
        let path = dir.join(FILE_NAME);
        let stored_id = match rt.read_small(&path).await {
            Ok(stored_id) => Some(stored_id),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };

        let was_lost = stored_id.as_ref().is_some_and(|b| b != boot_id.as_bytes());
        let marker = Self {
            path,
            boot_id: boot_id.to_owned(),
            has_unrepaired_loss: was_lost,
            was_left_behind: stored_id.is_some(),
            write_task: None,
            is_write_due: Rc::new(Cell::new(was_lost)),
        };

        if stored_id.is_none() {
            rt.write_small(&marker.path, boot_id.into()).await?;
        }
        // The previous process may have been killed before it synced the directory entry.
        rt.sync_dir(dir).await?;
        Ok(marker)
    }

    /// Returns whether a power loss was detected, and the replicas are not yet repaired.
    pub fn has_unrepaired_loss(&self) -> bool {
        self.has_unrepaired_loss
    }

    /// Returns whether the previous process has ended without a clean shutdown, or before the
    /// repair of a power loss.
    pub fn was_left_behind(&self) -> bool {
        self.was_left_behind
    }

    /// Records that all replicas are repaired, by writing the current boot id in the background.
    ///
    /// If the write fails, as on a full disk, the next call retries it.
    pub fn mark_repaired(&mut self, rt: &Runtime) {
        let is_first_attempt = std::mem::take(&mut self.has_unrepaired_loss);
        if self.is_write_due.take() {
            let path = self.path.clone();
            let is_due = Rc::clone(&self.is_write_due);
            let write = rt.write_small(&path, self.boot_id.clone().into());

            self.write_task = Some(Task::spawn(rt, async move |_| {
                let failure = write.await.err();
                is_due.set(failure.is_some());
                if let Some(error) = failure.filter(|_| is_first_attempt) {
                    tracing::warn!("write {}: {error}", path.display());
                }
            }));
        }
    }

    /// Waits for the background write, if one was started.
    async fn wait_for_write(&mut self) {
        if let Some(writing) = self.write_task.take() {
            writing.await;
        }
    }

    /// Removes the file, unless a power loss is still unrepaired. All logs must be flushed and
    /// closed.
    pub async fn mark_clean_shutdown(mut self, rt: &Runtime) {
        // A write that finished after the removal would recreate the file.
        self.wait_for_write().await;
        if self.has_unrepaired_loss {
            return;
        }

        // Without the sync, a later power loss could bring the file back.
        let removal = async {
            rt.remove_file(&self.path).await?;
            let dir = self.path.parent().expect("the file is in a directory");
            rt.sync_dir(dir).await
        };
        if let Err(error) = removal.await {
            tracing::warn!("remove {}: {error}", self.path.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::HangingFile;

    #[tokio::test(flavor = "local")]
    async fn a_power_loss_is_remembered_until_it_is_repaired() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let start = async |boot| PowerLossMarker::open(rt, boot, dir.path()).await.unwrap();

        assert!(!start("a").await.has_unrepaired_loss(), "the first start");
        assert!(!start("a").await.has_unrepaired_loss(), "killed");

        start("a").await.mark_clean_shutdown(rt).await;
        assert!(!start("b").await.has_unrepaired_loss(), "stopped");

        assert!(start("c").await.has_unrepaired_loss(), "without power");
        assert!(start("c").await.has_unrepaired_loss(), "killed before the replicas were repaired");

        start("c").await.mark_clean_shutdown(rt).await;
        assert!(start("c").await.has_unrepaired_loss(), "stopped before that");

        let mut marker = start("c").await;
        // A directory in the place of the temporary file makes the write fail.
        let obstacle = dir.path().join("boot.tmp");
        std::fs::create_dir(&obstacle).unwrap();
        marker.mark_repaired(rt);
        marker.wait_for_write().await;
        assert!(start("c").await.has_unrepaired_loss(), "the write has failed");

        std::fs::remove_dir(&obstacle).unwrap();
        marker.mark_repaired(rt);
        marker.wait_for_write().await;
        assert!(!marker.has_unrepaired_loss() && !start("c").await.has_unrepaired_loss());

        marker.mark_clean_shutdown(rt).await;
        assert!(!start("d").await.has_unrepaired_loss());

        std::fs::write(dir.path().join(FILE_NAME), "").unwrap();
        assert!(start("d").await.has_unrepaired_loss(), "cut short");
    }

    #[tokio::test(flavor = "local")]
    async fn a_disk_that_hangs_does_not_hold_the_thread() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE_NAME);
        PowerLossMarker::open(rt, "a", dir.path()).await.unwrap();
        let mut marker = PowerLossMarker::open(rt, "b", dir.path()).await.unwrap();

        let hung = HangingFile::create(path.with_extension("tmp"));
        marker.mark_repaired(rt);
        hung.release();

        marker.mark_clean_shutdown(rt).await;
        assert!(!path.exists());
    }
}
