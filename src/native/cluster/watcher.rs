//! Keeps watches open at a few nodes, which push the changes of nodes and of the followed topics.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{NodeId, Pauses, entropy};
use corelog_wire::native::v2::MetadataRequest;
use corelog_wire::native::{Api, encode};
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

use super::answer::Answer;
use super::cluster::{Cluster, Target};
use super::front::Front;
use crate::connection::Connection;
use crate::{Error, Kind};

/// If one node hangs, two are left to agree on that.
const WATCHES_MAX: usize = 3;
/// The longest pause before a node that has failed is tried again.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The pause after an answer that only a restart can change: the node is too old, or refuses the login.
const LONG_PAUSE: Duration = Duration::from_secs(30);
/// A watch is replaced when the followed topics change, but lives this long at least. A program that makes a thousand
/// producers would otherwise be told the first topic a thousand times.
const WATCH_LIFE_MIN: Duration = Duration::from_millis(10);

/// The task ends when this is dropped.
pub(crate) struct Watchers(AbortHandle);

impl Watchers {
    pub(crate) fn start(front: &Front) -> Self {
        let task = front.cluster.runtime.spawn(run(front.clone()));
        Self(task.abort_handle())
    }
}

impl Drop for Watchers {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn run(front: Front) {
    let cluster = &front.cluster;
    let mut changes = cluster.changes();
    let mut visits = JoinSet::new();
    let mut running: BTreeSet<Target> = BTreeSet::new();
    let mut resting: BTreeMap<Target, (Pauses, Instant)> = BTreeMap::new();
    loop {
        let sources = cluster.sources();
        let now = Instant::now();
        // A node that was down is tried at once when it is back.
        resting.retain(|target, _| sources.contains(target));
        for target in sources {
            let watches = running.iter().filter(|t| matches!(t, Target::Node(_)));
            let has_room = matches!(target, Target::Bootstrap(_)) || watches.count() < WATCHES_MAX;
            let rests = resting.get(&target).is_some_and(|(_, until)| *until > now);
            if has_room && !rests && running.insert(target.clone()) {
                visits.spawn(visit(front.clone(), target));
            }
        }
        let next = resting.values().map(|(_, until)| *until);
        let next = next.filter(|until| *until > now).min();
        tokio::select! {
            Some(Ok(Visit { target, began, is_passing })) = visits.join_next() => {
                running.remove(&target);
                let fresh = || Pauses::new(cluster.options.backoff_min, PAUSE_MAX, entropy());
                let last = resting.remove(&target).filter(|_| began.elapsed() < PAUSE_MAX);
                let mut pauses = last.map_or_else(fresh, |(pauses, _)| pauses);
                let pause = if is_passing { pauses.draw() } else { LONG_PAUSE };
                resting.insert(target, (pauses, Instant::now() + pause));
            }
            _ = changes.changed() => {}
            () = sleep_until(next.unwrap_or(now)), if next.is_some() => {}
        }
    }
}

/// A watch, or a greeting, that has ended.
struct Visit {
    target: Target,
    began: Instant,
    /// Another try may soon end otherwise.
    is_passing: bool,
}

async fn visit(front: Front, target: Target) -> Visit {
    let cluster = &front.cluster;
    let began = Instant::now();
    let error = match &target {
        Target::Node(node) => watch(&front, *node).await.err(),
        Target::Bootstrap(address) => {
            let opened = cluster.dial(address).await;
            opened.map(|open| cluster.meet(&open)).err()
        }
    };
    // A refusal for too many subscriptions passes once the broker has read the ends of the earlier ones.
    let is_passing = |error: Error| error.is_retriable() || error.is_too_many_subscriptions();
    Visit {
        is_passing: error.is_some_and(is_passing),
        target,
        began,
    }
}

/// Ends a node's pushes, also if its task is aborted.
struct Watch<'a> {
    cluster: &'a Cluster,
    connection: Connection,
    subscription: Option<u64>,
}

async fn watch(front: &Front, node: NodeId) -> Result<Infallible, Error> {
    let connection = match front.to(node) {
        Some(shared) => shared,
        None => front.cluster.open_any(node).await?,
    };
    if connection.hello().version(Api::Metadata)? < 2 {
        return Err(Error::new(Kind::Unsupported, "the broker pushes nothing"));
    }
    let mut watch = Watch {
        cluster: &front.cluster,
        connection,
        subscription: None,
    };
    loop {
        watch.until_topics_change().await?;
    }
}

impl Watch<'_> {
    async fn until_topics_change(&mut self) -> Result<(), Error> {
        let cluster = self.cluster;
        let connection = &self.connection;
        let mut changes = cluster.changes();
        let (names, revision) = cluster.followed();
        let request = MetadataRequest {
            topics: Some(names),
            create: false,
            watch: true,
        };
        if let Some(last) = self.subscription.take() {
            connection.unsubscribe(last);
        }
        // This task takes each frame at once, so the queue stays short.
        let (report, mut frames) = unbounded_channel();
        let asked = |correlation| encode(correlation, 0, &request, Vec::new());
        let answers = Arc::new(move |frame| drop(report.send(frame)));
        self.subscription = Some(connection.subscribe(asked, answers)?);
        let mut outdated = std::pin::pin!(async {
            sleep(WATCH_LIFE_MIN).await;
            while cluster.followed_revision() == revision && changes.changed().await.is_ok() {}
        });
        loop {
            let frame = tokio::select! {
                frame = frames.recv() => frame,
                () = &mut outdated => return Ok(()),
            };
            let ended = || Error::new(Kind::Disconnected, "the broker has ended the watch");
            let reply = frame.ok_or_else(ended)??;
            reply.expect(Api::Metadata, 2)?;
            let answer = Answer::of(&reply, connection.address())?;
            cluster.hear_push(connection.hello().node, &answer);
        }
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        if let Some(subscription) = self.subscription {
            self.connection.unsubscribe(subscription);
        }
        self.cluster.lose_pushes(self.connection.hello().node);
    }
}
