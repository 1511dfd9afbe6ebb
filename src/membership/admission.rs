//! Admits the nodes that request to join this cluster.
//!
//! A core receives a node's announcement. The housekeeping thread first queries that node under the
//! announced name, because an eavesdropper could replay an announcement. Then it requests the
//! admission from the controller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use corelog_base::NodeId;
use corelog_cluster::AdmissionRequest;
use corelog_peers::{Introduction, MemberRegistry, PeerCredentials};
use corelog_rt::{Runtime, timeout};
use tokio::sync::{mpsc, oneshot};

use crate::metadata_link::{JoinRequest, MetadataLink};
use crate::query::{QUERY_TIMEOUT, query_peer};
use crate::split_brain::SplitBrainGuard;

/// The capacity of the queue of announcements. A node whose announcement is dropped repeats it.
const QUEUED_ANNOUNCEMENTS_MAX: usize = 16;
/// The most nodes for which the reason of a refused admission is kept.
const REFUSALS_MAX: usize = 64;

/// The queued and the refused announcements, by peer name.
#[derive(Default)]
struct AdmissionState {
    /// The names that are queued or being handled. Each is queued only once, so that an unreachable
    /// node can't starve the others.
    queued: BTreeSet<String>,
    /// The reason why each node was not admitted or can't be reached. The response to its next
    /// announcement carries it.
    refusals: BTreeMap<String, String>,
}

/// Handles announcements one at a time and admits blank nodes, until the future is dropped.
///
/// `on_member` gets the nodes that already belong to a cluster: see
/// [`crate::split_brain`].
pub(crate) async fn serve_announcements(
    rt: &Runtime,
    directories: &MemberRegistry,
    credentials: &PeerCredentials,
    link: &MetadataLink,
    split_brain: &SplitBrainGuard,
    on_member: impl Fn(Introduction),
) {
    let state = Arc::new(Mutex::new(AdmissionState::default()));
    let (sender, mut announcements) = mpsc::channel(QUEUED_ANNOUNCEMENTS_MAX);
    let shared = Arc::clone(&state);

    // This callback runs on a core, and must not block.
    directories.set_join_handler(move |name| {
        let mut state = shared.lock().unwrap_or_else(PoisonError::into_inner);
        if !state.queued.contains(name) && sender.try_send(name.to_owned()).is_ok() {
            state.queued.insert(name.to_owned());
        }
        state.refusals.get(name).cloned()
    });

    while let Some(name) = announcements.recv().await {
        let result =
            handle_announcement(rt, &name, credentials, link, split_brain, &on_member).await;

        let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
        state.queued.remove(&name);
        state.refusals.remove(&name);
        if let Err(reason) = result {
            if state.refusals.len() >= REFUSALS_MAX {
                state.refusals.clear();
            }
            state.refusals.insert(name, reason);
        }
    }
}

/// Returns whether `peer` can read the metadata of a cluster at this feature level.
///
/// Otherwise its process would exit at the first unknown record, and again at each start.
pub(crate) fn supports_feature_level(peer: &Introduction, level: u16) -> bool {
    *peer.versions.end() >= level
}

/// Queries the node that has announced itself as `name`, and requests its admission if it is blank.
///
/// # Errors
/// The reason for the refusal, which is sent to that node. In these texts, "it" is the local node.
async fn handle_announcement(
    rt: &Runtime,
    name: &str,
    credentials: &PeerCredentials,
    link: &MetadataLink,
    split_brain: &SplitBrainGuard,
    on_member: impl Fn(Introduction),
) -> Result<(), String> {
    let peer = query_peer(rt, name, credentials).await.map_err(|reason| {
        format!(
            "it cannot reach {name} ({reason}). Give this node a name that all members can reach, with \
             --advertise-peers HOST:PORT"
        )
    })?;
    if peer.name != name {
        return Err(format!(
            "{name} is the address of the node that advertises {}: choose another --advertise-peers HOST:PORT",
            peer.name
        ));
    }

    if peer.membership.is_some() {
        // The peer is a member that has moved or is new to this node, or it belongs to another
        // cluster.
        on_member(peer);
        return Ok(());
    }

    // A fenced cluster must not grow. The new member would accept writes, because the rival cluster
    // doesn't list its name.
    if let Some(reason) = split_brain.fence_reason() {
        return Err(format!("it admits no nodes, and reports: {reason}"));
    }

    // Admission needs the metadata. The wait is bounded, because this node may need the next
    // announcement in order to get the metadata.
    let mut member_list = link.member_list.clone();
    let level =
        timeout(rt, QUERY_TIMEOUT, member_list.wait_for(|list| list.feature_level > 0)).await;
    let level = level.map_err(|_| "it is starting")?;
    let level = level.map(|member_list| member_list.feature_level).map_err(|_| "it is stopping")?;
    if !supports_feature_level(&peer, level) {
        return Err(format!(
            "the cluster has reached feature level {level}, and {name} runs an older version of corelog, which doesn't support \
             it: start a newer one there"
        ));
    }

    let (reply_sender, reply) = oneshot::channel();
    let request = JoinRequest {
        admission: AdmissionRequest {
            name: name.to_owned(),
            incarnation: peer.incarnation,
            node: peer.node_id.map(NodeId),
        },
        reply: reply_sender,
    };
    // If core 0 has stopped, the request is dropped, and so is the sender of the reply.
    let _ = link.join_requests.send_async(request).await;
    reply.await.map_err(|_| "it is stopping")?
}

#[cfg(test)]
mod tests {
    use corelog_cluster::FEATURE_LEVEL_MIN;
    use corelog_data_dir::member::MemberList;
    use tokio::sync::watch;

    use super::*;
    use crate::responder::spawn_responder;

    /// Requests admission to a cluster at the oldest feature level, for a node that supports up to
    /// `level_max`.
    async fn request_admission(rt: &Runtime, level_max: u16) -> Result<(), String> {
        let credentials = PeerCredentials::default();
        let listener = rt.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let name = listener.local_addr().unwrap().to_string();
        let introduction = Introduction {
            incarnation: 7,
            name: name.clone(),
            join: Vec::new(),
            node_id: None,
            cores: 1,
            versions: 2..=level_max,
            agreed_cluster: None,
            membership: None,
            connected_nodes: None,
            join_refusal: None,
            history: None,
        };
        let (_sender, introduction) = watch::channel(introduction);

        let (list_sender, member_list) = watch::channel(MemberList::default());
        let (join_requests, requests) = flume::bounded::<JoinRequest>(1);
        let link = MetadataLink { member_list, join_requests };

        let _responder = spawn_responder(rt, listener, credentials.clone(), introduction, drop);
        let no_rivals = SplitBrainGuard::default();
        tokio::select! {
            _ = async {
                // The announcement arrives before this node has the metadata.
                tokio::task::yield_now().await;
                list_sender.send_modify(|member_list| member_list.feature_level = FEATURE_LEVEL_MIN);
                let request = requests.recv_async().await.unwrap();
                request.reply.send(Ok(())).unwrap();
                std::future::pending::<()>().await
            } => unreachable!("it is pending"),
            result = handle_announcement(rt, &name, &credentials, &link, &no_rivals, drop) => result,
        }
    }

    #[tokio::test(flavor = "local")]
    async fn a_node_that_does_not_know_the_clusters_level_stays_out() {
        let rt = &Runtime::housekeeping();
        let reason = request_admission(rt, FEATURE_LEVEL_MIN - 1).await.unwrap_err();
        assert!(reason.contains("runs an older version of corelog"), "{reason}");
        assert_eq!(request_admission(rt, FEATURE_LEVEL_MIN).await, Ok(()));
    }
}
