//! Reports the progress of startup to clients, to `/ready` and to the log.

use std::convert::Infallible;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use corelog_admin::KAFKA_APIS;
use corelog_admin::http::HttpState;
use corelog_cluster::NodeRegistration;
use corelog_config::{ListenerKind, NATIVE_LISTENER_NAME};
use corelog_front::{kafka, native};
use corelog_rt::{BoxFuture, Runtime, join_all};
use futures_lite::future::zip;
use tokio::sync::watch;

use crate::cores::plan::NodePlan;

/// How often the message of `/ready` is updated.
const STATUS_UPDATE_INTERVAL: Duration = Duration::from_millis(100);
/// If startup takes longer than this, temporary listeners respond to clients.
const EARLY_LISTEN_DELAY: Duration = Duration::from_secs(3);
/// How often a slow startup logs its progress.
const LOG_INTERVAL: Duration = Duration::from_secs(1);
/// How often the log repeats that startup still waits for the same nodes.
const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(5);
/// How long startup waits for other nodes before its message includes advice. An election takes
/// less time.
const QUORUM_ADVICE_DELAY: Duration = Duration::from_secs(10);

/// Reports the progress of startup until the future is dropped, which closes its listeners at once.
/// `waiting_for` names the nodes that startup waits for once the journals are read.
pub(crate) async fn report_startup_status(
    rt: &Runtime,
    plan: &NodePlan,
    http_state: &HttpState,
    waiting_for: watch::Receiver<Option<String>>,
) -> Infallible {
    zip(listen_while_recovering(rt, plan), report_progress(rt, plan, http_state, waiting_for))
        .await
        .1
}

/// Opens temporary listeners that respond to clients during recovery.
///
/// They open only after a delay, because scripts take an open port for a broker that serves, and
/// these connections are closed when the cores take over.
///
/// Only a single node does this. In a cluster, a client would take this node's response for the
/// list of all brokers, and never try those that serve. A refused connection sends it on to them.
async fn listen_while_recovering(rt: &Runtime, plan: &NodePlan) {
    if plan.voters.len() + plan.learners.len() > 1 {
        return;
    }

    rt.sleep(EARLY_LISTEN_DELAY).await;

    let mut acceptors: Vec<BoxFuture<'_, ()>> = Vec::new();
    let wait = plan.listener_options.frame_wait;
    // Listeners with SASL stay closed, because the users are in the metadata, which is not read
    // yet. Clients retry a refused connection, but not a failed login.
    let needs_no_login = |kind, name: &str| plan.logins.for_listener(kind, name).is_none();
    for config in plan
        .kafka_listeners
        .iter()
        .filter(|config| needs_no_login(ListenerKind::Kafka, &config.name))
    {
        let recovering = kafka::recovering::KafkaRecoveryResponder {
            apis: &KAFKA_APIS,
            cluster: plan.cluster,
            node: NodeRegistration {
                host: config.advertised_host.clone(),
                port: config.advertised_port,
                ..plan.node.clone()
            },
            client_timeout: wait,
            tls: plan.tls.get(ListenerKind::Kafka, &config.name),
        };
        match rt.listen(config.bind_address).await {
            Ok(listener) => acceptors.push(Box::pin(recovering.serve(rt, listener))),
            // The cores will get the same error, and fail the start.
            Err(error) => tracing::warn!("listen on {}: {error}", config.bind_address),
        }
    }

    if let Some((listens, address)) = &plan.native_listener
        && needs_no_login(ListenerKind::Native, NATIVE_LISTENER_NAME)
    {
        let recovering = native::NativeRecoveryListener {
            cluster: plan.cluster,
            node: plan.node.id,
            cores: plan.node.cores,
            address: address.clone(),
            wait,
            tls: plan.tls.get(ListenerKind::Native, NATIVE_LISTENER_NAME),
        };
        for (core, listen) in (0u16..).zip(listens) {
            match rt.listen(*listen).await {
                Ok(listener) => {
                    acceptors.push(Box::pin(recovering.clone().serve(rt, core, listener)))
                }
                Err(error) => tracing::warn!("listen on {listen}: {error}"),
            }
        }
    }

    join_all(acceptors).await;
}

/// Keeps `/ready` and the log up to date with the bytes recovered, or the nodes awaited.
async fn report_progress(
    rt: &Runtime,
    plan: &NodePlan,
    http_state: &HttpState,
    waiting_for: watch::Receiver<Option<String>>,
) -> Infallible {
    let journal_dir = plan.data_dir.join("journal");
    let total_bytes = journal_bytes(rt, &journal_dir).await;

    let mut last_message = String::new();
    let mut logged_at = rt.now();
    let mut waiting_since = None;
    loop {
        let recovered = plan.is_recovered.load(Ordering::Relaxed);
        let waiting_for = waiting_for.borrow().clone().filter(|_| recovered);
        let waiting_for = waiting_for.map(|waiting_for| {
            let since = *waiting_since.get_or_insert(rt.now());
            if rt.now().since(since) >= QUORUM_ADVICE_DELAY {
                format!("{waiting_for}. {}", quorum_advice(plan))
            } else {
                waiting_for
            }
        });

        let peer_address = plan.describe_peer_address().filter(|_| waiting_for.is_some());
        let has_changed = waiting_for.as_ref() != Some(&last_message);
        let message = waiting_for.unwrap_or_else(|| {
            let read_mib = plan.recovered_bytes.load(Ordering::Relaxed).min(total_bytes) >> 20;
            let total_mib = total_bytes >> 20;
            format!("recovering: {read_mib} of {total_mib} MiB of journals read")
        });

        let interval = if has_changed { LOG_INTERVAL } else { LOG_REPEAT_INTERVAL };
        if rt.now().since(logged_at) >= interval {
            tracing::info!(this_node = peer_address, "{message}");
            last_message = message.clone();
            logged_at = rt.now();
        }

        http_state.set_unready_reason(Some(message));
        rt.sleep(STATUS_UPDATE_INTERVAL).await;
    }
}

/// Returns advice for an operator whose node waits for a quorum. `cluster health` is more exact,
/// but needs a node that serves. This node can't distinguish a lost quorum from an unreachable one.
fn quorum_advice(plan: &NodePlan) -> String {
    let stale_note = if plan.staleness.is_stale() {
        "This data directory is outdated, so its vote doesn't count. "
    } else {
        ""
    };
    format!(
        "{stale_note}If another node is serving, run `corelog cluster health` there. Otherwise start a majority of the controller \
         quorum from their latest data directories. If those are gone for good, stop all nodes and run \
         `corelog log recover` on the one that has the most data"
    )
}

/// Returns the total size of all journal files. Unreadable directories count as 0, because recovery
/// reports that error itself.
async fn journal_bytes(rt: &Runtime, journal_dir: &Path) -> u64 {
    let mut bytes = 0;
    for journal in rt.read_dir(journal_dir).await.unwrap_or_default() {
        let files = rt.read_dir(&journal_dir.join(journal.name)).await;
        bytes += files.iter().flatten().map(|file| file.bytes).sum::<u64>();
    }
    bytes
}
