//! Where the node leaves its figures, and where listeners ask for the status.

use std::fmt;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use corelog_base::NodeId;
use corelog_broker::Broker;
use corelog_metrics::Figures;
use corelog_rt::Runtime;
use corelog_status::{Detail, HintChange, History, Window};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};

use super::errand::Errands;
use super::survey::Survey;

/// Inquiries of cores that wait for the housekeeping thread.
const INQUIRIES_MAX: usize = 64;
/// How long a core waits for the housekeeping thread.
const INQUIRY_MAX: Duration = Duration::from_secs(10);
/// Reports are collected so often while nobody looks. When a node dies, its part of the history is at most this old.
const COLLECT_EVERY: Duration = Duration::from_secs(30);
/// Requests for partitions and records that are worked on at a time. Each may hold a large batch.
const BROWSERS_MAX: usize = 2;

/// One per node. Clones share it, on any thread.
#[derive(Clone, Default)]
pub struct Desk(pub(super) Arc<Shared>);

pub(super) struct Shared {
    /// Set when core 0 begins to run errands.
    pub(super) node: OnceLock<NodeId>,
    pub(super) errands: Errands,
    pub(super) browsers: Semaphore,
    survey: Survey,
    inquiries: mpsc::Sender<Inquiry>,
    /// Until the housekeeping thread takes it.
    inquired: Mutex<Option<mpsc::Receiver<Inquiry>>>,
}

struct Inquiry {
    detail: Detail,
    answer: oneshot::Sender<Result<String, String>>,
}

impl Default for Shared {
    fn default() -> Self {
        let (inquiries, inquired) = mpsc::channel(INQUIRIES_MAX);
        Self {
            node: OnceLock::new(),
            errands: Errands::default(),
            browsers: Semaphore::new(BROWSERS_MAX),
            survey: Survey::default(),
            inquiries,
            inquired: Mutex::new(Some(inquired)),
        }
    }
}

impl fmt::Debug for Desk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Desk")
    }
}

impl Desk {
    /// For core 0, once it has the metadata.
    pub fn attach<R: Runtime>(&self, broker: &Broker<R>) {
        self.0.node.get_or_init(|| broker.node());
        self.0.errands.run_on(broker);
    }

    /// Starts its tasks on the housekeeping thread. They follow `figures`, and log the hints that begin and end.
    pub fn open(&self, node: NodeId, figures: watch::Receiver<Arc<Figures>>) {
        let inquired = self.0.inquired.lock();
        let Some(mut inquired) = inquired.unwrap_or_else(PoisonError::into_inner).take() else {
            return;
        };
        let desk = self.clone();
        tokio::spawn(async move {
            while let Some(Inquiry { detail, answer }) = inquired.recv().await {
                if !answer.is_closed() {
                    drop(answer.send(desk.status(detail).await));
                }
            }
        });
        let shared = Arc::clone(&self.0);
        tokio::spawn(async move { shared.survey.keep_findings(&shared.errands).await });
        let shared = Arc::clone(&self.0);
        tokio::spawn(async move {
            loop {
                sleep(COLLECT_EVERY).await;
                shared.survey.collect(&shared.errands).await;
            }
        });
        tokio::spawn(follow(Arc::clone(&self.0), node, figures));
    }

    /// The status as JSON, on the housekeeping thread.
    ///
    /// # Errors
    /// A sentence that says why there is none.
    pub(crate) async fn status(&self, detail: Detail) -> Result<String, String> {
        let Shared {
            errands, survey, ..
        } = &*self.0;
        let node = self.0.node.get().ok_or("this node does not serve yet")?;
        let findings = async {
            match detail {
                Detail::Everything => survey.findings().await,
                Detail::Hints | Detail::Figures => Vec::new(),
            }
        };
        let (surveyed, findings) = tokio::join!(survey.status(*node, errands), findings);
        let surveyed = surveyed.map_err(|why| format!("ask core 0 of node {node}: {why}"))?;
        let mut status = surveyed.0.clone();
        status.findings = findings;
        Ok(status.shown(detail, &|_| true).to_json())
    }

    /// The same for a core.
    pub(crate) async fn inquire<R: Runtime>(
        &self,
        rt: &R,
        detail: Detail,
    ) -> Result<String, String> {
        let (answer, answered) = oneshot::channel();
        let sent = self.0.inquiries.try_send(Inquiry { detail, answer });
        sent.map_err(|_| "too many clients ask this node for the status")?;
        match corelog_rt::timeout(rt, INQUIRY_MAX, answered).await {
            Ok(Ok(status)) => status,
            _ => Err(format!("the status was not ready within {INQUIRY_MAX:?}")),
        }
    }
}

/// Keeps this node's history.
async fn follow(shared: Arc<Shared>, node: NodeId, mut figures: watch::Receiver<Arc<Figures>>) {
    let (started, mut window, mut history) =
        (Instant::now(), Window::default(), History::new(node.0));
    while figures.changed().await.is_ok() {
        let latest = Arc::clone(&figures.borrow_and_update());
        history.set_node_count(latest.cluster.nodes as usize);
        let second = started.elapsed().as_secs();
        for change in history.observe(second, latest.at_ms, window.add(&latest)) {
            match change {
                HintChange::Began(hint) => tracing::warn!(hint = hint.kind, "{}", hint.message),
                HintChange::Ended(hint) => {
                    tracing::info!(hint = hint.kind, "this has ended: {}", hint.message)
                }
            }
        }
        let report = history.report();
        if latest.cluster.nodes > 1 {
            shared.errands.publish(report.clone().encode().into());
        }
        shared.survey.set_own(report);
    }
}
