//! Nodes that want to become members of this cluster. A core hears their calls; the housekeeping thread asks each
//! back, because a call may be repeated by somebody who has overheard it, and lets it in.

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

/// Calls that wait. Whoever is not heard calls again.
const CALLS_MAX: usize = 16;
/// Nodes that are told why they have to wait.
const REFUSED_MAX: usize = 64;

/// By the names of the nodes that have called.
#[derive(Default)]
struct Calls {
    /// Each name waits once. Otherwise a caller that can't be asked back would take the turns of all others.
    waiting: BTreeSet<String>,
    /// Why they are no members yet, or can't be reached.
    refused: BTreeMap<String, String>,
}

/// Lets nodes in until it is dropped. `members` hears of callers that belong to a cluster already: see [`crate::membership::split_brain`].
pub(crate) async fn attend(
    rt: &Runtime,
    directories: &Directories,
    credentials: &Credentials,
    (link, split_brain): (&MetadataLink, &SplitBrain),
    members: impl Fn(Introduction),
) {
    let state = Arc::new(Mutex::new(Calls::default()));
    let (call, mut calls) = mpsc::channel(CALLS_MAX);
    let shared = Arc::clone(&state);
    directories.attend(move |name| {
        let mut state = shared.lock().unwrap_or_else(PoisonError::into_inner);
        if !state.waiting.contains(name) && call.try_send(name.to_owned()).is_ok() {
            state.waiting.insert(name.to_owned());
        }
        state.refused.get(name).cloned()
    });
    while let Some(name) = calls.recv().await {
        let answer = admit_caller(rt, &name, credentials, (link, split_brain), &members).await;
        let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
        state.waiting.remove(&name);
        state.refused.remove(&name);
        if let Err(why) = answer {
            if state.refused.len() >= REFUSED_MAX {
                state.refused.clear();
            }
            state.refused.insert(name, why);
        }
    }
}

/// Whether a node can read the metadata of a cluster at this level. Its process would end at the first record that it
/// can't read, and at each start again.
pub(crate) fn knows(says: &Introduction, level: u16) -> bool {
    *says.versions.end() >= level
}

async fn admit_caller(
    rt: &Runtime,
    name: &str,
    credentials: &Credentials,
    (link, split_brain): (&MetadataLink, &SplitBrain),
    members: impl Fn(Introduction),
) -> Result<(), String> {
    let says = ask(rt, name, credentials).await;
    let says = says.map_err(|why| {
        format!(
            "it cannot reach {name} ({why}). Give this node a name that leads there from all members, with \
             --advertise-peers HOST:PORT"
        )
    })?;
    if says.name != name {
        return Err(format!(
            "{name} leads to the node that calls itself {}: choose another --advertise-peers HOST:PORT",
            says.name
        ));
    }
    if says.founded.is_some() {
        // It is a member that has moved or is new to this node, or it belongs to another cluster.
        members(says);
        return Ok(());
    }
    // The new member would take writes, because no rival knows its name.
    if let Some(why) = split_brain.refusal() {
        return Err(format!("it lets no node in, and says: {why}"));
    }
    // Before this node has the metadata, it can't let anybody in. It may need the next caller to get it.
    let mut member_list = link.member_list.clone();
    let level = timeout(rt, ANSWER_MAX, member_list.wait_for(|list| list.level > 0)).await;
    let level = level.map_err(|_| "it is starting")?;
    let level = level
        .map(|member_list| member_list.level)
        .map_err(|_| "it is stopping")?;
    if !knows(&says, level) {
        return Err(format!(
            "the cluster has reached feature level {level}, and {name} runs an older version of corelog, which doesn't know \
             it: start a newer one there"
        ));
    }
    let (answer, answered) = oneshot::channel();
    let request = JoinRequest {
        admission: Admission {
            name: name.to_owned(),
            incarnation: says.incarnation,
            node: says.node_id.map(NodeId),
        },
        answer,
    };
    // If core 0 has ended, nobody answers.
    let _ = link.join_requests.send_async(request).await;
    answered.await.map_err(|_| "it is stopping")?
}

#[cfg(test)]
mod tests {
    use corelog_cluster::LEVEL;

    use tokio::sync::watch;

    use super::*;
    use crate::data_dir::member::MemberList;
    use crate::membership::responder::answer_all;

    /// What a node is told that knows levels up to `known` and calls a cluster at level 4.
    async fn calls(rt: &Runtime, known: u16) -> Result<(), String> {
        let credentials = Credentials::default();
        let listener = rt.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let name = listener.local_addr().unwrap().to_string();
        let about = Introduction {
            incarnation: 7,
            name: name.clone(),
            join: Vec::new(),
            node_id: None,
            cores: 1,
            versions: 2..=known,
            agreed: None,
            founded: None,
            hears: None,
            refuses: None,
            history: None,
        };
        let (_told, about) = watch::channel(about);
        let (told, member_list) = watch::channel(MemberList::default());
        let (join_requests, entered) = flume::bounded::<JoinRequest>(1);
        let link = MetadataLink {
            member_list,
            join_requests,
        };
        let _answering = answer_all(rt, listener, credentials.clone(), about, drop);
        let alone = SplitBrain::default();
        tokio::select! {
            _ = async {
                // The call comes before this node has the metadata.
                tokio::task::yield_now().await;
                told.send_modify(|member_list| member_list.level = 4);
                let request = entered.recv_async().await.unwrap();
                request.answer.send(Ok(())).unwrap();
                std::future::pending::<()>().await
            } => unreachable!("it is pending"),
            answer = admit_caller(rt, &name, &credentials, (&link, &alone), drop) => answer,
        }
    }

    #[tokio::test(flavor = "local")]
    async fn a_node_that_does_not_know_the_clusters_level_stays_out() {
        let rt = &Runtime::housekeeping();
        let why = calls(rt, 3).await.unwrap_err();
        assert!(why.contains("has reached feature level 4"), "{why}");
        assert_eq!(calls(rt, LEVEL).await, Ok(()));
    }
}
