//! Admits the nodes that request to join this cluster.
//!
//! A core receives a node's announcement. The housekeeping thread first queries that node under the
//! announced name, because an eavesdropper could replay an announcement. Then it requests the
//! admission from the controller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use corelog_base::NodeId;
use corelog_cluster::Admission;
use corelog_peers::{Credentials, Directories, Introduction};
use corelog_rt::{Runtime, timeout};
use tokio::sync::{mpsc, oneshot};

use crate::membership::metadata_link::{JoinRequest, MetadataLink};
use crate::membership::query::{ANSWER_MAX, ask};
use crate::membership::split_brain::SplitBrain;

/// The capacity of the queue of announcements. A node whose announcement is dropped repeats it.
const CALLS_MAX/*>QUEUED_ANNOUNCEMENTS_MAX*/: usize = 16;
/// The most nodes for which the reason of a refused admission is kept.
const REFUSED_MAX/*>REFUSALS_MAX*/: usize = 64;

/// The queued and the refused announcements, by peer name.
#[derive(Default)]
struct Calls/*>AdmissionState*/ {
    /// The names that are queued or being handled. Each is queued only once, so that an unreachable
    /// node can't starve the others.
    waiting/*>queued*/: BTreeSet<String>,
    /// The reason why each node was not admitted or can't be reached. The response to its next
    /// announcement carries it.
    refused/*>refusals*/: BTreeMap<String, String>,
}

/// Handles announcements one at a time and admits blank nodes, until the future is dropped.
///
/// `on_member` gets the nodes that already belong to a cluster: see
/// [`crate::membership::split_brain`].
pub(crate) async fn attend/*>serve_announcements*/(
    rt: &Runtime,
    directories: &Directories,
    credentials: &Credentials,
    link: &MetadataLink,
    split_brain: &SplitBrain,
    on_member: impl Fn(Introduction),
) {
    let state = Arc::new(Mutex::new(Calls::default()));
    let (sender, mut announcements) = mpsc::channel(CALLS_MAX);
    let shared = Arc::clone(&state);
    // This callback runs on a core, and must not block.
    directories.attend(move |name| {
        let mut state = shared.lock().unwrap_or_else(PoisonError::into_inner);
        if !state.waiting.contains(name) && sender.try_send(name.to_owned()).is_ok() {
            state.waiting.insert(name.to_owned());
        }
        state.refused.get(name).cloned()
    });
    while let Some(name) = announcements.recv().await {
        let result = admit_caller(rt, &name, credentials, link, split_brain, &on_member).await;
        let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
        state.waiting.remove(&name);
        state.refused.remove(&name);
        if let Err(reason) = result {
            if state.refused.len() >= REFUSED_MAX {
                state.refused.clear();
            }
            state.refused.insert(name, reason);
        }
    }
}

/// Returns whether `peer` can read the metadata of a cluster at this feature level.
///
/// Otherwise its process would exit at the first unknown record, and again at each start.
pub(crate) fn knows/*>supports_feature_level*/(peer: &Introduction, level: u16) -> bool {
    *peer.versions.end() >= level
}

/// Queries the node that has announced itself as `name`, and requests its admission if it is blank.
///
/// # Errors
/// The reason for the refusal, which is sent to that node. In these texts, "it" is the local node.
async fn admit_caller/*>handle_announcement*/(
    rt: &Runtime,
    name: &str,
    credentials: &Credentials,
    link: &MetadataLink,
    split_brain: &SplitBrain,
    on_member: impl Fn(Introduction),
) -> Result<(), String> {
    let peer = ask(rt, name, credentials).await.map_err(|reason| {
        format!(
            "it cannot reach {name} ({reason}). Give this node a name that all members can reach, with \
             --advertise-peers HOST:PORT"
        )
    })?;
    if peer.name != name {
        return Err(format!(
            "{name} leads to the node that calls itself {}: choose another --advertise-peers HOST:PORT",
            peer.name
        ));
    }
    if peer.founded.is_some() {
        // The peer is a member that has moved or is new to this node, or it belongs to another
        // cluster.
        on_member(peer);
        return Ok(());
    }
    // A fenced cluster must not grow. The new member would accept writes, because the rival cluster
    // doesn't list its name.
    if let Some(reason) = split_brain.refusal() {
        return Err(format!("it admits no nodes, and reports: {reason}"));
    }
    // Admission needs the metadata. The wait is bounded, because this node may need the next
    // announcement in order to get the metadata.
    let mut member_list = link.member_list.clone();
    let level = timeout(rt, ANSWER_MAX, member_list.wait_for(|list| list.level > 0)).await;
    let level = level.map_err(|_| "it is starting")?;
    let level = level
        .map(|member_list| member_list.level)
        .map_err(|_| "it is stopping")?;
    if !knows(&peer, level) {
        return Err(format!(
            "the cluster has reached feature level {level}, and {name} runs an older version of corelog, which doesn't support \
             it: start a newer one there"
        ));
    }
    let (reply_sender, reply) = oneshot::channel();
    let request = JoinRequest {
        admission: Admission {
            name: name.to_owned(),
            incarnation: peer.incarnation,
            node: peer.node_id.map(NodeId),
        },
        answer: reply_sender,
    };
    // If core 0 has stopped, the request is dropped, and so is the sender of the reply.
    let _ = link.join_requests.send_async(request).await;
    reply.await.map_err(|_| "it is stopping")?
}

#[cfg(test)]
mod tests {
    use corelog_cluster::LEVEL;

    use tokio::sync::watch;

    use super::*;
    use crate::data_dir::member::MemberList;
    use crate::membership::responder::answer_all;

    /// Requests admission to a cluster at feature level 4 for a node that supports up to
    /// `level_max`.
    async fn calls/*>request_admission*/(rt: &Runtime, level_max: u16) -> Result<(), String> {
        let credentials = Credentials::default();
        let listener = rt.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let name = listener.local_addr().unwrap().to_string();
        let introduction = Introduction {
            incarnation: 7,
            name: name.clone(),
            join: Vec::new(),
            node_id: None,
            cores: 1,
            versions: 2..=level_max,
            agreed: None,
            founded: None,
            hears: None,
            refuses: None,
            history: None,
        };
        let (_sender, introduction) = watch::channel(introduction);
        let (list_sender, member_list) = watch::channel(MemberList::default());
        let (join_requests, requests) = flume::bounded::<JoinRequest>(1);
        let link = MetadataLink {
            member_list,
            join_requests,
        };
        let _responder = answer_all(rt, listener, credentials.clone(), introduction, drop);
        let no_rivals = SplitBrain::default();
        tokio::select! {
            _ = async {
                // The announcement arrives before this node has the metadata.
                tokio::task::yield_now().await;
                list_sender.send_modify(|member_list| member_list.level = 4);
                let request = requests.recv_async().await.unwrap();
                request.answer.send(Ok(())).unwrap();
                std::future::pending::<()>().await
            } => unreachable!("it is pending"),
            result = admit_caller(rt, &name, &credentials, &link, &no_rivals, drop) => result,
        }
    }

    #[tokio::test(flavor = "local")]
    async fn a_node_that_does_not_know_the_clusters_level_stays_out() {
        let rt = &Runtime::housekeeping();
        let reason = calls(rt, 3).await.unwrap_err();
        assert!(reason.contains("has reached feature level 4"), "{reason}");
        assert_eq!(calls(rt, LEVEL).await, Ok(()));
    }
}
