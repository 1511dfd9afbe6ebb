//! Queues from the partitions to a task that talks to one broker. A partition has only a few questions in each.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use corelog_client::TopicPartition;
use tokio::sync::{mpsc, oneshot};

use crate::rules::Stop;

/// Why a session ends.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Halt {
    /// The text names the cluster.
    Retry(String),
    /// As `Retry`, for a missing ACL, which the text names.
    Forbidden(String),
    /// Another process holds the partition.
    Standby,
    Stop(Stop),
}

impl From<Stop> for Halt {
    fn from(stop: Stop) -> Self {
        Self::Stop(stop)
    }
}

pub(super) type Reply<A> = oneshot::Sender<Result<A, Halt>>;
pub(super) type Queue<Q, A> = mpsc::UnboundedReceiver<(Q, Reply<A>)>;

/// It never connects twice, so a session that keeps its link notices every restart of the broker.
pub(super) struct Link<Q, A> {
    questions: mpsc::UnboundedSender<(Q, Reply<A>)>,
    side: &'static str,
}

pub(super) struct Pending<A> {
    answer: oneshot::Receiver<Result<A, Halt>>,
    side: &'static str,
}

/// By address.
pub(super) struct Links<Q, A> {
    open: Mutex<BTreeMap<String, Link<Q, A>>>,
    side: &'static str,
}

impl<Q, A> Link<Q, A> {
    /// The question has its place in the order at once.
    pub(super) fn ask(&self, question: Q) -> Pending<A> {
        let (reply, answer) = oneshot::channel();
        // A closed queue drops the reply, which tells the caller.
        let _ = self.questions.send((question, reply));
        Pending {
            answer,
            side: self.side,
        }
    }
}

impl<A> Pending<A> {
    pub(super) async fn answer(self) -> Result<A, Halt> {
        let side = self.side;
        let lost = |_| Halt::Retry(format!("the connection to the {side} was lost"));
        self.answer.await.map_err(lost)?
    }
}

impl<Q, A> Links<Q, A> {
    pub(super) fn new(side: &'static str) -> Self {
        Self {
            open: Mutex::default(),
            side,
        }
    }

    /// Starts `serve` unless it runs already.
    pub(super) fn get<F>(&self, address: &str, serve: impl FnOnce(Queue<Q, A>) -> F) -> Link<Q, A>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let side = self.side;
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|_, link| !link.questions.is_closed());
        let link = open.entry(address.to_owned()).or_insert_with(|| {
            let (questions, queue) = mpsc::unbounded_channel();
            tokio::spawn(serve(queue));
            Link { questions, side }
        });
        Link {
            questions: link.questions.clone(),
            side,
        }
    }
}

/// Adds the queued questions to `asked`, and drops those that nobody waits for. Waits until there is one. False if none
/// can come any more.
pub(super) async fn gather<Q, A>(queue: &mut Queue<Q, A>, asked: &mut Vec<(Q, Reply<A>)>) -> bool {
    loop {
        while let Ok(next) = queue.try_recv() {
            asked.push(next);
        }
        asked.retain(|(_, reply)| !reply.is_closed());
        if !asked.is_empty() {
            return true;
        }
        match queue.recv().await {
            Some(next) => asked.push(next),
            None => return false,
        }
    }
}

/// Ends a link, and tells all who wait.
pub(super) async fn fail<Q, A>(mut queue: Queue<Q, A>, mut asked: Vec<(Q, Reply<A>)>, halt: Halt) {
    queue.close();
    gather(&mut queue, &mut asked).await;
    for (_, reply) in asked {
        let _ = reply.send(Err(halt.clone()));
    }
}

/// Serves a link by a call that takes many partitions.
pub(super) async fn look_up<A, F>(
    mut queue: Queue<TopicPartition, A>,
    call: impl Fn(Vec<TopicPartition>) -> F,
) where
    F: Future<Output = BTreeMap<TopicPartition, Result<A, Halt>>>,
{
    let mut asked = Vec::new();
    while gather(&mut queue, &mut asked).await {
        let partitions = asked.iter().map(|(at, _)| at.clone()).collect();
        let mut found = call(partitions).await;
        for (at, reply) in asked.drain(..) {
            if let Some(answer) = found.remove(&at) {
                let _ = reply.send(answer);
            }
        }
    }
}
