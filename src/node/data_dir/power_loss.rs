//! Whether the machine may have lost power while this node ran.
//!
//! A file `boot` in the data directory names the boot of the machine under which the node runs. It is there
//! from before the log opens until a planned stop. A start that finds it under another boot comes after a loss
//! of power, or of the kernel: what was written and not flushed may be gone.
//!
//! The file then names the earlier boot until all copies of partitions here are whole again. So the next start
//! hears of the loss too, if this process is killed before.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use corelog_rt::{Runtime, Task};

const NAME: &str = "boot";

pub(crate) struct Power {
    path: PathBuf,
    /// The present boot.
    boot: String,
    was_lost: bool,
    /// The write that says that the loss is made up for.
    writing: Option<Task<()>>,
    /// That write is to be started, for the first time or again.
    is_due: Rc<Cell<bool>>,
}

impl Power {
    /// Durable when it returns.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub(crate) async fn under(rt: &Runtime, boot: &str, dir: &Path) -> io::Result<Self> {
        let path = dir.join(NAME);
        let before = match rt.read_small(&path).await {
            Ok(before) => Some(before),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let was_lost = before.as_ref().is_some_and(|b| b != boot.as_bytes());
        let power = Self {
            path,
            boot: boot.to_owned(),
            was_lost,
            writing: None,
            is_due: Rc::new(Cell::new(was_lost)),
        };
        if before.is_none() {
            rt.write_small(&power.path, boot.into()).await?;
        }
        // The process before may have been killed before it had flushed the name.
        rt.sync_dir(dir).await?;
        Ok(power)
    }

    /// Until all copies are whole.
    pub(crate) fn was_lost(&self) -> bool {
        self.was_lost
    }

    /// All copies are whole. Another task writes that. If it fails, as on a full disk, the next call tries again.
    pub(crate) fn is_made_up_for(&mut self, rt: &Runtime) {
        let is_first = std::mem::take(&mut self.was_lost);
        if self.is_due.take() {
            let path = self.path.clone();
            let is_due = Rc::clone(&self.is_due);
            let written = rt.write_small(&path, self.boot.clone().into());
            self.writing = Some(Task::spawn(rt, async move |_| {
                let failure = written.await.err();
                is_due.set(failure.is_some());
                if let Some(error) = failure.filter(|_| is_first) {
                    tracing::warn!("write {}: {error}", path.display());
                }
            }));
        }
    }

    async fn written(&mut self) {
        if let Some(writing) = self.writing.take() {
            writing.await;
        }
    }

    /// All logs are flushed and closed.
    pub(crate) async fn end(mut self, rt: &Runtime) {
        // A write that came later would make the file again.
        self.written().await;
        if !self.was_lost
            && let Err(error) = rt.remove_file(&self.path).await
        {
            tracing::warn!("remove {}: {error}", self.path.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::blocking::hung::Hung;

    #[tokio::test(flavor = "local")]
    async fn a_loss_is_known_until_it_is_made_up_for() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let start = async |boot| Power::under(rt, boot, dir.path()).await.unwrap();
        assert!(!start("a").await.was_lost(), "the first start");
        assert!(!start("a").await.was_lost(), "killed");
        start("a").await.end(rt).await;
        assert!(!start("b").await.was_lost(), "stopped");
        assert!(start("c").await.was_lost(), "without power");
        assert!(
            start("c").await.was_lost(),
            "killed before the copies were whole"
        );
        start("c").await.end(rt).await;
        assert!(start("c").await.was_lost(), "stopped before that");
        let mut power = start("c").await;
        let in_the_way = dir.path().join("boot.tmp");
        std::fs::create_dir(&in_the_way).unwrap();
        power.is_made_up_for(rt);
        power.written().await;
        assert!(start("c").await.was_lost(), "the write has failed");
        std::fs::remove_dir(&in_the_way).unwrap();
        power.is_made_up_for(rt);
        power.written().await;
        assert!(!power.was_lost() && !start("c").await.was_lost());
        power.end(rt).await;
        assert!(!start("d").await.was_lost());
        std::fs::write(dir.path().join(NAME), "").unwrap();
        assert!(start("d").await.was_lost(), "cut short");
    }

    #[tokio::test(flavor = "local")]
    async fn a_disk_that_hangs_does_not_hold_the_thread() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(NAME);
        Power::under(rt, "a", dir.path()).await.unwrap();
        let mut power = Power::under(rt, "b", dir.path()).await.unwrap();
        let hung = Hung::at(path.with_extension("tmp"));
        power.is_made_up_for(rt);
        hung.release();
        power.end(rt).await;
        assert!(!path.exists());
    }
}
