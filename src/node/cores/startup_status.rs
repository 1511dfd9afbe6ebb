//! What a node says while it recovers: to clients, to `/ready`, and in its log.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use corelog_cluster::Node;
use corelog_front::http::Board;
use corelog_front::{kafka, listen, native};
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};

use crate::config::protocols::{ListenerKind, NATIVE};
use crate::cores::plan::Plan;
use crate::data_dir::blocking::on_disk;

/// How often `/ready` changes its words.
const TELL_EVERY: Duration = Duration::from_millis(100);
/// A start that takes longer answers clients meanwhile.
const ANSWER_AFTER: Duration = Duration::from_secs(3);
/// A start that takes longer says so in the log, again and again.
const SAY_EVERY: Duration = Duration::from_secs(1);
/// One that waits for the same other nodes says so less often.
const SAY_AGAIN_EVERY: Duration = Duration::from_secs(5);

/// Tells until it is ended or dropped.
pub(crate) struct StartupStatus {
    listeners: JoinHandle<()>,
    /// The listeners close when this is dropped.
    open: Option<oneshot::Sender<()>>,
    progress: JoinHandle<()>,
}

impl StartupStatus {
    /// `waits` says for which other nodes the start waits, once the journals are read.
    pub(crate) fn start(
        plan: Arc<Plan>,
        board: Arc<Board>,
        waits: watch::Receiver<Option<String>>,
    ) -> Self {
        let (open, ended) = oneshot::channel();
        Self {
            listeners: tokio::spawn(answer(Arc::clone(&plan), ended)),
            open: Some(open),
            progress: tokio::spawn(tell(plan, board, waits)),
        }
    }

    /// The cores listen themselves. Once this returns, `/ready` is not touched any more, and no new connection comes
    /// to a listener that is about to close.
    pub(crate) async fn end(mut self) {
        self.progress.abort();
        self.open = None;
        // It fails only if the task has panicked, which ends the process.
        let _ = (&mut self.listeners).await;
    }
}

impl Drop for StartupStatus {
    fn drop(&mut self) {
        self.progress.abort();
    }
}

async fn answer(plan: Arc<Plan>, ended: oneshot::Receiver<()>) {
    let mut doors = JoinSet::new();
    tokio::select! {
        _ = ended => {}
        () = listen_meanwhile(&plan, &mut doors) => {}
    }
    doors.shutdown().await;
}

/// After a while: whoever waits for a port that opens means a broker that serves, and a connection
/// of this time is closed when the cores take over.
///
/// Only a single node answers. In a cluster, a client would take this node's answer for the list of all brokers, and
/// never try the ones that serve. A refused connection sends it on to them.
async fn listen_meanwhile(plan: &Plan, doors: &mut JoinSet<()>) {
    if plan.voters.len() + plan.learners.len() > 1 {
        return;
    }
    tokio::time::sleep(ANSWER_AFTER).await;
    let wait = plan.door.frame_wait;
    // The users are in the metadata, which is not read yet. Clients take a failed login for final, but not a refused
    // connection.
    let is_open = |kind, name: &str| plan.logins.of(kind, name).is_none();
    for door in plan
        .listeners
        .iter()
        .filter(|door| is_open(ListenerKind::Kafka, &door.name))
    {
        let recovering = kafka::recovering::Recovering {
            cluster: plan.cluster,
            node: Node {
                host: door.host.clone(),
                port: door.port,
                ..plan.node.clone()
            },
            wait,
            tls: plan.tls.of(ListenerKind::Kafka, &door.name),
        };
        match listen(door.at) {
            Ok(listener) => drop(doors.spawn(recovering.answer(listener))),
            // The cores will say so too, and end the start.
            Err(e) => tracing::warn!("listen on {}: {e}", door.at),
        }
    }
    if let Some((listens, address)) = &plan.native
        && is_open(ListenerKind::Native, NATIVE)
    {
        let recovering = native::Recovering {
            cluster: plan.cluster,
            node: plan.node.id,
            cores: plan.node.cores,
            address: address.clone(),
            wait,
            tls: plan.tls.of(ListenerKind::Native, NATIVE),
        };
        for (core, at) in (0u16..).zip(listens) {
            match listen(*at) {
                Ok(listener) => drop(doors.spawn(recovering.clone().answer(core, listener))),
                Err(e) => tracing::warn!("listen on {at}: {e}"),
            }
        }
    }
    while doors.join_next().await.is_some() {}
}

async fn tell(plan: Arc<Plan>, board: Arc<Board>, waits: watch::Receiver<Option<String>>) {
    let folder = plan.dir.join("journal");
    let all = on_disk(move || journal_bytes(&folder)).await;
    let mut said = (String::new(), Instant::now());
    loop {
        let recovered = plan.recovered.load(Ordering::Relaxed);
        let waits = waits.borrow().clone().filter(|_| recovered);
        let own = plan.listens().filter(|_| waits.is_some());
        let is_news = waits.as_ref() != Some(&said.0);
        let words = waits.unwrap_or_else(|| {
            let read = plan.recovered_bytes.load(Ordering::Relaxed).min(all);
            let (read, all) = (read >> 20, all >> 20);
            format!("recovering: {read} of {all} MiB of journals read")
        });
        let every = if is_news { SAY_EVERY } else { SAY_AGAIN_EVERY };
        if said.1.elapsed() >= every {
            tracing::info!(this_node = own, "{words}");
            said = (words.clone(), Instant::now());
        }
        board.set_unready(Some(words));
        tokio::time::sleep(TELL_EVERY).await;
    }
}

/// 0 where nothing can be read: the start itself will say why.
fn journal_bytes(folder: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(folder) else {
        return 0;
    };
    let bytes = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => journal_bytes(&entry.path()),
        Ok(found) => found.len(),
        Err(_) => 0,
    };
    entries.flatten().map(bytes).sum()
}
