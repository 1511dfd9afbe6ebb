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
