//! What the harnesses of the real runtimes share, in tests.

use std::any::Any;
use std::fs;
use std::future::Future;
use std::io::ErrorKind;
use std::os::unix::process::ExitStatusExt;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::mpsc;

use corelog_base::CoreId;
use futures_lite::FutureExt;

use crate::conformance::Harness;
use crate::{AlignedBuf, CorePlan, OpenMode, Options, Runtime, RuntimeKind, start, sys};

/// The harness of the three real runtimes.
pub(crate) struct RealHost {
    kind: RuntimeKind,
    options: Options,
    folder: tempfile::TempDir,
}

impl RealHost {
    pub(crate) fn new(kind: RuntimeKind, options: Options) -> Self {
        let folder = scratch();
        Self {
            kind,
            options,
            folder,
        }
    }
}

impl Harness for RealHost {
    fn run<F, Fut>(&self, cores: u16, main: F)
    where
        F: Fn(Runtime) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ()> + 'static,
    {
        // The first panic of a main future is brought over to the thread of the test.
        let (caught, panics) = mpsc::channel();
        let main = move |rt| {
            let main = main(rt);
            let caught = caught.clone();
            async move {
                if let Err(panic) = AssertUnwindSafe(main).catch_unwind().await {
                    caught.send(panic).unwrap();
                }
            }
        };
        start(self.kind, plans(cores), self.options, main)
            .unwrap()
            .join();
        if let Ok(panic) = panics.try_recv() {
            resume_unwind(panic);
        }
    }

    fn folder(&self) -> PathBuf {
        self.folder.path().join("files")
    }

    /// Needs a process of its own.
    fn exhaust_descriptors(_: &Runtime) -> Box<dyn Any> {
        sys::lower_descriptor_limit(256).unwrap();
        let mut held = Vec::new();
        while let Ok(file) = fs::File::open("/dev/null") {
            held.push(file);
        }
        Box::new(held)
    }
}

/// Pinned to the CPUs in turn.
fn plans(cores: u16) -> Vec<CorePlan> {
    let cpus = crate::allowed_cpus();
    (0..cores)
        .map(|core| CorePlan {
            core: CoreId(core),
            cpu: Some(cpus[usize::from(core) % cpus.len()]),
        })
        .collect()
}

/// An empty folder on the disk that holds the build: a temporary file system may be in memory.
pub(crate) fn scratch() -> tempfile::TempDir {
    let program = std::env::current_exe().unwrap();
    tempfile::tempdir_in(program.parent().unwrap()).unwrap()
}

/// The kernel cuts a write at the limit of a file's size, and refuses the next one. The first part
/// is written, the second is tried, and its failure is told. Needs a process of its own.
pub(crate) fn a_short_write_is_continued_and_its_failure_told(harness: &impl Harness) {
    sys::limit_file_bytes(2 * 4096).unwrap();
    let path = harness.folder().join("short");
    harness.run(1, move |rt| {
        let path = path.clone();
        async move {
            rt.create_dir_all(path.parent().unwrap()).await.unwrap();
            let file = rt.open(&path, OpenMode::CreateNew).await.unwrap();
            let mut buf = AlignedBuf::with_capacity(4 * 4096);
            buf.set_len(4 * 4096);
            let (result, buf) = file.commit(buf, 0).await;
            assert_eq!(result.unwrap_err().kind(), ErrorKind::FileTooLarge);
            assert_eq!(file.bytes().await.unwrap(), 2 * 4096);
            let (result, _) = file.write(buf, 0).await;
            assert_eq!(result.unwrap_err().kind(), ErrorKind::FileTooLarge);
            // What fits is written as ever.
            let mut small = AlignedBuf::with_capacity(4096);
            small.set_len(4096);
            file.commit(small, 4096).await.0.unwrap();
        }
    });
}

const MARK: &str = "CORELOG_TEST_ALONE";

/// Runs one test of this binary in a process of its own: calls `test` in the child. None there,
/// what became of the child in the parent.
fn in_child(name: &str, test: impl FnOnce()) -> Option<Output> {
    if std::env::var_os(MARK).is_some() {
        test();
        return None;
    }
    let child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", name, "--nocapture"])
        .env(MARK, "1")
        .output();
    Some(child.unwrap())
}

fn text(child: &Output) -> String {
    let out = String::from_utf8_lossy(&child.stdout);
    format!("{out}\n{}", String::from_utf8_lossy(&child.stderr))
}

/// A test that needs a process of its own and passes there.
pub(crate) fn alone(name: &str, test: impl FnOnce()) {
    if let Some(child) = in_child(name, test) {
        assert!(child.status.success(), "{}", text(&child));
        assert!(text(&child).contains("1 passed"), "the name is wrong");
    }
}

/// A test that ends its process with an abort, and says why.
pub(crate) fn aborts(name: &str, test: impl FnOnce()) {
    if let Some(child) = in_child(name, test) {
        assert_eq!(
            child.status.signal(),
            Some(libc::SIGABRT),
            "{}",
            text(&child)
        );
        assert!(
            text(&child).contains("ends the process"),
            "{}",
            text(&child)
        );
    }
}
