//! The housekeeping thread's link to the metadata. Core 0 publishes the list of members, and passes that thread's
//! requests to admit nodes on to the controller.

use std::path::Path;
use std::time::Duration;

use corelog_broker::{AdminReply, AdminRequest, Broker};
use corelog_cluster::{Admission, Image, MetadataReplica};
use corelog_peers::MemberInfo;
use corelog_rt::Runtime;
use tokio::sync::{oneshot, watch};

use crate::data_dir::member::{Member, MemberList};

/// Between two looks at the metadata.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How long the cluster may take to let a node in. It is asked again.
const ADMIT_WAIT_MAX: Duration = Duration::from_secs(5);
/// After a write of `member.json` has failed.
const SAVE_AGAIN_AFTER: Duration = Duration::from_secs(10);
/// Nodes that wait for it.
const JOIN_REQUESTS_MAX: usize = 16;

impl MemberList {
    fn of(image: &Image) -> Self {
        let learners = image.learners();
        let member = |keeper: MetadataReplica| MemberInfo {
            node: keeper.replica.node.0,
            is_learner: learners.contains(&keeper.replica),
            is_new: image.admitted().any(|a| a.node == keeper.replica.node),
            replica: keeper.replica.id,
            name: keeper.name,
            incarnation: keeper.incarnation,
        };
        Self {
            members: image.metadata_replicas().into_iter().map(member).collect(),
            next_replica: image.next_replica(),
            epoch: image.members_epoch(),
            level: image.level(),
        }
    }
}

/// A node that may become a member.
pub(crate) struct JoinRequest {
    pub(crate) admission: Admission,
    /// Gets a sentence if the cluster does not let it in.
    pub(crate) answer: oneshot::Sender<Result<(), String>>,
}

/// Core 0's end.
#[derive(Clone)]
pub(crate) struct CoreEnd {
    member_list: watch::Sender<MemberList>,
    join_requests: flume::Receiver<JoinRequest>,
}

/// The end of the housekeeping thread.
pub(crate) struct MetadataLink {
    /// Empty until this node has the metadata.
    pub(crate) member_list: watch::Receiver<MemberList>,
    pub(crate) join_requests: flume::Sender<JoinRequest>,
}

impl MetadataLink {
    /// Keeps the feature level in `member.json` current until core 0 ends. With a port for peers, the monitor does that.
    pub(crate) async fn store_level(&self, rt: &Runtime, dir: &Path, mut member: Member) {
        let mut told = self.member_list.clone();
        while told
            .wait_for(|list| list.level > member.level)
            .await
            .is_ok()
        {
            member.level = told.borrow().level;
            while let Err(why) = member.save(rt, dir).await {
                tracing::debug!("the feature level is written later: {why}");
                rt.sleep(SAVE_AGAIN_AFTER).await;
            }
        }
    }
}

pub(crate) fn open() -> (CoreEnd, MetadataLink) {
    let (told, member_list) = watch::channel(MemberList::default());
    let (asked, join_requests) = flume::bounded(JOIN_REQUESTS_MAX);
    let core_end = CoreEnd {
        member_list: told,
        join_requests,
    };
    let link = MetadataLink {
        member_list,
        join_requests: asked,
    };
    (core_end, link)
}

/// Runs on core 0 from when it has the metadata until it ends.
pub(crate) fn run_on_core(broker: &Broker, core_end: &CoreEnd) {
    let look = broker.clone();
    let told = core_end.clone();
    broker.runtime().spawn(async move {
        loop {
            let member_list = look.image(MemberList::of);
            told.member_list.send_if_modified(|known| {
                let is_news = *known != member_list;
                *known = member_list;
                is_news
            });
            look.runtime().sleep(LOOK_EVERY).await;
        }
    });
    let asked = broker.clone();
    let core_end = core_end.clone();
    broker.runtime().spawn(async move {
        while let Ok(JoinRequest { admission, answer }) = core_end.join_requests.recv_async().await
        {
            // Who asked may have given up.
            let _ = answer.send(admit(&asked, admission).await);
        }
    });
}

async fn admit(broker: &Broker, admission: Admission) -> Result<(), String> {
    let asked = broker.admin(AdminRequest::Admit(admission), ADMIT_WAIT_MAX);
    match asked.await.map_err(|error| error.to_string())? {
        AdminReply::Done(parts) => match parts.into_iter().find_map(Result::err) {
            Some(error) => Err(error.to_string()),
            None => Ok(()),
        },
        _ => Ok(()),
    }
}
