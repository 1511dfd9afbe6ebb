//! A consumer's background tasks, and the event queue to which they and its connections report.

use std::sync::Arc;

use corelog_base::Offset;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::{AbortHandle, JoinSet};

use super::pattern::Pattern;
use super::source::Start;
use crate::connection::Connection;
use crate::error::closed;
use crate::reply::Reply;
use crate::topics::Leader;
use crate::{Client, Error, TopicPartition};

/// The maximum number of topics or partitions that are looked up at a time.
const CONCURRENT_MAX/*>CONCURRENT_TASKS_MAX*/: usize = 32;

/// A topic's name, and the result of refreshing its routes.
pub(super) type Refreshed/*>RefreshOutcome*/ = (Arc<str>, Result<(), Error>);

/// A report from a background task or a connection to its consumer.
pub(super) enum Event/*>ConsumerEvent*/ {
    /// A frame of the subscription with this generation has arrived, or its connection has failed.
    Frame {
        generation: u64,
        frame: Result<Reply, Error>,
    },
    /// An attempt to connect to a core has finished.
    Opened/*>ConnectFinished*/(Leader, Result<Connection, Error>),
    /// The pause before a refresh of routes is over.
    FindDue/*>RefreshDue*/,
    /// The refresh of the topics with detached partitions has finished.
    Found/*>RefreshFinished*/(Result<Vec<Refreshed>, Error>),
    /// The leaders or the partitions of this topic have changed.
    Rerouted/*>RoutesChanged*/(Arc<str>),
    /// The offset lookup with this id, started by an out-of-range error, has finished.
    Located/*>LookupFinished*/(TopicPartition, u64, Result<Offset, Error>),
    /// A search for new topics that match the pattern has finished, with their start offsets.
    Matched/*>SearchFinished*/(Pattern, Vec<Result<Start, Error>>),
}

/// A consumer's event queue, and the tasks that report to it. The subscriptions' credit bounds the
/// queue. Dropping it aborts the tasks.
pub(super) struct Inbox/*>ConsumerInbox*/ {
    pub events: UnboundedReceiver<Event>,
    pub report/*>sender*/: UnboundedSender<Event>,
    tasks: JoinSet<()>,
    runtime: Handle,
}

impl Inbox {
    pub(super) fn new(runtime: Handle) -> Self {
        let (sender, events) = unbounded_channel();
        Self {
            events,
            report: sender,
            tasks: JoinSet::new(),
            runtime,
        }
    }

    /// Runs `work` as a task, and queues the event that it returns.
    pub(super) fn spawn(
        &mut self,
        work: impl Future<Output = Event> + Send + 'static,
    ) -> AbortHandle {
        // Reap finished tasks, so that the set doesn't grow.
        while self.tasks.try_join_next().is_some() {}
        let sender = self.report.clone();
        let work = async move {
            // Sending fails only if the consumer was dropped.
            let _ = sender.send(work.await);
        };
        self.tasks.spawn_on(work, &self.runtime)
    }
}

/// Runs the futures as tasks, at most [`CONCURRENT_MAX`] at a time, and returns their outputs in
/// any order. Hundreds of topics then cost only a few round trips.
///
/// # Errors
/// `Closed` if the client's runtime has ended.
pub(crate) async fn concurrently/*>run_concurrently*/<T: Send + 'static>(
    client: &Client,
    mut futures: Vec<impl Future<Output = T> + Send + 'static>,
) -> Result<Vec<T>, Error> {
    let mut running = JoinSet::new();
    let mut outputs = Vec::new();
    loop {
        while running.len() < CONCURRENT_MAX
            && let Some(future) = futures.pop()
        {
            running.spawn_on(future, client.runtime());
        }
        match running.join_next().await {
            Some(outcome) => outputs.push(outcome.map_err(|_| closed())?),
            None => return Ok(outputs),
        }
    }
}
