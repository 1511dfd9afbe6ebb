//! The interface from a node to its machine, for everything that a [`Runtime`] doesn't cover.

use std::io;
use std::path::Path;
use std::rc::Rc;

use corelog_broker::Broker;
use corelog_data_dir::blocking::run_blocking;
use corelog_data_dir::original::FileIdentity;
use corelog_front::ClientListener;
use corelog_front::audit::AuditLog;
use corelog_log::{JournalId, RecoveryScan};
use corelog_rt::backend::Boxed;
use corelog_rt::{BoxFuture, Runtime};
use corelog_tier::BucketConnector;

/// The services that a node needs from its process and its host, which may be real or simulated.
pub trait Machine {
    fn resources(&self) -> MachineResources;

    /// Returns an id that changes with each boot of the host.
    fn boot_id(&self) -> String;

    /// Returns the name that all nodes on this host share, if it is known.
    fn name(&self) -> Option<String> {
        None
    }

    /// Returns what distinguishes a file from its copies. By default, the real file system has it.
    fn file_identity(&self, path: &Path) -> Boxed<io::Result<FileIdentity>> {
        let path = path.to_owned();
        Box::pin(run_blocking(move || FileIdentity::read(&path)))
    }

    /// Runs `main` on each of the [`MachineResources::cores`] cores. Either all of them start, or
    /// none does.
    fn start_cores(&self, main: CoreMain) -> io::Result<()>;

    /// Returns an audit log to use instead of `audit.file`, whose writer needs a real thread.
    fn audit_log(&self) -> Option<AuditLog> {
        None
    }

    /// Returns the JSON key set of `sasl.oauth.jwks_url`, if this machine can't fetch it over HTTP.
    fn key_set(&self) -> Option<String> {
        None
    }

    /// Called when startup has scanned the journals.
    fn on_scanned(&self, _scan: &RecoveryScan) {}

    /// Called when all cores have begun to listen for clients.
    fn on_serving(&self) {}

    /// Waits until the cores have exited. Called after each `main` has returned.
    fn join_cores(&self) {}

    /// Gives the files of these journals their own disk blocks, if the file system shares any with
    /// other files.
    fn unshare_journal_blocks(&self, _dir: &Path, _journals: &[JournalId]) -> Boxed<()> {
        Box::pin(async {})
    }

    /// Waits until the node receives a request to stop. Cancel-safe.
    fn stop_signal(&self) -> BoxFuture<'_, ()>;

    /// Replaces this process by a new one, as after a kill. Returns only if that fails.
    fn restart(&self) -> BoxFuture<'_, io::Error>;
}

/// The main function of a core. The machine gives it the core's access to buckets.
pub type CoreMain =
    Box<dyn Fn(Runtime, CoreStartHook, Rc<dyn BucketConnector>) -> Boxed<()> + Send + Sync>;

/// A callback through which the simulator's checkers get access to a core's broker. It is called
/// when the replicas have started, and again with the listeners when these are open. The native
/// listener comes last.
pub type CoreStartHook = Box<dyn Fn(&Broker, &[ClientListener])>;

/// The cores, memory and file descriptors that a node may use.
#[derive(Clone, Copy, Debug)]
pub struct MachineResources {
    pub cores: u16,
    pub memory_bytes: u64,
    /// The memory below which the default budgets should stay. No start is refused for it.
    pub preferred_memory_bytes: u64,
    /// The process's limit on file descriptors.
    pub descriptors: u64,
    /// The maximum number of open segment files per core.
    pub segment_files_max: u32,
    /// The maximum number of parcels that wait in one mesh channel. A parcel holds all messages
    /// that have accumulated since the previous one.
    pub mesh_channel_capacity: usize,
}
