//! Lets the housekeeping thread read and change the metadata's security entries through core 0.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_broker::Broker;
use corelog_cluster::{MetadataImage, PolicyRequest};
use tokio::sync::oneshot;

/// How many requests can wait for core 0.
const QUEUED_REQUESTS_MAX: usize = 32;
/// How long the controller may take to commit a change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// A copy of the metadata's security entries, by key.
pub(super) type SecurityEntryMap = BTreeMap<String, Vec<u8>>;

/// An operation on the metadata's security entries, which core 0 runs.
pub(super) enum EntriesRequest {
    /// Reads this node's entries, which may be stale.
    ReadLocal,
    /// Reads the entries after the controller quorum has confirmed that they are current.
    ReadConfirmed,
    /// Commits a change through the controller, then reads the entries.
    Change(PolicyRequest),
}

/// A request, and the channel for its reply.
type QueuedRequest = (EntriesRequest, oneshot::Sender<Result<SecurityEntryMap, String>>);

/// Sends requests about the metadata's security entries to core 0. Clones share the channel.
#[derive(Clone)]
pub(super) struct SecurityEntriesHandle {
    sender: flume::Sender<QueuedRequest>,
    receiver: flume::Receiver<QueuedRequest>,
}

impl SecurityEntriesHandle {
    pub(super) fn new() -> Self {
        let (sender, receiver) = flume::bounded(QUEUED_REQUESTS_MAX);
        Self { sender, receiver }
    }

    /// Runs a request on core 0, and returns all entries afterwards. It waits until the node has
    /// registered. A change that fails or is cancelled may still be committed.
    pub(super) async fn request(
        &self,
        request: EntriesRequest,
    ) -> Result<SecurityEntryMap, String> {
        let (reply_sender, reply) = oneshot::channel();
        // The send can't fail, because `self` holds a receiver.
        let _ = self.sender.send_async((request, reply_sender)).await;
        reply.await.map_err(|_| "it is stopping")?
    }

    /// Spawns the task that runs the requests. Core 0 calls it once it has the metadata.
    pub(super) fn spawn_worker(&self, broker: &Broker) {
        let requests = self.receiver.clone();
        let task_broker = broker.clone();
        broker.runtime().spawn(async move {
            while let Ok((request, reply_sender)) = requests.recv_async().await {
                // Skip a request whose caller has stopped waiting.
                if !reply_sender.is_closed() {
                    let _ = reply_sender.send(execute_request(&task_broker, request).await);
                }
            }
        });
    }
}

/// Runs one request on core 0, and returns all entries afterwards.
async fn execute_request(
    broker: &Broker,
    request: EntriesRequest,
) -> Result<SecurityEntryMap, String> {
    match request {
        EntriesRequest::ReadConfirmed if !broker.confirm_metadata().await => {
            return Err("it reaches no controller quorum".into());
        }
        EntriesRequest::ReadLocal | EntriesRequest::ReadConfirmed => {}
        EntriesRequest::Change(request) => {
            for outcome in broker.change_policy(request, CHANGE_TIMEOUT).await {
                outcome.map_err(|error| error.to_string())?;
            }
        }
    }
    Ok(broker.image(copy_entries))
}

/// Copies all security entries out of the metadata.
fn copy_entries(image: &MetadataImage) -> SecurityEntryMap {
    let entries = image.security_entries().with_prefix("");
    entries.map(|(key, value)| (key.to_owned(), value.to_vec())).collect()
}
