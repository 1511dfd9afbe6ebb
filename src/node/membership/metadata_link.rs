//! The roll of the cluster's nodes, as the metadata has it. Core 0 tells it to the housekeeping thread, and asks
//! the cluster for that thread to let nodes in.

use std::sync::Arc;
use std::time::Duration;

use corelog_broker::{AdminReply, AdminRequest, Broker};
use corelog_cluster::{Admission, Image, Keeper};
use corelog_peers::Introduced;
use corelog_rt::Runtime;
use tokio::sync::{oneshot, watch};

use crate::cores::Plan;

/// Between two looks at the metadata.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How long the cluster may take to let a node in. It is asked again.
const ADMIT_WAIT_MAX: Duration = Duration::from_secs(5);
/// Nodes that wait for it.
const ENTRANTS_MAX: usize = 16;

/// All nodes of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Roll {
    /// A founder that has not registered yet has neither a name nor an incarnation here.
    pub(crate) members: Vec<Introduced>,
    /// Every replica's id below was given out.
    pub(crate) next_replica: u64,
    /// Of the records in the metadata.
    pub(crate) level: u16,
}

impl Roll {
    fn of(image: &Image) -> Self {
        let learners = image.learners();
        let member = |keeper: Keeper| Introduced {
            node: keeper.replica.node.0,
            is_learner: learners.contains(&keeper.replica),
            is_new: image.admitted().any(|a| a.node == keeper.replica.node),
            replica: keeper.replica.id,
            name: keeper.name,
            incarnation: keeper.incarnation,
        };
        Self {
            members: image.keepers().into_iter().map(member).collect(),
            next_replica: image.next_replica(),
            level: image.level(),
        }
    }
}

/// A node that may become a member.
pub(crate) struct Entrant {
    pub(crate) admission: Admission,
    /// Gets a sentence if the cluster does not let it in.
    pub(crate) answer: oneshot::Sender<Result<(), String>>,
}

/// Core 0's end.
pub(crate) struct Clerk {
    roll: watch::Sender<Roll>,
    entrants: flume::Receiver<Entrant>,
}

/// The end of the housekeeping thread.
pub(crate) struct Desk {
    /// Empty until this node has the metadata.
    pub(crate) roll: watch::Receiver<Roll>,
    pub(crate) entrants: flume::Sender<Entrant>,
}

pub(crate) fn open() -> (Clerk, Desk) {
    let (told, roll) = watch::channel(Roll::default());
    let (asked, entrants) = flume::bounded(ENTRANTS_MAX);
    let clerk = Clerk {
        roll: told,
        entrants,
    };
    let desk = Desk {
        roll,
        entrants: asked,
    };
    (clerk, desk)
}

/// Runs on core 0 from when it has the metadata until it ends.
pub(crate) fn keep<R: Runtime>(broker: &Broker<R>, plan: &Arc<Plan>) {
    let (look, told) = (broker.clone(), Arc::clone(plan));
    broker.runtime().spawn(async move {
        loop {
            let roll = look.image(Roll::of);
            told.clerk.roll.send_if_modified(|known| {
                let is_news = *known != roll;
                *known = roll;
                is_news
            });
            look.runtime().sleep(LOOK_EVERY).await;
        }
    });
    let (asked, plan) = (broker.clone(), Arc::clone(plan));
    broker.runtime().spawn(async move {
        while let Ok(Entrant { admission, answer }) = plan.clerk.entrants.recv_async().await {
            // Who asked may have given up.
            let _ = answer.send(admit(&asked, admission).await);
        }
    });
}

async fn admit<R: Runtime>(broker: &Broker<R>, admission: Admission) -> Result<(), String> {
    let asked = broker.admin(AdminRequest::Admit(admission), ADMIT_WAIT_MAX);
    match asked.await.map_err(|error| error.to_string())? {
        AdminReply::Done(parts) => match parts.into_iter().find_map(Result::err) {
            Some(error) => Err(error.to_string()),
            None => Ok(()),
        },
        _ => Ok(()),
    }
}
