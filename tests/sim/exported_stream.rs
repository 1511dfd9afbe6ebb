//! Simulated sockets on their way from one core to another.
//!
//! A message between cores must be `Send`, and a simulated stream is not. All cores of a simulation
//! run on one thread, so the stream waits in a table of that thread, and only its key travels.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use crate::stream::SimStream;

thread_local! {
    /// The streams that are exported and not imported yet, by key.
    static EXPORTED: RefCell<BTreeMap<u64, SimStream>> = const { RefCell::new(BTreeMap::new()) };
    static LAST_KEY: Cell<u64> = const { Cell::new(0) };
}

/// The key of an exported stream. It keeps the connection open, like a duplicated descriptor.
pub(crate) struct ExportedStream(u64);

impl ExportedStream {
    pub(crate) fn new(stream: SimStream) -> Self {
        let key = LAST_KEY.get() + 1;
        LAST_KEY.set(key);
        EXPORTED.with_borrow_mut(|exported| exported.insert(key, stream));
        Self(key)
    }

    pub(crate) fn into_stream(self) -> SimStream {
        self.take().expect("a simulation stays on its thread")
    }

    /// Removes the stream from the table. Returns `None` if it was removed before, or if the thread
    /// is ending.
    fn take(&self) -> Option<SimStream> {
        let removed = EXPORTED.try_with(|exported| exported.borrow_mut().remove(&self.0));
        removed.ok().flatten()
    }
}

impl Drop for ExportedStream {
    fn drop(&mut self) {
        drop(self.take());
    }
}
