//! Lets the housekeeping thread read and change the metadata's security entries through core 0.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_broker::Broker;
use corelog_cluster::{Image, PolicyRequest};
use tokio::sync::oneshot;

/// How many requests can wait for core 0.
const JOBS_MAX/*>QUEUED_REQUESTS_MAX*/: usize = 32;
/// How long the controller may take to commit a change.
const SET_WAIT_MAX/*>CHANGE_TIMEOUT*/: Duration = Duration::from_secs(5);

/// A copy of the metadata's security entries, by key.
pub(super) type Values/*>SecurityEntryMap*/ = BTreeMap<String, Vec<u8>>;

/// An operation on the metadata's security entries, which core 0 runs.
pub(super) enum Job/*>EntriesRequest*/ {
    /// Reads this node's entries, which may be stale.
    Read/*>ReadLocal*/,
    /// Reads the entries after the controller quorum has confirmed that they are current.
    Confirm/*>ReadConfirmed*/,
    /// Commits a change through the controller, then reads the entries.
    Change(PolicyRequest),
}

/// A request, and the channel for its reply.
type Asked/*>QueuedRequest*/ = (Job, oneshot::Sender<Result<Values, String>>);

/// Sends requests about the metadata's security entries to core 0. Clones share the channel.
#[derive(Clone)]
pub(super) struct Entries/*>SecurityEntriesHandle*/ {
    sender: flume::Sender<Asked>,
    receiver: flume::Receiver<Asked>,
}

impl Entries {
    pub(super) fn new() -> Self {
        let (sender, receiver) = flume::bounded(JOBS_MAX);
        Self { sender, receiver }
    }

    /// Runs a request on core 0, and returns all entries afterwards. It waits until the node has
    /// registered. A change that fails or is cancelled may still be committed.
    pub(super) async fn ask/*>request*/(&self, request: Job) -> Result<Values, String> {
        let (reply_sender, reply) = oneshot::channel();
        // The send can't fail, because `self` holds a receiver.
        let _ = self.sender.send_async((request, reply_sender)).await;
        reply.await.map_err(|_| "it is stopping")?
    }

    /// Spawns the task that runs the requests. Core 0 calls it once it has the metadata.
    pub(super) fn run_on_core/*>spawn_worker*/(&self, broker: &Broker) {
        let requests = self.receiver.clone();
        let task_broker = broker.clone();
        broker.runtime().spawn(async move {
            while let Ok((request, reply_sender)) = requests.recv_async().await {
                // Skip a request whose caller has stopped waiting.
                if !reply_sender.is_closed() {
                    let _ = reply_sender.send(run(&task_broker, request).await);
                }
            }
        });
    }
}

/// Runs one request on core 0, and returns all entries afterwards.
async fn run/*>execute_request*/(broker: &Broker, request: Job) -> Result<Values, String> {
    match request {
        Job::Confirm if !broker.confirm_metadata().await => {
            return Err("it reaches no controller quorum".into());
        }
        Job::Read | Job::Confirm => {}
        Job::Change(request) => {
            for outcome in broker.change_policy(request, SET_WAIT_MAX).await {
                outcome.map_err(|error| error.to_string())?;
            }
        }
    }
    Ok(broker.image(values))
}

/// Copies all security entries out of the metadata.
fn values/*>copy_entries*/(image: &Image) -> Values {
    let entries = image.security_entries().with_prefix("");
    entries.map(|(key, value)| (key.to_owned(), value.to_vec()))
        .collect()
}
