//! Helpers for the tests of a log on a real file system.

use std::future::Future;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Once, mpsc};

use bytes::Bytes;
pub(crate) use corelog_barelog::{GROUP, TOPIC};
use corelog_base::{CoreId, EntryKind, LogEntry, LogIndex, Offset, PartitionIndex, Term};
use corelog_log::{JournalOptions, LogOptions};
use corelog_rt::{CorePlan, Runtime};

pub(crate) const PARTITION: PartitionIndex = PartitionIndex(2);

/// Also writes each panic's message past the test harness. A panic on a core aborts the process,
/// and the output that the harness has captured is lost.
fn print_panics_at_once() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let _ = writeln!(std::io::stderr(), "{panic}");
            previous(panic);
        }));
    });
}

/// Runs `body` on one core of the io_uring runtime, with a new temporary directory.
pub(crate) fn in_temp_dir<F: Future<Output = ()> + 'static>(
    body: impl Fn(Runtime, PathBuf) -> F + Send + Sync + 'static,
) {
    print_panics_at_once();
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let path = dir.path().to_path_buf();

    let (sender, receiver) = mpsc::channel();
    let plan = CorePlan { core: CoreId(0), cpu: None };
    let cores = corelog_rt::start(
        corelog_rt::RuntimeKind::Ring,
        vec![plan],
        Default::default(),
        move |rt| {
            let body = body(rt, path.clone());
            let sender = sender.clone();
            async move {
                body.await;
                sender.send(()).unwrap();
            }
        },
    );

    cores.expect("io_uring is allowed here").join();
    receiver.recv().expect("the test body ran to completion");
}

/// Runs `body` in simulated time on a simulated disk, for assertions about time or free space.
pub(crate) fn in_simulation<F: Future<Output = ()> + 'static>(
    body: impl FnOnce(Runtime, PathBuf) -> F,
) {
    let sim = corelog_sim::Sim::new(1, corelog_sim::SimOptions::default());
    let host = sim.add_host();
    sim.block_on(&host, body(host.runtime(CoreId(0)), "/data".into()));
    sim.shut_down();
}

/// Sleeps between two polls of a condition.
pub(crate) async fn poll_pause(rt: &Runtime) {
    rt.sleep(std::time::Duration::from_millis(1)).await;
}

/// Returns log options with small journal files, and settle cycles of `settle_bytes`.
pub(crate) fn options(dir: &Path, settle_bytes: u64) -> LogOptions {
    LogOptions {
        dir: dir.to_path_buf(),
        journal: JournalOptions {
            file_bytes: 2 << 20,
            files_max: 4,
            prewrite_bytes: 1 << 20,
            ..JournalOptions::default()
        },
        disk_reserve_bytes: 0,
        settle_bytes,
        ..LogOptions::default()
    }
}

/// Returns the directory of the segments of [`GROUP`] in a data directory.
pub(crate) fn partition_dir(dir: &Path) -> PathBuf {
    dir.join("topics").join(TOPIC.to_string()).join(PARTITION.to_string())
}

/// Builds the batch entry at `index` in term 1, for a log in which every entry has `record_count`
/// records. `build_batch` gets the base offset.
pub(crate) fn batch_entry(
    index: u64,
    record_count: i64,
    build_batch: impl FnOnce(i64) -> Bytes,
) -> LogEntry {
    let base_offset = (index - 1) as i64 * record_count;
    LogEntry {
        index: LogIndex(index),
        term: Term(1),
        kind: EntryKind::Batch,
        base_offset: Offset(base_offset),
        next_offset: Offset(base_offset + record_count),
        data: build_batch(base_offset),
    }
}
