//! Tells health of a member that has lost its disk, and waits for another member that is away: see `replacement.rs`.
//!
//! No core runs on such a node, so the brokers can't tell it from one that is down.

use std::convert::Infallible;
use std::time::Duration;

use corelog_base::NodeId;
use corelog_broker::{Finding, FindingKind};
use corelog_peers::{Credentials, Directories, MemberInfo};
use corelog_rt::{Runtime, Task};

use crate::membership::query::ask;

pub(crate) const REPLACEMENT_WAITS: FindingKind = FindingKind::problem("replacement_waits");
const LOOK_EVERY: Duration = Duration::from_secs(3);

/// `report` is told each change. `peers` is None in a cluster of one that other nodes can't join.
pub(crate) async fn watch(
    rt: &Runtime,
    me: NodeId,
    peers: Option<(&Credentials, &Directories)>,
    report: impl Fn(Option<Finding>),
) -> Infallible {
    let Some((credentials, directories)) = peers else {
        return std::future::pending().await;
    };
    let mut reported = None;
    loop {
        rt.sleep(LOOK_EVERY).await;
        let found = find(rt, me, credentials.clone(), directories).await;
        if found != reported {
            reported.clone_from(&found);
            report(found);
        }
    }
}

async fn find(
    rt: &Runtime,
    me: NodeId,
    credentials: Credentials,
    directories: &Directories,
) -> Option<Finding> {
    let mut members = directories.members();
    let voters = |all: &[MemberInfo]| all.iter().filter(|one| !one.is_learner).count();
    let voter_count = voters(&members);
    members
        .retain(|one| one.node != me.0 && !one.is_new && !directories.is_heard(NodeId(one.node)));
    if members.len() < 2 {
        return None;
    }
    let asking =
        async move |rt: &Runtime, one: MemberInfo| (ask(rt, &one.name, &credentials).await, one);
    let mut blank = Vec::new();
    let mut away = Vec::new();
    for (answer, member) in Task::for_each(rt, members, asking).await {
        match answer.ok().filter(|says| says.name == member.name) {
            Some(says) if says.founded.is_none() => blank.push(member),
            Some(_) => {}
            None => away.push(member),
        }
    }
    // Nothing can be removed without the controller quorum, and health names its loss.
    if 2 * (voters(&blank) + voters(&away)) >= voter_count {
        return None;
    }
    let blank = blank.first()?.node;
    let away = away.first()?.node;
    let finding = Finding::new(format!(
        "node {blank} has an empty data directory, and can't take its place again while node {away} is away. Start node \
         {away}. If it stays away, give up the lost directory: node {blank} then joins as a new node"
    ));
    Some(finding.with_command(format!("corelog cluster remove {blank}")))
}
