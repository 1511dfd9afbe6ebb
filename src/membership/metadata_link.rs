//! The housekeeping thread's link to the metadata. Core 0 publishes the list of members, and passes
//! that thread's requests to admit nodes on to the controller.

use std::path::Path;
use std::time::Duration;

use corelog_broker::{AdminReply, AdminRequest, Broker};
use corelog_cluster::{AdmissionRequest, MetadataImage, MetadataReplica};
use corelog_data_dir::member::{LocalMember, MemberList};
use corelog_peers::MemberInfo;
use corelog_rt::Runtime;
use tokio::sync::{oneshot, watch};

/// How often core 0 publishes the members of its metadata image.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of an admission request to the controller. The joining node retries.
const ADMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before a failed write of `member.json` is retried.
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(10);
/// The capacity of the queue of admission requests to core 0.
const JOIN_REQUESTS_MAX: usize = 16;

/// Extracts the members from the metadata image.
fn member_list_of(image: &MetadataImage) -> MemberList {
    let learners = image.learners();
    let member = |entry: MetadataReplica| MemberInfo {
        node: entry.replica.node.0,
        is_learner: learners.contains(&entry.replica),
        is_new: image.admitted().any(|a| a.node == entry.replica.node),
        replica: entry.replica.id,
        name: entry.name,
        incarnation: entry.incarnation,
    };

    MemberList {
        members: image.metadata_replicas().into_iter().map(member).collect(),
        next_replica: image.next_replica(),
        epoch: image.members_epoch(),
        feature_level: image.feature_level(),
        is_forming: image.is_forming(),
    }
}

/// A request to admit a node, which the housekeeping thread sends to core 0.
pub(crate) struct JoinRequest {
    /// The joining node's name, incarnation and requested id.
    pub(crate) admission: AdmissionRequest,
    /// The channel for the result. An error is the reason for the refusal.
    pub(crate) reply: oneshot::Sender<Result<(), String>>,
}

/// Core 0's end of the [`MetadataLink`]: it publishes the members and receives admission requests.
#[derive(Clone)]
pub struct MetadataLinkCoreEnd {
    member_list: watch::Sender<MemberList>,
    join_requests: flume::Receiver<JoinRequest>,
}

/// The housekeeping thread's access to the metadata on core 0: it watches the members and sends
/// admission requests.
pub struct MetadataLink {
    /// The current members. The list is empty until this node has the metadata.
    pub member_list: watch::Receiver<MemberList>,
    pub(crate) join_requests: flume::Sender<JoinRequest>,
}

impl MetadataLink {
    /// Keeps the feature level in `member.json` current until core 0 stops.
    ///
    /// Only for a node without a peer listener. On other nodes the membership monitor does this.
    pub(crate) async fn keep_feature_level_saved(
        &self,
        rt: &Runtime,
        dir: &Path,
        mut member: LocalMember,
    ) {
        let mut member_list = self.member_list.clone();
        while member_list.wait_for(|list| list.feature_level > member.feature_level).await.is_ok() {
            member.feature_level = member_list.borrow().feature_level;
            while let Err(error) = member.save(rt, dir).await {
                tracing::debug!("cannot save the feature level, will retry: {error}");
                rt.sleep(SAVE_RETRY_DELAY).await;
            }
        }
    }
}

/// Creates both ends of the link between core 0 and the housekeeping thread.
pub fn channel() -> (MetadataLinkCoreEnd, MetadataLink) {
    let (list_sender, member_list) = watch::channel(MemberList::default());
    let (request_sender, join_requests) = flume::bounded(JOIN_REQUESTS_MAX);

    let core_end = MetadataLinkCoreEnd { member_list: list_sender, join_requests };
    let link = MetadataLink { member_list, join_requests: request_sender };
    (core_end, link)
}

/// Spawns core 0's tasks that publish the members and forward admission requests. The core must
/// have the metadata.
pub fn spawn_metadata_link_tasks(broker: &Broker, core_end: &MetadataLinkCoreEnd) {
    let image_source = broker.clone();
    let publisher = core_end.clone();
    broker.runtime().spawn(async move {
        loop {
            let member_list = image_source.image(member_list_of);
            publisher.member_list.send_if_modified(|published| {
                let has_changed = *published != member_list;
                *published = member_list;
                has_changed
            });
            image_source.runtime().sleep(PUBLISH_INTERVAL).await;
        }
    });

    let admitter = broker.clone();
    let core_end = core_end.clone();
    broker.runtime().spawn(async move {
        while let Ok(JoinRequest { admission, reply }) = core_end.join_requests.recv_async().await {
            // The requester may have stopped waiting.
            let _ = reply.send(admit_node(&admitter, admission).await);
        }
    });
}

/// Sends an admission request to the controller. An error is the reason for the refusal.
async fn admit_node(broker: &Broker, admission: AdmissionRequest) -> Result<(), String> {
    let request = broker.admin(AdminRequest::AdmitNode(admission), ADMIT_TIMEOUT);
    match request.await.map_err(|error| error.to_string())? {
        AdminReply::Done(parts) => match parts.into_iter().find_map(Result::err) {
            Some(error) => Err(error.to_string()),
            None => Ok(()),
        },
        _ => Ok(()),
    }
}
