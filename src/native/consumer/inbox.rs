//! A consumer's tasks, and the queue into which they and its links report.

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

/// How many topics or partitions are asked about at a time.
const CONCURRENT_MAX: usize = 32;

/// A topic, and the outcome of asking for its routes.
pub(super) type Refreshed = (Arc<str>, Result<(), Error>);

/// What a task or a link reports.
pub(super) enum Event {
    Frame {
        generation: u64,
        frame: Result<Reply, Error>,
    },
    Opened(Leader, Result<Connection, Error>),
    /// The pause before asking for routes is over.
    FindDue,
    Found(Result<Vec<Refreshed>, Error>),
    /// This topic has changed.
    Rerouted(Arc<str>),
    /// With the lookup's number.
    Located(TopicPartition, u64, Result<Offset, Error>),
    /// The new topics that match.
    Matched(Pattern, Vec<Result<Start, Error>>),
}

/// The credit of the subscriptions bounds the queue. The tasks end when this is dropped.
pub(super) struct Inbox {
    pub events: UnboundedReceiver<Event>,
    pub report: UnboundedSender<Event>,
    tasks: JoinSet<()>,
    runtime: Handle,
}

impl Inbox {
    pub(super) fn new(runtime: Handle) -> Self {
        let (report, events) = unbounded_channel();
        Self {
            events,
            report,
            tasks: JoinSet::new(),
            runtime,
        }
    }

    pub(super) fn spawn(
        &mut self,
        work: impl Future<Output = Event> + Send + 'static,
    ) -> AbortHandle {
        while self.tasks.try_join_next().is_some() {}
        let report = self.report.clone();
        let work = async move {
            // The consumer is gone if nobody takes it.
            let _ = report.send(work.await);
        };
        self.tasks.spawn_on(work, &self.runtime)
    }
}

/// The outcomes in any order. Hundreds of topics so cost a few round trips.
///
/// # Errors
/// `Closed` if the client's runtime has ended.
pub(crate) async fn concurrently<T: Send + 'static>(
    client: &Client,
    mut works: Vec<impl Future<Output = T> + Send + 'static>,
) -> Result<Vec<T>, Error> {
    let mut running = JoinSet::new();
    let mut done = Vec::new();
    loop {
        while running.len() < CONCURRENT_MAX
            && let Some(work) = works.pop()
        {
            running.spawn_on(work, client.runtime());
        }
        match running.join_next().await {
            Some(outcome) => done.push(outcome.map_err(|_| closed())?),
            None => return Ok(done),
        }
    }
}
