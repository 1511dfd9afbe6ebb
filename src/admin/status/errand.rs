//! What the housekeeping thread has core 0 do, because only a core can ask the broker.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{Monotonic, NodeId, Offset};
use corelog_broker::{Broker, ClusterHealth, OffsetQuery, PartitionKey, Result, Summary};
use corelog_cluster::Image;
use tokio::sync::{mpsc, oneshot};

use super::description::{Coordination, describe};

/// Errands that wait for core 0.
const WAITING_MAX: usize = 256;

/// Each has the place of its answer. Dropped: the housekeeping thread gives up at its deadline.
pub(super) enum Errand {
    Publish(Bytes),
    Image(oneshot::Sender<Arc<Image>>),
    /// By the clock that quotas use.
    Now(oneshot::Sender<Monotonic>),
    Bulletins(oneshot::Sender<Vec<(NodeId, Bytes)>>),
    Lookup(Bytes, oneshot::Sender<Vec<(NodeId, Bytes)>>),
    Group(
        String,
        oneshot::Sender<corelog_coordinator::Result<Coordination>>,
    ),
    /// As far as core 0 has heard.
    Health(oneshot::Sender<ClusterHealth>),
    Findings(oneshot::Sender<Vec<Summary>>),
    Replicas(PartitionKey, oneshot::Sender<Replicas>),
    Offset(PartitionKey, OffsetQuery, oneshot::Sender<Result<Offset>>),
    Read(PartitionKey, Offset, oneshot::Sender<Result<Bytes>>),
}

/// Of one partition.
pub(super) struct Replicas {
    pub(super) leader: Option<NodeId>,
    pub(super) out_of_sync: Vec<NodeId>,
}

pub(super) struct Errands {
    sender: mpsc::Sender<Errand>,
    /// Until core 0 takes it.
    receiver: Mutex<Option<mpsc::Receiver<Errand>>>,
}

impl Default for Errands {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        let receiver = Mutex::new(Some(receiver));
        Self { sender, receiver }
    }
}

impl Errands {
    /// Runs them on this core until it ends.
    pub(super) fn run_on(&self, broker: &Broker) {
        let Some(mut receiver) = self.receiver().take() else {
            return;
        };
        let core = broker.clone();
        broker.runtime().spawn(async move {
            while let Some(errand) = receiver.recv().await {
                core.runtime().spawn(run(core.clone(), errand));
            }
        });
    }

    /// It is left out while core 0 hangs. The next one follows within a second.
    pub(super) fn publish(&self, bulletin: Bytes) {
        drop(self.sender.try_send(Errand::Publish(bulletin)));
    }

    /// # Errors
    /// A sentence that says why there is no answer.
    pub(super) async fn ask<T>(
        &self,
        limit: Duration,
        errand: impl FnOnce(oneshot::Sender<T>) -> Errand,
    ) -> std::result::Result<T, String> {
        if self.receiver().is_some() {
            return Err("this node does not serve yet".to_owned());
        }
        let (answer, answered) = oneshot::channel();
        let errand = errand(answer);
        let asked = async {
            self.sender.send(errand).await.ok()?;
            answered.await.ok()
        };
        match tokio::time::timeout(limit, asked).await {
            Ok(Some(answer)) => Ok(answer),
            Ok(None) => Err("this node is stopping".to_owned()),
            Err(_) => Err(format!("no answer has come within {limit:?}")),
        }
    }

    fn receiver(&self) -> std::sync::MutexGuard<'_, Option<mpsc::Receiver<Errand>>> {
        self.receiver.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn run(broker: Broker, errand: Errand) {
    match errand {
        Errand::Publish(bulletin) => broker.set_bulletin(bulletin),
        Errand::Image(to) => answer(to, broker.shared_image()),
        Errand::Now(to) => answer(to, broker.runtime().now()),
        Errand::Bulletins(to) => answer(to, broker.bulletins().await),
        Errand::Lookup(question, to) => answer(to, broker.look_up(question).await),
        Errand::Group(id, to) => answer(to, describe(&broker, &id).await),
        Errand::Health(to) => answer(to, broker.health()),
        Errand::Findings(to) => answer(to, broker.cluster_findings().await),
        Errand::Replicas(key, to) => {
            let missing = broker.missing(key).into_iter();
            let replicas = Replicas {
                leader: broker.led_by(key),
                out_of_sync: missing.map(|behind| behind.node).collect(),
            };
            answer(to, replicas);
        }
        Errand::Offset(key, query, to) => answer(to, broker.offset_at_leader(key, query).await),
        Errand::Read(key, offset, to) => answer(to, broker.read_at_leader(key, offset).await),
    }
}

fn answer<T>(to: oneshot::Sender<T>, value: T) {
    // The asker may have given up.
    drop(to.send(value));
}
