//! Refuses a second process of one node, which runs on a copy of its data directory. The lock on a directory doesn't
//! cover its copies, and each process would push the other one out of the cluster.
//!
//! So a member asks the others before it opens its logs or any connection. If they are connected with this node
//! already, that is another process. Two that start at the same moment both get past this check. Then one of them is
//! found to be stale (see `staleness.rs`), starts again, and is refused here.

use std::time::Duration;

use corelog_peers::{Credentials, Introduction};
use corelog_rt::{Runtime, Task, timeout};

use crate::data_dir::identity::Identity;
use crate::data_dir::member::Member;
use crate::error::Error;
use crate::membership::query::{ASK_EVERY, ask, call};

/// A member that is down delays the start by no more than this.
const ROUND_MAX: Duration = Duration::from_millis(500);
/// Connections with a machine that has lost its power end within 1.5 s.
const LINGERING_MAX: Duration = Duration::from_secs(5);

#[derive(PartialEq, Eq, Debug)]
enum Verdict {
    Alone,
    /// The connections may be those of a process that has ended.
    Connected,
    /// The other process has answered by itself.
    Answers,
}

/// Gives what the members that are up have answered.
///
/// # Errors
/// Another process runs as this node.
pub(crate) async fn check(
    rt: &Runtime,
    identity: Identity,
    member: &Member,
    credentials: &Credentials,
) -> Result<Vec<Introduction>, Error> {
    let deadline = rt.now() + LINGERING_MAX;
    let mut was_connected = false;
    let answers = loop {
        // Before the question: a process that was paused reads old answers.
        let is_early = rt.now() < deadline;
        let answers = ask_all(rt, identity, member, credentials).await;
        match judge(identity, member.incarnation, &answers) {
            // Silence does not take back what the members have said.
            Verdict::Alone if was_connected && is_early && answers.is_empty() => {}
            Verdict::Alone => return Ok(answers),
            Verdict::Connected if is_early => was_connected = true,
            Verdict::Connected | Verdict::Answers => break answers,
        }
        rt.sleep(ASK_EVERY).await;
    };
    let mut members = answers
        .iter()
        .flat_map(|says| &says.founded)
        .flat_map(|cluster| &cluster.members);
    let first = members.find(|one| one.incarnation == member.incarnation);
    let name = first.map_or("", |first| &first.name);
    // A call under its own name makes the other process log this. It may be out of reach.
    drop(call(rt, name, credentials, name).await);
    Err(Error::new(format!(
        "node {} of cluster {} is running already, as {name}, and this is a copy of its data directory. Stop that \
         process first. To add a node, start it with an empty --data DIR and --join",
        identity.node, identity.cluster
    )))
}

/// The answers of this cluster's nodes. This node's own name is asked too: this process doesn't listen yet.
async fn ask_all(
    rt: &Runtime,
    identity: Identity,
    member: &Member,
    credentials: &Credentials,
) -> Vec<Introduction> {
    let names = member.all().map(|peer| peer.name.clone());
    let credentials = credentials.clone();
    let queries = Task::for_each(rt, names, async move |rt, name| {
        timeout(rt, ROUND_MAX, ask(rt, &name, &credentials))
            .await
            .ok()?
            .ok()
    });
    let answers = queries.await.into_iter().flatten();
    let is_member = |says: &Introduction| {
        says.founded
            .as_ref()
            .is_some_and(|of| of.cluster == identity.cluster.0)
    };
    answers.filter(is_member).collect()
}

fn judge(identity: Identity, incarnation: u64, answers: &[Introduction]) -> Verdict {
    // A connection with a later directory of this node is another matter: see `monitor.rs`.
    let is_connected = |says: &Introduction| {
        let known = says.founded.as_ref().and_then(|of| of.node_of(incarnation));
        known == Some(identity.node)
            && says
                .hears
                .iter()
                .flatten()
                .any(|node| *node == identity.node.0)
    };
    if answers.iter().any(|says| says.incarnation == incarnation) {
        return Verdict::Answers;
    }
    // All must say so, because a member with a stuck core counts that core's connections for ever.
    if !answers.is_empty() && answers.iter().all(is_connected) {
        Verdict::Connected
    } else {
        Verdict::Alone
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::NodeId;
    use corelog_cluster::ClusterId;

    use super::*;

    #[test]
    fn only_agreeing_members_or_the_other_process_refuse_a_start() {
        let identity = Identity {
            node: NodeId(1),
            cluster: ClusterId([7; 16]),
        };
        let me = Member::new().alone(identity.node);
        let says = |incarnation, hears: &[i32]| Introduction {
            incarnation,
            name: "b:1".into(),
            join: Vec::new(),
            node_id: None,
            cores: 1,
            versions: 1..=1,
            agreed: None,
            founded: Some(me.founded([7; 16])),
            hears: Some(hears.to_vec()),
            refuses: None,
            history: None,
        };
        let check = |answers: &[Introduction]| judge(identity, me.incarnation, answers);
        assert_eq!(check(&[]), Verdict::Alone);
        assert_eq!(check(&[says(2, &[1, 3]), says(3, &[2])]), Verdict::Alone);
        assert_eq!(
            check(&[says(2, &[1, 3]), says(3, &[1])]),
            Verdict::Connected
        );
        assert_eq!(check(&[says(me.incarnation, &[])]), Verdict::Answers);
        let replaced = me.incarnation ^ 1;
        assert_eq!(judge(identity, replaced, &[says(2, &[1])]), Verdict::Alone);
    }
}
