//! The housekeeping thread's way to the metadata's security entries, through core 0.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_broker::Broker;
use corelog_cluster::{Image, PolicyRequest};
use tokio::sync::oneshot;

const JOBS_MAX: usize = 32;
const SET_WAIT_MAX: Duration = Duration::from_secs(5);

/// By key.
pub(super) type Values = BTreeMap<String, Vec<u8>>;

pub(super) enum Job {
    /// Takes the entries as this node has them.
    Read,
    /// The controller quorum confirms first that there are no later ones.
    Confirm,
    Change(PolicyRequest),
}

type Asked = (Job, oneshot::Sender<Result<Values, String>>);

/// Clones are the same.
#[derive(Clone)]
pub(super) struct Entries(flume::Sender<Asked>, flume::Receiver<Asked>);

impl Entries {
    pub(super) fn new() -> Self {
        let (sender, receiver) = flume::bounded(JOBS_MAX);
        Self(sender, receiver)
    }

    /// Gives the entries after the job. It waits until the node has registered. A change that fails or is cancelled may
    /// still happen.
    pub(super) async fn ask(&self, job: Job) -> Result<Values, String> {
        let (answer, answered) = oneshot::channel();
        // It can't fail, because this holds a receiver.
        let _ = self.0.send_async((job, answer)).await;
        answered.await.map_err(|_| "it is stopping")?
    }

    /// Runs on core 0 from when it has the metadata until it ends.
    pub(super) fn run_on_core(&self, broker: &Broker) {
        let jobs = self.1.clone();
        let core = broker.clone();
        broker.runtime().spawn(async move {
            while let Ok((job, answer)) = jobs.recv_async().await {
                if !answer.is_closed() {
                    let _ = answer.send(run(&core, job).await);
                }
            }
        });
    }
}

async fn run(broker: &Broker, job: Job) -> Result<Values, String> {
    match job {
        Job::Confirm if !broker.confirm_metadata().await => {
            return Err("it reaches no controller quorum".into());
        }
        Job::Read | Job::Confirm => {}
        Job::Change(request) => {
            for outcome in broker.change_policy(request, SET_WAIT_MAX).await {
                outcome.map_err(|error| error.to_string())?;
            }
        }
    }
    Ok(broker.image(values))
}

fn values(image: &Image) -> Values {
    let all = image.security_entries().with_prefix("");
    all.map(|(key, value)| (key.to_owned(), value.to_vec()))
        .collect()
}
