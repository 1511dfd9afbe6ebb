//! Keeps metadata watches open on a few nodes, which push the changes of nodes and of watched
//! topics.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{JitteredBackoff, NodeId, entropy};
use corelog_wire::native::v2::MetadataRequest;
use corelog_wire::native::{Api, encode};
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

use super::cluster::ClusterView;
use super::home::HomeConnection;
use super::metadata_update::MetadataUpdate;
use crate::connection::Connection;
use crate::{Error, Kind};

/// The maximum number of nodes that push to one client. If one of three hangs, two are left to
/// agree that it is down.
const WATCHES_MAX: usize = 3;
/// The longest pause before a node that has failed is tried again.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);
/// The pause after an outcome that only a restart can change: the node is too old, or refuses the
/// login.
const PERMANENT_ERROR_PAUSE: Duration = Duration::from_secs(30);
/// The minimum time before a watch is replaced because the set of topics has changed. A program
/// that builds a thousand producers would otherwise receive the first topic a thousand times.
const WATCH_LIFE_MIN: Duration = Duration::from_millis(10);

/// The handle of the task that keeps the metadata watches open. Dropping it aborts the task.
pub(crate) struct MetadataWatcher(AbortHandle);

impl MetadataWatcher {
    pub(crate) fn start(home: &HomeConnection) -> Self {
        let task = home.cluster.runtime.spawn(maintain_watches(home.clone()));
        Self(task.abort_handle())
    }
}

impl Drop for MetadataWatcher {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Keeps watches running on up to [`WATCHES_MAX`] nodes, and retries each ended watch after a
/// pause. Never returns.
async fn maintain_watches(home: HomeConnection) {
    let cluster = &home.cluster;
    let mut changes = cluster.subscribe_changes();
    let mut attempts = JoinSet::new();
    let mut running: BTreeSet<NodeId> = BTreeSet::new();
    let mut paused: BTreeMap<NodeId, (JitteredBackoff, Instant)> = BTreeMap::new();

    loop {
        let candidates = cluster.watch_candidates();
        let now = Instant::now();
        // Forget the pause of a node that is down, so that it is tried as soon as it is back.
        paused.retain(|node, _| candidates.contains(node));

        for node in candidates {
            let may_start = running.len() < WATCHES_MAX;
            let is_paused = paused.get(&node).is_some_and(|(_, until)| *until > now);
            if may_start && !is_paused && running.insert(node) {
                attempts.spawn(run_watch(home.clone(), node));
            }
        }

        let next_retry =
            paused.values().map(|(_, until)| *until).filter(|until| *until > now).min();
        tokio::select! {
            Some(Ok(EndedWatch { node, started_at, is_retriable })) = attempts.join_next() => {
                running.remove(&node);
                let new_pauses = || JitteredBackoff::new(cluster.options.backoff_min, RETRY_PAUSE_MAX, entropy());
                // After a watch that lasted a while, the back-off starts again from its minimum.
                let last = paused.remove(&node).filter(|_| started_at.elapsed() < RETRY_PAUSE_MAX);
                let mut pauses = last.map_or_else(new_pauses, |(pauses, _)| pauses);
                let pause = if is_retriable { pauses.next_delay() } else { PERMANENT_ERROR_PAUSE };
                paused.insert(node, (pauses, Instant::now() + pause));
            }
            _ = changes.changed() => {}
            () = sleep_until(next_retry.unwrap_or(now)), if next_retry.is_some() => {}
        }
    }
}

/// The outcome of a watch on a node.
struct EndedWatch {
    node: NodeId,
    started_at: Instant,
    /// Whether it ended with a transient error, so that an early retry may succeed.
    is_retriable: bool,
}

/// Watches a node until that fails.
async fn run_watch(home: HomeConnection, node: NodeId) -> EndedWatch {
    let started_at = Instant::now();
    let Err(error) = watch_node(&home, node).await;

    // "Too many subscriptions" clears once the broker has read the earlier Unsubscribe requests.
    let is_retriable = error.is_retriable() || error.is_too_many_subscriptions();
    EndedWatch { node, started_at, is_retriable }
}

/// A metadata watch on one node. Dropping it unsubscribes, so an aborted task cleans up too.
struct NodeWatch<'a> {
    cluster: &'a ClusterView,
    connection: Connection,
    subscription_id: Option<u64>,
}

/// Applies a node's pushes until an error occurs, and subscribes again whenever the watched topics
/// change.
async fn watch_node(home: &HomeConnection, node: NodeId) -> Result<Infallible, Error> {
    let connection = match home.if_connected_to(node) {
        Some(shared) => shared,
        None => home.cluster.connect_to_node(node).await?,
    };
    connection.hello().version(Api::Metadata)?;

    let mut watch = NodeWatch { cluster: &home.cluster, connection, subscription_id: None };
    loop {
        watch.run_until_topics_change().await?;
    }
}

impl NodeWatch<'_> {
    /// Replaces the subscription, and applies its frames until the set of watched topics changes.
    async fn run_until_topics_change(&mut self) -> Result<(), Error> {
        let cluster = self.cluster;
        let connection = &self.connection;
        let mut changes = cluster.subscribe_changes();
        let (names, revision) = cluster.watched_topics();
        let request = MetadataRequest { topics: Some(names), create: false, watch: true };

        if let Some(previous) = self.subscription_id.take() {
            connection.unsubscribe(previous);
        }

        // This task takes each frame at once, so the queue stays short.
        let (sender, mut frames) = unbounded_channel();
        let encode_request = |correlation| encode(correlation, 0, &request, Vec::new());
        let on_frame = Arc::new(move |frame| drop(sender.send(frame)));
        self.subscription_id = Some(connection.subscribe(encode_request, on_frame)?);

        let mut outdated = std::pin::pin!(async {
            sleep(WATCH_LIFE_MIN).await;
            while cluster.watched_topics_revision() == revision && changes.changed().await.is_ok() {
            }
        });

        loop {
            let frame = tokio::select! {
                frame = frames.recv() => frame,
                () = &mut outdated => return Ok(()),
            };
            let ended = || Error::new(Kind::Disconnected, "the broker has ended the watch");
            let reply = frame.ok_or_else(ended)??;
            reply.check_api(Api::Metadata, 2)?;

            let update = MetadataUpdate::decode(&reply, connection.address())?;
            cluster.apply_push(connection.hello().node, &update);
        }
    }
}

impl Drop for NodeWatch<'_> {
    fn drop(&mut self) {
        if let Some(subscription) = self.subscription_id {
            self.connection.unsubscribe(subscription);
        }
        self.cluster.handle_watch_ended(self.connection.hello().node);
    }
}
