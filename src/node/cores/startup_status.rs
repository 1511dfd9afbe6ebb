//! What a node says while it recovers: to clients, to `/ready`, and in its log.

use std::convert::Infallible;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use corelog_admin::KAFKA_APIS;
use corelog_admin::http::Board;
use corelog_cluster::Node;
use corelog_front::{kafka, native};
use corelog_rt::{BoxFuture, Runtime, join_all};
use futures_lite::future::zip;
use tokio::sync::watch;

use crate::config::protocols::{ListenerKind, NATIVE};
use crate::cores::plan::Plan;

/// How often `/ready` changes its words.
const TELL_EVERY: Duration = Duration::from_millis(100);
/// A start that takes longer answers clients meanwhile.
const ANSWER_AFTER: Duration = Duration::from_secs(3);
/// A start that takes longer says so in the log, again and again.
const SAY_EVERY: Duration = Duration::from_secs(1);
/// One that waits for the same other nodes says so less often.
const SAY_AGAIN_EVERY: Duration = Duration::from_secs(5);
/// An election is over sooner. A start that waits for longer names the way out.
const WAY_OUT_AFTER: Duration = Duration::from_secs(10);

/// Tells until it is dropped, which closes its listeners at once. `waits` says for which other nodes the start waits, once
/// the journals are read.
pub(crate) async fn tell_status(
    rt: &Runtime,
    plan: &Plan,
    board: &Board,
    waits: watch::Receiver<Option<String>>,
) -> Infallible {
    zip(listen_meanwhile(rt, plan), tell(rt, plan, board, waits))
        .await
        .1
}

/// After a while: whoever waits for a port that opens means a broker that serves, and a connection
/// of this time is closed when the cores take over.
///
/// Only a single node answers. In a cluster, a client would take this node's answer for the list of all brokers, and
/// never try the ones that serve. A refused connection sends it on to them.
async fn listen_meanwhile(rt: &Runtime, plan: &Plan) {
    if plan.voters.len() + plan.learners.len() > 1 {
        return;
    }
    rt.sleep(ANSWER_AFTER).await;
    let mut doors: Vec<BoxFuture<'_, ()>> = Vec::new();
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
            apis: &KAFKA_APIS,
            cluster: plan.cluster,
            node: Node {
                host: door.host.clone(),
                port: door.port,
                ..plan.node.clone()
            },
            wait,
            tls: plan.tls.of(ListenerKind::Kafka, &door.name),
        };
        match rt.listen(door.at).await {
            Ok(listener) => doors.push(Box::pin(recovering.answer(rt, listener))),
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
            match rt.listen(*at).await {
                Ok(listener) => doors.push(Box::pin(recovering.clone().answer(rt, core, listener))),
                Err(e) => tracing::warn!("listen on {at}: {e}"),
            }
        }
    }
    join_all(doors).await;
}

async fn tell(
    rt: &Runtime,
    plan: &Plan,
    board: &Board,
    waits: watch::Receiver<Option<String>>,
) -> Infallible {
    let folder = plan.dir.join("journal");
    let all = journal_bytes(rt, &folder).await;
    let mut said = (String::new(), rt.now());
    let mut waits_since = None;
    loop {
        let recovered = plan.recovered.load(Ordering::Relaxed);
        let waits = waits.borrow().clone().filter(|_| recovered);
        let waits = waits.map(|waits| {
            let since = *waits_since.get_or_insert(rt.now());
            if rt.now().since(since) >= WAY_OUT_AFTER {
                format!("{waits}. {}", way_out(plan))
            } else {
                waits
            }
        });
        let own = plan.listens().filter(|_| waits.is_some());
        let is_news = waits.as_ref() != Some(&said.0);
        let words = waits.unwrap_or_else(|| {
            let read = plan.recovered_bytes.load(Ordering::Relaxed).min(all);
            let read = read >> 20;
            let all = all >> 20;
            format!("recovering: {read} of {all} MiB of journals read")
        });
        let every = if is_news { SAY_EVERY } else { SAY_AGAIN_EVERY };
        if rt.now().since(said.1) >= every {
            tracing::info!(this_node = own, "{words}");
            said = (words.clone(), rt.now());
        }
        board.set_unready(Some(words));
        rt.sleep(TELL_EVERY).await;
    }
}

/// Health says it better, but needs a node that serves. This node can't tell a lost quorum from one that it doesn't reach.
fn way_out(plan: &Plan) -> String {
    let own = if plan.staleness.is_set() {
        "This data directory is outdated, so its vote doesn't count. "
    } else {
        ""
    };
    format!(
        "{own}If another node serves, ask `corelog cluster health` there. Otherwise start a majority of the controller \
         quorum from their latest data directories. If those are gone for good, stop all nodes and run \
         `corelog log recover` on the one that has most"
    )
}

/// 0 where nothing can be read: the start itself will say why.
async fn journal_bytes(rt: &Runtime, folder: &Path) -> u64 {
    let mut bytes = 0;
    for journal in rt.read_dir(folder).await.unwrap_or_default() {
        let files = rt.read_dir(&folder.join(journal.name)).await;
        bytes += files.iter().flatten().map(|file| file.bytes).sum::<u64>();
    }
    bytes
}
