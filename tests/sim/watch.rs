//! What a checker may watch from outside: files that go, and where the simulation is.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use corelog_base::Monotonic;

use crate::disk::{Site, StoredFile};
use crate::executor::Sim;

/// A file that a process has asked to unlink, replace or shorten. The operation may have failed or been interrupted.
pub struct Removal {
    /// As it was before.
    pub file: StoredFile,
    pub site: Site,
}

pub(crate) type Watcher = Rc<dyn Fn(&Removal)>;

/// The time and the host of the task that was polled last, for log lines. Clones share it.
#[derive(Clone, Default)]
pub struct Whereabouts(Arc<[AtomicU64; 2]>);

impl Whereabouts {
    /// The time, and the index of the host.
    pub fn get(&self) -> (Monotonic, u64) {
        let [now, host] = self.0.each_ref().map(|word| word.load(Ordering::Relaxed));
        (Monotonic(now), host)
    }

    pub(crate) fn set(&self, now: Monotonic, host: usize) {
        self.0[0].store(now.0, Ordering::Relaxed);
        self.0[1].store(host as u64, Ordering::Relaxed);
    }
}

impl Sim {
    /// The caller must not have borrowed the world, because the watcher looks at it.
    pub(crate) fn tell_removals(&self, host: usize, removals: &[Removal]) {
        for removal in removals {
            if let Some(watcher) = self.0.with(|world| world.host(host).watcher.clone()) {
                watcher(removal);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use corelog_base::CoreId;
    use corelog_rt::{OpenMode, Shared};

    use crate::{Options, Sim};

    #[test]
    fn a_watcher_sees_the_bytes_that_go_and_a_snapshot_brings_them_back() {
        let sim = Sim::new(1, Options::default());
        let host = sim.add_host();
        let seen = Shared::new(Vec::new());
        let told = seen.clone();
        host.watch_removals(move |removal| {
            let first = removal.file.pages().next().map(|page| page[0]);
            told.with(|told| told.extend(first));
        });
        let rt = host.runtime(CoreId(0));
        let machine = host.clone();
        let snapshot = sim.block_on(&host, async move {
            rt.create_dir_all(Path::new("/d/e")).await.unwrap();
            for (path, byte) in [("/d/a", 1), ("/d/b", 2), ("/d/c", 3), ("/d/e/f", 4)] {
                rt.write_small(Path::new(path), vec![byte]).await.unwrap();
            }
            let snapshot = machine.disk(|disk| disk.snapshot());
            rt.remove_file(Path::new("/d/a")).await.unwrap();
            rt.write_small(Path::new("/d/b"), vec![9]).await.unwrap();
            let file = rt.open(Path::new("/d/c"), OpenMode::ReadWrite).await;
            file.unwrap().set_len(0).await.unwrap();
            rt.remove_dir_all(Path::new("/d/e")).await.unwrap();
            snapshot
        });
        assert_eq!(seen.with(|seen| seen.clone()), [1, 2, 3, 4]);
        host.disk(|disk| disk.restore(&snapshot));
        host.disk(|disk| disk.delete(Path::new("/d/a"))).unwrap();
        host.power_loss();
        let read = |path| host.disk(|disk| disk.peek(Path::new(path)));
        let found = ["/d/a", "/d/b", "/d/e/f"].map(read);
        assert_eq!(found, [None, Some(vec![2]), Some(vec![4])]);
        sim.shut_down();
    }
}
