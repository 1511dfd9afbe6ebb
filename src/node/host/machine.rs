//! What a node asks of its machine, beside what a [`Runtime`] offers.

use std::io;
use std::path::Path;

use corelog_broker::Broker;
use corelog_front::Door;
use corelog_front::audit::Audit;
use corelog_log::{JournalId, Scan};
use corelog_rt::backend::Boxed;
use corelog_rt::{BoxFuture, Runtime};

/// A process on a real host, or on a simulated one.
pub trait Machine {
    fn resources(&self) -> Resources;

    /// Another one after each boot.
    fn boot_id(&self) -> String;

    /// Runs `main` on each of [`Resources::cores`] cores. All of them start, or none.
    fn start_cores(&self, main: CoreMain) -> io::Result<()>;

    /// Takes the place of `audit.file`, which needs a real thread.
    fn audit_log(&self) -> Option<Audit> {
        None
    }

    /// The JSON at `sasl.oauth.jwks_url`, on a machine that has no HTTP to fetch it with.
    fn key_set(&self) -> Option<String> {
        None
    }

    /// The start has read the journals.
    fn on_scanned(&self, _scan: &Scan) {}

    /// All cores listen for clients from now on.
    fn on_serving(&self) {}

    /// Each `main` has ended. Waits until the cores are gone.
    fn join_cores(&self) {}

    /// Gives the files of these journals blocks of their own, if the file system shares any.
    fn unshare(&self, _dir: &Path, _journals: &[JournalId]) -> Boxed<()> {
        Box::pin(async {})
    }

    /// Waits until the node is asked to stop. Cancel-safe.
    fn stop_signal(&self) -> BoxFuture<'_, ()>;

    /// Replaces this process by a new one, as after a kill. Returns only if that fails.
    fn restart(&self) -> BoxFuture<'_, io::Error>;
}

/// All that one core does.
pub type CoreMain = Box<dyn Fn(Runtime, OnStart) -> Boxed<()> + Send + Sync>;

/// Is shown a core's broker once its replicas are started, and again with its listeners once they are open. The native
/// listener is the last. The simulator's checkers look into them.
pub type OnStart = Box<dyn Fn(&Broker, &[Door])>;

/// What a node may use.
#[derive(Clone, Copy, Debug)]
pub struct Resources {
    pub cores: u16,
    pub memory_bytes: u64,
    pub descriptors: u64,
    /// Open at a time, per core.
    pub segment_files_max: u32,
    /// Parcels that wait in one lane of the mesh; each is all that had gathered meanwhile.
    pub lane_parcels_max: usize,
}
